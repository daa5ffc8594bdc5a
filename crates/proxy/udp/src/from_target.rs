//! Datagrams from targets, and ICMP errors for datagrams that targets rejected.

use std::task::{Context, Poll};
use std::time::Duration;

use evenkeel_config::OnDown;
use evenkeel_flow::{FlowId, TargetPeer};
use evenkeel_net::budget::{self, Work};
use evenkeel_net::datagram::{BATCH_SLOTS, Batch, Transmit};
use evenkeel_net::socket::failed_addrs::DialAttempt;
use evenkeel_state::uptime;
use evenkeel_tunnel_transport::FlowAddrs;
use evenkeel_types::Reason;

use crate::handler::SocketHandler;
use crate::upstream::{SocketId, socket_of};

/// How many datagrams of one socket are read before others get their turn.
const MAX_DATAGRAMS_PER_TURN: usize = 16;

impl SocketHandler {
    /// Receives the replies of targets and relays them to the clients.
    pub(crate) fn poll_targets(&mut self, cx: &mut Context<'_>, batch: &mut Batch) -> Poll<()> {
        // Replies wait in the kernel until there is a stream for them again.
        if !self.listener.socket.can_send() {
            return Poll::Pending;
        }
        if self.ready.is_empty() {
            match self.upstream.poll_ready(cx, &mut self.ready) {
                Poll::Pending | Poll::Ready(Err(_)) => return Poll::Pending,
                Poll::Ready(Ok(())) => {}
            }
        }
        let now = uptime();
        let mut filled = 0;
        let mut received = 0;
        for index in (0..self.ready.len()).rev() {
            let readiness = self.ready[index];
            let from = socket_of(&readiness);
            if readiness.has_errors {
                self.send_to_clients(batch, &mut filled);
                self.read_icmp_errors(batch, from, now);
                self.ready[index].has_errors = false;
            }
            if filled + MAX_DATAGRAMS_PER_TURN > BATCH_SLOTS {
                self.send_to_clients(batch, &mut filled);
            }
            let count = self
                .upstream
                .socket(from)
                .map_or(0, |socket| socket.receive(batch, filled, MAX_DATAGRAMS_PER_TURN));
            for slot in filled..filled + count {
                budget::spend(Work::Io(batch.meta(slot).len));
                let sender = TargetPeer { group: from.group, address: batch.meta(slot).from };
                match self.target_of_reply(sender, from.number, now) {
                    Some(peer) => self.deliver(batch, peer, from.number, slot, now),
                    None => {
                        self.drop_datagrams(Reason::UnexpectedAnswer, batch.meta(slot).datagrams());
                    }
                }
            }
            filled += count;
            if count < MAX_DATAGRAMS_PER_TURN {
                self.ready.swap_remove(index);
            }

            // Replies get a whole batch even if requests have used up the budget.
            received += count;
            if received >= BATCH_SLOTS && budget::is_used_up() {
                // The next turn begins with the sockets that this one has not reached.
                self.ready.rotate_left(index);
                break;
            }
        }
        self.send_to_clients(batch, &mut filled);
        Poll::Ready(())
    }

    /// Sends what is queued for agents, and receives one batch from each.
    pub(crate) fn poll_agents(&mut self, cx: &mut Context<'_>, batch: &mut Batch) -> Poll<()> {
        if self.agents.streams.is_empty() {
            return Poll::Pending;
        }
        // Taken out, since delivering needs everything else.
        let mut streams = std::mem::take(&mut self.agents.streams);
        let mut polled = Poll::Pending;
        let now = uptime();
        let mut refused = Vec::new();
        for (peer, agent) in &mut streams {
            agent.flush(cx);
            let received = agent.poll_receive(cx, batch);
            for flow in agent.stream.take_refused() {
                refused.extend(agent.sockets.get(&flow).map(|number| (*peer, *number)));
            }

            let Poll::Ready(received) = received else { continue };
            let received = received
                .inspect_err(|reason| self.drop_datagrams(*reason, agent.stream.take_unsent()));
            for slot in 0..received.unwrap_or_default() {
                let arrived = batch.meta(slot);
                budget::spend(Work::Io(arrived.len));
                match agent.sockets.get(&FlowAddrs { client: arrived.from, local: arrived.to }) {
                    Some(number) => self.deliver(batch, *peer, *number, slot, now),
                    None => self.drop_datagrams(Reason::UnexpectedAnswer, 1),
                }
            }
            self.send_to_clients(batch, &mut 0);
            polled = Poll::Ready(());
        }
        self.agents.streams = streams;
        for (peer, number) in refused {
            self.handle_rejection(batch, peer, number, None, Reason::ConnectRefused, now);
        }
        polled
    }

