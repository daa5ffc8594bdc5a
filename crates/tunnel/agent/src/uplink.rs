//! The agent's side of one tunnel: it reconnects whenever the tunnel ends, and moves to another
//! node on command.

use std::cell::RefCell;
use std::convert::Infallible;
use std::future::pending;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_mux::GoAwayCode;
use evenkeel_net::rt::{self, Either, mpsc};
use evenkeel_net::stream::preamble::{receive, receive_line, send};
use evenkeel_net::{BufferPool, Stream};
use evenkeel_tunnel_io::resumable::{OUTAGE_TIMEOUT, RETENTION_TIMEOUT, STREAM_TAG, StreamHeader};
use evenkeel_tunnel_io::{Liveness, Tunnel};
use evenkeel_tunnel_transport::{Command, EndpointUrl};
use evenkeel_types::{AgentId, NodeName, Reason, TargetAddr};
use tracing::debug;

use crate::backoff::{ReconnectDelays, random};
use crate::connector::Connector;
use crate::pinger::Pinger;
use crate::register::RegisteredTunnel;
use crate::remote::RemoteEndpoint;
use crate::resume_table::ResumeTable;
use crate::watchdog::RouteWatch;

/// After a move, the old node retires its tunnel within this time, or the move has failed.
const MOVE_CONFIRM_TIMEOUT: Duration = Duration::from_secs(10);
/// A tunnel that ends sooner counts as a failed attempt.
const MIN_TUNNEL_LIFETIME: Duration = Duration::from_secs(1);
/// How long a tunnel that does not support token renewal keeps accepting streams after its
/// replacement has opened. The new token may be rejected, and other nodes need a moment to learn of
/// the replacement.
const TOKEN_CHANGE_OVERLAP: Duration = Duration::from_secs(2);
/// How long a stream is kept after its tunnel has gone silent. The balancer gives up first.
const OUTAGE_RETENTION: Duration = OUTAGE_TIMEOUT.saturating_add(RESET_RETENTION);
/// The same after a reset from a single balancer, which mostly means that it has ended. If a NAT has
/// sent it, the balancer notices the silence within this time.
const RESET_RETENTION: Duration = Duration::from_secs(15);

/// What an [`TunnelSupervisor`] needs of the worker that it runs on.
pub trait AgentRuntime: 'static {
    /// Serves a client.
    fn serve(&self, stream: Stream);
    /// Runs a task that the worker waits for when it stops.
    fn track(&self, task: impl Future<Output = ()> + 'static);
    /// Ready once the agent should leave.
    fn leaving(&self) -> impl Future<Output = ()>;
    /// Ready once the agent will open no further tunnels, so that streams which have lost theirs
    /// cannot resume.
    fn stopping(&self) -> impl Future<Output = ()> {
        self.leaving()
    }
    /// Reports why there is no tunnel, or that there is one again.
    fn report_error(&self, error: Option<&str>);
    /// Reports a new tunnel, and to which node of a cluster it leads.
    fn report_tunnel(&self, _node: Option<&NodeName>) {}
    /// Reports where clients reach the endpoint, according to the balancer of a new tunnel.
    fn report_urls(&self, _urls: &[EndpointUrl]) {}
    /// Reports why the tunnel in use has ended, unless one of its ends had planned that.
    fn report_loss(&self, _node: Option<&NodeName>, _cause: &str) {}
    /// Reports why a new token was rejected, or that it was accepted. Only needed if the token is
    /// ever [replaced](crate::AgentToken::replace).
    fn report_renewal(&self, _error: Option<&str>) {}
    /// Called when a tunnel opens (`true`) or ends.
    fn count_tunnel(&self, is_opened: bool);
    /// The worker's buffers.
    fn buffers(&self) -> &BufferPool;
}

/// One of the tunnels that an agent keeps.
#[derive(Debug)]
pub struct TunnelSupervisor<H> {
    runtime: H,
    connector: Connector,
    resume_table: ResumeTable,
    route: RouteWatch,
    pinger: Pinger,
    /// Why there is no tunnel, as last reported.
    error: RefCell<Option<String>>,
    /// Notified when a new tunnel has opened.
    tunnel_opened: rt::Notify,
}

/// The node to move to, its address, and the stream for the response.
type MoveCommand = (NodeName, TargetAddr, Stream);

