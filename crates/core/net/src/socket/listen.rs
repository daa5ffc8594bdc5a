//! Listening sockets. The control plane binds them, all or none, and the workers accept from them.

use std::cell::{Cell, RefCell};
use std::fmt;
use std::fs::Permissions;
use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener as StdUnixListener;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_types::{BindAddr, ClientAddr};
use rustix::event::{PollFd, PollFlags, Timespec};
use socket2::{Domain, Protocol, SockAddr, SockRef, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::fd_reserve::ParkedClient;
use crate::socket::bind_options::BindOptions;
use crate::socket::overlap::has_listener;
use crate::stream::byte_stream::Stream;
use crate::{datagram, fd_reserve, rt, socket::connected, sys};

/// Why it is impossible to listen on an address.
#[derive(Debug, thiserror::Error)]
pub struct BindError {
    /// The requested address.
    pub address: BindAddr,
    /// The kernel's error.
    pub source: io::Error,
}

impl fmt::Display for BindError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remedy = match self.source.kind() {
            io::ErrorKind::AddrInUse => {
                "another process is listening on it; stop it (`ss -tulpn` shows it) or choose another address"
            }
            io::ErrorKind::PermissionDenied => {
                "ports below 1024 need root or CAP_NET_BIND_SERVICE; a unix socket needs a writable folder"
            }
            io::ErrorKind::AddrNotAvailable => {
                "this machine has no such address; `ip addr` lists its addresses"
            }
            io::ErrorKind::NotFound => "the folder of the unix socket does not exist",
            _ => "check the address",
        };
        let cause = self.source.to_string();
        // Omit the error number, which does not help users.
        let cause = cause.split(" (os error").next().unwrap_or_default();
        write!(f, "cannot listen on {}: {cause}; {remedy}", self.address)
    }
}

/// A socket that is bound, but not yet served by a worker.
#[derive(Debug)]
pub enum BoundSocket {
    /// TCP.
    Tcp(std::net::TcpListener),
    /// A unix socket.
    Unix(StdUnixListener),
    /// UDP.
    Udp(std::net::UdpSocket),
}

/// The transport of a listener's addresses. TCP and UDP ports with the same number are independent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Transport {
    /// TCP and unix sockets.
    Stream,
    /// UDP.
    Datagram,
    /// UDP for QUIC, whose sockets form a [group](crate::quic::QuicSockets).
    Quic,
}

impl BoundSocket {
    /// Starts to accept clients into the socket's queue.
    pub fn listen(&self, queue: AcceptQueue) -> io::Result<()> {
        match self {
            Self::Tcp(socket) => listen(socket.as_fd(), queue, false),
            Self::Unix(socket) => listen(socket.as_fd(), queue, true),
            // A UDP socket receives as soon as it is bound.
            Self::Udp(_) => Ok(()),
        }
    }
}

fn listen(socket: BorrowedFd<'_>, queue: AcceptQueue, is_unix: bool) -> io::Result<()> {
    if !is_unix {
        sys::socket::defer_accept(socket, queue.defer)?;
    }
    SockRef::from(&socket).listen(i32::try_from(queue.backlog).unwrap_or(i32::MAX))
}

/// Binds one socket per worker. TCP sockets use `SO_REUSEPORT`, so that the kernel distributes
/// connections; for unix sockets, all workers share one. Returns them with the actual address (port
/// 0 is replaced). No client is accepted before [`BoundSocket::listen`], so the caller can bind
/// several addresses first and back out without resetting clients if one is in use.
///
/// Where the kernel does not distribute clients, workers share one TCP socket, and only the first
/// worker gets a UDP socket.
///
/// `overlaps_own` means that this process already listens on an overlapping address. Otherwise, a
/// port used by another process fails as "in use" even if that process allows `SO_REUSEPORT`,
/// rather than silently sharing its clients. `freebind` allows an address that the machine does not
/// always have.
pub fn bind(
    transport: Transport,
    address: &BindAddr,
    workers: usize,
    overlaps_own: bool,
    freebind: bool,
) -> Result<(Vec<BoundSocket>, BindAddr), BindError> {
    let fail = |source| BindError { address: address.clone(), source };
    match address {
        BindAddr::Unix(path) => bind_unix(path, workers, None).map_err(fail),
        BindAddr::Ip(addr) => {
            let options = BindOptions { dual_stack: false, freebind };
            bind_ip(transport, *addr, options, workers, overlaps_own).map_err(fail)
        }
        BindAddr::Any(port) => {
            let both = SocketAddr::from((Ipv6Addr::UNSPECIFIED, *port));
            let options = BindOptions { dual_stack: true, freebind: false };
            let bound = match bind_ip(transport, both, options, workers, overlaps_own) {
                // No IPv6 on this machine.
                Err(e)
                    if matches!(
                        e.raw_os_error(),
                        Some(libc::EAFNOSUPPORT | libc::EADDRNOTAVAIL)
                    ) =>
                {
                    let v4 = SocketAddr::from((Ipv4Addr::UNSPECIFIED, *port));
                    bind_ip(transport, v4, BindOptions::default(), workers, overlaps_own)
                }
                bound => bound,
            };
            bound.map_err(fail)
        }
    }
}