    /// The target that a reply counts as coming from. `None` if its flow rejects the sender's port.
    fn target_of_reply(
        &mut self,
        sender: TargetPeer,
        number: u32,
        now: Duration,
    ) -> Option<TargetPeer> {
        if let Some(flow) = self.flows.flow_at(sender, number) {
            self.flows.payload_mut(flow).ports.handle_own_reply();
            return Some(sender);
        }
        let Some(peer) = self.only_target_at(sender) else { return Some(sender) };
        let Some(flow) = self.flows.flow_at(peer, number) else { return Some(peer) };
        let is_waiting = !self.flows.waiting_time(flow, now + Duration::from_nanos(1)).is_zero();
        let ports = &mut self.flows.payload_mut(flow).ports;
        ports.accept(sender.address.port(), self.settings.reply_port, is_waiting).then_some(peer)
    }

    /// The target with the sender's IP address. `None` if its group has several, since a reply must
    /// never reach the wrong client.
    fn only_target_at(&self, sender: TargetPeer) -> Option<TargetPeer> {
        let mut peers = self.flows.peers_at(sender.group, sender.address.ip());
        peers.next().filter(|_| peers.next().is_none())
    }

    /// Finds the flow that a reply belongs to, and queues the reply for its client.
    fn deliver(
        &mut self,
        batch: &Batch,
        peer: TargetPeer,
        number: u32,
        slot: usize,
        now: Duration,
    ) {
        let arrived = batch.meta(slot);
        let datagrams = arrived.datagrams();
        let Some(reply) = self.flows.handle_reply(peer, number, datagrams, arrived.len, now) else {
            return self.drop_datagrams(Reason::UnexpectedAnswer, datagrams);
        };
        self.transmits.push(Transmit { slot, to: reply.key.client(), from: reply.key.local() });
        if let Some(counters) = self.counters() {
            counters.bytes_out.add(arrived.len as u64);
        }
        let is_counted = self.judged_replies(reply.flow).is_some();
        let state = self.flows.payload_mut(reply.flow);
        state.repeats = 0;
        state.lease.counters().bytes_from.add(arrived.len as u64);
        if is_counted {
            state.lease.record_replies(datagrams);
        }
        if let Some(latency) = reply.latency {
            state.lease.record_first_reply(latency.as_micros() as u64);
        }
        if reply.is_last {
            let ended = self.flows.end(reply.flow, Reason::Finished, now);
            self.close(ended);
        }
    }

    pub(crate) fn send_to_clients(&mut self, batch: &mut Batch, filled: &mut usize) {
        *filled = 0;
        if self.transmits.is_empty() {
            return;
        }
        let failed = &mut self.failed;
        self.listener
            .socket
            .send(batch, &self.transmits, |transmit, reason| failed.push((*transmit, reason)));
        self.transmits.clear();
        while let Some((_, reason)) = self.failed.pop() {
            self.drop_datagrams(reason, 1);
        }
    }

