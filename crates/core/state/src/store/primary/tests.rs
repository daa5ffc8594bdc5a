use evenkeel_config::edit::TargetEdit;
use evenkeel_config::{EmptySource, load};

use super::*;
use crate::Registry;

const OK: Outcome = Outcome::ProbeOk;
const LOST: Outcome = Outcome::ProbeFailed(Reason::ProbeTimeout);
const REPLICA: Outcome = Outcome::ProbeFailed(Reason::ProbeWrongRole);

const TARGETS: &str = "targets = ['10.0.0.1:1', '10.0.0.1:2']";

fn registry(more: &str) -> Registry {
    with_targets(TARGETS, more)
}

fn with_targets(targets: &str, more: &str) -> Registry {
    with_pool(&format!(
        "{targets}\nhealth = {{ check = 'redis', role = 'primary', rise = 1, fall = 2, {more} }}"
    ))
}

fn with_pool(keys: &str) -> Registry {
    let text =
        format!("[listener.db]\nbind = ':1'\nprotocol = 'tcp'\npool = 'db'\n[pool.db]\n{keys}");
    Registry::new(1, load(&text, "test", &EmptySource).unwrap(), 1)
}

/// Reports probes by the index of their target, and returns the indices of the targets in use.
fn probe(registry: &Registry, outcomes: &[(usize, Outcome)]) -> Vec<u32> {
    for (index, outcome) in outcomes {
        let id = registry.snapshot().pools["db"].targets[*index].id;
        registry.health().handle("db", &[(id, *outcome)]);
        registry.flush();
    }
    registry.snapshot().pools["db"].available_slots().map(|slot| slot.0).collect()
}

fn warnings(registry: &Registry) -> Vec<Reason> {
    let reasons = registry.events().recent().into_iter().map(|event| event.reason);
    reasons.filter(|reason| reason.as_str().contains("primaries")).collect()
}

#[test]
fn at_a_start_clients_wait_for_the_first_listed_primary() {
    let registry = registry("");
    assert!(probe(&registry, &[(1, OK)]).is_empty());
    assert!(registry.snapshot().pools["db"].awaits_agents());
    assert_eq!(probe(&registry, &[(0, OK)]), [0]);
    assert_eq!(warnings(&registry), [Reason::SeveralPrimaries]);
}

#[test]
fn sessions_end_when_another_primary_takes_over_or_the_role_is_lost() {
    let registry = registry("");
    let closings = |index: usize| registry.snapshot().pools["db"].targets[index].times_down;
    probe(&registry, &[(0, OK), (1, REPLICA)]);

    probe(&registry, &[(0, LOST), (0, LOST)]);
    assert_eq!(closings(0), 0);
    probe(&registry, &[(1, OK)]);
    assert_eq!(closings(0), 1);

    let before = closings(1);
    probe(&registry, &[(1, REPLICA), (1, REPLICA)]);
    assert_eq!(closings(1), before + 1);
}

fn order(registry: &Registry, address: &str, admin_state: AdminState) {
    let edit = TargetEdit { admin_state: Some(admin_state), ..TargetEdit::default() };
    registry.targets().edit("db", &address.parse().unwrap(), edit).unwrap();
}

/// The second target has replaced the first one, which has returned as a primary.
fn fail_over(registry: &Registry) {
    assert_eq!(probe(registry, &[(0, OK), (1, REPLICA), (0, LOST), (0, LOST), (1, OK)]), [1]);
    assert_eq!(probe(registry, &[(0, OK)]), [1]);
}

#[test]
fn a_replaced_primary_is_not_used_until_it_has_been_a_replica_or_is_enabled() {
    let registry = registry("");
    fail_over(&registry);
    let closings = registry.snapshot().pools["db"].targets[1].times_down;
    assert!(probe(&registry, &[(1, LOST), (1, LOST)]).is_empty());
    assert_eq!(registry.snapshot().pools["db"].targets[1].times_down, closings);
    assert_eq!(probe(&registry, &[(1, OK)]), [1]);
    assert!(probe(&registry, &[(1, REPLICA), (1, REPLICA)]).is_empty());

    assert_eq!(probe(&registry, &[(1, OK), (0, REPLICA), (0, OK)]), [1]);
    assert_eq!(probe(&registry, &[(1, LOST), (1, LOST)]), [0]);
    // A target that has flapped needs more probes to rise.
    assert_eq!(probe(&registry, &[(1, OK); 8]), [0]);
    assert!(probe(&registry, &[(0, LOST), (0, LOST)]).is_empty());
    order(&registry, "10.0.0.1:2", AdminState::Enabled);
    assert_eq!(probe(&registry, &[]), [1]);
}

