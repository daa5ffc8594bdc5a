//! Sites in virtual time.

use std::net::Ipv4Addr;

use evenkeel_outcomes::{Outcome, Page, RequestLine, Scope, SiteKey};
use evenkeel_types::{Reason, SplitMix64};

use crate::{Requests, Sites, State};

const PRIVATE: u64 = Ipv4Addr::new(10, 0, 0, 1).to_bits() as u64;
const OK: Outcome = Outcome::of_status(200);
const DENIED: Outcome = Outcome { status: 403, reason: Reason::AddressDenied };
const FAILURES: [Outcome; 4] = [
    Outcome::of_status(500),
    Outcome::of_status(400),
    Outcome { status: 403, reason: Reason::FileForbidden },
    Outcome { status: 503, reason: Reason::NoTarget },
];

struct World {
    sites: Sites,
    scope: Scope,
    now: u64,
}

impl World {
    fn new() -> Self {
        let site = SiteKey { listener: "web".parse().unwrap(), name: Some("shop".into()) };
        let scope = Scope { route: site.name.clone(), site, pool: "app".parse().ok() };
        Self { sites: Sites::default(), scope, now: 0 }
    }

    fn add(&mut self, client: u64, outcome: Outcome, count: u64) {
        self.request(client, "/", outcome, count);
    }

    fn request(&mut self, client: u64, path: &str, outcome: Outcome, count: u64) {
        let client = Some(Ipv4Addr::from_bits(client as u32).into());
        let line = RequestLine::of(format!("GET {path} HTTP/1.1").as_bytes());
        let page = Some(Page::of(b"shop", &line));

        let requests = Requests { scope: &self.scope, client, page, outcome, count };
        self.sites.record(requests, true, self.now);
    }

    fn upgraded(&self) -> Self {
        let mut new = Self::new();
        self.sites.export().iter().for_each(|record| new.sites.inherit(record, 0));
        new
    }

    fn failure(&mut self) -> Option<Outcome> {
        self.sites.owner(&self.scope.site).troubles().next()?.1.outcome
    }

    fn wait(&mut self, seconds: u64) -> State {
        self.now += seconds;
        self.sites.tick(self.now);
        self.sites.state(&self.scope.site)
    }

    fn run(&mut self, seconds: u64, clients: std::ops::Range<u64>, outcome: Outcome) -> State {
        for _ in 0..seconds {
            clients.clone().for_each(|client| self.add(client, outcome, 1));
            self.wait(1);
        }
        self.wait(0)
    }
}

#[test]
fn an_outage_of_a_single_client_lasts_across_silence_and_an_upgrade_until_a_success() {
    for outcome in FAILURES {
        let mut world = World::new();
        assert_eq!(world.wait(1), State::Unknown);
        world.add(1, OK, 1);

        for failures in 0..5 {
            let is_unreachable = failures > 0 && outcome.reason == Reason::NoTarget;
            assert_eq!(
                world.wait(60),
                if is_unreachable { State::Unknown } else { State::Working }
            );
            world.add(1, outcome, 1);
        }
        assert_eq!(world.wait(1), State::Down);

        let mut new = world.upgraded();
        assert_eq!(new.wait(86_400), State::Down);
        assert_eq!(new.failure(), Some(outcome));
        assert_eq!(new.run(1, 1..2, OK), State::Working);
    }
}

#[test]
fn a_stranger_does_not_stand_for_a_site_without_other_clients() {
    for outcome in [FAILURES[0], FAILURES[1], DENIED, Outcome::of_status(404)] {
        for (visitors, served_seconds) in [(0, 0), (0, 1), (0, 30), (5, 30)] {
            let mut world = World::new();
            world.run(1, 0..visitors, OK);
            world.wait(3_600);

            world.run(served_seconds, 66..67, OK);
            assert_ne!(world.run(120, 66..67, outcome), State::Down, "{outcome:?}");
        }
    }
}

