//! A complete grid of pools, traffic and faults, compared with the releases.
//!
//! Each file in `outages/` has the results of this grid on the code of a release. A line is one
//! [`Row`], and has a word for each kind of [`traffic`]: the lost requests, and `!` if a healthy target
//! was ejected. `EVENKEEL_OUTAGES=FILE` writes such a file instead of checking anything.

mod cell;

use std::fmt::Write as _;
use std::time::Duration;

use evenkeel_balance::Algorithm;
use evenkeel_config::Config;
use evenkeel_test_size::test_size;

use self::cell::{Cell, Failure, Fault, Harm, Pages, Traffic};

/// The most requests that one broken target may lose.
const MAX_LOST: u64 = 30;
/// With more than twice the losses of a release and this many, a cell is clearly worse.
const MAX_EXTRA_LOST: u64 = 5;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Spare {
    Equal,
    Backup,
    Emergency,
}

#[derive(Debug, Clone, Copy)]
struct Row {
    algorithm: Algorithm,
    /// The role of the last target.
    spare: Spare,
    has_affinity: bool,
    fault: Fault,
    failure: Failure,
}

impl Row {
    fn all() -> Vec<Self> {
        let mut rows = Vec::new();
        for fault in [Fault::Target, Fault::TwoTargets, Fault::Page, Fault::Client] {
            for failure in [Failure::Status, Failure::ClosedGet, Failure::ClosedPost, Failure::Call]
            {
                for spare in [Spare::Equal, Spare::Backup, Spare::Emergency] {
                    for &algorithm in Algorithm::ALL {
                        let row =
                            |has_affinity| Self { algorithm, spare, has_affinity, fault, failure };
                        rows.extend([false, true].map(row));
                    }
                }
            }
        }
        rows
    }

    fn name(self) -> String {
        let Self { algorithm, spare, has_affinity, fault, failure } = self;
        let affinity = if has_affinity { " affinity" } else { "" };
        format!("{fault:?} {failure:?} {spare:?} {algorithm}{affinity}")
    }

    fn config(self) -> Config {
        let second = if self.fault == Fault::TwoTargets { "'10.0.0.1:2', " } else { "" };
        let last = match self.spare {
            Spare::Equal => "'10.0.0.1:3']",
            Spare::Backup => "{ address = '10.0.0.1:3', priority = 1 }]",
            Spare::Emergency => "]\nemergency = '10.0.0.1:3'",
        };
        let affinity = if self.has_affinity { "affinity.by = 'client-ip'" } else { "" };
        let targets = format!("targets = ['10.0.0.1:1', {second}{last}");
        super::config(&format!("algorithm = '{}'\n{affinity}\n{targets}", self.algorithm))
    }

    fn run(self, config: &Config, traffic: Traffic) -> Harm {
        Cell::new(config.clone(), self.fault, self.failure).run(traffic)
    }
}

fn traffic() -> Vec<Traffic> {
    let mut all = Vec::new();
    for pause in [40, 2_000].map(Duration::from_millis) {
        for clients in [1, 2, 40] {
            for pages in [Pages::One, Pages::Two, Pages::Many, Pages::Queries] {
                all.extend([false, true].map(|has_monitor| Traffic {
                    clients,
                    pages,
                    pause,
                    has_monitor,
                }));
            }
        }
    }
    all
}

fn cells() -> Vec<(Row, Traffic)> {
    let of_row = |row| traffic().into_iter().map(move |own| (row, own));
    Row::all().into_iter().flat_map(of_row).collect()
}

fn record(path: &str) {
    let mut text = String::new();
    for row in Row::all() {
        text += &(row.name() + ":");
        let config = row.config();
        for harm in traffic().into_iter().map(|traffic| row.run(&config, traffic)) {
            write!(
                text,
                " {}{}",
                harm.lost,
                if harm.has_ejected_healthy_target { "!" } else { "" }
            )
            .unwrap();
        }
        text.push('\n');
    }
    std::fs::write(path, text).unwrap();
}

/// The results of a release, in the order of the grid.
fn recorded(text: &str) -> Vec<Harm> {
    let mut all = Vec::new();
    for (line, row) in text.lines().zip(Row::all()) {
        let words = line.strip_prefix(&(row.name() + ": ")).unwrap().split(' ');
        all.extend(words.map(|word| Harm {
            lost: word.trim_end_matches('!').parse().unwrap(),
            has_ejected_healthy_target: word.ends_with('!'),
            ..Harm::default()
        }));
    }
    assert_eq!(all.len(), Row::all().len() * traffic().len());
    all
}

#[test]
fn no_outage_lasts_and_healthy_targets_are_ejected_no_more_often_than_in_the_releases() {
    if let Ok(path) = std::env::var("EVENKEEL_OUTAGES") {
        return record(&path);
    }

    let releases =
        [include_str!("outages/0.7.0.txt"), include_str!("outages/0.8.0.txt")].map(recorded);

    let mut ejections = 0;
    let mut ejections_before = [0; 2];
    // The step is a prime, so the usual size has some cells of each kind.
    for (index, (row, traffic)) in cells().into_iter().enumerate().step_by(test_size(137, 1)) {
        let harm = row.run(&row.config(), traffic);
        let broken_targets = if row.fault == Fault::TwoTargets { 2 } else { 1 };
        if row.spare == Spare::Emergency {
            assert_eq!(harm.served_by_emergency, 0, "{row:?} {traffic:?}");
        } else {
            assert!(harm.lost <= MAX_LOST * broken_targets, "{row:?} {traffic:?}: {harm:?}");
        }

        // 0.7.0 has ejected on less evidence, and these requests move only with an ejection.
        let needs_ejection = row.has_affinity || row.spare == Spare::Emergency;
        for release in &releases[usize::from(needs_ejection)..] {
            let max_lost = 2 * release[index].lost + MAX_EXTRA_LOST * broken_targets;
            assert!(harm.lost <= max_lost, "{row:?} {traffic:?}: {harm:?} {:?}", release[index]);
        }

        for (release, before) in releases.iter().zip(&mut ejections_before) {
            *before += u32::from(release[index].has_ejected_healthy_target);
        }
        ejections += u32::from(harm.has_ejected_healthy_target);

        // A retry binds a client with affinity to its new target.
        let has_moved = row.has_affinity && row.failure == Failure::ClosedGet;
        if !harm.has_ejected_healthy_target && !has_moved {
            assert_eq!(harm.displaced, 0, "{row:?} {traffic:?}");
        }
    }
    assert!(ejections_before.iter().all(|before| ejections <= *before), "{ejections}");
}

#[test]
fn two_broken_targets_that_take_turns_at_being_ejected_stay_avoided() {
    let row = Row {
        algorithm: Algorithm::IpPortHash,
        spare: Spare::Equal,
        has_affinity: false,
        fault: Fault::TwoTargets,
        failure: Failure::Status,
    };
    let pause = Duration::from_secs(2);
    let traffic = Traffic { clients: 2, pages: Pages::Two, pause, has_monitor: false };

    let harm = row.run(&row.config(), traffic);
    assert!(harm.lost <= 2 * MAX_LOST, "{harm:?}");
}
