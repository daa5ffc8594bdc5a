//! Datagrams from clients: which flow they belong to, and where they go.

mod kept_port;

use std::io::ErrorKind;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use evenkeel_config::{FlowKeyMode, OnDown, ReplyPort};
use evenkeel_flow::{FlowConfig, FlowId, FlowKey, TargetPeer};
use evenkeel_net::budget::{self, Work};
use evenkeel_net::datagram::is_tftp_request;
use evenkeel_net::datagram::{Batch, RecvMeta, Transmit, is_own_socket};
use evenkeel_net::socket::failed_addrs;
use evenkeel_state::{CachedView, Lease, ListenerPermit, TargetSelector, flow_affinity_key};
use evenkeel_tunnel_transport::FlowAddrs;
use evenkeel_types::{AgentKind, ClientAddr, Destination, Reason, TargetId};

use crate::agents::leads_to;
use crate::commands::MAX_SURPLUS_FLOWS;
use crate::flow::{FlowAffinity, FlowState};
use crate::handler::{AFFINITY_REFRESH_INTERVAL, REPLY_TIMEOUT, SocketHandler};
use crate::handover::HeldDatagram;
use crate::listener::CloseMode;
use crate::reply_port::TargetPorts;
use crate::upstream::SocketId;

/// How many targets with one IP address can reply from other ports.
const MAX_LANES: u16 = 256;

impl SocketHandler {
    /// Receives and forwards the datagrams of clients.
    pub(crate) fn poll_clients(&mut self, cx: &mut Context<'_>, batch: &mut Batch) -> Poll<()> {
        // Further datagrams wait in the kernel.
        if !self.awaiting_addresses.is_empty() && !self.release_datagrams(batch) {
            return Poll::Pending;
        }
        if self.ending.is_draining() && self.listener.closing() == CloseMode::Replaced {
            return Poll::Pending;
        }
        let received = std::task::ready!(self.listener.socket.poll_receive(cx, batch));
        self.is_starved = received.is_err();
        let Ok(count) = received else {
            if let Some(counters) = self.counters() {
                counters.accept_errors.add(1);
            }
            return Poll::Pending;
        };
        if count == 0 {
            self.listener.close(CloseMode::Replaced);
            return Poll::Pending;
        }
        for slot in 0..count {
            budget::spend(Work::Io(batch.meta(slot).len));
        }

        if let Some(dropped) = batch.dropped() {
            // The kernel's count wraps around, too.
            self.drop_datagrams(Reason::Overloaded, dropped.wrapping_sub(self.dropped));
            self.dropped = dropped;
        }
        if self.view.as_ref().is_some_and(|view| view.config.udp().is_none()) {
            self.respond(batch, count);
            return Poll::Ready(());
        }
        if self.awaits_fresh_addresses() {
            self.hold_datagrams(batch, count);
            return Poll::Ready(());
        }

        let now = evenkeel_state::uptime();
        for slot in 0..count {
            if self.is_copy(batch, slot) {
                continue;
            }
            if batch.meta(slot).segment > 0 && self.settings.splits {
                batch.for_each_segment(slot, |batch| {
                    self.handle_datagram(batch, slot, now);
                    self.send_to_targets(batch, now);
                });
            } else {
                self.handle_datagram(batch, slot, now);
            }
        }
        self.send_to_targets(batch, now);
        Poll::Ready(())
    }

    #[inline]
    fn awaits_fresh_addresses(&self) -> bool {
        let pool = self.view.as_ref().and_then(|view| view.default_pool());
        pool.is_some_and(|pool| pool.awaits_fresh_addresses()) && !self.ending.is_draining()
    }

    #[cold]
    fn hold_datagrams(&mut self, batch: &Batch, count: usize) {
        for slot in 0..count {
            if batch.meta(slot).is_truncated {
                self.drop_datagrams(Reason::DatagramTooLarge, 1);
            } else if !self.is_copy(batch, slot) {
                self.awaiting_addresses.extend(HeldDatagram::all_in(batch, slot));
            }
        }
    }

