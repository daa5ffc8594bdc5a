//! An application with eight workers, its visitors, and a crawler at four times its capacity.

use std::collections::VecDeque;
use std::net::Ipv4Addr;
use std::time::Duration;

use evenkeel_types::SplitMix64;

use super::*;

const WORKERS: usize = 8;
const PAGE_MS: u64 = 200;
const QUEUE_TIMEOUT_MS: u64 = 1_000;
const MAX_PENDING: usize = 100;
const STEP_MS: u64 = 5;
const CRAWL_BEGINS_MS: u64 = 20_000;
const END_MS: u64 = 60_000;
const REGULARS: u64 = 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Crawler {
    FiveAddresses,
    OneNetwork,
    NewAddresses,
    /// Its addresses are in the network of the first regular.
    Neighbours,
    /// It has solved this many puzzles, and takes a new address for each request.
    Passes(u64),
    /// It stays in one network, and solves a puzzle for each request.
    NewPasses,
}

#[derive(Debug, Clone, Copy)]
enum Sender {
    Regular,
    NewVisitor,
    Crawler,
}

/// The percentages of each sender's requests that are served during the crawl, and of the busy time.
#[derive(Debug)]
struct Percentages {
    served: [u64; 3],
    busy: u64,
}

fn client(network: u64, host: u64) -> Consumer {
    Consumer::of_address(Some(Ipv4Addr::from_bits((network << 8 | host) as u32).into()))
}

/// Four visitors per second, of whom one is new, and 160 requests of the crawler.
fn arrival(crawler: Crawler, now_ms: u64, random: &mut SplitMix64) -> Option<(Sender, Consumer)> {
    let new_client = client(1_000 + random.below(1 << 23), 1);

    match random.below(1_000 / STEP_MS) {
        // Every regular has come before the crawler does.
        _ if now_ms < 500 * REGULARS && now_ms.is_multiple_of(500) => {
            Some((Sender::Regular, client(now_ms / 500, 1)))
        }
        0..3 => Some((Sender::Regular, client(random.below(REGULARS), 1))),
        3 => Some((Sender::NewVisitor, new_client)),
        4..164 if now_ms >= CRAWL_BEGINS_MS => {
            let consumer = match crawler {
                Crawler::FiveAddresses => client(100 + random.below(5), 1),
                Crawler::OneNetwork => client(100, random.below(250)),
                Crawler::NewAddresses => new_client,
                Crawler::Neighbours => client(0, 2 + random.below(5)),
                Crawler::Passes(count) => new_client.with_pass(&random.below(count).to_le_bytes()),
                Crawler::NewPasses => client(100, 1).with_pass(&now_ms.to_le_bytes()),
            };
            Some((Sender::Crawler, consumer))
        }
        _ => None,
    }
}

/// With `has_challenge`, new visitors have earned a pass.
fn simulate(crawler: Crawler, has_challenge: bool, seed: u64) -> Percentages {
    let random = &mut SplitMix64::new(seed);
    let usage = ClientUsage::new(seed);
    let mut order = FairOrder::default();
    let (mut deadlines, mut pending) = (VecDeque::new(), 0);
    let mut working: Vec<(u64, u64, Consumer)> = Vec::new();
    let (mut sent, mut served, mut busy) = ([0; 3], [0; 3], 0);

    for now_ms in (0..END_MS).step_by(STEP_MS as usize) {
        let now = Duration::from_millis(now_ms);
        let is_measured = (CRAWL_BEGINS_MS..END_MS - QUEUE_TIMEOUT_MS).contains(&now_ms);

        for (begun_ms, _, consumer) in working.extract_if(.., |(_, ends_ms, _)| *ends_ms <= now_ms)
        {
            usage.charge(consumer, Duration::from_millis(now_ms - begun_ms), now);
        }
        while let Some((_, ticket)) = deadlines.pop_front_if(|(at_ms, _)| *at_ms <= now_ms) {
            pending -= usize::from(order.remove(ticket).is_some());
        }

        if let Some((sender, mut consumer)) = arrival(crawler, now_ms, random) {
            if has_challenge && matches!(sender, Sender::NewVisitor) {
                consumer = consumer.with_pass(&now_ms.to_be_bytes());
            }

            sent[sender as usize] += u64::from(is_measured);
            if pending == MAX_PENDING && order.displace(consumer, &usage, now).is_some() {
                pending -= 1;
            }
            if pending < MAX_PENDING {
                let ticket = order.push(consumer, (sender, consumer, is_measured), &usage, now);
                deadlines.push_back((now_ms + QUEUE_TIMEOUT_MS, ticket));
                pending += 1;
            }
        }

        while working.len() < WORKERS
            && let Some(ticket) = order.first(&usage, now)
        {
            let (sender, consumer, is_measured) = order.remove(ticket).unwrap();
            pending -= 1;
            served[sender as usize] += u64::from(is_measured);
            working.push((now_ms, now_ms + PAGE_MS / 2 + random.below(PAGE_MS), consumer));
        }
        busy += working.len() as u64 * STEP_MS * u64::from(now_ms >= CRAWL_BEGINS_MS);
    }

    Percentages {
        served: std::array::from_fn(|sender| served[sender] * 100 / sent[sender]),
        busy: busy * 100 / (WORKERS as u64 * (END_MS - CRAWL_BEGINS_MS)),
    }
}

