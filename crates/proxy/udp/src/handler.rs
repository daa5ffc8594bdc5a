//! One socket of a listener with its flows, driven by what arrives and by time.

use std::collections::HashMap;
use std::io;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use evenkeel_config::{FlowKeyMode, OnDown, ProxyHeaderMode, ReplyPort, UdpService};
use evenkeel_flow::{EndedFlow, FlowConfig, FlowKey, FlowTable, QuicIds};
use evenkeel_net::budget::{self, Work};
use evenkeel_net::datagram::{Batch, Readiness, Transmit};
use evenkeel_net::{DrainWatch, rt};
use evenkeel_state::{CachedView, ClientInfo, FlowRequest, ListenerCounters, Worker, uptime};
use evenkeel_types::Reason;

use crate::agents::AgentStreams;
use crate::flow::{FlowState, close};
use crate::handover::{AwaitedFlows, HeldDatagram};
use crate::listener::{CloseMode, UdpListener};
use crate::proxied_clients::ProxiedClients;
use crate::upstream::{SocketId, UpstreamSockets};

/// How often quiet flows are looked for, and sockets that are no longer needed.
const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// While its socket is closing, a flow ends after so much silence.
const CLOSING_IDLE_TIMEOUT: Duration = Duration::from_secs(1);
/// How often flows are checked for that.
const CLOSING_TICK_INTERVAL: Duration = Duration::from_millis(100);
/// A target counts as unresponsive once a reply has been outstanding for this long.
pub(crate) const REPLY_TIMEOUT: Duration = Duration::from_secs(5);
/// A flow's affinity entry is refreshed about this often, well before it expires.
pub(crate) const AFFINITY_REFRESH_INTERVAL: Duration = Duration::from_secs(900);
/// How often flows from the old process look for their agents.
const AGENT_POLL_INTERVAL: Duration = Duration::from_millis(5);
const LOOKUP_POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long to wait for the kernel to have memory again.
const RECEIVE_RETRY_DELAY: Duration = Duration::from_millis(50);
/// A distant deadline, used while there is nothing to do until a datagram arrives.
const IDLE_DEADLINE: Duration = Duration::from_secs(3600);

/// Produces the reply to a datagram for a listener that does not relay, such as a DNS listener.
pub type Responder = fn(&ClientInfo, &[u8]) -> Option<Vec<u8>>;

pub(crate) struct SocketHandler {
    pub(crate) responder: Responder,
    pub(crate) worker: Rc<Worker>,
    pub(crate) listener: Rc<UdpListener>,
    pub(crate) ending: DrainWatch,
    /// When its remaining flows are closed.
    end: Option<Duration>,
    /// When they were last checked for outstanding replies.
    drain_checked: Duration,
    /// They continue in a new process.
    pub(crate) has_handed_over: bool,
    pub(crate) awaited: Option<AwaitedFlows>,
    /// The first batch after a pause, while the names of its pool are looked up again.
    pub(crate) awaiting_addresses: Vec<HeldDatagram>,
    /// The listener, as soon as it is known.
    pub(crate) view: Option<CachedView>,
    generation: u64,
    /// The [`Worker::rules_version`] that all flows have passed.
    rules_version: u64,
    pub(crate) settings: ListenerSettings,
    pub(crate) flows: FlowTable<FlowState>,
    pub(crate) upstream: UpstreamSockets,
    pub(crate) agents: AgentStreams,
    pub(crate) proxied: ProxiedClients,
    /// Only with `flow = "quic"`.
    pub(crate) quic_ids: HashMap<FlowKey, QuicIds>,
    /// Where our PROXY headers are written.
    pub(crate) header: Vec<u8>,
    pub(crate) commands: rt::mpsc::Receiver<FlowRequest>,
    /// Sockets that still have something to read.
    pub(crate) ready: Vec<Readiness>,
    /// Datagrams that are to be sent through one socket.
    pub(crate) transmits: Vec<Transmit>,
    pub(crate) through: SocketId,
    pub(crate) failed: Vec<(Transmit, Reason)>,
    deadline: rt::Deadline,
    settled: Duration,
    /// Datagrams that the kernel has dropped, as far as they are counted.
    pub(crate) dropped: u32,
    /// The kernel had no memory for the last attempt to receive.
    pub(crate) is_starved: bool,
    /// The targets of flows are synced to other machines.
    pub(crate) is_synced: bool,
    /// What is counted as open in the metrics.
    sockets: usize,
}

