//! Three nodes with real registries, and with retries, reloads, rollbacks, upgrades and late messages.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use evenkeel_config::{Config, EmptySource, load};
use evenkeel_http1::Head;
use evenkeel_state::{
    AffinityKey, AttemptFailure, Lease, Registry, SendState, TargetSelector, Worker, uptime,
};
use evenkeel_telemetry::access_log::LogBatch;
use evenkeel_types::{ClientAddr, Reason, SplitMix64, TargetAddr, WorkerId};

use super::SyncTables;

const NODES: usize = 3;

struct Node {
    registry: Registry,
    worker: Worker,
    /// When it last sent updates to each other node.
    sent: [Option<Duration>; NODES],
    inbox: VecDeque<Message>,
}

struct Message {
    batches: Vec<Vec<u8>>,
    /// The sessions that its sender had issued by then.
    sessions: Vec<usize>,
}

struct Session {
    issuer: TargetAddr,
    node: usize,
    /// Which nodes have been told of it.
    is_known: [bool; NODES],
}

fn config(ports: &[u16]) -> Config {
    let targets: Vec<_> = ports.iter().map(|port| format!("10.0.0.1:{port}")).collect();
    let text = format!(
        "[listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'app'\n[pool.app]\n\
         targets = {targets:?}\naffinity.by = 'header:session'\nretry.budget_percent = 100"
    );
    load(&text, "test", &EmptySource).unwrap()
}

impl Node {
    fn new(config: &Config, seed: u64) -> Self {
        let registry = Registry::new(1, config.clone(), seed);
        let worker = Worker::new(WorkerId(0), &registry, seed, LogBatch::new(None));
        Self { registry, worker, sent: [None; NODES], inbox: VecDeque::new() }
    }

    fn tables(&self) -> SyncTables {
        let mut tables = SyncTables::default();
        tables.refresh(&self.registry.snapshot());
        tables
    }

    fn merge(&self, batches: &[Vec<u8>]) {
        for batch in batches {
            self.tables().merge(batch, uptime()).unwrap();
        }
    }

    /// Makes a request, whose first attempt may fail. Every server sends the ID in its response.
    fn request(&self, id: usize, is_new: bool, failure: Option<AttemptFailure>) -> Lease {
        let id = id.to_string();
        let key = if is_new { AffinityKey::Unknown } else { AffinityKey::of_value(id.as_bytes()) };
        let pool = self.worker.hold(&self.registry.snapshot().pools["app"]);
        let mut selector = TargetSelector::new(pool, ClientAddr::Unix);
        selector.set_affinity_key(key);

        let mut lease = selector.try_next(&self.worker, Instant::now()).unwrap();
        if let Some(failure) = failure {
            let sent = SendState { is_whole: true, is_idempotent: true, is_unread: false };
            selector.failed(&lease, sent, failure, Reason::TargetReset);
            lease = selector.try_next(&self.worker, Instant::now()).unwrap();
        }

        let mut response = Head::default();
        response.start_response(200, b"OK");
        response.add("session", id.as_bytes());
        lease.record_response(200, 1);
        lease.pool().learn_affinity(Some(key), &response, lease.target());
        lease
    }
}

/// Returns how many requests were checked at another node than that of their session.
fn run(seed: u64, whole: &Config, partial: &Config) -> usize {
    let mut random = SplitMix64::new(seed);
    let mut nodes: Vec<_> = (0..NODES).map(|_| Node::new(whole, random.next_u64())).collect();
    let mut below = |bound: usize| random.below(bound as u64) as usize;
    let mut sessions: Vec<Session> = Vec::new();
    let mut checked = 0;

    for step in 0..300 {
        let at = below(NODES);
        let id = below(sessions.len().max(1));
        let node = &mut nodes[at];

        match if sessions.is_empty() { 0 } else { below(20) } {
            0 => {
                let issuer = node.request(sessions.len(), true, None).target().address.clone();
                let is_known = std::array::from_fn(|index| index == at);
                sessions.push(Session { issuer, node: at, is_known });
            }
            1 => drop(node.request(id, false, Some(AttemptFailure::Dial))),
            2 => {
                node.registry.apply(partial.clone());
                node.request(id, false, None);
                node.registry.apply(whole.clone());
            }
            3 => {
                let inbox = std::mem::take(&mut node.inbox);
                let new = Node { inbox, ..Node::new(whole, seed + step) };
                new.merge(&Vec::from_iter(node.tables().batches(None, uptime())));
                *node = new;
            }
            4..7 => {
                for to in (0..NODES).filter(|to| *to != at) {
                    let now = uptime();
                    let since = nodes[at].sent[to].replace(now);
                    let batches = nodes[at].tables().batches(since, now).collect();
                    let own = (0..sessions.len()).filter(|id| sessions[*id].node == at);
                    nodes[to].inbox.push_back(Message { batches, sessions: own.collect() });
                }
            }
            7..13 => {
                let Some(message) = node.inbox.pop_front() else { continue };
                node.merge(&message.batches);
                message.sessions.iter().for_each(|id| sessions[*id].is_known[at] = true);
            }
            // A node that has not been told guesses, and passes that guess on.
            _ => {
                let failure = (below(4) == 0).then_some(AttemptFailure::Broken);
                let lease = node.request(id, false, failure);
                let session = &sessions[id];
                if session.is_known[at] {
                    assert_eq!(lease.target().address, session.issuer, "seed {seed}, step {step}");
                    checked += usize::from(session.node != at);
                }
            }
        }
    }
    checked
}

#[test]
fn no_session_changes_its_server_while_that_lives() {
    let whole = config(&[1, 2, 3]);
    let partial = config(&[3, 4]);

    let checked: usize = (0..20).map(|seed| run(seed, &whole, &partial)).sum();
    assert!(checked > 300, "{checked}");
}