    /// Forwards the datagrams that have waited for a lookup. Returns false if that has not ended.
    #[cold]
    fn release_datagrams(&mut self, batch: &mut Batch) -> bool {
        if self.awaits_fresh_addresses() {
            return false;
        }
        self.refresh();
        let held = std::mem::take(&mut self.awaiting_addresses);
        self.handle_held(held, batch);
        true
    }

    pub(crate) fn handle_held(&mut self, held: Vec<HeldDatagram>, batch: &mut Batch) {
        let now = evenkeel_state::uptime();
        for HeldDatagram { from, to, bytes } in held {
            batch.put(0, from, to, &bytes);
            self.handle_datagram(batch, 0, now);
            self.send_to_targets(batch, now);
        }
    }

    /// The socket of every worker gets a broadcast, and only the first worker handles it.
    pub(crate) fn is_copy(&self, batch: &Batch, slot: usize) -> bool {
        batch.meta(slot).is_broadcast && self.worker.id.0 != 0
    }

    pub(crate) fn handle_datagram(&mut self, batch: &mut Batch, slot: usize, now: Duration) {
        if let Some(awaited) = &mut self.awaited {
            let pool = self.view.as_ref().and_then(|view| view.default_pool());
            if awaited.hold(batch, slot, pool.is_some_and(|pool| pool.awaits_agents())) {
                return;
            }
        }
        let flow = self.flow_of(batch, slot, now);
        // Measure only now that the PROXY header is stripped, to match what the flow counts.
        let arrived = batch.meta(slot);
        if let Some(counters) = self.counters() {
            counters.requests.add(u64::from(arrived.datagrams()));
            counters.bytes_in.add(arrived.len as u64);
        }
        match flow {
            Ok(flow) => self.forward(batch, flow, slot, now),
            Err(reason) => self.drop_datagrams(reason, arrived.datagrams()),
        }
    }

    /// The flow that a datagram belongs to, which it may begin.
    fn flow_of(&mut self, batch: &mut Batch, slot: usize, now: Duration) -> Result<FlowId, Reason> {
        let RecvMeta { from, to, is_truncated, .. } = batch.meta(slot);
        if is_truncated {
            return Err(Reason::DatagramTooLarge);
        }
        let proxied = self.take_header(batch, slot)?;
        let sender = FlowKey::new(from, to);
        let datagram = batch.bytes(slot);
        let Some(proxied) = proxied else { return self.flow_for(sender, 0, from, datagram, now) };
        let flow = self.flow_for(sender, proxied.branch, proxied.client, datagram, now)?;
        self.proxied.attach(self.flows.key(flow), proxied);
        Ok(flow)
    }

    /// The flow of a client whose datagram came from `sender`: itself, or a proxy at which it has
    /// this `branch`.
    fn flow_for(
        &mut self,
        sender: FlowKey,
        branch: u32,
        client: SocketAddr,
        datagram: &[u8],
        now: Duration,
    ) -> Result<FlowId, Reason> {
        if self.settings.flow == FlowKeyMode::Datagram {
            self.admit(sender.client(), client)?;
            let lease = self.choose(client, None)?;
            let key = sender.subflow(branch ^ lease.id().0);
            return match self.find_flow(&key, now)? {
                Some(flow) => self.follow(flow, lease, now),
                None => self.begin(key, lease, datagram, now),
            };
        }
        let key = sender.subflow(branch);
        let is_quic = self.settings.flow == FlowKeyMode::Quic;
        if let Some(flow) = self.find_flow(&key, now)? {
            let flow = self.revalidate(flow, client, now)?;
            return Ok(if is_quic { self.learn_quic_id(flow, datagram, now) } else { flow });
        }
        self.admit(sender.client(), client)?;
        let known = if is_quic { self.find_quic_id(datagram, now) } else { None };
        let lease = self.choose_preferring(client, None, known.map(|known| known.target))?;
        let flow = self.begin(key, lease, datagram, now)?;
        Ok(if is_quic { self.learn_quic_id(flow, datagram, now) } else { flow })
    }