#[test]
fn a_rival_takes_over_only_from_a_primary_that_is_demoted_or_drained() {
    for is_demoted in [true, false] {
        let registry = registry("");
        assert_eq!(probe(&registry, &[(0, OK), (1, OK), (0, LOST)]), [0]);
        assert!(probe(&registry, &[(0, LOST)]).is_empty());
        assert_eq!(probe(&registry, &[(0, OK)]), [0]);

        if is_demoted {
            probe(&registry, &[(0, REPLICA)]);
        } else {
            order(&registry, "10.0.0.1:1", AdminState::Draining);
        }
        assert_eq!(probe(&registry, &[]), [1]);
    }
}

#[test]
fn two_ways_to_one_server_stand_in_for_each_other() {
    let registry = registry("");
    for target in &registry.snapshot().pools["db"].targets {
        target.live.set_server(std::num::NonZeroU64::new(7));
    }
    assert_eq!(probe(&registry, &[(0, OK), (1, OK), (0, LOST), (0, LOST)]), [1]);
    assert_eq!(probe(&registry, &[(0, OK), (1, LOST), (1, LOST)]), [0]);
}

#[test]
fn sessions_stay_when_another_way_to_their_server_takes_over() {
    for (other_server, closings) in [(7, 0), (8, 1)] {
        let registry = registry("");
        let targets = || registry.snapshot().pools["db"].targets.clone();
        targets()[0].live.set_server(NonZeroU64::new(7));
        targets()[1].live.set_server(NonZeroU64::new(other_server));
        assert_eq!(probe(&registry, &[(0, OK), (1, OK)]), [0]);

        targets()[0].live.set_server(None);
        order(&registry, "10.0.0.1:1", AdminState::Draining);
        assert_eq!(probe(&registry, &[]), [1]);
        assert_eq!(targets()[0].times_down, closings);

        // The way in use now leads to a promoted replica.
        targets()[1].live.set_server(NonZeroU64::new(9));
        probe(&registry, &[(1, OK)]);
        assert_eq!(targets()[0].times_down, closings + 1);
    }
}

#[test]
fn servers_that_run_in_turns_may_fail_back() {
    let registry = registry("");
    assert_eq!(probe(&registry, &[(1, LOST), (1, LOST), (0, OK)]), [0]);
    assert_eq!(probe(&registry, &[(0, LOST), (0, LOST), (1, OK)]), [1]);
    assert_eq!(probe(&registry, &[(1, LOST), (1, LOST), (0, OK)]), [0]);
}

#[test]
fn a_fail_back_during_a_restart_of_the_balancer_is_followed() {
    let old = registry("");
    assert_eq!(probe(&old, &[(0, OK), (1, REPLICA), (0, LOST), (0, LOST), (1, OK)]), [1]);

    let new = registry("");
    new.orders().restore_primary_histories(old.orders().primary_histories());
    assert_eq!(probe(&new, &[(0, OK), (1, REPLICA)]), [0]);
}

#[test]
fn a_stored_choice_that_has_missed_a_failover_does_not_revive_the_replaced_primary() {
    let old = registry("");
    assert_eq!(probe(&old, &[(0, OK), (1, REPLICA)]), [0]);
    let choice = old.orders().primaries().remove("db").unwrap();
    fail_over(&old);

    let new = registry("");
    new.orders().restore_primary_histories(old.orders().primary_histories());
    new.orders().restore_primary("db", choice);
    assert!(probe(&new, &[(0, OK), (1, LOST), (1, LOST)]).is_empty());
    assert_eq!(probe(&new, &[(1, OK)]), [1]);
}

#[test]
fn a_replaced_primary_stays_unused_although_its_source_has_dropped_it() {
    let registry = with_targets("discover.file = 'running.json'", "");
    let list = |ports: &[u16]| {
        let target =
            |port| evenkeel_config::Target::new(format!("10.0.0.1:{port}").parse().unwrap());
        registry.discovery().discovered("db", ports.iter().map(target).collect());
        registry.flush();
    };
    let report = |port: u16, outcome| {
        let pool = Arc::clone(&registry.snapshot().pools["db"]);
        let has_port = |one: &Arc<Target>| one.address.to_string().ends_with(&format!(":{port}"));
        probe(&registry, &[(pool.targets.iter().position(has_port).unwrap(), outcome)])
    };
    list(&[1, 2]);
    report(1, OK);
    report(2, REPLICA);
    list(&[2]);
    assert_eq!(report(2, OK).len(), 1);

    list(&[1]);
    assert!(report(1, OK).is_empty());
}

