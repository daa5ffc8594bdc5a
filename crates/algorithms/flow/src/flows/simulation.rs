//! Clients, targets and a network that delays, drops and duplicates datagrams, in virtual time. A
//! reply must reach the right client or be dropped.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_types::SplitMix64;

use super::*;
use crate::mappings::TargetPeer;

const SEEDS: u64 = 256;
const STEPS: usize = 500;
const MAX_FLOWS: usize = 40;

struct Simulation {
    flows: FlowTable<u16>,
    random: SplitMix64,
    now: Duration,
    /// Replies in flight: their arrival time, socket and client.
    in_flight: BTreeMap<(Duration, usize), (TargetPeer, u32, FlowKey)>,
    sent: usize,
    delivered: usize,
    /// No socket is ever reused before its quarantine has ended.
    has_spare_sockets: bool,
}

impl Simulation {
    fn new(seed: u64) -> Self {
        let mut random = SplitMix64::new(seed);
        let has_spare_sockets = seed.is_multiple_of(2);
        let config = FlowConfig {
            idle: Some(Duration::from_secs(1 + random.next_u64() % 60)),
            expires_new_early: seed.is_multiple_of(3),
            replies: [None, Some(1), Some(2)][(random.next_u64() % 3) as usize],
            sockets: if has_spare_sockets { 100_000 } else { 1 + (random.next_u64() % 8) as u32 },
        };
        let flows = FlowTable::new(config, seed);
        let in_flight = BTreeMap::new();
        Self {
            flows,
            random,
            now: Duration::from_secs(1),
            in_flight,
            sent: 0,
            delivered: 0,
            has_spare_sockets,
        }
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.random.next_u64() % limit
    }

    fn peer(&mut self) -> TargetPeer {
        let n = self.below(4) as u8;
        TargetPeer { group: u16::from(n / 3), address: ([10, 0, 0, n], 53).into() }
    }

    fn send_request(&mut self) {
        let client = self.below(90) as u16;
        let key = FlowKey::new(([192, 0, 2, 1], client + 1).into(), [0; 4].into());
        let flow = match self.flows.find(&key) {
            Some(flow) => flow,
            None => {
                if self.flows.len() >= MAX_FLOWS {
                    assert_eq!(self.flows.evict(self.now).unwrap().reason, Reason::FlowReplaced);
                }
                let peer = self.peer();
                self.flows.begin(key, peer, client, self.now).0
            }
        };
        assert_eq!(*self.flows.payload(flow), client);
        self.flows.handle_client_datagrams(flow, 1, 100, self.now);
        let (socket, peer) = self.flows.mapping(flow);
        if self.below(5) > 0 {
            let replies = self.flows.config().replies.unwrap_or(1 + self.below(3) as u32);
            let delay = Duration::from_millis(self.below(9_000));
            for _ in 0..replies {
                self.schedule_reply(delay, (peer, socket, key));
            }
            // If replies are counted, a duplicate may be taken for the reply to another request.
            // That is accepted.
            if self.flows.config().replies.is_none() && self.below(8) == 0 {
                let later = delay + Duration::from_millis(self.below(40));
                self.schedule_reply(later, (peer, socket, key));
            }
        }
    }

    fn schedule_reply(&mut self, delay: Duration, reply: (TargetPeer, u32, FlowKey)) {
        self.sent += 1;
        self.in_flight.insert((self.now + delay, self.sent), reply);
    }

    fn arrive(&mut self) {
        while let Some(((at, _), (peer, socket, key))) = self.in_flight.pop_first() {
            if at > self.now {
                self.in_flight.insert((at, 0), (peer, socket, key));
                return;
            }
            let Some(reply) = self.flows.handle_reply(peer, socket, 1, 100, at) else {
                continue;
            };
            assert!(
                !self.has_spare_sockets || reply.key == key,
                "{key:?} got the answer of {:?}",
                reply.key
            );
            self.delivered += 1;
            if reply.is_last {
                assert_eq!(self.flows.end(reply.flow, Reason::Finished, at).key, reply.key);
            }
        }
    }

    fn step(&mut self) {
        let longest = if self.below(50) == 0 { 20_000 } else { 100 };
        let pause = self.below(longest);
        self.now += Duration::from_millis(pause);
        self.arrive();
        while let Some(ended) = self.flows.poll_ended(self.now) {
            assert_eq!(ended.reason, Reason::IdleTimeout);
        }
        assert!(self.flows.next_end().is_none_or(|end| end > self.now));
        match self.below(100) {
            0..70 => self.send_request(),
            70..80 => {
                let client = self.below(90) as u16;
                let peer = self.peer();
                let key = FlowKey::new(([192, 0, 2, 1], client + 1).into(), [0; 4].into());
                if let Some(flow) = self.flows.find(&key) {
                    let (flow, _) = self.flows.redirect(flow, peer, self.now);
                    assert_eq!(
                        (*self.flows.payload(flow), self.flows.find(&key)),
                        (client, Some(flow))
                    );
                    assert_eq!(self.flows.mapping(flow).1, peer);
                }
            }
            80..85 => self.flows.trim(self.now),
            _ => {}
        }
        self.check();
    }

    fn check(&self) {
        let flows = &self.flows;
        assert!(flows.len() <= MAX_FLOWS);
        assert_eq!((flows.new.len() + flows.established.len()) as usize, flows.len());
        let mut mappings = BTreeSet::new();
        for (number, record) in flows.records.iter().enumerate() {
            let flow = FlowId(number as u32);
            assert_eq!(flows.find(&record.key), Some(flow));
            let (socket, peer) = flows.mapping(flow);
            assert!(mappings.insert((socket, peer)), "two flows have the same mapping");
            assert_eq!(flows.flow_at(peer, socket), Some(flow));
            assert!((socket as usize) < flows.sockets(peer.group));
        }
    }
}

#[test]
#[ignore = "takes long"]
fn reply_reaches_the_right_client_or_is_dropped() {
    let mut delivered = 0;
    for seed in 0..SEEDS {
        let mut world = Simulation::new(seed);
        let run = std::panic::AssertUnwindSafe(|| (0..STEPS).for_each(|_| world.step()));
        if let Err(panic) = std::panic::catch_unwind(run) {
            println!("seed {seed}");
            std::panic::resume_unwind(panic);
        }
        delivered += world.delivered;
    }
    assert!(delivered > 10_000, "{delivered}");
}