#[test]
fn a_single_client_counts_if_it_is_private_or_stays_or_reaches_no_target() {
    assert_eq!(World::new().run(5, PRIVATE..PRIVATE + 1, FAILURES[0]), State::Down);
    assert_eq!(World::new().run(241, 1..2, FAILURES[0]), State::Down);
    assert_eq!(World::new().run(5, 1..2, FAILURES[3]), State::Down);

    let mut old = World::new();
    old.run(300, 1..2, OK);
    assert_eq!(old.upgraded().run(5, 1..2, FAILURES[0]), State::Down);
}

#[test]
fn rejections_change_no_state() {
    for outcome in [401, 403, 404, 429].map(Outcome::of_status).into_iter().chain([DENIED]) {
        let mut world = World::new();
        world.run(300, 0..20, OK);
        assert_eq!(world.run(60, 0..20, outcome), State::Working, "{outcome:?}");
    }
}

#[test]
fn assets_and_monitors_neither_hide_nor_end_an_outage() {
    for (monitored, visitors) in [("/health", 1), ("/health", 5), ("/about", 5)] {
        let mut world = World::new();
        world.add(PRIVATE, OK, 1);
        world.request(99, monitored, OK, 1);

        for visit in 0..5 {
            assert_eq!(world.wait(30), State::Working);
            world.add(PRIVATE + visit % visitors, FAILURES[0], 1);
            world.request(PRIVATE + visit % visitors, "/favicon.ico", OK, 1);
            world.request(99, monitored, OK, 1);
        }
        assert_eq!(world.wait(1), State::Down, "{monitored} {visitors}");

        let mut new = world.upgraded();
        new.request(PRIVATE, "/favicon.ico", OK, 1);
        assert_eq!(new.wait(1), State::Down);
        assert_eq!(new.run(1, 7..8, OK), State::Working);
    }
}

#[test]
fn the_outage_of_a_host_of_images_ends_when_its_images_are_served() {
    let image = |number: u64| format!("/{}.jpg", "a".repeat(number as usize + 1));

    for (failed_images, expected) in [(12, State::Working), (1, State::Down)] {
        let mut world = World::new();
        world.request(PRIVATE, &image(0), OK, 1);
        (0..5).for_each(|number| world.add(PRIVATE + number, FAILURES[0], 1));
        (1..=failed_images)
            .for_each(|number| world.request(PRIVATE, &image(number), FAILURES[0], 1));
        assert_eq!(world.wait(5), State::Down);

        (0..9).for_each(|_| world.request(99, "/health", OK, 1));
        assert_eq!(world.wait(1), State::Down);

        for mut own in [world.upgraded(), world] {
            (20..26).for_each(|number| own.request(PRIVATE + number, &image(number), OK, 1));
            assert_eq!(own.wait(1), expected, "{failed_images}");
        }
    }
}

#[test]
fn the_files_of_a_site_do_not_hide_the_outage_of_its_pool() {
    let mut world = World::new();
    let pool = world.scope.pool.clone();
    for client in 0..5 {
        world.scope.pool = None;
        world.request(client, "/", OK, 1);
        world.scope.pool.clone_from(&pool);
        world.request(client, "/api/items", FAILURES[0], 1);
        world.wait(60);
    }
    assert_eq!(world.wait(1), State::Down);

    world.sites.retain_destinations(&|scope| scope.pool.is_none());
    assert_eq!(world.wait(1), State::Working);
}

#[test]
fn a_page_that_fails_for_a_quarter_of_the_clients_degrades_a_site_until_it_is_served() {
    let mut world = World::new();
    (0..8).for_each(|client| world.request(client, "/pay", OK, 1));

    for client in 10..13 {
        assert_eq!(world.wait(600), State::Working);
        world.request(client, "/pay", FAILURES[0], 1);
        world.add(0, OK, 1);
        world.request(0, "/about", OK, 1);
    }
    assert_eq!(world.wait(600), State::Degraded);
    assert_eq!(world.upgraded().wait(1), State::Degraded);

    world.request(1, "/pay", OK, 1);
    assert_eq!(world.wait(1), State::Working);
}