/// A tunnel that is being served.
struct ActiveTunnel {
    tunnel: Tunnel,
    liveness: Liveness,
    node: Option<NodeName>,
    is_clustered: bool,
    ended: mpsc::Receiver<Reason>,
    moves: mpsc::Receiver<MoveCommand>,
    /// Makes it take no further streams, and end with the last one.
    retire: Rc<rt::Notify>,
}

/// Why another tunnel is needed.
enum Interruption {
    /// The last one has ended for this reason, or is about to.
    Ended(Option<Reason>),
    /// This one may be dead.
    Suspect(ActiveTunnel),
}

impl<H: AgentRuntime> TunnelSupervisor<H> {
    /// Keeps a tunnel until the agent leaves. All tunnels of an agent have the same `id`.
    pub async fn supervise(
        runtime: H,
        remote: Rc<RemoteEndpoint>,
        id: AgentId,
        resume_table: ResumeTable,
    ) {
        let buffers = runtime.buffers().clone();
        let pinger = Pinger::new(remote.address.to_string());
        let (fallbacks, lock) = Default::default();
        let connector = Connector { remote, id, buffers, fallbacks, lock };
        let (route, error, tunnel_opened) = Default::default();
        let supervisor =
            Rc::new(Self { runtime, connector, resume_table, route, pinger, error, tunnel_opened });
        rt::either(supervisor.runtime.leaving(), supervisor.reconnect()).await;
    }

    async fn reconnect(self: &Rc<Self>) {
        let mut backoff = ReconnectDelays::default();
        let mut current = self.run(self.connect(&mut backoff, false).await);
        loop {
            if self.error.take().is_some() {
                self.runtime.report_error(None);
            }
            let begun = rt::Instant::now();
            let interruption = self.follow_moves(current).await;
            if begun.elapsed() > MIN_TUNNEL_LIFETIME {
                backoff.reset();
            }
            current = match interruption {
                Interruption::Ended(reason) => {
                    rt::sleep(backoff.next_delay(random())).await;
                    let was_silent = reason == Some(Reason::TunnelLost);
                    self.run(self.connect(&mut backoff, was_silent).await)
                }
                Interruption::Suspect(suspect) => self.replace(suspect, &mut backoff).await,
            };
        }
    }

    /// Connects, for as long as it takes. If the route changes, it starts again at once.
    async fn connect(&self, backoff: &mut ReconnectDelays, was_silent: bool) -> RegisteredTunnel {
        let report = |cause: String| {
            if self.error.replace(Some(cause.clone())).as_ref() != Some(&cause) {
                self.runtime.report_error(Some(&cause));
            }
        };
        loop {
            // Boxed, since an agent that is connected has no use for its memory.
            let connecting = Box::pin(self.connector.connect(backoff, was_silent, report));
            if let Either::Left(registered) = rt::either(connecting, self.route.changed()).await {
                return registered;
            }
            backoff.reset();
        }
    }

    /// Opens another tunnel, unless `suspect` responds first. On a line that is only slow, or after
    /// an outage, that keeps its streams.
    async fn replace(
        self: &Rc<Self>,
        mut suspect: ActiveTunnel,
        backoff: &mut ReconnectDelays,
    ) -> ActiveTunnel {
        let since = rt::Instant::now();
        debug!(agent = %self.connector.id, "the tunnel may be broken; opening another");
        let mut has_ended = false;
        let responding = async {
            if !suspect.liveness.wait_heard(since).await {
                has_ended = true;
                if let Some(reason) = suspect.ended.recv().await {
                    self.report_end(suspect.node.as_ref(), reason);
                }
                pending::<()>().await;
            }
        };
        let outcome = rt::either(responding, self.connect(backoff, true)).await;
        let Either::Right(registered) = outcome else { return suspect };
        if !has_ended {
            self.report_end(suspect.node.as_ref(), Reason::TunnelLost);
        }
        if suspect.is_clustered {
            // Its streams resume in the new one.
            suspect.liveness.close();
        } else {
            suspect.retire.notify_one();
        }
        self.run(registered)
    }

