//! Connecting to a target.

use std::future::Future;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsFd;
use std::path::Path;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_types::{Destination, DialAddr, Reason};
use socket2::{Domain, Protocol, SockAddr, Socket as RawSocket, Type};

use crate::rt::{Instant, sleep, timeout};
use crate::socket::congestion;
use crate::socket::connected::Socket;
use crate::socket::failed_addrs::{self, DialAttempt};
use crate::socket::proxy_protocol::send_proxy_header;
use crate::stream::byte_stream::Stream;
use crate::{fd_reserve, sys};

/// Maximum delay between attempts to connect to a unix socket whose accept queue is full.
const MAX_RETRY_DELAY: Duration = Duration::from_millis(50);

static PORT_SHORTAGES: AtomicU64 = AtomicU64::new(0);

/// How many connections of this process have found no free local port.
pub fn port_shortages() -> u64 {
    PORT_SHORTAGES.load(Relaxed)
}

/// Why a target could not be reached.
#[derive(Debug)]
pub struct DialError {
    /// The reason to report.
    pub reason: Reason,
    /// The underlying error, if there is one.
    pub source: Option<io::Error>,
}

impl DialError {
    /// Details of the error, if the reason alone does not describe it.
    pub fn detail(&self) -> Option<String> {
        // The reason fully describes an OS error, unless it is the catch-all `ConnectFailed`.
        let is_redundant = |source: &&io::Error| {
            source.raw_os_error().is_some() && self.reason != Reason::ConnectFailed
        };
        let source = self.source.as_ref().filter(|source| !is_redundant(source));
        source.map(ToString::to_string)
    }

    /// Like [`Self::detail`], with advice if the target is a unix socket.
    pub fn target_detail(&self, to: &Destination) -> Option<String> {
        let advice = match (to.addr(), self.source.as_ref()?.raw_os_error()) {
            (DialAddr::Unix(_), Some(libc::ENOENT | libc::ENOTDIR)) => {
                "its socket does not exist; check the path, and that the server is running"
            }
            (DialAddr::Unix(_), Some(libc::EACCES)) => {
                "Evenkeel's user may not use its socket; add that user to the socket's group"
            }
            _ => return self.detail(),
        };
        Some(advice.to_owned())
    }

    fn lacks_descriptor(&self) -> bool {
        let code = self.source.as_ref().and_then(io::Error::raw_os_error);
        matches!(code, Some(libc::EMFILE | libc::ENFILE))
    }
}

impl From<Reason> for DialError {
    fn from(reason: Reason) -> Self {
        Self { reason, source: None }
    }
}

impl From<io::Error> for DialError {
    fn from(error: io::Error) -> Self {
        let reason = match error.raw_os_error() {
            // A reset during connect means that the listener closed at that moment.
            Some(libc::ECONNREFUSED | libc::ECONNRESET | libc::ENOENT | libc::ENOTDIR) => {
                Reason::ConnectRefused
            }
            Some(libc::ETIMEDOUT) => Reason::ConnectTimeout,
            Some(libc::EADDRNOTAVAIL | libc::EADDRINUSE) => Reason::LocalPortsExhausted,
            Some(libc::EMFILE | libc::ENFILE | libc::ENOBUFS | libc::ENOMEM) => Reason::Overloaded,
            // EINVAL: from a loopback address to another machine. EAFNOSUPPORT: without IPv6.
            Some(
                libc::ENETUNREACH
                | libc::EHOSTUNREACH
                | libc::ENETDOWN
                | libc::EHOSTDOWN
                | libc::EINVAL
                | libc::EAFNOSUPPORT,
            ) => Reason::Unreachable,
            Some(libc::EACCES | libc::EPERM) => Reason::ConnectForbidden,
            _ => Reason::ConnectFailed,
        };
        Self { reason, source: Some(error) }
    }
}

/// A dial in progress.
pub type DialFuture<'d> = Pin<Box<dyn Future<Output = Result<Stream, DialError>> + 'd>>;

/// Connects to targets. It hides from the proxies whether a target is a plain address, an agent
/// behind a tunnel, or on another node.
pub trait Dial: std::fmt::Debug {
    /// Connects within the destination's timeout.
    fn dial<'d>(&'d self, to: &'d Destination) -> DialFuture<'d>;

