//! Which flow uses which socket with which target.
//!
//! A target's reply arrives at the socket that sent the request, and carries the target's address.
//! So one socket can serve one flow per target at the same time, and each reply still maps to a
//! single flow. Flows to the same target need separate sockets.

use std::collections::{BTreeMap, VecDeque};
use std::net::{IpAddr, SocketAddr};

use crate::lru_list::NIL;

/// A target as sockets see it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct TargetPeer {
    /// Which group of sockets reaches it; groups differ in their local address.
    pub group: u16,
    /// Where it is.
    pub address: SocketAddr,
}

/// The socket shared by all flows whose targets send no replies.
pub(crate) const SHARED_SOCKET: u32 = 0;

/// How long a socket is quarantined after a flow, before another flow uses it with the same target.
/// Replies still in flight would otherwise reach the wrong client. Resolvers and their clients give
/// up after 5 to 10 seconds.
pub(crate) const QUARANTINE_NS: u64 = 10_000_000_000;
/// The quarantine after a flow that got all its replies: long enough for a duplicated packet.
const SHORT_QUARANTINE_NS: u64 = 50_000_000;

/// Marks an unused mapping that has received a reply, so its quarantine restarts.
const STRAY_REPLY: u32 = u32::MAX - 1;
/// Given up, so that its socket can be closed.
const RETIRED: u32 = u32::MAX - 2;

/// This many sockets per target stay open.
const MIN_OPEN_SOCKETS: usize = 16;
/// How many flows are compared when one must be evicted.
const EVICTION_SAMPLE_SIZE: usize = 16;

/// One target's mappings.
#[derive(Debug)]
struct TargetMappings {
    peer: TargetPeer,
    /// The flow that uses each socket.
    flows: Vec<u32>,
    /// Unused sockets, and when each may be used again; oldest first.
    short_quarantine: VecDeque<(u32, u64)>,
    long_quarantine: VecDeque<(u32, u64)>,
    retired: Vec<u32>,
    taken: usize,
    /// How many flows use the shared socket.
    sharing: usize,
    /// The most sockets in use at once since the last [`SocketMappings::trim`].
    peak: usize,
    /// Where the next search for a flow to evict starts.
    clock_hand: usize,
}

/// A flow's socket and target.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct MappingId {
    /// The index among the targets of [`SocketMappings`].
    pub(crate) target: u32,
    pub(crate) socket: u32,
}

#[derive(Debug, Default)]
pub(crate) struct SocketMappings {
    targets: Vec<TargetMappings>,
    by_peer: BTreeMap<TargetPeer, u32>,
    /// The indices of targets that are no longer used.
    vacant: Vec<u32>,
}

impl TargetMappings {
    fn new(peer: TargetPeer) -> Self {
        let (short_quarantine, long_quarantine) = Default::default();
        // The first socket is the shared one.
        let flows = vec![NIL];
        Self {
            peer,
            flows,
            short_quarantine,
            long_quarantine,
            retired: Vec::new(),
            taken: 0,
            sharing: 0,
            peak: 0,
            clock_hand: 0,
        }
    }

    /// Whether the target has no flows, had none recently, and has no reply in flight.
    fn is_idle(&self, now_ns: u64) -> bool {
        let mut quarantined = self.short_quarantine.iter().chain(&self.long_quarantine);
        self.taken + self.sharing + self.peak == 0
            && quarantined.all(|(_, until_ns)| *until_ns <= now_ns)
    }

    /// A socket whose quarantine has ended, or a new one.
    fn free(&mut self, now_ns: u64, max: u32) -> Option<u32> {
        for _ in 0..EVICTION_SAMPLE_SIZE {
            let is_ready =
                |queue: &VecDeque<(u32, u64)>| queue.front().is_some_and(|front| front.1 <= now_ns);
            let socket = if is_ready(&self.short_quarantine) {
                self.short_quarantine.pop_front()?.0
            } else if is_ready(&self.long_quarantine) {
                self.long_quarantine.pop_front()?.0
            } else {
                break;
            };
            if socket > max {
                self.retire(socket);
            } else if self.flows[socket as usize] == STRAY_REPLY {
                self.quarantine(socket, now_ns + QUARANTINE_NS, false);
            } else {
                return Some(socket);
            }
        }
        if let Some(index) = self.retired.iter().position(|socket| *socket <= max) {
            return Some(self.retired.swap_remove(index));
        }
        let is_more = self.flows.len() <= max as usize;
        is_more.then(|| {
            self.flows.push(NIL);
            self.flows.len() as u32 - 1
        })
    }