    fn read_icmp_errors(&mut self, batch: &mut Batch, from: SocketId, now: Duration) {
        for _ in 0..BATCH_SLOTS {
            let rejection =
                self.upstream.socket(from).and_then(|socket| socket.next_icmp_error(batch, 0));
            let Some(rejection) = rejection else { return };
            if rejection.reason == Reason::DatagramTooLarge {
                // A router has reported the path MTU. The kernel remembers it for the next
                // datagram.
                self.drop_datagrams(rejection.reason, 1);
                continue;
            }
            let peer = TargetPeer { group: from.group, address: rejection.peer };
            if let Some(target) = self.only_target_at(peer).filter(|target| *target != peer)
                && let Some(flow) = self.flows.flow_at(target, from.number)
            {
                // A followed port has closed, which does not count against the target.
                let ports = &mut self.flows.payload_mut(flow).ports;
                if ports.followed() == Some(peer.address.port()) {
                    ports.reset();
                }
            }
            // ICMP errors contain only the beginning of a long datagram.
            let is_whole = self.flows.flow_at(peer, from.number).is_some_and(|flow| {
                self.remove_header(batch, flow, 0) && self.flows.last_len(flow) == batch.meta(0).len
            });
            let slot = (is_whole && rejection.len < MAX_ICMP_PAYLOAD_BYTES).then_some(0);
            self.handle_rejection(batch, peer, from.number, slot, rejection.reason, now);
            self.send_to_targets(batch, now);
        }
    }

    /// Handles a datagram that a target rejected: its flow moves elsewhere, and the datagram is
    /// resent if it is still whole in this slot.
    pub(crate) fn handle_rejection(
        &mut self,
        batch: &mut Batch,
        peer: TargetPeer,
        socket: u32,
        slot: Option<usize>,
        reason: Reason,
        now: Duration,
    ) {
        let Some(flow) = self.flows.flow_at(peer, socket) else {
            return self.drop_datagrams(reason, 1);
        };
        self.leave_target(batch, flow, slot, reason, now);
    }

    /// The same, if the flow is known.
    pub(crate) fn leave_target(
        &mut self,
        batch: &mut Batch,
        flow: FlowId,
        slot: Option<usize>,
        reason: Reason,
        now: Duration,
    ) {
        // The client has chosen a closed port. A retry would move its affinity away from its session.
        if reason == Reason::ConnectRefused && self.has_chosen_port(&self.flows.payload(flow).lease)
        {
            return self.drop_datagrams(reason, 1);
        }

        // Without another target here, the balancer should try another agent.
        let has_one_target = self.flows.payload(flow).lease.pool().targets.len() == 1;
        if reason == Reason::ConnectRefused && has_one_target {
            let key = self.flows.key(flow);
            self.listener
                .socket
                .report_refusal(FlowAddrs { client: key.client(), local: key.local() });
        }

        let client = self.client(flow);
        if self.flows.payload(flow).lease.destination().addresses().len() > 1 {
            DialAttempt::new(self.flows.mapping(flow).1.address).finish(Some(reason));
        }
        // A target with a name has not failed while it has another address to try.
        let other_address = self.better_address(flow);
        let state = self.flows.payload_mut(flow);
        let retry = &state.lease.pool().config.retry;
        let may_retry = retry.on_connect && state.repeats < retry.attempts;
        let repeats = slot.filter(|_| may_retry || other_address.is_some());
        state.repeats = state.repeats.saturating_add(other_address.is_none().into());
        let repeated = state.repeats;
        if self.settings.on_down == OnDown::Keep && other_address.is_none() {
            state.lease.failed(reason);
            return self.drop_datagrams(reason, 1);
        }
        let state = self.flows.payload(flow);
        let moved = match other_address {
            Some(peer) => self.readdress(flow, peer, now),
            None => self
                .choose(client, Some((&state.lease, reason)))
                .and_then(|lease| self.redirect(flow, lease, now)),
        };
        match (moved, repeats) {
            (Ok(flow), Some(slot)) => {
                self.flows.payload_mut(flow).repeats = repeated;
                self.flows.handle_retry(flow, now);
                self.enqueue(batch, flow, slot, now);
            }
            (Ok(_), None) => self.drop_datagrams(reason, 1),
            // The flow stays: its next datagram may reach the target again, or find another one.
            (Err(reason), _) => self.drop_datagrams(reason, 1),
        }
    }
}

/// From this length on, a returned datagram may be incomplete: messages of ICMP have at most 576
/// bytes.
const MAX_ICMP_PAYLOAD_BYTES: usize = 520;