/// [`bind`] for a single socket with restricted access. A unix socket gets exactly these
/// permissions, regardless of the umask, before any client can connect.
pub fn bind_with_mode(
    address: &BindAddr,
    mode: u32,
) -> Result<(Vec<BoundSocket>, BindAddr), BindError> {
    let BindAddr::Unix(path) = address else {
        return bind(Transport::Stream, address, 1, false, false);
    };
    bind_unix(path, 1, Some(mode)).map_err(|source| BindError { address: address.clone(), source })
}

fn bind_ip(
    transport: Transport,
    addr: SocketAddr,
    options: BindOptions,
    workers: usize,
    overlaps_own: bool,
) -> io::Result<(Vec<BoundSocket>, BindAddr)> {
    let socket = |addr: SocketAddr, share_port: bool| match transport {
        Transport::Stream => Ok(BoundSocket::Tcp(tcp_socket(addr, options, share_port)?.into())),
        Transport::Datagram | Transport::Quic => {
            datagram::bind(addr, options, share_port).map(BoundSocket::Udp)
        }
    };
    if !overlaps_own && addr.port() != 0 {
        // Binding without SO_REUSEPORT fails if another process listens there. The socket is
        // dropped at once.
        socket(addr, false)?;

        if cfg!(portable)
            && transport == Transport::Stream
            && has_listener(addr, options.dual_stack)
        {
            return Err(io::Error::from_raw_os_error(libc::EADDRINUSE));
        }
    }
    let mut sockets: Vec<BoundSocket> = Vec::with_capacity(workers);
    let mut bound = addr;
    let mut wanted = workers.max(1);
    while sockets.len() < wanted {
        let socket = match sockets.first().filter(|_| !sys::socket::BALANCES_SHARED_PORTS) {
            None => socket(bound, true)?,
            Some(BoundSocket::Tcp(first)) => BoundSocket::Tcp(first.try_clone()?),
            // All datagrams of a flow must reach the same worker.
            Some(_) => break,
        };
        bound = match &socket {
            BoundSocket::Tcp(socket) => socket.local_addr()?,
            BoundSocket::Udp(socket) => socket.local_addr()?,
            BoundSocket::Unix(_) => bound,
        };
        if let (Transport::Quic, BoundSocket::Udp(first), []) = (transport, &socket, &sockets[..]) {
            wanted = if can_steer(first) { QUIC_BANKS * wanted } else { 1 };
        }
        sockets.push(socket);
    }
    let address =
        if options.dual_stack { BindAddr::Any(bound.port()) } else { BindAddr::Ip(bound) };
    Ok((sockets, address))
}

/// Settings of a socket's accept queue.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcceptQueue {
    /// How many clients may wait in it.
    pub backlog: u32,
    /// Accept TCP connections only once they have sent something, or after a second of silence.
    pub defer: bool,
}

/// How much unsent data the kernel buffers per client, beyond what is in flight. The default is up
/// to 4 MiB (`net.ipv4.tcp_wmem`): a thousand clients that read nothing would use up all memory
/// that the machine has for TCP.
const MAX_UNSENT_BYTES: u32 = 256 * 1024;

fn tcp_socket(addr: SocketAddr, options: BindOptions, share_port: bool) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(addr), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    if addr.is_ipv6() {
        socket.set_only_v6(!options.dual_stack)?;
    }
    if share_port {
        socket.set_reuse_port(true)?;
    }
    if options.freebind {
        sys::socket::set_freebind(&socket, addr.is_ipv4())?;
    }
    set_listener_options(&socket)?;
    socket.bind(&SockAddr::from(addr))?;
    Ok(socket)
}

/// Accepted sockets inherit these options, which saves a system call each per connection.
pub(crate) fn set_listener_options(socket: &Socket) -> io::Result<()> {
    sys::socket::limit_unsent(socket.as_fd(), MAX_UNSENT_BYTES);
    socket.set_tcp_nodelay(true)?;
    socket.set_keepalive(true)
}

