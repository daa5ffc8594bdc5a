//! Visitors whose pages have assets, beside a crawler that returns from the same networks.

use super::*;

const ASSETS: u64 = 20;
const VISIT_INTERVAL_MS: u64 = 2_000;

#[derive(Debug, Clone, Copy)]
struct Site {
    workers: usize,
    asset_ms: u64,
    crawler_networks: u64,
    /// The crawler's requests per second for each worker, which serves five.
    crawler_rate: u64,
}

#[derive(Debug, Clone, Copy)]
enum Resource {
    /// The page of the visit with this number.
    Page(usize),
    Asset(usize),
    Crawled,
}

struct World {
    usage: ClientUsage,
    order: FairOrder<(Consumer, Resource)>,
    deadlines: VecDeque<(u64, Ticket)>,
    /// How many responses each visit has got.
    visits: Vec<u64>,
}

impl World {
    fn request(&mut self, consumer: Consumer, resource: Resource, now_ms: u64) {
        let now = Duration::from_millis(now_ms);
        let ticket = self.order.push(consumer, (consumer, resource), &self.usage, now);
        self.deadlines.push_back((now_ms + QUEUE_TIMEOUT_MS, ticket));
    }

    fn respond(&mut self, consumer: Consumer, resource: Resource, now_ms: u64) {
        if let Resource::Page(visit) | Resource::Asset(visit) = resource {
            self.visits[visit] += 1;
        }
        if let Resource::Page(visit) = resource {
            (0..ASSETS).for_each(|_| self.request(consumer, Resource::Asset(visit), now_ms));
        }
    }
}

/// The percentage of the pages that arrive complete, once the crawl has lasted for ten seconds.
fn complete_pages(site: Site, seed: u64) -> usize {
    let random = &mut SplitMix64::new(seed);
    let mut world = World {
        usage: ClientUsage::new(seed),
        order: FairOrder::default(),
        deadlines: VecDeque::new(),
        visits: Vec::new(),
    };
    let mut working: Vec<(u64, u64, (Consumer, Resource))> = Vec::new();

    for now_ms in (0..END_MS).step_by(STEP_MS as usize) {
        let now = Duration::from_millis(now_ms);

        let ended = working.extract_if(.., |(_, ends_ms, _)| *ends_ms <= now_ms);
        for (begun_ms, _, (consumer, resource)) in ended {
            world.usage.end(consumer, Duration::from_millis(begun_ms), now);
            world.respond(consumer, resource, now_ms);
        }
        while let Some((_, ticket)) = world.deadlines.pop_front_if(|(at_ms, _)| *at_ms <= now_ms) {
            world.order.remove(ticket, &world.usage, now);
        }

        if now_ms.is_multiple_of(VISIT_INTERVAL_MS) && now_ms < END_MS - VISIT_INTERVAL_MS {
            let visit = world.visits.len();
            world.visits.push(0);
            world.request(client(visit as u64 % 10, 1), Resource::Page(visit), now_ms);
        }
        let crawls = random.below(1_000 / STEP_MS) < site.crawler_rate * site.workers as u64;
        if now_ms >= CRAWL_BEGINS_MS && crawls {
            let network = 100 + random.below(site.crawler_networks);
            world.request(client(network, 1), Resource::Crawled, now_ms);
        }

        while working.len() < site.workers
            && let Some(ticket) = world.order.first(&world.usage, now)
        {
            let request = world.order.remove(ticket, &world.usage, now).unwrap();
            let is_asset = matches!(request.1, Resource::Asset(_));

            world.usage.begin(request.0, now);
            working.push((
                now_ms,
                now_ms + if is_asset { site.asset_ms } else { PAGE_MS },
                request,
            ));
        }
    }

    let measured = &world.visits[((CRAWL_BEGINS_MS + 10_000) / VISIT_INTERVAL_MS) as usize..];
    measured.iter().filter(|responses| **responses == 1 + ASSETS).count() * 100 / measured.len()
}

#[test]
fn a_visitor_who_got_a_page_gets_its_assets() {
    for (workers, asset_ms, crawler_networks, crawler_rate, min_percent) in [
        (8, 200, 25, 20, 100),
        (8, 200, 25, 7, 100),
        (8, 20, 25, 20, 100),
        (2, 20, 25, 20, 100),
        // Some of these networks are as rare as a visitor.
        (8, 200, 100, 20, 90),
    ] {
        for seed in 0..2 {
            let site = Site { workers, asset_ms, crawler_networks, crawler_rate };
            let percent = complete_pages(site, seed);
            assert!(percent >= min_percent, "{site:?}, seed {seed}: {percent}");
        }
    }
}

#[test]
fn two_clients_that_always_wait_share_the_time_equally_whatever_they_ask_for() {
    let usage = ClientUsage::new(1);
    let mut order = FairOrder::default();
    let clients = ["modest", "greedy"].map(Consumer::of_identity);
    let mut deadlines = VecDeque::new();
    let mut served = [0, 0];

    // One worker serves one request in each step.
    for step in 0..1_000 {
        let now = Duration::from_millis(step * 100);
        for number in [0, 1, 1, 1, 1, 1] {
            deadlines.push_back((step + 10, order.push(clients[number], number, &usage, now)));
        }
        while let Some((_, ticket)) = deadlines.pop_front_if(|(at, _)| *at <= step) {
            order.remove(ticket, &usage, now);
        }

        let ticket = order.first(&usage, now).unwrap();
        let number = order.remove(ticket, &usage, now).unwrap();
        usage.charge(clients[number], Duration::from_millis(100), now);
        served[number] += 1;
    }
    assert!(served.iter().all(|count| (450..=550).contains(count)), "{served:?}");
}

#[test]
fn a_light_client_that_always_waits_stays_ahead_of_a_crawler_that_waits_less() {
    let usage = ClientUsage::new(1);
    let [light, crawler, rest] = ["light", "crawler", "rest"].map(Consumer::of_identity);
    let at = Duration::from_millis;

    for now_ms in (250..20_000).step_by(250) {
        usage.record_wait(light, at(now_ms - 250), at(now_ms));
        usage.record_wait(crawler, at(now_ms - 50), at(now_ms));
        for (client, used_ms) in [(light, 10), (crawler, 80), (rest, 1_910)] {
            usage.charge(client, at(used_ms), at(now_ms));
        }
    }
    assert!(usage.rank(light, at(20_000)) < usage.rank(crawler, at(20_000)));
}