#[test]
fn an_upgrade_during_an_outage_does_not_use_the_replaced_primary() {
    let old = registry("");
    fail_over(&old);
    probe(&old, &[(1, LOST), (1, LOST)]);

    let new = registry("");
    new.inherit(old.export_states().iter().map(String::as_str));
    assert!(probe(&new, &[(0, OK)]).is_empty());
    assert_eq!(probe(&new, &[(1, OK)]), [1]);
}

#[test]
fn a_source_that_lists_only_the_primary_may_return_to_an_earlier_one() {
    let registry = with_targets("discover.file = 'primary.json'", "");
    for address in ["10.0.0.1:1", "10.0.0.1:2", "10.0.0.1:1"] {
        let target = evenkeel_config::Target::new(address.parse().unwrap());
        registry.discovery().discovered("db", vec![target]);
        registry.flush();
        assert_eq!(probe(&registry, &[(0, OK)]), [0], "{address}");
    }
}

#[test]
fn agents_are_recognized_by_name_after_their_restart_and_that_of_the_balancer() {
    let connect = |registry: &Registry, agents: &[(u64, &str)]| {
        let agent = |(id, name): &(u64, &str)| evenkeel_config::Target {
            name: Some(name.parse().unwrap()),
            ..evenkeel_config::Target::new(TargetAddr::Agent(evenkeel_types::AgentId(*id)))
        };
        registry.discovery().discovered("db", agents.iter().map(agent).collect());
        registry.flush();
        probe(registry, &(0..agents.len()).map(|index| (index, OK)).collect::<Vec<_>>())
    };
    let first = with_targets("discover.agents = 'db'", "");
    assert_eq!(connect(&first, &[(1, "new")]), [0]);
    assert_eq!(connect(&first, &[(2, "old"), (1, "new")]), [1]);
    assert!(connect(&first, &[(3, "old")]).is_empty());
    assert_eq!(connect(&first, &[(3, "old"), (4, "new")]), [1]);

    let second = with_targets("discover.agents = 'db'", "");
    second.orders().restore_primary_histories(first.orders().primary_histories());
    assert!(connect(&second, &[(3, "old")]).is_empty());
    assert_eq!(connect(&second, &[(3, "old"), (4, "new")]), [1]);
}

#[test]
fn reads_fail_open_only_to_the_current_primary() {
    let reads = format!(
        "{TARGETS}\nhealth = {{ check = 'redis', role = 'primary', rise = 1, fall = 2 }}\n\
         [pool.reads]\n{TARGETS}\nfail_open = true\nhealth = {{ check = 'redis', role = 'replica' }}"
    );
    let registry = with_pool(&reads);
    let usable = || {
        let pool = Arc::clone(&registry.snapshot().pools["reads"]);
        pool.targets.iter().map(|target| pool.may_choose(target)).collect::<Vec<_>>()
    };
    for target in &Arc::clone(&registry.snapshot().pools["reads"]).targets {
        registry
            .health()
            .handle("reads", &[(target.id, Outcome::ProbeFailed(Reason::ProbeWrongRole))]);
    }
    registry.flush();
    assert_eq!(usable(), [true, true]);

    fail_over(&registry);
    assert_eq!(usable(), [false, true]);
}

#[test]
fn sessions_end_when_the_name_of_the_primary_leads_to_another_server() {
    let registry = with_targets("targets = ['db.test:1']", "");
    let resolve = |addresses: &[&str]| {
        let addresses = addresses.iter().map(|address| address.parse().unwrap());
        registry.discovery().resolved("db.test", addresses.collect());
        registry.flush();
        probe(&registry, &[(0, OK)]);
        registry.snapshot().pools["db"].targets[0].times_down
    };

    assert_eq!(resolve(&["10.0.0.1", "2001:db8::1"]), 0);
    assert_eq!(resolve(&["10.0.0.1"]), 0);
    assert_eq!(resolve(&[]), 0);
    assert_eq!(resolve(&["10.0.0.2"]), 1);
}

#[test]
fn a_normal_failover_causes_no_warning() {
    let registry = registry("");
    assert_eq!(probe(&registry, &[(0, OK), (1, REPLICA), (0, LOST), (1, OK), (0, LOST)]), [1]);
    assert_eq!(warnings(&registry), []);
}

#[test]
fn an_upgrade_keeps_the_primary_in_use() {
    let old = registry("");
    assert_eq!(probe(&old, &[(0, REPLICA), (1, OK), (0, OK)]), [1]);
    let new = registry("");
    new.inherit(old.export_states().iter().map(String::as_str));
    assert_eq!(probe(&new, &[(0, OK), (1, OK)]), [1]);
}

#[test]
fn multi_primary_uses_all() {
    let registry = registry("multi_primary = true");
    assert_eq!(probe(&registry, &[(0, OK), (1, OK)]), [0, 1]);
    assert_eq!(warnings(&registry), []);
}