    /// Like [`Dial::dial`], for a request that may be sent twice. The stream may be returned before
    /// the target has responded; if it never does, reading fails with
    /// [`Unconfirmed`](crate::Unconfirmed).
    fn dial_early<'d>(&'d self, to: &'d Destination) -> DialFuture<'d> {
        self.dial(to)
    }

    /// Like [`Dial::dial`], for a request that must not be sent twice and has no other target. The
    /// stream may be returned before the target has responded, if it can outlive its connection.
    fn dial_committed<'d>(&'d self, to: &'d Destination) -> DialFuture<'d> {
        self.dial(to)
    }
}

/// Dials directly from this machine.
#[derive(Debug, Clone, Copy, Default)]
pub struct DirectDialer;

impl Dial for DirectDialer {
    fn dial<'d>(&'d self, to: &'d Destination) -> DialFuture<'d> {
        Box::pin(async { Ok(connect(to).await?.into()) })
    }
}

/// Connects directly from this machine. Several addresses are tried in order, with those that
/// recently failed last; the remaining time is divided evenly among the remaining addresses.
///
/// # Errors
/// The error of the last address tried; [`Reason::NotResolved`] if there is none.
pub async fn connect(to: &Destination) -> Result<Socket, DialError> {
    // A caller's timeout must not end the wait, since that would count against the target.
    let mut wait = fd_reserve::DescriptorWait::new(to.timeout() / 4);
    loop {
        match connect_once(to).await {
            Err(error) if error.lacks_descriptor() && wait.retry().await => {}
            Err(error) if error.reason == Reason::LocalPortsExhausted => {
                PORT_SHORTAGES.fetch_add(1, Relaxed);
                return Err(error);
            }
            result => return result,
        }
    }
}

/// Tests whether an address of the target responds to a SYN. The final ACK is withheld and the
/// connection is reset, as in a TCP check of HAProxy, so the server program sees no connection. The
/// kernel sends that ACK by itself if this thread is delayed for 200 ms.
///
/// # Errors
/// As for [`connect`].
#[cfg(target_os = "linux")]
pub async fn begin_handshake(to: &Destination) -> Result<(), DialError> {
    let DialAddr::Addresses(addresses) = to.addr() else { return connect(to).await.map(drop) };

    let prepare = |socket: &RawSocket| {
        socket.set_tcp_quickack(false)?;
        socket.set_linger(Some(Duration::ZERO))
    };
    connect_any(addresses, to, prepare).await.map(drop)
}

/// Sets further options of a socket before it connects.
type Prepare = fn(&RawSocket) -> io::Result<()>;

async fn connect_once(to: &Destination) -> Result<Socket, DialError> {
    let socket = match to.addr() {
        DialAddr::Unix(path) => match timeout(to.timeout(), connect_unix(path)).await {
            Some(connected) => connected?,
            None => return Err(Reason::ConnectTimeout.into()),
        },
        DialAddr::Addresses(addresses) => connect_any(addresses, to, |_| Ok(())).await?,
        // An agent is only reachable through the tunnel that it opened.
        DialAddr::Agent(_) => return Err(Reason::AgentGone.into()),
    };
    send_proxy_header(&socket, to)?;
    Ok(socket)
}

async fn connect_any(
    addresses: &[SocketAddr],
    to: &Destination,
    prepare: Prepare,
) -> Result<Socket, DialError> {
    let end = Instant::now() + to.timeout();
    let mut last = DialError::from(Reason::NotResolved);
    for (index, address) in failed_addrs::sorted(addresses).iter().enumerate() {
        let left = end.saturating_duration_since(Instant::now());
        let share = left / u32::try_from(addresses.len() - index).unwrap_or(u32::MAX).max(1);
        // With a single address there is nothing to reorder, so nothing is recorded.
        let attempt = (addresses.len() > 1).then(|| DialAttempt::new(*address));
        let result = timeout(share, connect_ip(*address, to, prepare)).await;
        let result = result.unwrap_or_else(|| Err(Reason::ConnectTimeout.into()));
        if let Some(attempt) = attempt {
            attempt.finish(result.as_ref().err().map(|error| error.reason));
        }
        match result {
            Ok(socket) => return Ok(socket),
            Err(error) => last = error,
        }
    }
    Err(last)
}