/// The listener's settings that each datagram needs.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ListenerSettings {
    pub(crate) flow: FlowKeyMode,
    pub(crate) on_down: OnDown,
    /// Which datagrams get a PROXY header; `None`: the pool sends none.
    pub(crate) proxy_header: Option<ProxyHeaderMode>,
    /// Datagrams that the kernel has joined (GRO) must be handled one by one.
    pub(crate) splits: bool,
    /// `None`: it depends on the flow.
    pub(crate) reply_port: Option<ReplyPort>,
    max_sockets: u32,
    /// What a balancer had offered when the settings were made.
    offered_idle_timeout_ms: u64,
}

impl SocketHandler {
    pub(crate) fn new(
        worker: &Rc<Worker>,
        listener: Rc<UdpListener>,
        responder: Responder,
        agents: AgentStreams,
    ) -> io::Result<Self> {
        let terms = FlowConfig { idle: None, expires_new_early: true, replies: None, sockets: 1 };
        let view = worker.view(&listener.name());
        let mut handler = Self {
            responder,
            worker: Rc::clone(worker),
            ending: listener.ending.signal().watch(),
            end: None,
            drain_checked: Duration::ZERO,
            has_handed_over: false,
            awaited: None,
            awaiting_addresses: Vec::new(),
            view,
            generation: 0,
            settings: ListenerSettings {
                flow: FlowKeyMode::Client,
                on_down: OnDown::Move,
                proxy_header: None,
                splits: false,
                reply_port: None,
                max_sockets: 1,
                offered_idle_timeout_ms: 0,
            },
            flows: FlowTable::new(terms, worker.random()),
            upstream: UpstreamSockets::new()?,
            agents,
            proxied: ProxiedClients::default(),
            quic_ids: HashMap::new(),
            header: Vec::new(),
            commands: worker.connections.flows.register(),
            ready: Vec::new(),
            transmits: Vec::new(),
            through: SocketId::default(),
            failed: Vec::new(),
            deadline: rt::Deadline::after(IDLE_DEADLINE),
            settled: Duration::ZERO,
            dropped: 0,
            is_starved: false,
            is_synced: false,
            sockets: 0,
            rules_version: 0,
            listener,
        };
        handler.apply_config();
        Ok(handler)
    }