    /// The flow with this key. One that began under `answers = 0` gets a socket of its own once
    /// replies are expected.
    fn find_flow(&mut self, key: &FlowKey, now: Duration) -> Result<Option<FlowId>, Reason> {
        match self.flows.find(key) {
            Some(flow) if self.flows.lacks_socket(flow) => {
                let (_, peer) = self.flows.mapping(flow);
                self.readdress(flow, peer, now).map(Some)
            }
            found => Ok(found),
        }
    }

    /// Whether a client may begin a flow; `from` is the client, or its proxy.
    pub(crate) fn admit(&self, from: SocketAddr, client: SocketAddr) -> Result<(), Reason> {
        self.check_source(from, client)?;
        if self.ending.is_draining() {
            Err(Reason::Draining)
        } else if is_own_socket(from) {
            Err(Reason::Loop)
        } else {
            Ok(())
        }
    }

    /// Whether a reply can be sent to `from`, and the client is allowed.
    pub(crate) fn check_source(&self, from: SocketAddr, client: SocketAddr) -> Result<(), Reason> {
        let view = self.view.as_ref().ok_or(Reason::Draining)?;
        let is_bad =
            |ip: IpAddr| ip == Ipv4Addr::BROADCAST || ip.is_multicast() || ip.is_unspecified();
        if is_bad(from.ip()) || is_bad(client.ip()) || from.port() == 0 {
            Err(Reason::BadSource)
        } else if !view.config.access.admits(Some(client.ip())) {
            Err(Reason::AddressDenied)
        } else if self.worker.bans.contains(&view.config, Some(client.ip())) {
            Err(Reason::ClientBanned)
        } else {
            Ok(())
        }
    }

    /// A target for a client, other than the one that has just rejected it.
    pub(crate) fn choose(
        &self,
        client: SocketAddr,
        rejected_by: Option<(&Lease, Reason)>,
    ) -> Result<Lease, Reason> {
        self.choose_preferring(client, rejected_by, None)
    }

    fn choose_preferring(
        &self,
        client: SocketAddr,
        rejected_by: Option<(&Lease, Reason)>,
        preferred: Option<TargetId>,
    ) -> Result<Lease, Reason> {
        let view = self.view.as_ref().ok_or(Reason::Draining)?;
        let pool = self.worker.hold(view.default_pool().ok_or(Reason::NoRoute)?);
        let mut selector = TargetSelector::new(pool, ClientAddr::Ip(client));
        selector.set_traffic(AgentKind::Datagrams);
        let is_by_address = self.settings.flow == FlowKeyMode::ClientAddress;
        let flow_affinity = is_by_address.then(|| view.live.flow_affinity(|| self.worker.random()));
        match rejected_by {
            Some((lease, reason)) => selector.record_external_failure(lease, reason),
            None if let Some(target) = preferred => selector.prefer(target),
            None if self.is_synced => {
                // Only for a flow that comes from another machine: one that has ended here is
                // balanced anew.
                let shared = view.live.flow_affinity(|| self.worker.random());
                let known = shared.learned(flow_affinity_key(client), evenkeel_state::uptime());
                known.into_iter().for_each(|target| selector.prefer(target));
            }
            None => {
                let known =
                    flow_affinity.and_then(|all| all.lookup(client.ip(), evenkeel_state::uptime()));
                known.into_iter().for_each(|known| selector.prefer(known.target));
            }
        }
        let lease = selector.try_next(&self.worker, Instant::now())?;
        self.remember(client, lease.id());
        self.excuse_chosen_port(&lease);
        Ok(lease)
    }