async fn connect_ip(
    address: SocketAddr,
    to: &Destination,
    prepare: Prepare,
) -> Result<Socket, DialError> {
    let socket =
        sys::socket::open(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    fd_reserve::allow(&socket)?;
    if let Some(source) = to.source().filter(|source| source.is_ipv4() == address.is_ipv4()) {
        if to.is_transparent() {
            let allowed = sys::socket::set_transparent(socket.as_fd(), source.is_ipv4());
            allowed.map_err(|error| DialError {
                reason: Reason::SourceForbidden,
                source: Some(error),
            })?;
        }
        sys::socket::bind_address_no_port(socket.as_fd())?;
        socket.bind(&SocketAddr::new(source, 0).into()).map_err(source_error)?;
    }
    socket.set_tcp_nodelay(true)?;
    socket.set_keepalive(true)?;
    prepare(&socket)?;
    start_connect(&socket, &address.into()).map_err(|error| route_error(error, address))?;

    let socket = Socket::new(socket.into())?.connected().await?;
    congestion::apply(&socket, to.congestion_control());
    Ok(socket)
}

/// `EADDRNOTAVAIL` means either that all ports are in use, or that this machine has no source
/// address for the destination, such as `::1` without IPv6. Connecting a UDP socket distinguishes
/// the two.
fn route_error(error: io::Error, to: SocketAddr) -> DialError {
    let is_unavailable = |error: &io::Error| error.raw_os_error() == Some(libc::EADDRNOTAVAIL);
    let has_no_route = || {
        let socket = RawSocket::new(Domain::for_address(to), Type::DGRAM, Some(Protocol::UDP));
        socket
            .and_then(|socket| socket.connect(&to.into()))
            .is_err_and(|error| is_unavailable(&error))
    };
    if is_unavailable(&error) && has_no_route() {
        return DialError { reason: Reason::Unreachable, source: Some(error) };
    }
    error.into()
}

/// Whether this machine currently has this address: packets sent to it then come from the same
/// address.
pub fn is_local(ip: IpAddr) -> bool {
    ip.is_loopback() || ip.is_unspecified() || source_ip((ip, 9).into()) == Some(ip)
}

/// The address from which this machine would connect to another; `None` if there is no route.
pub fn source_ip(to: SocketAddr) -> Option<IpAddr> {
    let any: IpAddr =
        if to.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    // Connecting a UDP socket sends nothing; the kernel only finds the route.
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect(to).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// Whether this process may connect from addresses that this machine does not have.
pub fn may_use_any_address() -> bool {
    let socket = RawSocket::new(Domain::IPV4, Type::STREAM, None);
    socket.is_ok_and(|socket| sys::socket::set_transparent(socket.as_fd(), true).is_ok())
}

/// No port was requested, so "address not available" means that the address is not this machine's.
fn source_error(error: io::Error) -> DialError {
    match error.raw_os_error() {
        Some(libc::EADDRNOTAVAIL) => {
            DialError { reason: Reason::SourceNotLocal, source: Some(error) }
        }
        _ => error.into(),
    }
}

/// If the target's accept queue is full, the kernel fails at once with `EAGAIN` instead of retrying
/// as it does for TCP, so we retry here.
async fn connect_unix(path: &Path) -> io::Result<Socket> {
    let socket = sys::socket::open(Domain::UNIX, Type::STREAM, None)?;
    fd_reserve::allow(&socket)?;
    let address = SockAddr::unix(path)?;
    let mut pause = Duration::from_millis(1);
    while let Err(error) = start_connect(&socket, &address) {
        if error.raw_os_error() != Some(libc::EAGAIN) {
            return Err(error);
        }
        sleep(pause).await;
        pause = (2 * pause).min(MAX_RETRY_DELAY);
    }
    Socket::new(socket.into())?.connected().await
}

/// Starts connecting. The result is known once the socket becomes writable.
fn start_connect(socket: &RawSocket, to: &SockAddr) -> io::Result<()> {
    match socket.connect(to) {
        Err(error) if error.raw_os_error() == Some(libc::EINPROGRESS) => Ok(()),
        done => done,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::TcpListener;

    fn reason(address: &str, source: Option<&str>) -> Option<Reason> {
        let source_ip = match address.strip_prefix("unix:") {
            Some(path) => DialAddr::Unix(Path::new(path).into()),
            None => DialAddr::Addresses(
                address.split(',').filter_map(|address| address.parse().ok()).collect(),
            ),
        };
        let source = source.map(|source| source.parse().unwrap());
        let to = Destination::new(source_ip, source, Duration::from_secs(5));
        crate::rt::run_worker(async { connect(&to).await.err().map(|error| error.reason) }).unwrap()
    }

    #[test]
    fn recognises_local_addresses() {
        let of = |ip: &str| is_local(ip.parse().unwrap());
        assert!(of("127.0.0.1") && of("127.8.0.1") && of("::1") && of("0.0.0.0"));
        // Reserved for documentation, so no host has them (RFC 5737, RFC 3849).
        assert!(!of("192.0.2.1") && !of("2001:db8::1"));
        // The source address for outgoing packets, if there is a route.
        let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
        if socket.connect("192.0.2.1:9").is_ok() {
            assert!(is_local(socket.local_addr().unwrap().ip()));
        }
    }

    #[test]
    fn maps_each_os_error_to_its_reason() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let open = listener.local_addr().unwrap().to_string();
        // Bound but not listening: connections are refused, and the port stays reserved.
        let held = RawSocket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        held.bind(&SockAddr::from(SocketAddr::from((Ipv4Addr::LOCALHOST, 0)))).unwrap();
        let closed = held.local_addr().unwrap().as_socket().unwrap().to_string();
        for (address, source, expected) in [
            (open.as_str(), None, None),
            (&open, Some("127.0.0.9"), None),
            // A source address of the other family is ignored.
            (&open, Some("::1"), None),
            (&format!("{closed},{open}"), None, None),
            (&closed, None, Some(Reason::ConnectRefused)),
            (&open, Some("192.0.2.1"), Some(Reason::SourceNotLocal)),
            ("", None, Some(Reason::NotResolved)),
            ("unix:/nowhere/socket", None, Some(Reason::ConnectRefused)),
            // TCP cannot connect to a broadcast address.
            ("255.255.255.255:9", None, Some(Reason::Unreachable)),
            // A loopback address cannot be the source of packets that leave this machine.
            ("192.0.2.1:9", Some("127.0.0.1"), Some(Reason::Unreachable)),
            ("unix:/dev/null/socket", None, Some(Reason::ConnectRefused)),
        ] {
            assert_eq!(reason(address, source), expected, "{address} from {source:?}");
        }
        let reason = |errno| DialError::from(io::Error::from_raw_os_error(errno)).reason;
        assert_eq!(reason(libc::EADDRNOTAVAIL), Reason::LocalPortsExhausted);
        assert_eq!(reason(libc::EACCES), Reason::ConnectForbidden);
        assert_eq!(reason(libc::ECONNRESET), Reason::ConnectRefused);
        assert_eq!(reason(libc::EHOSTUNREACH), Reason::Unreachable);
        let unnamed = DialError::from(io::Error::from_raw_os_error(libc::EPROTOTYPE));
        assert!(
            unnamed.reason == Reason::ConnectFailed && unnamed.detail().is_some(),
            "{unnamed:?}"
        );
    }

    #[test]
    fn retries_while_a_unix_accept_queue_is_full() {
        let path = std::env::temp_dir().join(format!("evenkeel-full-{}.sock", std::process::id()));
        let socket = RawSocket::new(Domain::UNIX, Type::STREAM, None).unwrap();
        socket.bind(&SockAddr::unix(&path).unwrap()).unwrap();
        socket.listen(0).unwrap();
        let address = format!("unix:{}", path.display());
        // The queue has room for one connection more than its length.
        assert_eq!(reason(&address, None), None);
        let accepting =
            std::thread::spawn(move || [socket.accept(), socket.accept()].map(Result::unwrap));
        assert_eq!(reason(&address, None), None);
        accepting.join().unwrap();
        std::fs::remove_file(path).unwrap();
    }
}