    /// The socket that has been quarantined longest, even if its quarantine has not ended.
    fn oldest_quarantined(&mut self, max: u32) -> Option<u32> {
        while let Some((socket, _)) =
            self.short_quarantine.pop_front().or_else(|| self.long_quarantine.pop_front())
        {
            if socket <= max {
                return Some(socket);
            }
            self.retire(socket);
        }
        None
    }

    fn retire(&mut self, socket: u32) {
        self.flows[socket as usize] = RETIRED;
        self.retired.push(socket);
    }

    fn quarantine(&mut self, socket: u32, until_ns: u64, is_short: bool) {
        self.flows[socket as usize] = NIL;
        if is_short { &mut self.short_quarantine } else { &mut self.long_quarantine }
            .push_back((socket, until_ns));
    }

    /// Gives up sockets that are no longer needed after a peak.
    fn trim(&mut self, now_ns: u64) {
        let keep = self.peak.saturating_mul(2).max(MIN_OPEN_SOCKETS);
        self.peak = self.taken;
        if self.flows.len() <= keep {
            return;
        }
        let flows = &mut self.flows;
        let retired = &mut self.retired;
        for queue in [&mut self.short_quarantine, &mut self.long_quarantine] {
            queue.retain(|(socket, until_ns)| {
                let stays = *until_ns > now_ns || (*socket as usize) < keep;
                if !stays {
                    flows[*socket as usize] = RETIRED;
                    retired.push(*socket);
                }
                stays
            });
        }
        while flows.len() > 1 && flows.last() == Some(&RETIRED) {
            flows.pop();
        }
        let len = flows.len();
        retired.retain(|socket| (*socket as usize) < len);
        flows.shrink_to(2 * len);
    }
}

impl SocketMappings {
    pub(crate) fn target(&mut self, peer: TargetPeer) -> u32 {
        if let Some(target) = self.by_peer.get(&peer) {
            return *target;
        }
        let target = self.vacant.pop().unwrap_or(self.targets.len() as u32);
        match self.targets.get_mut(target as usize) {
            Some(vacant) => *vacant = TargetMappings::new(peer),
            None => self.targets.push(TargetMappings::new(peer)),
        }
        self.by_peer.insert(peer, target);
        target
    }

    pub(crate) fn peer(&self, target: u32) -> TargetPeer {
        self.targets[target as usize].peer
    }

    /// A socket for one more flow with this target: one whose quarantine has ended, or a new one if
    /// the target has fewer than `most`. Confirm it with [`Self::set`].
    pub(crate) fn free(&mut self, target: u32, now_ns: u64, max: u32) -> Option<u32> {
        self.targets[target as usize].free(now_ns, max)
    }

    /// Makes this the next socket that the target gets, if it has not had this number yet. Skipped
    /// sockets are quarantined.
    pub(crate) fn skip_to(&mut self, peer: TargetPeer, socket: u32, now_ns: u64) {
        let target = self.target(peer);
        let target = &mut self.targets[target as usize];
        for skipped in target.flows.len() as u32..socket {
            target.flows.push(NIL);
            target.quarantine(skipped, now_ns + QUARANTINE_NS, false);
        }
    }

    /// The socket that has been quarantined longest, even if its quarantine has not ended.
    pub(crate) fn oldest_quarantined(&mut self, target: u32, max: u32) -> Option<u32> {
        self.targets[target as usize].oldest_quarantined(max)
    }

