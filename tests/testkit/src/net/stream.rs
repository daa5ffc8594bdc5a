//! A common type for TCP and unix-socket addresses and streams, with deadlines.

use std::fmt;
use std::io::{self, Read, Write};
use std::mem::MaybeUninit;
use std::net::{IpAddr, Shutdown, SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use socket2::{Domain, SockRef, Socket as RawSocket, Type};

/// Where something listens.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum Addr {
    /// A TCP address.
    Tcp(SocketAddr),
    /// The path of a unix stream socket.
    Unix(PathBuf),
}

impl From<SocketAddr> for Addr {
    fn from(addr: SocketAddr) -> Self {
        Self::Tcp(addr)
    }
}

impl From<&Self> for Addr {
    fn from(addr: &Self) -> Self {
        addr.clone()
    }
}

impl From<&Path> for Addr {
    fn from(path: &Path) -> Self {
        Self::Unix(path.to_owned())
    }
}

impl From<PathBuf> for Addr {
    fn from(path: PathBuf) -> Self {
        Self::Unix(path)
    }
}

impl fmt::Display for Addr {
    /// The form used in configurations: `127.0.0.1:80` or `unix:/path`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp(addr) => addr.fmt(f),
            Self::Unix(path) => write!(f, "unix:{}", path.display()),
        }
    }
}

/// A connected blocking stream.
#[derive(Debug)]
pub struct Stream {
    socket: Socket,
    deadline: Option<Instant>,
}

#[derive(Debug)]
enum Socket {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Stream {
    /// Connects within `timeout` (unix sockets connect at once or fail).
    pub fn connect(addr: &Addr, timeout: Duration) -> io::Result<Self> {
        match addr {
            Addr::Tcp(addr) => TcpStream::connect_timeout(addr, timeout).map(Self::from),
            Addr::Unix(path) => UnixStream::connect(path).map(Self::from),
        }
    }

    /// Connects over TCP from one of this machine's addresses, which include all of 127.0.0.0/8,
    /// within `timeout`.
    pub fn connect_from(source: IpAddr, to: SocketAddr, timeout: Duration) -> io::Result<Self> {
        let socket = tcp_socket(Some(source), to)?;
        socket.connect_timeout(&to.into(), timeout)?;
        Ok(TcpStream::from(socket).into())
    }

    /// Connects to a server that may reset the connection as soon as it has accepted it. That reset
    /// can arrive before `connect` returns, and then shows as the end of the stream.
    pub(crate) fn connect_despite_reset(
        source: Option<IpAddr>,
        to: SocketAddr,
        timeout: Duration,
    ) -> io::Result<Self> {
        let socket = tcp_socket(source, to)?;
        match socket.connect_timeout(&to.into(), timeout) {
            Err(error) if error.kind() != io::ErrorKind::ConnectionReset => Err(error),
            _ => Ok(TcpStream::from(socket).into()),
        }
    }

    /// A second handle of the same connection.
    pub fn try_clone(&self) -> io::Result<Self> {
        let socket = match &self.socket {
            Socket::Tcp(tcp) => Socket::Tcp(tcp.try_clone()?),
            Socket::Unix(unix) => Socket::Unix(unix.try_clone()?),
        };
        Ok(Self { socket, deadline: self.deadline })
    }

    /// Makes every further read or write fail with `TimedOut` after `deadline`.
    pub fn set_deadline(&mut self, deadline: Option<Instant>) {
        self.deadline = deadline;
    }

    /// The longest time for one read; `None`: forever. A deadline takes precedence.
    pub fn set_read_timeout(&self, timeout: Option<Duration>) {
        let _ = self.sock().set_read_timeout(timeout.map(nonzero_timeout));
    }

    /// The longest time for one write; `None`: forever. A deadline takes precedence.
    pub fn set_write_timeout(&self, timeout: Option<Duration>) {
        let _ = self.sock().set_write_timeout(timeout.map(nonzero_timeout));
    }

    /// Shuts down one or both directions. It is no error if the connection has already ended.
    pub fn shutdown(&self, how: Shutdown) {
        let _ = self.sock().shutdown(how);
    }

    /// Makes the final close send an RST instead of a FIN (`SO_LINGER` 0); TCP only.
    pub fn reset_on_close(&self) {
        let _ = self.sock().set_linger(Some(Duration::ZERO));
    }

    /// Whether a read would return at once, with data, EOF or an error.
    pub fn readable(&self) -> bool {
        self.peek(libc::MSG_DONTWAIT)
    }

    /// Whether data, EOF or an error arrives within `time`. Does not consume it.
    pub fn is_readable_within(&self, time: Duration) -> bool {
        let before = self.sock().read_timeout().ok().flatten();
        self.set_read_timeout(Some(time));
        let is_readable = self.peek(0);
        self.set_read_timeout(before);
        is_readable
    }

    fn peek(&self, flags: i32) -> bool {
        let mut byte = [MaybeUninit::uninit()];
        match self.sock().recv_with_flags(&mut byte, libc::MSG_PEEK | flags) {
            Ok(_) => true,
            Err(error) => error.kind() != io::ErrorKind::WouldBlock,
        }
    }

    fn sock(&self) -> SockRef<'_> {
        match &self.socket {
            Socket::Tcp(tcp) => SockRef::from(tcp),
            Socket::Unix(unix) => SockRef::from(unix),
        }
    }

    fn time_left(&self) -> io::Result<Option<Duration>> {
        let Some(deadline) = self.deadline else { return Ok(None) };
        let left = deadline.saturating_duration_since(Instant::now());
        if left.is_zero() { Err(io::ErrorKind::TimedOut.into()) } else { Ok(Some(left)) }
    }
}

/// The socket option treats zero, and anything below a microsecond, as "forever".
fn nonzero_timeout(timeout: Duration) -> Duration {
    timeout.max(Duration::from_millis(1))
}

/// A socket that can connect to `to`, bound to `source` if that is given.
fn tcp_socket(source: Option<IpAddr>, to: SocketAddr) -> io::Result<RawSocket> {
    let socket = RawSocket::new(Domain::for_address(to), Type::STREAM, None)?;
    if let Some(source) = source {
        socket.bind(&SocketAddr::new(source, 0).into())?;
    }
    Ok(socket)
}

impl From<TcpStream> for Stream {
    fn from(tcp: TcpStream) -> Self {
        let _ = tcp.set_nodelay(true);
        Self { socket: Socket::Tcp(tcp), deadline: None }
    }
}

impl From<UnixStream> for Stream {
    fn from(unix: UnixStream) -> Self {
        Self { socket: Socket::Unix(unix), deadline: None }
    }
}

impl Read for Stream {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        retry_on_interrupt(|| {
            if let Some(left) = self.time_left()? {
                self.set_read_timeout(Some(left));
            }
            match &mut self.socket {
                Socket::Tcp(tcp) => tcp.read(buf),
                Socket::Unix(unix) => unix.read(buf),
            }
        })
    }
}

impl Write for Stream {
    fn write(&mut self, buf: &[u8]) -> io::Result<usize> {
        retry_on_interrupt(|| {
            if let Some(left) = self.time_left()? {
                self.set_write_timeout(Some(left));
            }
            match &mut self.socket {
                Socket::Tcp(tcp) => tcp.write(buf),
                Socket::Unix(unix) => unix.write(buf),
            }
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Repeats an interrupted system call. The kernel restarts calls by itself, except on sockets with
/// a timeout: there, briefly suspending the machine is enough to cause an error.
fn retry_on_interrupt<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            done => return done,
        }
    }
}
