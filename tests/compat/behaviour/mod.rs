//! A configuration does what it did in earlier releases. See "Recorded behaviour" in `README.md`.

mod cases;
mod differences;
mod edits;
mod lists;
mod probes;
mod recording;
mod replay;
mod spellings;
mod world;

use self::replay::Replay;
use self::world::World;

#[test]
#[ignore = "takes long"]
fn configurations_behave_as_in_the_releases() {
    let replay = Replay {
        prefix: "",
        releases: &["0.5.0", "0.6.0", "0.7.0", "0.8.0"],
        seed: cases::other_seed(),
        kinds: differences::KINDS,
    };
    let mut world = World::new();
    replay.check(&Vec::from_iter(cases::all().iter().map(|case| world.run(case))));
}

#[test]
#[ignore = "takes long"]
fn probes_behave_as_in_the_releases() {
    let replay = Replay {
        prefix: "probes-",
        releases: &["0.6.0", "0.7.0", "0.8.0"],
        seed: None,
        kinds: probes::KINDS,
    };
    replay.check(&probes::run_all());
}

#[test]
#[ignore = "takes long"]
fn lists_behave_as_in_the_releases() {
    let replay = Replay {
        prefix: "lists-",
        releases: &["0.6.0", "0.7.0", "0.8.0"],
        seed: None,
        kinds: lists::KINDS,
    };
    replay.check(&lists::run_all());
}

#[test]
#[ignore = "takes long"]
fn edits_behave_as_in_the_releases() {
    let replay = Replay {
        prefix: "edits-",
        releases: &["0.6.0", "0.7.0", "0.8.0"],
        seed: None,
        kinds: edits::KINDS,
    };
    replay.check(&edits::run_all());
}