    /// Does what can be done now. Ready when the socket is closed and all flows have ended.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, batch: &mut Batch) -> Poll<()> {
        self.refresh();
        self.ending.register_waker(cx);
        self.resume_flows(batch);
        if self.rules_version != self.worker.rules_version() {
            self.end_denied_flows();
        }
        loop {
            let requests = self.poll_clients(cx, batch);
            self.hand_over_flows();
            let replies = self.poll_targets(cx, batch);
            let agents = self.poll_agents(cx, batch);
            self.listener.socket.flush(cx);
            if requests.is_pending() && replies.is_pending() && agents.is_pending() {
                break;
            }
            budget::spend(Work::Io(0));
            if budget::poll_proceed(cx).is_pending() {
                break;
            }
        }
        if self.listener.socket.offered_idle_timeout_ms() != self.settings.offered_idle_timeout_ms {
            self.apply_config();
        }
        self.poll_commands(cx);
        self.poll_timers(cx);
        if self.ending.is_draining() && self.flows.is_empty() {
            Poll::Ready(())
        } else {
            Poll::Pending
        }
    }

    /// Ends the flows of the clients that the listener no longer admits.
    #[cold]
    fn end_denied_flows(&mut self) {
        self.rules_version = self.worker.rules_version();
        let Some(view) = self.view.clone() else { return };
        let access = &view.config.access;
        if access.is_empty() {
            return;
        }

        for flow in self.flows.ids() {
            if access.surely_rejects(Some(self.client(flow).ip())) {
                let ended = self.flows.end(flow, Reason::AddressDenied, uptime());
                self.close(ended);
            }
        }
    }

    /// This worker's counters for the listener.
    pub(crate) fn counters(&self) -> Option<&ListenerCounters> {
        self.view.as_ref().map(|view| view.live.counters(self.worker.id))
    }

    /// Counts datagrams that go nowhere.
    pub(crate) fn drop_datagrams(&self, reason: Reason, count: u32) {
        if let Some(counters) = self.counters() {
            counters.request_ends.count_all(reason, u64::from(count));
        }
    }

    pub(crate) fn count_panic(&self) {
        if let Some(counters) = self.counters() {
            counters.panics.add(1);
        }
    }

    pub(crate) fn close(&mut self, mut ended: EndedFlow<FlowState>) {
        if !self.quic_ids.is_empty() {
            self.quic_ids.remove(&ended.key);
        }
        if self.has_handed_over && ended.reason != Reason::Finished {
            ended.reason = Reason::HandedOver;
        }
        let key = ended.key;
        let proxied = self.proxied.of(&key);
        if let Some(view) = &self.view {
            close(&self.worker, view, ended, proxied);
        }
        if proxied.is_some() {
            self.proxied.detach(&key);
        }
    }

    /// The lowest bits of the snapshot's number.
    pub(crate) fn generation(&self) -> u16 {
        self.generation as u16
    }

    /// Picks up a new configuration or listener.
    pub(crate) fn refresh(&mut self) {
        if let Some(name) = self.listener.take_new_name() {
            self.view = self.worker.view(&name);
        } else if self.generation == self.worker.generation() {
            return;
        } else if let Some(view) = &mut self.view {
            self.worker.refresh(view);
            // Both protocols use this socket.
            let receives =
                |new: &CachedView| new.config.udp().is_some() || new.config.dns().is_some();
            if view.is_superseded()
                && let Some(new) = self.worker.view(&view.config.name).filter(receives)
            {
                *view = new;
            }
        }
        self.apply_config();
    }

    fn apply_config(&mut self) {
        self.generation = self.worker.generation();
        let Some(view) = &self.view else { return };
        let Some(udp) = view.config.udp() else { return };
        let UdpService { flow, on_down, expected_replies, max_sockets, idle_timeout, .. } = *udp;
        let has_header =
            view.default_pool().is_some_and(|pool| pool.config.send_proxy_protocol.is_some());
        // Where flows share a socket, only the header distinguishes them.
        let proxy_header = has_header.then_some(if expected_replies == Some(0) {
            ProxyHeaderMode::Every
        } else {
            udp.proxy_header
        });
        let splits = flow == FlowKeyMode::Datagram || has_header || view.config.proxies.is_some();
        let reply_port = udp.reply_port.or(expected_replies.map(|_| ReplyPort::Same));
        let offered_idle_timeout_ms = self.listener.socket.offered_idle_timeout_ms();
        self.settings = ListenerSettings {
            flow,
            on_down,
            proxy_header,
            splits,
            reply_port,
            max_sockets,
            offered_idle_timeout_ms,
        };

        let keeps_port = view.default_pool().is_some_and(|pool| pool.config.keep_port);
        let port = self.listener.socket.local_addr().port();
        self.upstream.kept_port = (keeps_port && port != 0).then_some(port);
        self.agents.set_kept_port(self.upstream.kept_port);

        // An agent without a setting of its own keeps flows as long as its balancer does.
        let set_ms = match udp.is_idle_timeout_set {
            true => idle_timeout.map_or(u64::MAX, |idle| idle.as_millis() as u64),
            false => offered_idle_timeout_ms,
        };
        self.agents.set_idle_timeout_ms(set_ms);
        self.flows.set_config(FlowConfig {
            idle: match set_ms {
                0 => idle_timeout,
                u64::MAX => None,
                ms => Some(Duration::from_millis(ms)),
            },
            expires_new_early: set_ms == 0,
            replies: expected_replies,
            sockets: max_sockets,
        });
        // Other flows end before they could be synced.
        let lasts = matches!(flow, FlowKeyMode::Client | FlowKeyMode::Quic)
            && expected_replies.unwrap_or(0) == 0;
        self.is_synced = lasts && self.worker.config().peer_sync().is_some();
    }

    /// Ends idle flows, and closes sockets that are no longer needed.
    fn poll_timers(&mut self, cx: &mut Context<'_>) {
        let is_idle = self.flows.is_empty()
            && self.upstream.open() == 0
            && self.agents.streams.is_empty()
            && self.awaiting_addresses.is_empty();
        if is_idle && !self.ending.is_draining() && !self.is_starved && self.awaited.is_none() {
            return;
        }
        let now = uptime();
        if self.ending.is_draining() {
            self.drain_flows(now);
        }
        while let Some(ended) = self.flows.poll_ended(now) {
            self.close(ended);
        }
        if now.saturating_sub(self.settled) >= TICK_INTERVAL {
            self.refresh_idle_affinity(self.settled, now);
            self.settled = now;
            self.flows.set_config(FlowConfig {
                sockets: self.settings.max_sockets,
                ..self.flows.config()
            });
            self.flows.trim(now);
            let flows = &self.flows;
            self.upstream.close_unused(|group| flows.sockets(group));
            self.agents.close_unused(now, |peer, socket| match flows.config().replies {
                // Such flows have no mappings of their own.
                Some(0) => flows.sockets(peer.group) > 0,
                _ => flows.flow_at(peer, socket).is_some(),
            });
        }
        self.count_sockets();
        let longest = if !self.awaiting_addresses.is_empty() {
            LOOKUP_POLL_INTERVAL
        } else if self.awaited.is_some() {
            AGENT_POLL_INTERVAL
        } else if self.is_starved {
            RECEIVE_RETRY_DELAY
        } else if self.ending.is_draining() {
            CLOSING_TICK_INTERVAL
        } else {
            TICK_INTERVAL
        };
        let next =
            self.flows.next_end().map_or(longest, |end| end.saturating_sub(now).min(longest));
        self.deadline.set(next.max(Duration::from_millis(1)));
        if self.deadline.poll_expired(cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }

    /// The socket closes: no flow may keep it open for long.
    fn drain_flows(&mut self, now: Duration) {
        if self.listener.closing() == CloseMode::WhenIdle {
            return self.end_quiet_flows(now);
        }
        let terms = self.flows.config();
        let idle = terms.idle.map_or(CLOSING_IDLE_TIMEOUT, |idle| idle.min(CLOSING_IDLE_TIMEOUT));
        self.flows.set_config(FlowConfig { idle: Some(idle), ..terms });
        let end = *self.end.get_or_insert(now + CLOSING_IDLE_TIMEOUT);
        if now >= end {
            while let Some(mut ended) = self.flows.evict(now) {
                ended.reason = Reason::Draining;
                self.close(ended);
            }
        }
    }

    /// Ends the flows that have been quiet for a moment, unless they wait for a reply.
    fn end_quiet_flows(&mut self, now: Duration) {
        if now.saturating_sub(self.drain_checked) < CLOSING_TICK_INTERVAL {
            return;
        }
        self.drain_checked = now;
        let has_replies = self.flows.config().replies != Some(0);
        for flow in self.flows.ids() {
            let waited = self.flows.waiting_time(flow, now);
            let is_waiting = has_replies && !waited.is_zero() && waited < REPLY_TIMEOUT;
            if !is_waiting && now >= self.flows.last_seen(flow) + CLOSING_IDLE_TIMEOUT {
                let ended = self.flows.end(flow, Reason::IdleTimeout, now);
                self.close(ended);
            }
        }
    }

    fn count_sockets(&mut self) {
        let open = self.upstream.open();
        if let Some(counters) = self.counters() {
            counters.sockets.add(open.saturating_sub(self.sockets) as u64);
            counters.sockets_closed.add(self.sockets.saturating_sub(open) as u64);
        }
        self.sockets = open;
    }
}

impl Drop for SocketHandler {
    fn drop(&mut self) {
        if let Some(counters) = self.counters() {
            counters.sockets_closed.add(self.sockets as u64);
        }
    }
}
