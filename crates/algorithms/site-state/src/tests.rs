//! Sites in virtual time.

use std::net::Ipv4Addr;

use evenkeel_outcomes::{Outcome, Scope, SiteKey};
use evenkeel_types::{Reason, SplitMix64};

use crate::{Requests, Sites, State};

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
        let client = Some(Ipv4Addr::from_bits(client as u32).into());
        let requests = Requests { scope: &self.scope, client, outcome, is_slow: false, count };
        self.sites.record(requests, true, self.now);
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

        for _ in 0..5 {
            assert_eq!(world.wait(60), State::Working);
            world.add(1, outcome, 1);
        }
        assert_eq!(world.wait(1), State::Down);

        let mut new = World::new();
        world.sites.export().iter().for_each(|record| new.sites.inherit(record, 0));
        assert_eq!(new.wait(86_400), State::Down);
        assert_eq!(new.sites.owner(&new.scope.site).trouble().unwrap().outcome, Some(outcome));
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
    let private = u64::from(Ipv4Addr::new(10, 0, 0, 1).to_bits());
    assert_eq!(World::new().run(5, private..private + 1, FAILURES[0]), State::Down);
    assert_eq!(World::new().run(241, 1..2, FAILURES[0]), State::Down);
    assert_eq!(World::new().run(5, 1..2, FAILURES[3]), State::Down);

    let mut old = World::new();
    old.run(300, 1..2, OK);
    let mut new = World::new();
    old.sites.export().iter().for_each(|record| new.sites.inherit(record, 0));
    assert_eq!(new.run(5, 1..2, FAILURES[0]), State::Down);
}

#[test]
fn a_rule_does_harm_only_if_it_hits_nearly_everyone() {
    for (clients, denied, expected) in
        [(20, 8, State::Working), (20, 20, State::Down), (1, 1, State::Down)]
    {
        let mut world = World::new();
        world.run(300, 0..clients, OK);
        assert_eq!(world.run(15, 0..denied, DENIED), expected, "{denied} of {clients}");
    }
}

#[test]
fn a_site_whose_visitors_all_get_404_is_down() {
    let mut world = World::new();
    world.run(1, 0..150, OK);
    world.run(1, 200..205, Outcome::of_status(404));
    assert_eq!(world.wait(3), State::Down);
}

#[test]
fn the_scanners_of_a_night_without_visitors_are_no_outage() {
    for outcome in [404, 400].map(Outcome::of_status) {
        let mut world = World::new();
        world.add(999, outcome, 1);
        world.run(2, 0..150, OK);

        for scanner in 1_000..1_100 {
            world.add(scanner, outcome, 3);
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