    /// With `flow = "client-address"`, sends the client's other flows to the same target. With
    /// `[sync]`, lets other machines know.
    pub(crate) fn remember(&self, client: SocketAddr, target: TargetId) {
        if (self.is_synced || self.settings.flow == FlowKeyMode::ClientAddress)
            && let Some(view) = &self.view
        {
            let flow_affinity = view.live.flow_affinity(|| self.worker.random());
            let known_as = if self.is_synced { flow_affinity_key(client) } else { client.ip() };
            flow_affinity.remember(known_as, target, evenkeel_state::uptime());
        }
    }

    /// Refreshes the affinity of idle flows, whose `idle_timeout` may be longer than an entry lasts.
    /// `before`: the time of the previous call.
    pub(crate) fn refresh_idle_affinity(&self, before: Duration, now: Duration) {
        let period = |time: Duration| time.as_secs() / AFFINITY_REFRESH_INTERVAL.as_secs();
        if period(before) == period(now) {
            return;
        }
        for flow in self.flows.ids() {
            if now.saturating_sub(self.flows.last_seen(flow)) >= AFFINITY_REFRESH_INTERVAL {
                self.remember(self.client(flow), self.flows.payload(flow).lease.id());
            }
        }
    }

    /// How to reach a target. With `needs_lane`, it shares no sockets with another port of its
    /// address.
    fn peer(&mut self, to: &Destination, needs_lane: bool) -> Option<TargetPeer> {
        let shared = self.upstream.peer(to, 0)?;
        if !needs_lane || self.upstream.is_for_agents(shared.group) {
            return Some(shared);
        }
        let mut lanes = (1..=MAX_LANES).filter_map(|lane| self.upstream.peer(to, lane));
        let is_alone = |peer: &TargetPeer| {
            self.flows.peers_at(peer.group, peer.address.ip()).all(|other| other == *peer)
        };
        let own = lanes.find(is_alone);
        if own.is_none() {
            self.worker.report_limit(evenkeel_state::Limit::UdpLanes);
        }
        own.or(Some(shared))
    }

    /// Whether a flow needs a lane at its next target too.
    fn has_lane(&self, flow: FlowId) -> bool {
        self.upstream.lane(self.flows.mapping(flow).1.group) > 0
    }

    /// Begins a flow whose first datagram is this one.
    fn begin(
        &mut self,
        key: FlowKey,
        lease: Lease,
        datagram: &[u8],
        now: Duration,
    ) -> Result<FlowId, Reason> {
        let needs_lane = match self.settings.reply_port {
            Some(mode) => mode != ReplyPort::Same,
            None => is_tftp_request(datagram),
        };
        let peer = self.peer(lease.destination(), needs_lane).ok_or_else(|| {
            lease.failed(Reason::NotResolved);
            Reason::NotResolved
        })?;
        self.begin_at(key, lease, peer, now)
    }

    pub(crate) fn begin_at(
        &mut self,
        key: FlowKey,
        lease: Lease,
        peer: TargetPeer,
        now: Duration,
    ) -> Result<FlowId, Reason> {
        let view = self.view.clone().ok_or(Reason::Draining)?;
        let (permit, is_surplus) = self.make_room(&view, now)?;
        let checked_generation = self.generation();
        let state = FlowState {
            lease,
            permit,
            checked_generation,
            affinity: FlowAffinity::Good,
            repeats: 0,
            has_sent_header: false,
            ports: TargetPorts::default(),
        };
        let (flow, replaced) = self.flows.begin(key, peer, state, now);
        replaced.into_iter().for_each(|ended| self.close(ended));
        if is_surplus {
            self.replace_elsewhere(view, flow);
        }
        self.open_socket(flow, now)
    }

