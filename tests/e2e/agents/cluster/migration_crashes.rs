//! Each participant in a migration is killed in each of its steps. By default, only some steps are
//! tested.
//!
//! ```text
//! clients ──▶ ingress n0 ──▶ source n1 ◀══ agent ══ way ══▶ landing node n2
//! ```

use std::io::{self, Write};
use std::thread::sleep;
use std::time::Duration;

use evenkeel_admin_api::NodeState;
use evenkeel_testkit::{
    Client, Evenkeel, Link, LinkPlan, ReadErrorKind, ScriptedServer, signal, wait_until,
};

use super::helpers::{
    LONG_TIMEOUT, TestCluster, agents, begin_move, is_full_size, nodes, wait_agents, wait_healthy,
    wait_state,
};
use super::traffic::without_loss;
use crate::support::start;

#[test]
#[ignore = "takes long"]
fn killing_the_source_in_any_migration_step_loses_nothing() {
    in_each_step(
        &[MigrationStep::Dial, MigrationStep::Check, MigrationStep::Retire, MigrationStep::Done],
        |fixture, step| {
            without_loss(&fixture.site, &[&fixture.ingress], || {
                fixture.kill_in(step, &fixture.source, &fixture.agent, &fixture.shop());
                wait_state(&fixture.ingress, "n1", NodeState::Unreachable);
                wait_agents(&fixture.ingress, 2, &["n2"]);
            });
            fixture.wait_recovered(&[&fixture.ingress, &fixture.landing]);
        },
    );
}

#[test]
#[ignore = "takes long"]
fn killing_the_destination_in_any_migration_step_loses_nothing() {
    in_each_step(
        &[
            MigrationStep::Reserve,
            MigrationStep::Dial,
            MigrationStep::Check,
            MigrationStep::Confirm,
            MigrationStep::Done,
        ],
        |fixture, step| {
            without_loss(&fixture.site, &[&fixture.ingress], || {
                fixture.kill_in(step, &fixture.landing, &fixture.agent, &fixture.shop());
                wait_state(&fixture.ingress, "n2", NodeState::Unreachable);
                wait_agents(&fixture.ingress, 2, &["n1"]);
            });
            fixture.wait_recovered(&[&fixture.ingress, &fixture.source]);
        },
    );
}

#[test]
#[ignore = "takes long"]
fn killing_the_ingress_in_any_migration_step_affects_only_its_own_clients() {
    in_each_step(
        &[MigrationStep::Reserve, MigrationStep::Dial, MigrationStep::Check],
        |fixture, step| {
            let mut own =
                Client::connect(fixture.ingress.listener_addr("raw")).with_timeout(LONG_TIMEOUT);
            assert_eq!(own.reader().bytes(5).unwrap(), b"echo\n");
            without_loss(&fixture.site, &[&fixture.source], || {
                fixture.kill_in(step, &fixture.ingress, &fixture.agent, &fixture.shop());
                own.assert_closed();
            });
            fixture.wait_recovered(&[&fixture.source, &fixture.landing]);
        },
    );
}

#[test]
#[ignore = "takes long"]
fn killing_the_agent_in_any_migration_step_resets_only_its_own_streams() {
    let server = ScriptedServer::start(|mut call| {
        call.stream.set_read_timeout(None);
        let _ = call
            .stream
            .write_all(b"mine\n")
            .and_then(|()| io::copy(&mut call.stream, &mut io::sink()));
    });
    in_each_step(
        &[MigrationStep::Dial, MigrationStep::Check, MigrationStep::Retire],
        |fixture, step| {
            let ingress = &fixture.ingress;
            let siblings = agents(&fixture.ingress);
            // The agent to be killed connects later, so all these clients use the other agents.
            without_loss(&fixture.site, &[ingress], || {
                let config = crate::agents::helpers::agent(
                    fixture.site.tunnels[1].addr().port(),
                    "tcp",
                    &server,
                );
                let doomed = start(
                    config.replace("connect =", "endpoint = 'echo', connections = 1, connect ="),
                );
                wait_agents(ingress, 3, &["n1"]);
                let new = agents(ingress)
                    .into_iter()
                    .find(|one| siblings.iter().all(|old| old.id != one.id));
                let own = (0..1000).find_map(|_| {
                    let mut client =
                        Client::connect(ingress.listener_addr("raw")).with_timeout(LONG_TIMEOUT);
                    (client.reader().bytes(5).unwrap() == b"mine\n").then_some(client)
                });
                fixture.kill_in(step, &doomed, &doomed, &new.unwrap().id);
                assert_eq!(own.unwrap().wait_closed(), ReadErrorKind::Reset);
            });
            fixture.wait_recovered(&[ingress, &fixture.source, &fixture.landing]);
        },
    );
}

/// The progress of a migration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MigrationStep {
    /// The source has requested a slot.
    Reserve,
    /// The agent waits for the landing node's handshake.
    Dial,
    /// The landing node tests the new tunnel.
    Check,
    /// The landing node lists the tunnel, but the source does not know that yet.
    Confirm,
    /// The source knows of the new tunnel, and drains the old one.
    Retire,
    /// The move has just ended.
    Done,
}

