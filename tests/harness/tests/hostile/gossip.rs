//! Gossip from a hostile node.

use evenkeel_test_harness::gossip;
use evenkeel_test_support::mutations;
use evenkeel_types::{Reason, SplitMix64};

use evenkeel_cluster::validate;
use evenkeel_test_support::forged_gossip::{
    about_x, highest, invalid_messages, key, names, node, syn,
};

#[test]
fn rejects_invalid_messages() {
    for (name, message) in invalid_messages() {
        assert_eq!(validate(&message).err(), Some(Reason::BadFrame), "{name}");
    }
}

#[test]
fn steps_are_limited() {
    let steps: Vec<_> = (1..70_000).map(highest).collect();
    assert!(validate(&about_x(&steps[..60_000])).is_ok());
    assert_eq!(validate(&about_x(&steps)).err(), Some(Reason::BadFrame));
}

#[test]
fn mutated_gossip_never_ends_the_engine() {
    let first = about_x(&[key("k", 1, 0), key("l", 48, 1), node("own", 0, 0), highest(9)]);
    let both = [first.clone(), about_x(&[key("k", 53, 2)]), syn(&names(0..1))].join(&b'|');
    assert!(both.split(|byte| *byte == b'|').all(|message| validate(message).is_ok()));
    let lie = about_x(&[key("é", 5, 0), highest(1)]);
    mutations::check_mutations(&[&first[..], &both[..], &lie[..]], 1, 2_000, gossip::gossip);
}

#[test]
#[ignore = "takes long"]
fn steps_in_any_order_never_end_the_engine() {
    let mut random = SplitMix64::new(1);
    let mut step = || {
        let [a, b] =
            [(); 2].map(|()| [0, 1, 2, 3, 5, 8, u64::MAX / 2, u64::MAX][random.below(8) as usize]);
        match random.below(4) {
            0 => node("own", a, b % 2),
            1 => highest(a),
            _ => key(["", "k", "l", "m", "é"][(b % 5) as usize], a, random.below(3) as u8),
        }
    };
    for _ in 0..1_000 {
        let messages =
            [1, 2, 2, 3].map(|count| about_x(&(0..count).map(|_| step()).collect::<Vec<_>>()));
        gossip::gossip(&messages.join(&b'|'));
    }
}