    /// Takes a permit for a new flow, for which an old one ends if the listener is full. Also
    /// returns whether another table has yet to end one, because this one had none.
    fn make_room(
        &mut self,
        view: &CachedView,
        now: Duration,
    ) -> Result<(ListenerPermit, bool), Reason> {
        let max = view.config.max_connections;
        let is_full = || view.live.open() >= max;
        if !is_full() {
            return Ok((self.worker.acquire_permit(view)?, false));
        }

        // The second one makes up for a permit that another worker has taken at such a moment.
        for _ in 0..2 {
            if is_full()
                && let Some(ended) = self.flows.evict(now)
            {
                self.close(ended);
            }
        }

        let is_surplus = is_full() && self.flows.is_empty();
        Ok((self.worker.acquire_permit_below(view, max + MAX_SURPLUS_FLOWS)?, is_surplus))
    }

    /// Opens the flow's socket. If there are no more descriptors or ports, the flow takes that of
    /// another.
    fn open_socket(&mut self, mut flow: FlowId, now: Duration) -> Result<FlowId, Reason> {
        let (mut number, peer) = self.flows.mapping(flow);
        let reason = match self
            .upstream
            .ensure(SocketId { group: peer.group, number })
            .map_err(|error| error.kind())
        {
            Ok(()) if self.upstream.leads_back(peer, self.listener.socket.local_addr()) => {
                self.flows.payload(flow).lease.failed(Reason::Loop);
                Reason::Loop
            }
            Ok(()) => return Ok(flow),
            Err(ErrorKind::PermissionDenied) => Reason::SourceForbidden,
            Err(ErrorKind::AddrNotAvailable) => Reason::SourceNotLocal,
            Err(_) => Reason::Overloaded,
        };
        // The first socket is for flows without replies.
        if reason == Reason::Overloaded && number > 1 {
            // Lower the limit until the next tick, which restores it.
            self.flows.set_config(FlowConfig { sockets: number - 1, ..self.flows.config() });
            let (moved, replaced) = self.flows.redirect(flow, peer, now);
            replaced.into_iter().for_each(|ended| self.close(ended));
            flow = moved;
            number = self.flows.mapping(flow).0;
            if self.upstream.ensure(SocketId { group: peer.group, number }).is_ok() {
                return Ok(flow);
            }
        }
        let ended = self.flows.end(flow, reason, now);
        self.close(ended);
        Err(reason)
    }

    /// The flow, after it has moved to another target if it could not stay.
    fn revalidate(
        &mut self,
        flow: FlowId,
        client: SocketAddr,
        now: Duration,
    ) -> Result<FlowId, Reason> {
        let generation = self.generation();
        let (_, peer) = self.flows.mapping(flow);
        let last_seen = self.flows.last_seen(flow);
        let state = self.flows.payload_mut(flow);
        if state.checked_generation != generation {
            state.affinity = FlowAffinity::evaluate(
                &state.lease,
                self.upstream.kept_port,
                peer.address,
                &self.worker,
            );
            state.checked_generation = generation;
        }
        let affinity = state.affinity;
        let target = state.lease.id();
        if now.as_secs() / AFFINITY_REFRESH_INTERVAL.as_secs()
            != last_seen.as_secs() / AFFINITY_REFRESH_INTERVAL.as_secs()
        {
            self.remember(client, target);
        }
        match affinity {
            FlowAffinity::Good => self.avoid_failed_address(flow, now),
            // Silence proves nothing if not every datagram gets a reply: the last one before a SIP
            // call gets none.
            FlowAffinity::Draining if self.flows.config().replies.is_none() => Ok(flow),
            // Measure up to the previous datagram, so that a pause of the client does not count
            // against the target.
            FlowAffinity::Draining | FlowAffinity::Ending
                if self.flows.waiting_time(flow, last_seen) < REPLY_TIMEOUT =>
            {
                Ok(flow)
            }
            FlowAffinity::Broken if self.settings.on_down == OnDown::Keep => Ok(flow),
            FlowAffinity::Draining | FlowAffinity::Ending | FlowAffinity::Broken => {
                let lease = self.choose(client, None)?;
                self.redirect(flow, lease, now)
            }
        }
    }