/// Runs a scenario in a new cluster for each step: all steps at full size, otherwise only the
/// `usual` ones.
fn in_each_step(usual: &[MigrationStep], scenario: impl Fn(&Fixture, MigrationStep)) {
    let all = [
        MigrationStep::Reserve,
        MigrationStep::Dial,
        MigrationStep::Check,
        MigrationStep::Confirm,
        MigrationStep::Retire,
        MigrationStep::Done,
    ];
    for step in all.into_iter().filter(|step| is_full_size() || usual.contains(step)) {
        println!("step: {step:?}");
        scenario(&Fixture::new(), step);
    }
}

/// Three nodes, and a process whose two agents are connected to the source. The processes end
/// before the servers do.
struct Fixture {
    agent: Evenkeel,
    ingress: Evenkeel,
    source: Evenkeel,
    landing: Evenkeel,
    /// From agents to the landing node.
    link: Link,
    site: TestCluster,
}

impl Fixture {
    fn new() -> Self {
        let site = TestCluster::new();
        let [ingress, source] = site.nodes();
        let link = Link::start(site.tunnels[2].addr(), LinkPlan::default());
        let landing = site.node(2, &format!("advertise_agents = '{link}'"));
        [&ingress, &source, &landing].iter().for_each(|node| wait_healthy(node, 3));
        let agent = site.agents(&site.tunnels[1], 1, 1);
        [&ingress, &source].iter().for_each(|node| wait_agents(node, 2, &["n1"]));
        Self { agent, ingress, source, landing, link, site }
    }

    /// The agent that has the requests and the WebSocket.
    fn shop(&self) -> String {
        agents(&self.source).into_iter().find(|agent| agent.endpoint == "shop").unwrap().id
    }

    /// Moves the agent `id` of `process`, holds the move in `step`, and kills `victim`. Returns
    /// when the move has ended.
    fn kill_in(&self, step: MigrationStep, victim: &Evenkeel, process: &Evenkeel, id: &str) {
        let Self { source, landing, link, .. } = self;
        let stall = |bytes: Option<u64>| link.set(|plan| plan.down.stall_after_bytes = bytes);
        let is_listed = |observer: &Evenkeel| {
            agents(observer)
                .iter()
                .any(|agent| agent.id == id && agent.nodes.iter().any(|node| node == "n2"))
        };
        let before = uplinks(process);
        match step {
            MigrationStep::Reserve => landing.signal(signal::SIGSTOP),
            MigrationStep::Dial => stall(Some(0)),
            // The handshake response gets through, but the first command does not.
            MigrationStep::Check | MigrationStep::Confirm => stall(Some(136)),
            MigrationStep::Retire | MigrationStep::Done => {}
        }
        let operator = begin_move(source, id, "n2");
        let is_reached = || match step {
            MigrationStep::Reserve => leaving(source) > 0.0 || operator.is_readable(),
            MigrationStep::Dial => link.accepted() > 0,
            MigrationStep::Check | MigrationStep::Confirm => uplinks(process) > before,
            MigrationStep::Retire => is_listed(source),
            MigrationStep::Done => operator.is_readable(),
        };
        wait_until("the step", LONG_TIMEOUT, is_reached);
        if step == MigrationStep::Confirm {
            source.signal(signal::SIGSTOP);
            stall(None);
            wait_until("the new tunnel to be listed", LONG_TIMEOUT, || is_listed(landing));
        }
        victim.signal(signal::SIGKILL);
        stall(None);
        [source, landing].iter().for_each(|node| node.signal(signal::SIGCONT));
        wait_until("the move to end", LONG_TIMEOUT, || operator.is_readable());
    }

    /// Waits until each of the two agents has one tunnel, nothing else is left of the move, and
    /// every survivor serves.
    fn wait_recovered(&self, survivors: &[&Evenkeel]) {
        let wait = |what: &str, is_so: &dyn Fn() -> bool| {
            wait_until(what, LONG_TIMEOUT, || {
                // An unclaimed slot stays reserved for 20 seconds.
                sleep(Duration::from_millis(100));
                is_so()
            });
        };
        for node in survivors {
            wait("one node for each agent", &|| {
                agents(node).iter().map(|one| one.nodes.len()).eq([1, 1])
            });
            wait("no tunnel to be leaving", &|| leaving(node) == 0.0);
            // A node's report includes the slots that it has reserved.
            wait("no place to be promised", &|| {
                let running =
                    nodes(node).into_iter().filter(|one| one.state != NodeState::Unreachable);
                running.map(|one| one.tunnels).sum::<u32>() == 2
            });
            assert_eq!(Client::connect(node.web()).with_timeout(LONG_TIMEOUT).get("/").status, 200);
        }
        wait("the old tunnel to be closed", &|| uplinks(&self.agent) == 2.0);
    }
}

fn uplinks(agent: &Evenkeel) -> f64 {
    agent.admin.metric("evenkeel_agent_tunnels", &[])
}

fn leaving(node: &Evenkeel) -> f64 {
    node.admin.metric("evenkeel_tunnels", &["state=\"leaving\""])
}