    /// Follows move commands from node to node until a new tunnel is needed.
    async fn follow_moves(self: &Rc<Self>, mut current: ActiveTunnel) -> Interruption {
        let ended = |node: Option<&NodeName>, reason: Option<Reason>| {
            Interruption::Ended(reason.inspect(|reason| self.report_end(node, *reason)))
        };
        loop {
            let unresponsive = self.pinger.unresponsive(&current.tunnel, &current.liveness);
            let suspected = rt::either(unresponsive, self.route.changed());
            let event = rt::either(
                closing(&current.tunnel, &mut current.ended),
                rt::either(current.moves.recv(), suspected),
            )
            .await;
            let (node, address, command_stream) = match event {
                Either::Left(reason) => return ended(current.node.as_ref(), reason),
                Either::Right(Either::Left(Some(move_command))) => move_command,
                Either::Right(Either::Left(None)) => return Interruption::Ended(None),
                Either::Right(Either::Right(_)) => return Interruption::Suspect(current),
            };
            debug!(agent = %self.connector.id, %node, "asked to move to another node");
            // Once the old tunnel is gone, streams cannot wait for a destination node that hangs.
            let connected = match rt::either(
                Box::pin(self.connector.connect_to_node(&node, &address)),
                closing(&current.tunnel, &mut current.ended),
            )
            .await
            {
                Either::Left(connected) => connected.map(|registered| self.run(registered)),
                Either::Right(reason) => return ended(current.node.as_ref(), reason),
            };
            respond(command_stream, connected.as_ref().err().map(String::as_str)).await;
            let Ok(mut next) = connected else { continue };
            let first = rt::either(
                closing(&current.tunnel, &mut current.ended),
                closing(&next.tunnel, &mut next.ended),
            );
            match rt::timeout(MOVE_CONFIRM_TIMEOUT, first).await {
                Some(Either::Left(_)) => current = next,
                Some(Either::Right(_)) => {}
                None => next.tunnel.go_away(GoAwayCode::InternalError),
            }
        }
    }

    fn report_end(&self, node: Option<&NodeName>, reason: Reason) {
        // These reasons are worded for a balancer, whose client is the agent.
        let cause = match reason {
            Reason::Draining => return,
            Reason::ClientClosed => "the peer closed it",
            Reason::ClientReset => "the connection broke",
            Reason::TunnelLost => "the peer stopped responding, or abandoned it",
            other => other.as_str(),
        };
        self.pinger.handle_loss();
        self.runtime.report_loss(node, cause);
    }

    fn run(self: &Rc<Self>, mut registered: RegisteredTunnel) -> ActiveTunnel {
        self.tunnel_opened.notify_waiters();
        let node = registered.node().cloned();
        self.runtime.report_tunnel(node.as_ref());
        self.runtime.report_urls(&registered.take_urls());
        let (end, ended) = mpsc::channel(1);
        let (move_command, moves) = mpsc::channel(1);
        let supervisor = Rc::clone(self);
        let tunnel = registered.tunnel.clone();
        let liveness = registered.liveness.clone();
        let retire = Rc::new(rt::Notify::new());
        let outdated = Rc::clone(&retire);
        self.route.follow(registered.connection());
        let is_clustered = registered.is_clustered();
        if !is_clustered {
            self.accept_resumable(&tunnel, &liveness);
        }
        let heard = liveness.clone();
        self.runtime.track(async move {
            let accept = |stream| match is_clustered {
                true => drop(rt::spawn_local(Rc::clone(&supervisor).accept(
                    stream,
                    heard.clone(),
                    move_command.clone(),
                ))),
                false => supervisor.runtime.serve(stream),
            };
            supervisor.runtime.count_tunnel(true);
            // The receiver is gone if the tunnel has been replaced.
            let _ = end.try_send(supervisor.serve(registered, accept, &end, &outdated).await);
            supervisor.runtime.count_tunnel(false);
        });
        ActiveTunnel { tunnel, liveness, node, is_clustered, ended, moves, retire }
    }

    /// Serves a tunnel until it ends, and sends each new token in it. If it does not support
    /// renewal, its `end` is signalled early, so that another tunnel is opened. It drains once
    /// `outdated` is notified.
    async fn serve(
        &self,
        mut registered: RegisteredTunnel,
        accept: impl FnMut(Stream),
        end: &mpsc::Sender<Reason>,
        outdated: &rt::Notify,
    ) -> Reason {
        let token = &self.connector.remote.token;
        let buffers = self.runtime.buffers();
        let tunnel = registered.tunnel.clone();
        let renews = registered.renews();
        let sent_token = registered.sent_token.take();
        let renewing = async {
            if renews {
                let report = |error: Option<&str>| self.runtime.report_renewal(error);
                match token.keep_renewed(&tunnel, sent_token, buffers, report).await {}
            }
            token.wait_for_change(sent_token.as_deref()).await;
            let _ = end.try_send(Reason::Draining);
            // Wait for the new tunnel: the new token may be rejected while the old one is still
            // valid.
            self.tunnel_opened.notified().await;
            rt::sleep(TOKEN_CHANGE_OVERLAP).await;
            outdated.notify_one();
            pending::<Infallible>().await
        };
        let leaving = async {
            rt::either(self.runtime.leaving(), outdated.notified()).await;
        };
        let Either::Left(reason) =
            rt::either(registered.serve(buffers, accept, leaving), renewing).await;
        reason
    }

