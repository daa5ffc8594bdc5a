//! A configuration does what it did in earlier releases. See "Recorded behaviour" in `README.md`.

mod cases;
mod differences;
mod recording;
mod spellings;
mod world;

use std::collections::BTreeSet;

use self::differences::{Difference, KINDS};
use self::recording::Recording;
use self::world::{CLIENTS, World};

const RECORDINGS: [&str; 2] = ["0.5.0", "0.6.0"];

#[test]
#[ignore = "takes long"]
fn configurations_behave_as_in_the_releases() {
    if let Ok(release) = std::env::var("EVENKEEL_RECORD_BEHAVIOUR") {
        return record(&release);
    }

    let recordings = RECORDINGS
        .map(|release| Recording::parse(&std::fs::read_to_string(path(release)).unwrap()));
    let mut world = World::new();
    let mut unseen: BTreeSet<_> = KINDS.iter().map(|kind| kind.why).collect();
    let mut failures = Vec::new();

    for case in cases::all() {
        let run = world.run(&case);
        let mut lines = Vec::new();

        for (release, recording) in RECORDINGS.into_iter().zip(&recordings) {
            let recorded = recording.results(&case);
            if run.results.is_empty() && !recorded.is_empty() {
                lines.push(format!("{release} accepted it, but now: {}", run.diagnostics));
            }

            let pairs = recorded.iter().zip(&run.results).enumerate();
            for (at, (old, new)) in pairs.filter(|(_, (old, new))| old != new) {
                let difference = Difference {
                    release,
                    config: &case.config,
                    hints: &run.diagnostics,
                    client: CLIENTS[at / case.urls.len()],
                    url: &case.urls[at % case.urls.len()],
                    old,
                    new,
                    is_released: recordings
                        .iter()
                        .any(|other| other.results(&case).get(at) == Some(new)),
                };

                match KINDS.iter().find(|kind| kind.explains(&difference)) {
                    Some(kind) => {
                        unseen.remove(kind.why);
                    }
                    None => lines.push(difference.to_string()),
                }
            }
        }

        if !lines.is_empty() {
            failures.push(format!("{}{}", case.config, lines.join("\n")));
        }
    }

    assert!(
        failures.is_empty(),
        "{} configurations differ:\n\n{}",
        failures.len(),
        failures.join("\n\n")
    );

    // Another seed need not produce every kind.
    if cases::other_seed().is_none() {
        assert!(unseen.is_empty(), "these corrections no longer show: {unseen:#?}");
    }
}

fn record(release: &str) {
    let version = crate::stdout(&mut crate::command(&["--version"]));
    assert!(version.contains(release), "set EVENKEEL_BINARY to {release}, not to {version}");

    let mut world = World::new();
    let mut recording = Recording::default();
    for case in cases::all() {
        recording.insert(&case, world.run(&case).results);
    }
    std::fs::write(path(release), recording.to_string()).unwrap();
}

fn path(release: &str) -> String {
    match cases::other_seed() {
        Some(seed) => format!("{}/behaviour-{release}-{seed}.txt", env!("CARGO_TARGET_TMPDIR")),
        None => format!("{}/compat/behaviour/{release}.txt", env!("CARGO_MANIFEST_DIR")),
    }
}