    /// Some flows with this target, others each time.
    pub(crate) fn sample(&mut self, target: u32) -> impl Iterator<Item = u32> + '_ {
        let target = &mut self.targets[target as usize];
        let len = target.flows.len();
        let first = target.clock_hand;
        target.clock_hand = (first + EVICTION_SAMPLE_SIZE) % len;
        let flows = &target.flows;
        // Rotate through all sockets, skipping unused ones so that they do not hide the flows.
        let around = (first..len)
            .chain(0..first.min(len))
            .filter(|socket| *socket != SHARED_SOCKET as usize);
        around
            .map(move |socket| flows[socket])
            .filter(|flow| *flow < RETIRED)
            .take(EVICTION_SAMPLE_SIZE)
    }

    /// Assigns the mapping to this flow. On the shared socket, ICMP errors are attributed to this
    /// flow.
    pub(crate) fn set(&mut self, mapping: MappingId, flow: u32) {
        let target = &mut self.targets[mapping.target as usize];
        target.flows[mapping.socket as usize] = flow;
        if mapping.socket == SHARED_SOCKET {
            return;
        }
        target.taken += 1;
        target.peak = target.peak.max(target.taken);
    }

    /// One more flow uses the shared socket.
    pub(crate) fn share(&mut self, target: u32) -> MappingId {
        self.targets[target as usize].sharing += 1;
        MappingId { target, socket: SHARED_SOCKET }
    }

    /// The flow with number `from` has this one now.
    pub(crate) fn renumber(&mut self, mapping: MappingId, from: u32, to: u32) {
        let flow = &mut self.targets[mapping.target as usize].flows[mapping.socket as usize];
        if *flow == from {
            *flow = to;
        }
    }

    /// Releases a flow's mapping. `is_quiet` means that no further reply is expected.
    pub(crate) fn release(&mut self, mapping: MappingId, flow: u32, now_ns: u64, is_quiet: bool) {
        let target = &mut self.targets[mapping.target as usize];
        if mapping.socket != SHARED_SOCKET {
            target.taken -= 1;
            target.quarantine(
                mapping.socket,
                now_ns + if is_quiet { SHORT_QUARANTINE_NS } else { QUARANTINE_NS },
                is_quiet,
            );
            return;
        }
        target.sharing -= 1;
        if target.flows[0] == flow {
            target.flows[0] = NIL;
        }
    }

    /// The flow that uses this socket with this target.
    pub(crate) fn flow(&self, peer: &TargetPeer, socket: u32) -> Option<u32> {
        let target = &self.targets[*self.by_peer.get(peer)? as usize];
        target.flows.get(socket as usize).copied().filter(|flow| *flow < RETIRED)
    }

    /// The targets of a group that have this IP address.
    pub(crate) fn peers_at(&self, group: u16, ip: IpAddr) -> impl Iterator<Item = TargetPeer> {
        let first = TargetPeer { group, address: SocketAddr::new(ip, 0) };
        let following = self.by_peer.range(first..).map(|(peer, _)| *peer);
        following.take_while(move |peer| peer.group == group && peer.address.ip() == ip)
    }

    /// Records a reply that belongs to no flow.
    pub(crate) fn mark_stray_reply(&mut self, peer: &TargetPeer, socket: u32) {
        let Some(target) = self.by_peer.get(peer) else { return };
        if let Some(flow) = self.targets[*target as usize].flows.get_mut(socket as usize)
            && *flow == NIL
            && socket != SHARED_SOCKET
        {
            *flow = STRAY_REPLY;
        }
    }

    /// Gives up what is no longer needed; called about once a second.
    pub(crate) fn trim(&mut self, now_ns: u64) {
        let targets = &mut self.targets;
        let vacant = &mut self.vacant;
        self.by_peer.retain(|_, number| {
            let target = &mut targets[*number as usize];
            let is_idle = target.is_idle(now_ns);
            target.trim(now_ns);
            if is_idle {
                *target = TargetMappings::new(target.peer);
                vacant.push(*number);
            }
            !is_idle
        });
    }

    /// How many sockets a group needs. Those with higher numbers can be closed.
    pub(crate) fn sockets(&self, group: u16) -> usize {
        let of_group = self.by_peer.iter().filter(|(peer, _)| peer.group == group);
        of_group.map(|(_, target)| self.targets[*target as usize].flows.len()).max().unwrap_or(0)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let entry = size_of::<(u32, u64)>();
        let quarantined = |target: &TargetMappings| {
            (target.short_quarantine.capacity() + target.long_quarantine.capacity()) * entry
        };
        let of_target = |target: &TargetMappings| {
            4 * (target.flows.capacity() + target.retired.capacity()) + quarantined(target)
        };
        self.targets.iter().map(of_target).sum::<usize>()
            + self.targets.capacity() * size_of::<TargetMappings>()
    }
}