fn bind_unix(
    path: &Path,
    workers: usize,
    mode: Option<u32>,
) -> io::Result<(Vec<BoundSocket>, BindAddr)> {
    remove_stale_socket(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.bind(&SockAddr::unix(path)?)?;
    // No client can connect before the socket listens.
    if let Some(mode) = mode {
        std::fs::set_permissions(path, Permissions::from_mode(mode))?;
    }
    socket.set_nonblocking(true)?;
    let first = StdUnixListener::from(std::os::fd::OwnedFd::from(socket));
    let mut sockets = Vec::with_capacity(workers);
    for _ in 1..workers {
        sockets.push(BoundSocket::Unix(first.try_clone()?));
    }
    sockets.push(BoundSocket::Unix(first));
    Ok((sockets, BindAddr::Unix(PathBuf::from(path))))
}

/// Removes a socket file left by a crashed process. A socket that accepts connections is in use,
/// and other kinds of file are never removed.
fn remove_stale_socket(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::FileTypeExt;
    let Ok(meta) = std::fs::symlink_metadata(path) else { return Ok(()) };
    if !meta.file_type().is_socket() {
        return Err(io::Error::new(
            io::ErrorKind::AlreadyExists,
            "there is a file that is not a socket",
        ));
    }
    match std::os::unix::net::UnixStream::connect(path) {
        Ok(_) => Err(io::Error::from_raw_os_error(libc::EADDRINUSE)),
        Err(_) => std::fs::remove_file(path),
    }
}

/// A listening socket on its worker.
#[derive(Debug)]
pub struct Listener {
    socket: AsyncFd<Arc<OwnedFd>>,
    is_unix: bool,
    parked: RefCell<Option<ParkedClient>>,
    /// How many more clients are accepted before the worker's other tasks get a turn.
    burst: Cell<u32>,
    /// How many clients are known to wait behind the next one.
    further_clients: Cell<u32>,
}

/// Minimum number of clients accepted in a row.
const MIN_ACCEPT_BURST: u32 = 2;
/// After yielding, one client is accepted for each such period that the other tasks took. With a
/// fixed number, either a flood of new clients would delay established connections, or thousands of
/// busy connections would starve new clients.
const TIME_PER_CLIENT: Duration = Duration::from_micros(100);

/// How long to wait when descriptors or memory have run out. Retrying at once would only spin:
/// other connections must end first.
const EXHAUSTED_RETRY_DELAY: Duration = Duration::from_millis(50);

impl Listener {
    /// Takes over the socket on this worker.
    pub fn serve(socket: BoundSocket) -> io::Result<Self> {
        let (socket, is_unix) = match socket {
            BoundSocket::Tcp(listener) => (OwnedFd::from(listener), false),
            BoundSocket::Unix(listener) => (OwnedFd::from(listener), true),
            BoundSocket::Udp(_) => return Err(io::ErrorKind::InvalidInput.into()),
        };
        let socket = sys::register_shared_fd(socket, Interest::READABLE)?;
        Ok(Self {
            socket,
            is_unix,
            parked: RefCell::default(),
            burst: Cell::new(MIN_ACCEPT_BURST),
            further_clients: Cell::new(0),
        })
    }

    /// A second descriptor of the socket, for another process.
    pub fn share(&self) -> io::Result<OwnedFd> {
        self.socket.get_ref().try_clone()
    }

    /// A weak reference to the socket, for other threads.
    pub fn handle(&self) -> Weak<OwnedFd> {
        Arc::downgrade(self.socket.get_ref())
    }

    /// Changes the accept queue's settings; clients already in it stay.
    pub fn set_queue(&self, queue: AcceptQueue) -> io::Result<()> {
        listen(self.socket.get_ref().as_fd(), queue, self.is_unix)
    }

    /// Accepts the next connection. It never fails: per-client errors are skipped, and if a
    /// resource has run out, it calls `exhausted`, waits, and retries.
    pub async fn accept(&self, mut exhausted: impl FnMut(&io::Error)) -> (Stream, ClientAddr) {
        if self.burst.get() == 0 {
            let started_at = rt::Instant::now();
            rt::yield_now().await;
            self.burst.set(
                MIN_ACCEPT_BURST.max(started_at.elapsed().div_duration_f32(TIME_PER_CLIENT) as u32),
            );
        }
        self.burst.set(self.burst.get() - 1);
        loop {
            match std::future::poll_fn(|cx| self.poll_accept(cx)).await {
                Ok(connection) => return connection,
                Err(error) if is_exhausted(&error) => {
                    exhausted(&error);
                    tokio::time::sleep(EXHAUSTED_RETRY_DELAY).await;
                }
                // The client disconnected before it was accepted (ECONNABORTED, EPROTO …); try the
                // next.
                Err(_) => tokio::task::yield_now().await,
            }
        }
    }

    fn poll_accept(&self, cx: &mut Context<'_>) -> Poll<io::Result<(Stream, ClientAddr)>> {
        loop {
            let mut readiness = ready!(self.socket.poll_read_ready(cx))?;
            let accepted = match self.accept_now() {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => {
                    readiness.clear_ready();
                    continue;
                }
                accepted => accepted,
            };
            // `accept` creates a socket and a file before it finds the queue empty, so polling
            // first is cheaper.
            if accepted.is_ok() && !self.has_waiting() {
                readiness.clear_ready();
                self.burst.set(MIN_ACCEPT_BURST);
            }
            return Poll::Ready(accepted);
        }
    }

    /// Whether a client is waiting in the accept queue.
    fn has_waiting(&self) -> bool {
        if let Some(further) = self.further_clients.get().checked_sub(1) {
            self.further_clients.set(further);
            return true;
        }

        let mut poll_fds = [PollFd::new(&self.socket, PollFlags::IN)];
        // If polling fails, assume yes: accepting will show.
        if rustix::event::poll(&mut poll_fds, Some(&Timespec::default())) == Ok(0) {
            return false;
        }

        // Emulated kernels report a length of zero, so only the poll can show an empty queue.
        let length = sys::socket::accept_queue_length(self.socket.as_fd()).unwrap_or(0);
        self.further_clients.set(length.saturating_sub(1));
        true
    }

    /// Accepts the next connection that is already in the queue; `None` once the queue is empty.
    /// Called before the socket closes, so that no established client is reset. It bypasses the
    /// runtime, which may not have seen the latest arrivals and limits how much one task may accept
    /// at a time.
    pub async fn accept_waiting(&self) -> Option<(Stream, ClientAddr)> {
        loop {
            match self.accept_now() {
                Ok(connection) => return Some(connection),
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => return None,
                Err(error) if is_exhausted(&error) => {
                    tokio::time::sleep(EXHAUSTED_RETRY_DELAY).await;
                }
                Err(_) => {}
            }
        }
    }

    fn accept_now(&self) -> io::Result<(Stream, ClientAddr)> {
        fd_reserve::defer_to_requests()?;

        let accepted = match self.parked.take() {
            Some(waiting) => waiting.retry(),
            None => {
                fd_reserve::may_accept()?;
                let (socket, client) = self.accept_next()?;
                fd_reserve::admit_or_park(socket, client)
            }
        };
        match accepted {
            Ok((socket, client)) => Ok((connected::Socket::new(socket)?.into(), client)),
            Err(waiting) => {
                let error = waiting.error();
                self.parked.replace(Some(waiting));
                Err(error)
            }
        }
    }

    fn accept_next(&self) -> io::Result<(OwnedFd, ClientAddr)> {
        let (socket, address) = sys::socket::accept(self.socket.as_fd())?;
        let client = match address {
            Some(address) if !self.is_unix => ClientAddr::from_socket(address),
            _ => ClientAddr::Unix,
        };
        Ok((socket, client))
    }
}

fn is_exhausted(error: &io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM))
}

