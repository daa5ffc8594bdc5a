//! Providers and browsers that differ from the usual ones.

use super::*;

/// LemonLDAP::NG 2.16.
#[test]
fn a_secret_that_is_rejected_in_the_header_is_sent_in_the_body_from_then_on() {
    let world = World::new(EDITORS);
    world.provider.state().decodes_basic = false;

    world.logged_in();
    world.logged_in();
    assert_eq!((world.provider.count("/token"), &*world.problems()), (3, ""));
}