    /// Serves the resumable streams of a single balancer.
    fn accept_resumable(self: &Rc<Self>, tunnel: &Tunnel, liveness: &Liveness) {
        let supervisor = Rc::clone(self);
        let liveness = liveness.clone();
        tunnel.accept_resumable(move |stream| {
            rt::spawn_local(Rc::clone(&supervisor).attach(stream, liveness.clone()));
        });
    }

    async fn attach(self: Rc<Self>, stream: Stream, liveness: Liveness) -> Option<()> {
        let buffers = self.runtime.buffers();
        let [STREAM_TAG] = receive(&stream, &mut buffers.buffer()).await? else { return None };
        let header = StreamHeader::read(receive(&stream, &mut buffers.buffer()).await?);

        let serve = |client| self.runtime.serve(client);
        let given_up = async || self.retain(&liveness, RESET_RETENTION).await;
        self.resume_table.attach(self.connector.id, header, stream, buffers, serve, given_up).await;
        Some(())
    }

    /// Waits for as long as a stream is kept after it has lost its transport stream in this tunnel.
    async fn retain(&self, liveness: &Liveness, after_reset: Duration) {
        let timeout = if liveness.is_overdue() { OUTAGE_RETENTION } else { after_reset };
        rt::timeout(timeout, self.runtime.stopping()).await;
    }

    /// Dispatches a stream from a cluster node by its first byte.
    async fn accept(
        self: Rc<Self>,
        stream: Stream,
        liveness: Liveness,
        moves: mpsc::Sender<MoveCommand>,
    ) -> Option<()> {
        let buffers = self.runtime.buffers();
        let [kind] = receive(&stream, &mut buffers.buffer()).await?;
        if kind == STREAM_TAG {
            let header = StreamHeader::read(receive(&stream, &mut buffers.buffer()).await?);
            let serve = |client| self.runtime.serve(client);
            // A reset may come from a relay that has died, while the client's node is still there.
            let given_up = async || self.retain(&liveness, RETENTION_TIMEOUT).await;
            self.resume_table
                .attach(self.connector.id, header, stream, buffers, serve, given_up)
                .await;
        } else if kind == Command::STREAM_TAG {
            // Boxed: it is rare, and every request has this future.
            Box::pin(self.handle_command(stream, moves)).await;
        }
        Some(())
    }

    /// Reads a command, and carries it out or passes it on.
    async fn handle_command(&self, stream: Stream, moves: mpsc::Sender<MoveCommand>) -> Option<()> {
        let line = receive_line(&stream, &mut self.runtime.buffers().buffer()).await?;
        match Command::parse(&line) {
            Some(Command::Move(node, address)) => moves.try_send((node, address, stream)).ok()?,
            Some(Command::Nodes(addresses)) => {
                self.connector.fallbacks.borrow_mut().set(addresses);
                // The list changes when a node fails, and other tunnels may lead to that node.
                self.pinger.check_all();
                respond(stream, None).await;
            }
            None => respond(stream, Some("the agent does not know this command")).await,
        }
        Some(())
    }
}

/// Waits until a tunnel has ended or its node has sent GoAway, so that a new one can be opened
/// before the old one ends.
async fn closing(tunnel: &Tunnel, ended: &mut mpsc::Receiver<Reason>) -> Option<Reason> {
    match rt::either(tunnel.go_away_received(), ended.recv()).await {
        Either::Left(()) => None,
        Either::Right(reason) => reason,
    }
}

/// Responds to a command. `fault` is the error, if it failed.
async fn respond(stream: Stream, error: Option<&str>) {
    let line =
        error.map_or("ok\n".to_owned(), |error| format!("failed {}\n", error.replace('\n', " ")));
    send(&stream, line.as_bytes()).await;
}
