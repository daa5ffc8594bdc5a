//! Fleets, with a real etcd or with a URL.

mod changes;
mod dashboard;
mod joining;
mod lan;
mod mixed_versions;
mod namespaces;
mod node;
mod outages;
mod peers;
mod pools;
mod recipe;
mod together;
mod trials;
mod url;
mod vrrp;

use std::time::Duration;

use evenkeel_admin_api::FleetNodeState;
use evenkeel_testkit::{
    Client, ClientJournal, Etcd, Load, LoadPlan, Origin, RequestOutcome, WAIT_TIMEOUT, need,
    wait_until,
};

use self::node::Node;

/// Includes the ten seconds of a lease.
const LEASE_TIMEOUT: Duration = Duration::from_secs(40);

/// A shared configuration that sends all requests of the nodes' own listener to these targets.
fn shared(targets: &[&Origin]) -> String {
    let targets: Vec<_> = targets.iter().map(ToString::to_string).collect();
    format!(
        "# The application.\n[pool.app]\ntargets = {targets:?}\n\n\
         [[listener.web.route]]\nname = 'all'\npool = 'app'\n"
    )
}

/// The same, but every request gets this status.
fn responding(status: u16) -> String {
    format!("[[listener.web.route]]\nname = 'all'\nrespond.status = {status}\n")
}

/// Starts the nodes `n0`, `n1` and so on, and applies their first configuration.
fn start_fleet<const N: usize>(etcd: &Etcd, config: &str) -> [Node; N] {
    let nodes = std::array::from_fn(|index| Node::start(&format!("n{index}"), &etcd.keys()));
    wait_current(&nodes[0], N);
    nodes[0].apply(config, &[]).expect_success();
    nodes
}

#[track_caller]
fn wait_current(node: &Node, count: usize) {
    wait_until("the nodes", LEASE_TIMEOUT, || {
        let fleet = node.fleet();
        let current = fleet.nodes.iter().filter(|one| one.state == FleetNodeState::Current);
        fleet.status.store_error.is_none() && current.count() == count
    });
}

#[track_caller]
fn wait_problem(node: &Node, text: &str) {
    wait_until(text, LEASE_TIMEOUT, || node.problems().contains(text));
}

fn load_on(node: &Node) -> Load {
    let load =
        Load::start(node.web(), LoadPlan { connections: 2, rate: 100, ..LoadPlan::default() });
    load.wait_responses(20);
    load
}

fn failures(journal: &ClientJournal) -> usize {
    journal.count(|outcome| !matches!(outcome, RequestOutcome::Responded { status: 200, .. }))
}
