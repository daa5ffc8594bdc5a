//! Relays the datagrams in the balancer's streams to a UDP server.
//!
//! Each client has a socket of its own until it is idle. The socket belongs to a session and not to a
//! stream, so the client keeps its source port when a tunnel is replaced. Each TFTP request gets a new
//! socket, which is connected to the port that replies first.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::{pending, poll_fn};
use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::{Rc, Weak};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use evenkeel_net::datagram::{Batch, DatagramStream, is_tftp_request};
use evenkeel_net::rt::{self, AbortHandle, Instant};
use evenkeel_net::{BufferPool, Stream};
use evenkeel_tunnel_transport::{DatagramControl, FlowAddrs, SessionOffer};
use evenkeel_types::DialAddr;
use socket2::SockRef;
use tokio::io::Interest;
use tokio::net::UdpSocket;

use crate::cli::{AgentArgs, ServerAddress, Service};
use crate::log::FailureLog;

/// Beyond this, a new flow replaces the one that has been idle longest.
const MAX_FLOWS: usize = 16_384;
/// As for a listener of the full program.
const DEFAULT_IDLE_TIMEOUT: Duration = Duration::from_mins(10);
const RESOLVE_INTERVAL: Duration = Duration::from_secs(5);
const MAX_DATAGRAM_BYTES: usize = 65_535;
/// A TFTP server that has been silent for this long has given up its transfer.
const TFTP_RETRY_TIME: Duration = Duration::from_secs(10);
/// The opcode of a TFTP error.
const TFTP_ERROR: [u8; 2] = [0, 5];

/// A session's id, and a client in it.
type FlowKey = (u64, FlowAddrs);

/// The server that an endpoint's datagrams go to.
pub(crate) struct UdpServer {
    address: ServerAddress,
    resolve_timeout: Duration,
    /// From the command line; zero means never.
    idle_timeout: Option<Duration>,
    failures: FailureLog,
    sessions: RefCell<HashMap<u64, Weak<Session>>>,
    flows: RefCell<HashMap<FlowKey, (Rc<Flow>, AbortHandle)>>,
    batch: RefCell<Batch>,
    reply: RefCell<Vec<u8>>,
}

/// A series of streams from one socket of a balancer.
struct Session {
    id: u64,
    /// The latest stream, which gets the replies.
    link: RefCell<Weak<Link>>,
    /// `None`: never.
    idle_timeout: Cell<Option<Duration>>,
}

/// One stream, and the task that serves it.
struct Link {
    stream: RefCell<DatagramStream>,
    waker: RefCell<Waker>,
}

struct Flow {
    socket: UdpSocket,
    server: SocketAddr,
    /// False until the server has replied to a TFTP request.
    is_connected: Cell<bool>,
    /// The TFTP request that has begun it, until the client goes on or the server reports an error.
    request: RefCell<Option<Box<[u8]>>>,
    session: Rc<Session>,
    used_at: Cell<Instant>,
}

impl UdpServer {
    pub(crate) fn new(args: &AgentArgs, service: &Service) -> Rc<Self> {
        Rc::new(Self {
            address: service.server.clone(),
            resolve_timeout: args.connect_timeout,
            idle_timeout: args.idle_timeout,
            failures: FailureLog::new(service.endpoint.clone()),
            sessions: RefCell::default(),
            flows: RefCell::default(),
            batch: RefCell::new(Batch::new()),
            reply: RefCell::new(vec![0; MAX_DATAGRAM_BYTES]),
        })
    }

    /// Serves a stream until it ends.
    pub(crate) async fn serve(self: &Rc<Self>, stream: Stream, buffers: &BufferPool) {
        let Some(server) = self.resolve(None).await else { return stream.reset_on_drop(true) };
        let server = Cell::new(server);
        let mut stream = DatagramStream::new(Box::pin(async { Ok(stream) }), buffers);
        let offer = poll_fn(|cx| stream.poll_offer(cx)).await;
        if offer.is_some() {
            stream.send_control(DatagramControl::Accepted);
        }

        // A client of `forward` offers no session, so nothing can continue its stream.
        let id = offer.map_or_else(|| RandomState::new().hash_one(()), |offer| offer.id);
        let session = self.session(id);
        let link = Rc::new(Link { stream: stream.into(), waker: Waker::noop().clone().into() });
        session.link.replace(Rc::downgrade(&link));
        let relaying = poll_fn(|cx| self.poll_link(cx, &link, &session, server.get()));
        rt::either(relaying, self.follow_name(&server)).await;
    }