    /// With `flow = "none"`, the flow for the selected target. A rejection may have moved it
    /// elsewhere, or the target's name may resolve to another address by now.
    fn follow(&mut self, flow: FlowId, lease: Lease, now: Duration) -> Result<FlowId, Reason> {
        // Moving the flow would lose replies in flight.
        let waits = self.flows.waiting_time(flow, now);
        let is_busy = !waits.is_zero() && waits < REPLY_TIMEOUT;
        let address = self.flows.mapping(flow).1.address;
        if is_busy || leads_to(lease.destination(), self.upstream.kept_port, address) {
            self.avoid_failed_address(flow, now)
        } else {
            self.redirect(flow, lease, now)
        }
    }

    /// Moves a flow to another address of its target's name if its own has failed a probe. Checks
    /// once a second.
    fn avoid_failed_address(&mut self, flow: FlowId, now: Duration) -> Result<FlowId, Reason> {
        let is_due = self.flows.last_seen(flow).as_secs() != now.as_secs()
            && self.settings.on_down == OnDown::Move;
        match is_due.then(|| self.better_address(flow)).flatten() {
            Some(peer) => self.readdress(flow, peer, now),
            None => Ok(flow),
        }
    }

    /// Another address of the flow's target, if its own has failed more recently.
    pub(crate) fn better_address(&mut self, flow: FlowId) -> Option<TargetPeer> {
        let current = self.flows.mapping(flow).1.address;
        let best = self.upstream.peer(self.flows.payload(flow).lease.destination(), 0)?;
        if best.address == current || failed_addrs::sorted(&[current, best.address])[0] == current {
            return None;
        }
        let to = self.flows.payload(flow).lease.destination().clone();
        self.peer(&to, self.has_lane(flow))
    }

    pub(crate) fn redirect(
        &mut self,
        flow: FlowId,
        lease: Lease,
        now: Duration,
    ) -> Result<FlowId, Reason> {
        let peer =
            self.peer(lease.destination(), self.has_lane(flow)).ok_or(Reason::NotResolved)?;
        let generation = self.generation();
        let state = self.flows.payload_mut(flow);
        (state.lease, state.affinity, state.checked_generation) =
            (lease, FlowAffinity::Good, generation);
        self.readdress(flow, peer, now)
    }

    pub(crate) fn readdress(
        &mut self,
        flow: FlowId,
        peer: TargetPeer,
        now: Duration,
    ) -> Result<FlowId, Reason> {
        let state = self.flows.payload_mut(flow);
        state.has_sent_header = false;
        state.ports.reset();
        let (flow, replaced) = self.flows.redirect(flow, peer, now);
        replaced.into_iter().for_each(|ended| self.close(ended));
        self.open_socket(flow, now)
    }

    /// Sends a datagram to its flow's target, together with others that take the same way.
    fn forward(&mut self, batch: &mut Batch, flow: FlowId, slot: usize, now: Duration) {
        let arrived = batch.meta(slot);
        let len = arrived.len;
        let datagrams = arrived.datagrams();
        self.flows.handle_client_datagrams(flow, datagrams, len, now);
        let replies = self.judged_replies(flow);
        let state = self.flows.payload_mut(flow);
        state.repeats = 0;
        let is_strict = self.settings.reply_port == Some(ReplyPort::Same);
        state.ports.handle_request(!is_strict && is_tftp_request(batch.bytes(slot)));
        state.lease.counters().bytes_to.add(len as u64);
        if let Some(replies @ 1..) = replies {
            state.lease.expect_replies(replies.saturating_mul(datagrams));
        }
        self.enqueue(batch, flow, slot, now);
    }

