//! Where the datagrams of clients arrive.

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::OwnedFd;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use evenkeel_net::datagram::{Batch, DatagramListener, DatagramStream, Transmit};
use evenkeel_net::rt;
use evenkeel_tunnel_transport::{DatagramControl, FlowAddrs};
use evenkeel_types::Reason;

/// How long the flows of a session wait for its next stream. The balancer waits half as long for
/// its agents.
const NEXT_STREAM_TIMEOUT: Duration = Duration::from_secs(10);

/// The same after a stream has ended unannounced, as in an outage of the agent's line.
const LOST_STREAM_TIMEOUT: Duration = Duration::from_secs(90);

/// Each method behaves like the one of the same name on [`DatagramListener`].
#[derive(Debug)]
pub(crate) enum Ingress {
    Socket(DatagramListener),
    /// From a balancer whose agent this process is.
    Stream(Box<RefCell<SessionStreams>>),
}

/// The successive streams of one session.
#[derive(Debug)]
pub(crate) struct SessionStreams {
    /// `None` between two streams, and at the end.
    current: Option<DatagramStream>,
    /// The stream from the balancer's old process, until that ends it.
    previous: Option<DatagramStream>,
    /// Set between two streams.
    next_due: Option<rt::Deadline>,
    /// This process is being replaced, and waits for no further stream.
    is_leaving: bool,
    /// The task that serves the session.
    waker: Waker,
    /// From the balancer's latest offer.
    idle_timeout_ms: u64,
    /// The port that the clients have sent to; 0 if the agent has no range.
    port: u16,
}

impl SessionStreams {
    /// Without a stream, the session waits for one.
    pub(crate) fn new(stream: Option<DatagramStream>, port: u16) -> Self {
        let mut streams = Self {
            current: None,
            previous: None,
            next_due: stream.is_none().then(|| rt::Deadline::after(NEXT_STREAM_TIMEOUT)),
            is_leaving: false,
            waker: Waker::noop().clone(),
            idle_timeout_ms: 0,
            port,
        };
        stream.into_iter().for_each(|stream| streams.attach(stream));
        streams
    }

    /// Sends replies through this stream from here on.
    pub(crate) fn attach(&mut self, mut stream: DatagramStream) {
        if let Some(offer) = stream.peer().offer {
            self.idle_timeout_ms = offer.idle_timeout_ms;
            stream.send_control(DatagramControl::Accepted);
        }
        self.previous = self.current.replace(stream);
        self.previous.iter_mut().for_each(DatagramStream::finish);
        self.next_due = None;
        self.waker.wake_by_ref();
    }

    /// Asks the balancer to end the stream, and to open one to the new process.
    pub(crate) fn announce_move(&mut self) {
        self.is_leaving = true;
        self.current.iter_mut().for_each(|stream| stream.send_control(DatagramControl::Moving));
        self.waker.wake_by_ref();
    }

    /// 0: the session has ended.
    fn poll_receive(&mut self, cx: &mut Context<'_>, batch: &mut Batch) -> Poll<usize> {
        self.waker.clone_from(cx.waker());
        match self.previous.as_mut().map(|previous| previous.poll_receive(cx, batch)) {
            Some(Poll::Ready(Ok(count))) => return Poll::Ready(count),
            Some(Poll::Ready(Err(_))) => self.previous = None,
            Some(Poll::Pending) | None => {}
        }
        if let Some(stream) = &mut self.current {
            let received = stream.poll_receive(cx, batch);
            let peer = stream.peer();
            self.idle_timeout_ms = peer.offer.map_or(0, |offer| offer.idle_timeout_ms);
            if let Ok(count) = ready!(received) {
                return Poll::Ready(count);
            }
            self.current = None;
            let timeout = if peer.is_moving { NEXT_STREAM_TIMEOUT } else { LOST_STREAM_TIMEOUT };
            // Without an offer, no other stream can name the session.
            self.next_due = peer.offer.map(|_| rt::Deadline::after(timeout));
        }
        match &mut self.next_due {
            Some(due) if !self.is_leaving => due.poll_expired(cx).map(|()| 0),
            _ => Poll::Ready(0),
        }
    }
}

impl Ingress {
    /// `Ok(0)`: the stream has ended.
    pub(crate) fn poll_receive(
        &self,
        cx: &mut Context<'_>,
        batch: &mut Batch,
    ) -> Poll<io::Result<usize>> {
        match self {
            Self::Socket(socket) => socket.poll_receive(cx, batch),
            Self::Stream(streams) => streams.borrow_mut().poll_receive(cx, batch).map(Ok),
        }
    }

    /// The streams, unless it is a socket.
    pub(crate) fn streams(&self) -> Option<&RefCell<SessionStreams>> {
        match self {
            Self::Socket(_) => None,
            Self::Stream(streams) => Some(streams),
        }
    }

    pub(crate) fn can_send(&self) -> bool {
        self.streams().is_none_or(|streams| streams.borrow().current.is_some())
    }

    /// The balancer's idle timeout; see [`evenkeel_tunnel_transport::SessionOffer`].
    pub(crate) fn offered_idle_timeout_ms(&self) -> u64 {
        self.streams().map_or(0, |streams| streams.borrow().idle_timeout_ms)
    }

    /// [`Ingress::flush`] must follow.
    pub(crate) fn send(
        &self,
        batch: &mut Batch,
        transmits: &[Transmit],
        mut failed: impl FnMut(&Transmit, Reason),
    ) {
        match self {
            Self::Socket(socket) => socket.send(batch, transmits, failed),
            Self::Stream(streams) => {
                for transmit in transmits {
                    let addrs = FlowAddrs { client: transmit.to, local: transmit.from };
                    let sent = match &mut streams.borrow_mut().current {
                        Some(stream) => stream.send(batch, transmit.slot, addrs),
                        None => Err(Reason::StreamReset),
                    };
                    sent.unwrap_or_else(|reason| failed(transmit, reason));
                }
            }
        }
    }

    /// Tells the balancer, if there is one, that the server of this flow has refused a datagram.
    pub(crate) fn report_refusal(&self, flow: FlowAddrs) {
        let Self::Stream(streams) = self else { return };
        let streams = &mut *streams.borrow_mut();
        if let Some(stream) = &mut streams.current {
            stream.send_control(DatagramControl::Refused(flow));
            streams.waker.wake_by_ref();
        }
    }

    pub(crate) fn flush(&self, cx: &mut Context<'_>) {
        if let Self::Stream(streams) = self {
            let SessionStreams { current, previous, .. } = &mut *streams.borrow_mut();
            previous.iter_mut().chain(current).for_each(|stream| stream.flush(cx));
        }
    }

    pub(crate) fn local_addr(&self) -> SocketAddr {
        match self {
            Self::Socket(socket) => socket.local_addr(),
            Self::Stream(streams) => (Ipv4Addr::UNSPECIFIED, streams.borrow().port).into(),
        }
    }

    pub(crate) fn share(&self) -> io::Result<OwnedFd> {
        match self {
            Self::Socket(socket) => socket.share(),
            Self::Stream(_) => Err(ErrorKind::Unsupported.into()),
        }
    }
}