#[test]
fn visitors_are_served_and_the_application_stays_busy() {
    for (crawler, min_regulars, min_new_visitors) in [
        // In its first second, a crawler has used no more time than the new visitors.
        (Crawler::FiveAddresses, 99, 90),
        (Crawler::OneNetwork, 99, 90),
        (Crawler::Neighbours, 99, 90),
        // New visitors cannot be told from this crawler, and get its share.
        (Crawler::NewAddresses, 99, 5),
    ] {
        for seed in 0..5 {
            let result = simulate(crawler, false, seed);
            let [regulars, new_visitors, _] = result.served;

            assert!(regulars >= min_regulars, "{crawler:?}, seed {seed}: {result:?}");
            assert!(new_visitors >= min_new_visitors, "{crawler:?}, seed {seed}: {result:?}");
            assert!(result.busy >= 90, "{crawler:?}, seed {seed}: {result:?}");
        }
    }
}

#[test]
fn new_visitors_with_a_pass_are_served_unless_the_crawler_has_many_passes_and_networks() {
    for (crawler, served) in [
        (Crawler::NewAddresses, 99..=100),
        (Crawler::NewPasses, 95..=100),
        (Crawler::Passes(1), 95..=100),
        (Crawler::Passes(20), 90..=100),
        // Each of these passes stays below the share that counts, so all clients are equal.
        (Crawler::Passes(500), 10..=50),
    ] {
        for seed in 0..5 {
            let result = simulate(crawler, true, seed);
            let [regulars, new_visitors, _] = result.served;

            assert!(served.contains(&regulars), "{crawler:?}, seed {seed}: {result:?}");
            assert!(served.contains(&new_visitors), "{crawler:?}, seed {seed}: {result:?}");
            assert!(result.busy >= 90, "{crawler:?}, seed {seed}: {result:?}");
        }
    }
}

#[test]
fn a_burst_of_one_identity_gives_way_once_it_has_used_time() {
    let usage = ClientUsage::new(1);
    let mut order = FairOrder::default();
    let [busy, other] = ["busy", "other"].map(Consumer::of_identity);

    let burst: Vec<_> = (0..50).map(|_| order.push(busy, (), &usage, Duration::ZERO)).collect();
    let late = order.push(other, (), &usage, Duration::ZERO);
    assert_eq!(order.first(&usage, Duration::ZERO), Some(burst[0]));

    let second = Duration::from_secs(1);
    usage.charge(busy, second, second);
    assert_eq!(order.first(&usage, second), Some(late));

    order.remove(late);
    assert_eq!(order.first(&usage, second), Some(burst[0]));
}

#[test]
fn new_visitors_keep_their_place_until_they_have_had_a_tenth_of_the_time() {
    let usage = ClientUsage::new(1);
    let page = Duration::from_millis(PAGE_MS);
    for network in (0..150).cycle().take(3_000) {
        usage.charge(client(network, 1), page, Duration::ZERO);
    }

    let is_new_one_first = || {
        let mut order = FairOrder::default();
        let [new, _] =
            [9_999, 0].map(|network| order.push(client(network, 1), (), &usage, Duration::ZERO));
        order.first(&usage, Duration::ZERO) == Some(new)
    };
    assert!(is_new_one_first());

    (1_000..1_300).for_each(|network| usage.charge(client(network, 1), page, Duration::ZERO));
    assert!(!is_new_one_first());
}
