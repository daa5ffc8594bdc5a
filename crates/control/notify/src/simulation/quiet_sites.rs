//! Weeks of sites with one user, or with ten visits a day. Their pages have assets, some have a
//! monitor, and a scanner comes every two hours.
//!
//! Each day has an incident in its first half, and a harmless situation in its second half. Which of
//! the two a situation is, is model-labelled.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use evenkeel_admin_api::Severity;
use evenkeel_outcomes::Outcome;
use evenkeel_test_size::test_size;
use evenkeel_types::{Reason, SplitMix64};

use super::{Node, OK, PROVOKED, public};
use crate::tracker::Event;

const DAY: u64 = 86_400;
const INCIDENT_SECONDS: u64 = 8 * 3600;
const OWNER: Ipv4Addr = Ipv4Addr::new(192, 168, 0, 2);
const MONITOR: Ipv4Addr = Ipv4Addr::new(192, 168, 0, 3);
const PAGES: [&str; 3] = ["/", "/about", "/items/7"];
const ASSETS: [&str; 3] = ["/app.css", "/app.js", "/favicon.ico"];

const REFUSED: Outcome = Outcome { status: 503, reason: Reason::ConnectRefused };
/// Assets and `/health` fail only if the connection is refused.
const INCIDENTS: [Outcome; 4] = [
    Outcome::of_status(500),
    Outcome::of_status(400),
    Outcome { status: 504, reason: Reason::RequestTimeout },
    REFUSED,
];

#[derive(Debug, Clone, Copy)]
struct Site {
    has_one_user: bool,
    /// The path that a monitor asks for every five minutes.
    monitored: Option<&'static str>,
}

struct Request {
    client: Ipv4Addr,
    path: &'static str,
    outcome: Outcome,
}

/// The requests of one day, by their second.
struct Day {
    requests: BTreeMap<u64, Vec<Request>>,
    /// What pages get during the incident.
    failure: Outcome,
}

#[derive(Debug, Default)]
struct Counts {
    days: u64,
    /// The incidents without a critical message, however few requests they had.
    missed: u64,
    /// The incidents whose end was sent too early, or not on the same day.
    wrong_ends: u64,
    /// The harmless situations in which a problem was sent.
    false_alarms: u64,
}

impl Day {
    fn new(site: Site, number: u64, random: &mut SplitMix64) -> Self {
        let failure = INCIDENTS[number as usize % INCIDENTS.len()];
        let mut day = Self { requests: BTreeMap::new(), failure };

        for _ in 0..10 {
            let client = if site.has_one_user { OWNER } else { public(random.below(10_000)) };
            day.add_visit(random.below(DAY - 600), client, 1 + random.below(3));
        }
        if let Some(path) = site.monitored {
            (0..DAY).step_by(300).for_each(|second| day.add(second, MONITOR, path, OK));
        }
        for second in (3600..DAY).step_by(7200) {
            day.add_scan(second, random);
        }

        day.add_harmless_situation(DAY * 3 / 4, random);
        day
    }

    /// A visitor who gets an error tries once more, and leaves.
    fn add_visit(&mut self, start: u64, client: Ipv4Addr, pages: u64) {
        if start < INCIDENT_SECONDS {
            for second in [start, start + 5] {
                self.add(second, client, "/", OK);
                self.add(second, client, "/favicon.ico", OK);
            }
            return;
        }

        for (index, page) in (0..pages).zip(PAGES) {
            for path in [page].into_iter().chain(ASSETS) {
                self.add(start + 20 * index, client, path, OK);
            }
        }
    }

    /// Half of the scanners begin with the home page.
    fn add_scan(&mut self, start: u64, random: &mut SplitMix64) {
        let client = public(20_000 + random.below(10_000));
        if random.below(2) == 0 {
            self.add(start, client, "/", OK);
        }

        let outcome = PROVOKED[random.below(PROVOKED.len() as u64) as usize];
        for second in start + 1..start + 2 + random.below(20) {
            self.add(second, client, ["/.env", "/wp-login.php"][second as usize % 2], outcome);
        }
    }

    fn add_harmless_situation(&mut self, start: u64, random: &mut SplitMix64) {
        // These are a tab whose session expires, a restart, a broken link, and a missing icon.
        let (path, outcome, count) = [
            ("/api/query", Outcome::of_status(401), 100),
            ("/", REFUSED, 2),
            ("/old", Outcome::of_status(500), 3),
            ("/apple-touch-icon.png", Outcome::of_status(404), 8),
        ][random.below(4) as usize];

        self.add_visit(start - 10, OWNER, 1);
        self.add(start - 2, OWNER, "/api/query", OK);
        (0..count).for_each(|index| self.add(start + 2 * index, OWNER, path, outcome));
    }

    fn add(&mut self, second: u64, client: Ipv4Addr, path: &'static str, usual: Outcome) {
        let is_broken = PAGES.contains(&path) || self.failure == REFUSED;
        let outcome = if second < INCIDENT_SECONDS && is_broken { self.failure } else { usual };
        self.requests.entry(second).or_default().push(Request { client, path, outcome });
    }