    /// Updates `server` when its name gets another address, and ends the flows to the old one.
    async fn follow_name(&self, server: &Cell<SocketAddr>) {
        loop {
            rt::sleep(RESOLVE_INTERVAL).await;
            let Some(current) = self.resolve(Some(server.get())).await else { continue };
            let old = server.replace(current);
            if old == current {
                continue;
            }

            let mut flows = self.flows.borrow_mut();
            let outdated = flows.extract_if(|_, (flow, _)| flow.server == old);
            outdated.for_each(|(_, (_, task))| task.abort());
        }
    }

    /// UDP has no handshake that would show which of several addresses has the server. The
    /// address in use stays for as long as the name has it.
    async fn resolve(&self, in_use: Option<SocketAddr>) -> Option<SocketAddr> {
        match self.address.resolve(self.resolve_timeout).await {
            Ok(DialAddr::Addresses(all)) => {
                all.iter().copied().min_by_key(|one| (Some(*one) != in_use, one.is_ipv6()))
            }
            Ok(DialAddr::Unix(_) | DialAddr::Agent(_)) => None,
            Err(cause) => {
                self.failures.log(cause);
                None
            }
        }
    }

    fn session(&self, id: u64) -> Rc<Session> {
        let mut sessions = self.sessions.borrow_mut();
        sessions.retain(|_, session| session.strong_count() > 0);
        if let Some(session) = sessions.get(&id).and_then(Weak::upgrade) {
            return session;
        }
        let session =
            Rc::new(Session { id, link: RefCell::default(), idle_timeout: Cell::default() });
        sessions.insert(id, Rc::downgrade(&session));
        session
    }

    /// Sends the queued replies, and passes one batch on to the server. Ready when the stream ends.
    fn poll_link(
        self: &Rc<Self>,
        cx: &mut Context<'_>,
        link: &Link,
        session: &Rc<Session>,
        server: SocketAddr,
    ) -> Poll<()> {
        link.waker.borrow_mut().clone_from(cx.waker());
        let mut stream = link.stream.borrow_mut();
        let mut batch = self.batch.borrow_mut();
        stream.flush(cx);
        let received = stream.poll_receive(cx, &mut batch);
        session.idle_timeout.set(self.idle_timeout(stream.peer().offer));
        let Ok(count) = ready!(received) else { return Poll::Ready(()) };

        for slot in 0..count {
            let addrs = FlowAddrs { client: batch.meta(slot).from, local: batch.meta(slot).to };
            let payload = batch.bytes(slot);
            let flow = self.flow(session, addrs, server, payload);
            let sent = flow.and_then(|flow| flow.send(payload));
            if let Err(error) = sent {
                if error.kind() == ErrorKind::ConnectionRefused {
                    stream.send_control(DatagramControl::Refused(addrs));
                }
                self.failures.log(error);
            }
        }
        rt::wake_next_turn(cx.waker());
        Poll::Pending
    }

    /// Without an option, flows last as long as they do at the balancer.
    fn idle_timeout(&self, offer: Option<SessionOffer>) -> Option<Duration> {
        match (self.idle_timeout, offer.map_or(0, |offer| offer.idle_timeout_ms)) {
            (Some(Duration::ZERO), _) | (None, u64::MAX) => None,
            (Some(own), _) => Some(own),
            (None, 0) => Some(DEFAULT_IDLE_TIMEOUT),
            (None, offered_ms) => Some(Duration::from_millis(offered_ms)),
        }
    }

    /// The flow of a client, which is started if there is none.
    fn flow(
        self: &Rc<Self>,
        session: &Rc<Session>,
        addrs: FlowAddrs,
        server: SocketAddr,
        payload: &[u8],
    ) -> io::Result<Rc<Flow>> {
        let key = (session.id, addrs);
        let begins_transfer = is_tftp_request(payload)
            && !self.flows.borrow().get(&key).is_some_and(|(flow, _)| flow.is_repeated(payload));
        if begins_transfer && let Some((_, task)) = self.flows.borrow_mut().remove(&key) {
            task.abort();
        }
        if let Some((flow, _)) = self.flows.borrow().get(&key) {
            return Ok(Rc::clone(flow));
        }
        if self.flows.borrow().len() >= MAX_FLOWS {
            self.end_longest_idle();
        }

        // If the process is out of descriptors, that makes room for the client's next datagram.
        let socket = open(server, !begins_transfer).inspect_err(|_| self.end_longest_idle())?;
        let flow = Rc::new(Flow {
            socket,
            server,
            is_connected: Cell::new(!begins_transfer),
            request: RefCell::new(begins_transfer.then(|| payload.into())),
            session: Rc::clone(session),
            used_at: Cell::new(Instant::now()),
        });
        let task = rt::spawn_local(Rc::clone(self).run_flow(key, Rc::clone(&flow)));
        self.flows.borrow_mut().insert(key, (Rc::clone(&flow), task.abort_handle()));
        Ok(flow)
    }