/// How many sockets a QUIC address has for each worker. Three old processes can be draining at once.
pub(crate) const QUIC_BANKS: usize = 4;

/// Tries a BPF program that always chooses the first socket.
fn can_steer(socket: &std::net::UdpSocket) -> bool {
    const RETURN_CONSTANT: u16 = 0x06;
    crate::sys::udp::set_steering(std::os::fd::AsFd::as_fd(socket), &[(RETURN_CONSTANT, 0, 0, 0)])
        .is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_bursts_alternate_with_other_tasks() {
        let socket = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        socket.set_nonblocking(true).unwrap();
        let _crowd =
            [(); 60].map(|()| std::net::TcpStream::connect(socket.local_addr().unwrap()).unwrap());
        rt::run_worker(async {
            let listener = Listener::serve(BoundSocket::Tcp(socket)).unwrap();
            listener.accept(|_| {}).await;
            let busy = rt::spawn_local(async { std::thread::sleep(50 * TIME_PER_CLIENT) });
            for _ in 0..MIN_ACCEPT_BURST {
                listener.accept(|_| {}).await;
            }
            assert!(busy.is_finished(), "the crowd has kept it waiting");
            let next = rt::spawn_local(async {});
            for _ in 0..40 {
                listener.accept(|_| {}).await;
            }
            assert!(!next.is_finished(), "the crowd has not got its share");
        })
        .unwrap();
    }

    #[test]
    fn unix_socket_gets_the_requested_mode() {
        let path =
            std::env::temp_dir().join(format!("evenkeel-guarded-{}.sock", std::process::id()));
        let address = BindAddr::Unix(path.clone());
        // The usual umask would give 0755, and would remove the group's write permission from 0660.
        for mode in [0o600, 0o660] {
            let (sockets, _) = bind_with_mode(&address, mode).unwrap();
            assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o777, mode);
            drop(sockets);
        }
        std::fs::remove_file(path).unwrap();
    }
}
