//! Nodes with real tables, in seeded virtual time.

use std::collections::VecDeque;
use std::time::Duration;

use evenkeel_types::SplitMix64;

use crate::{BudgetTable, GcraClock, Quota, RateLimitKey, Round};

const CLIENT: RateLimitKey = RateLimitKey(0x1234_5678_9abc_def0);
const SECONDS: u64 = 30;
const RATE: u64 = 100;

/// How many requests are admitted. `requests` gives their number for each millisecond. During
/// `partition`, the first node is cut off.
fn admitted(
    seed: u64,
    nodes: usize,
    burst: u32,
    partition: std::ops::Range<u64>,
    requests: impl Fn(u64) -> u64,
) -> u64 {
    let mut random = SplitMix64::new(seed);
    let quota = Quota { rate: format!("{RATE}/s").parse().unwrap(), burst };
    // Each node has its own clock, and its own times for rounds.
    let origins: Vec<u64> = (0..nodes).map(|_| random.next_u64() % 1_000_000).collect();
    let clock = GcraClock::new(quota, Duration::ZERO).shared();
    let tables: Vec<_> = (0..nodes).map(|_| BudgetTable::default()).collect();
    let mut rounds: Vec<_> = (0..nodes).map(|_| Round::default()).collect();
    let mut arriving: VecDeque<Vec<(usize, u32)>> = vec![Vec::new(); 50].into();
    let mut total = 0;
    for ms in 0..SECONDS * 1_000 {
        let now = |node: usize| Duration::from_millis(origins[node] + ms);
        for (node, count) in arriving.pop_front().unwrap() {
            tables[node].charge(&clock, CLIENT, count, now(node));
        }
        arriving.push_back(Vec::new());
        for _ in 0..requests(ms) {
            let node = random.next_u64() as usize % nodes;
            if tables[node].take(&clock, CLIENT, now(node)).is_ok() {
                rounds[node].add(0, CLIENT);
                total += 1;
            }
        }
        for from in (0..nodes).filter(|node| (origins[*node] + ms).is_multiple_of(50)) {
            for charge in std::mem::take(&mut rounds[from]).finish().0 {
                for to in (0..nodes)
                    .filter(|to| *to != from && !(partition.contains(&ms) && from * to == 0))
                {
                    arriving[random.next_u64() as usize % 45].push((to, charge.count));
                }
            }
        }
    }
    total
}

#[test]
fn a_flood_stays_within_the_bound() {
    for (seed, nodes, burst) in [(1, 2, 1), (2, 3, 200), (3, 10, 20), (4, 32, 100)] {
        let exact = RATE * SECONDS;
        let excess = nodes as u64 * (u64::from(burst) + 2 * RATE / 10);
        let together = admitted(seed, nodes, burst, 0..0, |ms| if ms == 0 { 10_000 } else { 1 });
        assert!(
            (exact * 95 / 100..=exact + excess).contains(&together),
            "{nodes} nodes: {together}"
        );
        let apart = admitted(seed, nodes, burst, 10_000..15_000, |_| 1);
        assert!(apart <= exact + 5 * RATE + excess, "{nodes} nodes: {apart}");
    }
}

#[test]
fn a_client_within_its_limit_is_never_rejected() {
    for seed in 0..12 {
        let (nodes, burst) = ([2, 3, 10][seed as usize % 3], [1, 20][seed as usize % 2]);
        let steady =
            |ms: u64| if ms == 0 { burst.into() } else { u64::from(ms.is_multiple_of(10)) };
        let bursts =
            |ms: u64| if ms.is_multiple_of(10 * u64::from(burst)) { burst.into() } else { 0 };
        assert_eq!(
            admitted(seed, nodes, burst, 10_000..15_000, steady),
            RATE * SECONDS + u64::from(burst) - 1
        );
        assert_eq!(admitted(seed, nodes, burst, 0..0, bursts), RATE * SECONDS);
    }
}
