//! A group of two routers.

use super::*;
use crate::advertisement::Version;
use crate::election::ElectionConfig;

const SECOND: Duration = Duration::from_secs(1);
const NOW: Duration = Duration::from_secs(10);
const PEER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 2));

fn names() -> [RouterName; 2] {
    ["inner", "outer"].map(|name| RouterName::new(name).unwrap())
}

fn report(availability: Availability) -> Report {
    Report {
        tally: Tally::default(),
        pools: Arc::default(),
        is_testing: false,
        delay: Duration::ZERO,
        may_drop_clients: false,
        availability,
        group_size: 2,
        drains: true,
    }
}

fn advertisement(priority: u8, is_higher: bool) -> PeerAdvertisement {
    PeerAdvertisement { priority, interval: SECOND, is_higher }
}

/// Asserts that both members get this action.
#[track_caller]
fn assert_action(group: &mut Group, advertise: Option<u8>, role: Option<ElectionRole>) {
    for name in names() {
        let action = group.take_action(&name);
        assert_eq!((action.advertise, action.change.map(|(role, _)| role)), (advertise, role));
    }
}

fn active() -> Group {
    let config =
        ElectionConfig { version: Version::V3, priority: 100, preempt: true, interval: SECOND };
    let mut group = Group::new(Election::new(config, Tally::default().score(), Duration::ZERO));
    for name in names() {
        group.join(name, ElectionRole::Backup, report(Availability::Available), Duration::ZERO);
    }

    group.update(NOW, |election| election.poll(NOW));
    assert_action(&mut group, Some(100), Some(ElectionRole::Active));
    group
}

#[test]
fn a_better_machine_on_one_network_takes_all_addresses() {
    let mut group = active();
    group.handle_advertisement(&names()[1], PEER, advertisement(200, false), NOW);
    assert_action(&mut group, None, Some(ElectionRole::Backup));
}

#[test]
fn only_the_first_member_that_hears_a_rival_breaks_the_tie() {
    let [inner, outer] = names();
    let mut group = active();
    for second in 0..5 {
        group.handle_advertisement(&outer, PEER, advertisement(100, true), NOW + SECOND * second);
        group.handle_advertisement(&inner, PEER, advertisement(100, false), NOW + SECOND * second);
        assert_action(&mut group, Some(100), None);
    }

    for second in 5..8 {
        group.handle_advertisement(&outer, PEER, advertisement(100, true), NOW + SECOND * second);
    }
    assert_action(&mut group, None, Some(ElectionRole::Backup));
}

#[test]
fn a_deaf_or_missing_member_lowers_the_priority_but_releases_nothing() {
    let [inner, outer] = names();
    let mut group = active();
    group.handle_report(&inner, report(Availability::Deaf), NOW);
    group.update(NOW, |election| election.poll(NOW));
    assert_action(&mut group, Some(2), None);

    group.leave(&inner, NOW);
    group.update(NOW, |election| election.poll(NOW));
    assert_eq!(group.take_action(&outer), ElectionAction { advertise: Some(2), change: None });

    group.join(inner.clone(), ElectionRole::Backup, report(Availability::Available), NOW);
    assert_eq!(group.take_action(&inner).change, Some((ElectionRole::Active, Reason::PeerSilent)));
    assert_eq!(group.election().priority(), 100);
}

#[test]
fn the_group_resigns_once_all_members_are_drained() {
    let [inner, outer] = names();
    let mut group = active();
    group.handle_give_up(false, NOW);
    group.handle_drained(&outer, NOW);
    assert_action(&mut group, None, None);

    group.handle_drained(&inner, NOW);
    assert_action(&mut group, Some(PRIORITY_RESIGN), None);

    group.handle_advertisement(&outer, PEER, advertisement(100, false), NOW);
    assert_action(&mut group, None, Some(ElectionRole::Backup));
    assert!(group.election().has_given_up() && !group.is_departing());
}

#[test]
fn a_stop_during_a_give_up_without_a_successor_releases_the_addresses() {
    let mut group = active();
    group.handle_give_up(false, NOW);
    for name in names() {
        group.handle_drained(&name, NOW);
    }
    group.handle_give_up(true, NOW);

    for _ in 0..2 {
        let due = group.election().due();
        group.update(due, |election| election.poll(due));
    }
    assert_action(&mut group, None, Some(ElectionRole::Backup));
}

#[test]
fn a_machine_that_may_drop_clients_is_still_offered_as_a_successor() {
    let mut group = active();
    let pools = Arc::new(PoolRecords::from([(PoolId(1), crate::standing::PoolRecord::default())]));
    let doubted = Report { may_drop_clients: true, pools, ..report(Availability::Available) };
    group.handle_report(&names()[0], doubted, NOW);
    assert!(group.own_report(NOW).unwrap().machine.is_available);
}