    fn run(mut self, node: &mut Node, counts: &mut Counts) {
        let midnight = node.now;
        let mut sent = Vec::new();
        let mut last_request = 0;

        while let second @ ..DAY = node.now - midnight {
            for Request { client, path, outcome } in
                self.requests.remove(&second).unwrap_or_default()
            {
                node.request(client, path, outcome, 1);
                last_request = second;
            }
            sent.extend(node.tick().into_iter().map(|it| (second, it.event, it.problem.severity)));

            // The rules forget requests after a minute, so idle time passes in larger steps.
            if second > last_request + 70 {
                let next = self.requests.keys().next().map_or(DAY, |next| DAY.min(*next));
                node.now = midnight + (next - 1).clamp(second + 1, second + 60);
            }
        }

        let (during, after): (Vec<&(u64, Event, Severity)>, Vec<_>) =
            sent.iter().partition(|it| it.0 < INCIDENT_SECONDS + 10);
        let has = |sent: &[&(u64, Event, Severity)], event| sent.iter().any(|it| it.1 == event);
        let is_sent = during.iter().any(|it| it.1 != Event::Ended && it.2 == Severity::Critical);

        counts.days += 1;
        counts.missed += u64::from(!is_sent);
        counts.wrong_ends +=
            u64::from(has(&during, Event::Ended) || is_sent && !has(&after, Event::Ended));
        counts.false_alarms += u64::from(has(&after, Event::Begun) || has(&after, Event::Worse));
    }
}

/// The requests of a situation that lasts about a minute: their second, client, path and outcome.
type Burst = Vec<(u64, Ipv4Addr, &'static str, Outcome)>;

/// Each situation, and whether it must be sent. Status 500 for the guesses of scanners is not among them:
/// only the words in its paths tell it from a broken API, so either result is right.
fn short_situations(random: &mut SplitMix64) -> [(Burst, bool); 6] {
    const CLOSED: Outcome = Outcome { status: 503, reason: Reason::Maintenance };

    let first = 30_000 + random.below(10_000);
    let strangers = [0, 1, 2].map(|number| public(first + number));
    let pause = 5 + random.below(20);
    let burst = |clients: &[Ipv4Addr], paths: &[&'static str], outcome: Outcome| -> Burst {
        let visits = (0..).zip(clients);
        visits
            .flat_map(|(at, client)| {
                paths.iter().map(move |path| (at * pause, *client, *path, outcome))
            })
            .collect()
    };

    [
        (burst(&strangers, &["/dav"; 5], Outcome::of_status(501)), false),
        (burst(&[OWNER; 6], &["/login"], Outcome::of_status(400)), false),
        (burst(&strangers, &["/"; 5], CLOSED), false),
        (burst(&strangers[..1], &["/"; 20], Outcome::of_status(301)), false),
        (burst(&strangers, &["/"; 20], Outcome::of_status(301)), true),
        (burst(&strangers, &PAGES, Outcome::of_status(500)), true),
    ]
}

/// Plays a situation between two visits of the owner, and returns whether a problem was sent.
fn is_sent(node: &mut Node, burst: &Burst) -> bool {
    let mut has_begun = false;
    for second in 0..400 {
        if [0, 200].contains(&second) {
            PAGES.iter().for_each(|path| node.request(OWNER, path, OK, 1));
        }
        for (_, client, path, outcome) in burst.iter().filter(|request| request.0 + 30 == second) {
            node.request(*client, path, *outcome, 1);
        }
        has_begun |= node.tick().iter().any(|change| change.event == Event::Begun);
    }

    // The tracker delays the end of a problem that returns within an hour.
    node.now += 2 * 3600;
    has_begun
}

#[test]
fn a_week_of_short_situations_has_no_false_and_no_missed_notification() {
    let mut random = SplitMix64::new(1);
    let mut node = Node::default();

    for day in 0..7 {
        for (burst, is_incident) in short_situations(&mut random) {
            assert_eq!(is_sent(&mut node, &burst), is_incident, "day {day}: {burst:?}");
        }
    }
}

fn simulate(site: Site, seed: u64, counts: &mut Counts) {
    let mut random = SplitMix64::new(seed);
    let mut node = Node::default();

    // The site has worked before its first incident.
    for path in PAGES {
        node.request(OWNER, path, OK, 1);
    }
    for number in 0..test_size(2, 7) {
        Day::new(site, seed + number, &mut random).run(&mut node, counts);
    }
}

#[test]
#[ignore = "takes long"]
fn fewer_than_one_in_ten_incidents_is_missed_and_fewer_harmless_situations_are_sent() {
    let mut counts = Counts::default();
    let mut seeds = 0..;
    for has_one_user in [true, false] {
        for monitored in [None, Some("/health"), Some("/")] {
            for seed in seeds.by_ref().take(test_size(1, 3)) {
                simulate(Site { has_one_user, monitored }, seed, &mut counts);
            }
        }
    }

    eprintln!("{counts:?}");
    let worst = counts.missed.max(counts.false_alarms);
    assert!(worst * 10 < counts.days && counts.wrong_ends == 0, "{counts:?}");
}
