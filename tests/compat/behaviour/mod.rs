//! Generated configurations have the results in the golden files of this folder. See "Golden
//! behaviour" in `README.md`.

mod cases;
mod edits;
mod lists;
mod probes;
mod recording;
mod spellings;
mod world;

use self::recording::assert_golden;
use self::world::World;

#[test]
#[ignore = "takes long"]
fn configurations_have_their_golden_results() {
    let mut world = World::new();
    let runs = Vec::from_iter(cases::all().iter().map(|case| world.run(case)));
    assert_golden("configurations", &runs);
}

#[test]
#[ignore = "takes long"]
fn probes_have_their_golden_results() {
    assert_golden("probes", &probes::run_all());
}

#[test]
#[ignore = "takes long"]
fn lists_have_their_golden_results() {
    assert_golden("lists", &lists::run_all());
}

#[test]
#[ignore = "takes long"]
fn edits_have_their_golden_results() {
    assert_golden("edits", &edits::run_all());
}