    pub(crate) fn enqueue(&mut self, batch: &mut Batch, flow: FlowId, slot: usize, now: Duration) {
        let (number, peer) = self.flows.mapping(flow);
        let through = SocketId { group: peer.group, number };
        let through_agent =
            self.upstream.is_for_agents(peer.group).then(|| self.reach_agent(flow, now));
        if self.settings.proxy_header.is_some() && !self.add_header(batch, flow, slot) {
            return self.drop_datagrams(Reason::DatagramTooLarge, 1);
        }
        if let Some(ends) = through_agent {
            return self.enqueue_for_agent(batch, flow, ends, slot, now);
        }
        let client = self.upstream.is_transparent(peer.group).then(|| self.client(flow).ip());
        let from = client.filter(|client| client.is_ipv4() == peer.address.is_ipv4());
        if through != self.through {
            self.send_to_targets(batch, now);
            self.through = through;
        }
        let mut to = peer.address;
        to.set_port(self.flows.payload(flow).ports.followed().unwrap_or(to.port()));
        self.transmits.push(Transmit {
            slot,
            to,
            from: from.unwrap_or(Ipv4Addr::UNSPECIFIED.into()),
        });
    }

    /// Ensures that there is a stream for a flow, and returns the addresses that identify the flow
    /// in it.
    fn reach_agent(&mut self, flow: FlowId, now: Duration) -> FlowAddrs {
        let (_, peer) = self.flows.mapping(flow);
        let state = self.flows.payload(flow);
        // An agent that has left is served for as long as its stream lasts, but not waited for.
        if state.affinity != FlowAffinity::Ending {
            self.agents.ensure(peer, state.lease.destination(), now);
        }
        let ends = self.flow_addrs(flow);
        // Behind a new stream, the service sees a new flow.
        if self.settings.proxy_header.is_some() && !self.agents.knows(peer, ends) {
            self.flows.payload_mut(flow).has_sent_header = false;
        }
        ends
    }

    /// What identifies a flow in a stream, which does not carry the scope of a link-local client.
    pub(crate) fn flow_addrs(&self, flow: FlowId) -> FlowAddrs {
        let client = self.client(flow);
        let local = self.flows.key(flow).local();
        FlowAddrs { client: SocketAddr::new(client.ip(), client.port()), local }
    }

    fn enqueue_for_agent(
        &mut self,
        batch: &mut Batch,
        flow: FlowId,
        ends: FlowAddrs,
        slot: usize,
        now: Duration,
    ) {
        let (number, peer) = self.flows.mapping(flow);
        match self.agents.send(peer, number, ends, batch, slot) {
            Ok(()) => {}
            Err(
                reason @ (Reason::DatagramDropped | Reason::Overloaded | Reason::DatagramTooLarge),
            ) => {
                self.drop_datagrams(reason, batch.meta(slot).datagrams());
            }
            Err(reason) => {
                let is_own = self.remove_header(batch, flow, slot);
                self.leave_target(batch, flow, is_own.then_some(slot), reason, now);
            }
        }
    }

    /// Sends the queued datagrams.
    pub(crate) fn send_to_targets(&mut self, batch: &mut Batch, now: Duration) {
        if self.transmits.is_empty() {
            return;
        }
        let failed = &mut self.failed;
        if let Some(socket) = self.upstream.socket(self.through) {
            socket
                .send(batch, &self.transmits, |transmit, reason| failed.push((*transmit, reason)));
        }
        self.transmits.clear();
        if self.failed.is_empty() {
            return;
        }
        let SocketId { group, number } = self.through;
        for (transmit, reason) in std::mem::take(&mut self.failed) {
            let by = TargetPeer { group, address: transmit.to };
            let flow = self.flows.flow_at(by, number);
            let is_own = flow.is_some_and(|flow| self.remove_header(batch, flow, transmit.slot));
            match reason {
                Reason::Overloaded | Reason::DatagramTooLarge => self.drop_datagrams(reason, 1),
                _ => self.handle_rejection(
                    batch,
                    by,
                    number,
                    is_own.then_some(transmit.slot),
                    reason,
                    now,
                ),
            }
        }
        // Send those that were redirected. The recursion ends because each is retried a limited
        // number of times.
        self.send_to_targets(batch, now);
    }
}
