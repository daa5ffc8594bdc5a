//! An agent's side of the streams from balancers. A session's flows and sockets outlast a stream if
//! its tunnel is lost, or either process is upgraded; see [`DatagramControl`]. Sessions belong to a worker, so
//! all tunnels of a listener must be on the same one.

use std::future::{pending, poll_fn};
use std::io;
use std::rc::{Rc, Weak};
use std::task::Poll;
use std::time::Duration;

use evenkeel_net::datagram::DatagramStream;
use evenkeel_net::rt::{self, Either, mpsc};
use evenkeel_net::{DrainSignal, Stream};
use evenkeel_tunnel_transport::DatagramControl;
use evenkeel_types::ListenerName;

use crate::listener::{CloseMode, HandoverSocket, UdpListener};
use crate::proxy::UdpProxy;

/// How long nodes may still start new flows after an agent has announced that it is leaving.
const LATE_FLOW_TIMEOUT: Duration = Duration::from_secs(1);
/// How long balancers have to end their streams after the agent has announced its upgrade.
const MOVE_TIMEOUT: Duration = Duration::from_secs(1);
/// Begins the first line of a session's [`HandoverSocket`]; followed by the listener and the id.
const SESSION_LINE: &str = "session ";
/// Begins its second line, if the session is for one port of a range.
const PORT_LINE: &str = "port ";

type SessionKey = (ListenerName, u64);

impl HandoverSocket {
    /// The listener, if the flows came through a balancer whose agent it is.
    pub fn agent_listener(&self) -> Option<ListenerName> {
        self.session().map(|(listener, _)| listener)
    }

    fn session(&self) -> Option<SessionKey> {
        let (listener, id) = self.flows.first()?.strip_prefix(SESSION_LINE)?.rsplit_once(' ')?;
        Some((ListenerName::new(listener).ok()?, id.parse().ok()?))
    }

    fn session_port(&self) -> Option<u16> {
        self.flows.get(1)?.strip_prefix(PORT_LINE)?.parse().ok()
    }
}

impl UdpProxy {
    /// Serves a stream from a balancer until its session ends, or shortly after `withdraws`.
    ///
    /// # Errors
    /// If the kernel has no resources for it.
    pub async fn serve_stream(
        &self,
        stream: Stream,
        name: ListenerName,
        withdraws: DrainSignal,
    ) -> io::Result<()> {
        let port = stream.requested_port().unwrap_or(0);
        let mut stream = DatagramStream::new(Box::pin(async { Ok(stream) }), &self.0.buffers);
        let offered = poll_fn(|cx| stream.poll_offer(cx));
        let Either::Left(offer) = rt::either(offered, withdrawn(&withdraws)).await else {
            return Ok(());
        };
        if offer.is_some_and(|offer| offer.is_resumed) && self.0.has_handed_over.get() {
            reject(stream).await;
            return Ok(());
        }
        let key = offer.map(|offer| (name.clone(), offer.id));
        if let Some(session) = key.as_ref().and_then(|key| self.find_session(key)) {
            if let Some(streams) = session.socket.streams() {
                streams.borrow_mut().attach(stream);
            }
            let ending = session.ending.signal();
            rt::either(ending.started(), close_after(&session, &withdraws)).await;
            return Ok(());
        }
        let session = Rc::new(UdpListener::of_session(Some(stream), port, name));
        self.serve_session(key, session, withdraws)?.await;
        Ok(())
    }

    /// Resumes flows of the old process. For the first socket of a session, returns the task that
    /// serves the session, which must not run before all its sockets are here.
    pub fn resume_session(
        &self,
        moved: HandoverSocket,
        stops: DrainSignal,
    ) -> Option<impl Future<Output = ()> + use<>> {
        let key = moved.session()?;
        if let Some(session) = self.find_session(&key) {
            session.resume(moved);
            return None;
        }
        let port = moved.session_port().unwrap_or(0);
        let session = Rc::new(UdpListener::of_session(None, port, key.0.clone()));
        session.resume(moved);
        self.serve_session(Some(key), session, stops).ok()
    }

    /// Accepts resumed sessions again, after the new process has failed.
    pub fn cancel_handover(&self) {
        self.0.has_handed_over.set(false);
    }

    /// Ends all sessions, and returns their flows for a process that has taken over.
    pub async fn hand_over_sessions(&self) -> Vec<HandoverSocket> {
        self.0.has_handed_over.set(true);
        let keys: Vec<_> = self.0.sessions.borrow().keys().cloned().collect();
        let mut leaving = Vec::new();
        for key in keys {
            let Some(session) = self.find_session(&key) else { continue };
            let (sender, moved) = mpsc::channel(1);
            session.leaving.replace(Some(sender));
            session
                .socket
                .streams()
                .iter()
                .for_each(|streams| streams.borrow_mut().announce_move());
            let port = session.socket.local_addr().port();
            leaving.push((key, port, Rc::downgrade(&session), moved));
        }
        let due = rt::Instant::now() + MOVE_TIMEOUT;
        let mut all = Vec::new();
        for ((listener, id), port, session, mut moved) in leaving {
            let closing = async {
                rt::sleep(due.saturating_duration_since(rt::Instant::now())).await;
                session.upgrade().iter().for_each(|session| session.close(CloseMode::Replaced));
                pending::<()>().await;
            };
            let Either::Left(Some(sockets)) = rt::either(moved.recv(), closing).await else {
                continue;
            };
            for mut socket in sockets {
                socket.flows.insert(0, format!("{SESSION_LINE}{listener} {id}"));
                if port != 0 {
                    socket.flows.insert(1, format!("{PORT_LINE}{port}"));
                }
                all.push(socket);
            }
        }
        all
    }

    fn find_session(&self, key: &SessionKey) -> Option<Rc<UdpListener>> {
        let session = self.0.sessions.borrow().get(key).and_then(Weak::upgrade);
        session.filter(|session| !session.ending.signal().is_draining())
    }

    /// Registers a session if it has a key, and returns the task that serves it.
    fn serve_session(
        &self,
        key: Option<SessionKey>,
        session: Rc<UdpListener>,
        withdraws: DrainSignal,
    ) -> io::Result<impl Future<Output = ()> + use<>> {
        let serving = self.serve(Rc::clone(&session))?;
        let shared = Rc::clone(&self.0);
        let own = Rc::downgrade(&session);
        shared.sessions.borrow_mut().extend(key.clone().map(|key| (key, own.clone())));
        Ok(async move {
            rt::either(serving, close_after(&session, &withdraws)).await;
            let mut sessions = shared.sessions.borrow_mut();
            if let Some(key) = key
                && sessions.get(&key).is_some_and(|known| known.ptr_eq(&own))
            {
                sessions.remove(&key);
            }
        })
    }
}

async fn withdrawn(withdraws: &DrainSignal) {
    withdraws.started().await;
    rt::sleep(LATE_FLOW_TIMEOUT).await;
}

/// Closes a session once the agent has withdrawn. Never returns.
async fn close_after(session: &UdpListener, withdraws: &DrainSignal) {
    withdrawn(withdraws).await;
    session.close(CloseMode::Soon);
    pending::<()>().await;
}

/// Tells the balancer to offer its session again, since the new process has it.
async fn reject(mut stream: DatagramStream) {
    stream.send_control(DatagramControl::Moving);
    // Dropping the stream at once could reset it before the message is read.
    let flushing = poll_fn(|cx| {
        stream.flush(cx);
        Poll::<()>::Pending
    });
    rt::timeout(MOVE_TIMEOUT, flushing).await;
}