    fn end_longest_idle(&self) {
        let mut flows = self.flows.borrow_mut();
        let oldest = flows.iter().min_by_key(|(_, (flow, _))| flow.used_at.get());
        if let Some(key) = oldest.map(|(key, _)| *key)
            && let Some((_, task)) = flows.remove(&key)
        {
            task.abort();
        }
    }

    async fn run_flow(self: Rc<Self>, key: FlowKey, flow: Rc<Flow>) {
        let replying = async {
            while let Ok(ready) = flow.socket.ready(Interest::READABLE | Interest::ERROR).await {
                let take_error = || flow.socket.take_error()?.ok_or(ErrorKind::WouldBlock.into());
                if ready.is_error()
                    && let Ok(error) = flow.socket.try_io(Interest::ERROR, take_error)
                {
                    self.report(&flow, key.1, error);
                }
                self.pass_reply(&flow, key.1);
                // Waiting for readiness never yields while the socket has datagrams.
                tokio::task::coop::consume_budget().await;
            }
        };
        rt::either(replying, flow.idle()).await;
        self.flows.borrow_mut().remove(&key);
    }

    /// Logs the error of a flow. If the server has refused, the balancer tries another agent.
    fn report(&self, flow: &Flow, addrs: FlowAddrs, error: io::Error) {
        if error.kind() == ErrorKind::ConnectionRefused
            && let Some(link) = flow.session.link.borrow().upgrade()
        {
            link.stream.borrow_mut().send_control(DatagramControl::Refused(addrs));
            link.waker.borrow().wake_by_ref();
        }
        self.failures.log(error);
    }

    /// A reply is dropped if its session has no stream, or that has no room.
    fn pass_reply(&self, flow: &Flow, addrs: FlowAddrs) {
        let mut reply = self.reply.borrow_mut();
        let length = match flow.receive(&mut reply) {
            Ok(Some(length)) => length,
            Ok(None) => return,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return,
            Err(error) => return self.report(flow, addrs, error),
        };
        flow.used_at.set(Instant::now());

        let Some(link) = flow.session.link.borrow().upgrade() else { return };
        let mut batch = self.batch.borrow_mut();
        batch.put(0, addrs.client, addrs.local, &reply[..length]);
        if link.stream.borrow_mut().send(&batch, 0, addrs).is_ok() {
            link.waker.borrow().wake_by_ref();
        }
    }
}

impl Flow {
    /// Whether this is its own TFTP request again, for which the server may still repeat its reply.
    fn is_repeated(&self, payload: &[u8]) -> bool {
        self.request.borrow().as_deref() == Some(payload)
            && self.used_at.get().elapsed() < TFTP_RETRY_TIME
    }

    fn send(&self, payload: &[u8]) -> io::Result<()> {
        if !self.is_repeated(payload) {
            self.request.take();
        } else if self.is_connected.get() {
            // The port of the transfer would take a request for an error.
            return Ok(());
        }

        self.used_at.set(Instant::now());
        // tokio's `try_send` would fail until the runtime has polled a new socket.
        let socket = SockRef::from(&self.socket);
        let sent = if self.is_connected.get() {
            socket.send(payload)
        } else {
            socket.send_to(payload, &self.server.into())
        };
        match sent {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(()),
        }
    }

    /// The length of the next datagram, or `None` if that is from another machine than the server's.
    fn receive(&self, into: &mut [u8]) -> io::Result<Option<usize>> {
        let (length, from) = self.socket.try_recv_from(into)?;
        if !self.is_connected.get() {
            if !self.is_at_server(from.ip()) {
                return Ok(None);
            }
            SockRef::from(&self.socket).connect(&from.into())?;
            self.is_connected.set(true);
        }
        if into[..length].starts_with(&TFTP_ERROR) {
            self.request.take();
        }
        Ok(Some(length))
    }

    /// A server on loopback may reply from another address of that network.
    fn is_at_server(&self, ip: IpAddr) -> bool {
        ip == self.server.ip() || ip.is_loopback() && self.server.ip().is_loopback()
    }

    /// Waits until the flow has been unused for its timeout.
    async fn idle(&self) {
        while let Some(timeout) = self.session.idle_timeout.get() {
            let Some(left) = timeout.checked_sub(self.used_at.get().elapsed()) else { return };
            rt::sleep(left).await;
        }
        pending::<()>().await;
    }
}

/// A socket towards the server. If it is connected, it exchanges datagrams only with that port.
fn open(server: SocketAddr, is_connected: bool) -> io::Result<UdpSocket> {
    let any: IpAddr =
        if server.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = std::net::UdpSocket::bind((any, 0))?;
    if is_connected {
        socket.connect(server)?;
    }
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}