#[test]
fn the_records_of_0_7_0_keep_their_states() {
    for (lines, expected) in [
        ("working content\n127.0.1.4\n\n\n\n", State::Working),
        ("down\n\napp\n503 connect-refused\nfailing true 1 0 0\n", State::Down),
        ("down working content\n127.0.1.4\nold\n\nslow true 0 9 9\n", State::Down),
        ("working content\n127.0.1.4\napp\n\nfailing true 0 20 50\n", State::Degraded),
        ("\n\n\n\n\n", State::Unknown),
    ] {
        let mut world = World::new();
        world.sites.inherit(&format!("site-state-1\nweb\nshop\n{lines}"), 0);
        assert_eq!(world.wait(600), expected, "{lines}");
        assert_eq!(world.run(1, 0..1, OK), State::Working, "{lines}");
    }
}

#[test]
fn the_scanners_of_a_night_without_visitors_are_no_outage() {
    for outcome in [404, 400, 500].map(Outcome::of_status) {
        let mut world = World::new();
        world.run(2, 0..150, OK);

        for scanner in 1_000..1_100 {
            world.request(scanner, "/.env", outcome, 3);
            assert_eq!(world.wait(300), State::Working);
        }
    }
}

#[test]
fn a_redirect_in_place_of_a_broken_route_ends_its_outage() {
    let mut world = World::new();
    world.run(1, 0..3, OK);
    assert_eq!(world.run(5, 0..3, FAILURES[0]), State::Down);
    assert_eq!(world.run(1, 0..3, Outcome::of_status(302)), State::Down);
    assert_eq!(
        world.run(1, 0..3, Outcome { status: 302, reason: Reason::RouteResponse }),
        State::Working
    );
}

/// Each six hours end with an outage of half an hour. A stranger comes every 20 minutes, gets the
/// home page, and then provokes errors for up to a minute. One request in a thousand fails anyway.
fn simulate(days: u64, per_minute: u64) {
    const CYCLE: u64 = 6 * 3600;
    const OUTAGE: u64 = 1800;
    let deadline = Outcome { status: 504, reason: Reason::DeadlineExceeded };
    let provoked = [Outcome::of_status(404), FAILURES[0], FAILURES[1], DENIED, deadline];

    let mut random = SplitMix64::new(per_minute);
    let mut world = World::new();
    world.run(1, 0..5, OK);

    let mut unserved = 0;
    while world.now < days * 86_400 {
        let age = (world.now % CYCLE).checked_sub(CYCLE - OUTAGE);
        let usual = if age.is_some() { FAILURES[(world.now / CYCLE % 4) as usize] } else { OK };

        if random.below(60) < per_minute {
            let count = per_minute.div_ceil(60);
            let outcome = if random.below(1_000) == 0 { FAILURES[0] } else { usual };
            world.add(random.below(10_000), outcome, count);
            unserved = if outcome == OK { 0 } else { unserved + count * u64::from(age.is_some()) };
        }

        let stranger = world.now / 1_200;
        if world.now % 1_200 == 300 {
            world.add(20_000 + stranger, usual, 1);
        } else if (301..302 + stranger * 7 % 60).contains(&(world.now % 1_200)) {
            world.add(20_000 + stranger, provoked[(stranger % 5) as usize], 12);
        }

        let is_down = world.wait(1) == State::Down;
        let is_missed = !is_down && age >= Some(15) && unserved >= 5;
        let is_false = is_down && age.is_none() && unserved == 0;
        assert!(
            !is_missed && !is_false,
            "{per_minute}/min, second {}: down is {is_down}",
            world.now
        );
    }
}

#[test]
fn a_quiet_week_has_no_false_and_no_missed_outage() {
    simulate(7, 1);
}

#[test]
#[ignore = "takes long"]
fn busy_weeks_have_no_false_and_no_missed_outage() {
    for per_minute in [10, 60, 600, 60_000] {
        simulate(7, per_minute);
    }
}
