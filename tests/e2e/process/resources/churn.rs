//! What belongs to a target or listener ends with it. `cargo xtask bench stress --churn` also compares memory.

use evenkeel_testkit::{
    Client, Config, HangPoint, Origin, TempDir, WAIT_TIMEOUT, get, reserve_port, wait_until,
};

use crate::support::start;

#[test]
fn the_series_of_removed_targets_do_not_pile_up() {
    const METRIC: &str = "evenkeel_target_transitions_total";

    let [first, lasting] = ["a", "b"].map(Origin::start);
    let proxy = start(Config::http().target(&first));
    proxy.admin.add_target("app", &lasting);

    let series = [0..100, 100..200].map(|numbers| {
        for number in numbers {
            let address = format!("unix:{}/{number}.sock", proxy.dir().display());
            proxy.admin.add_target("app", &address);
            proxy.admin.remove_target("app", &address);
        }
        proxy.admin.request("GET", "/metrics", "").text().matches(METRIC).count()
    });

    assert_eq!(series[0], series[1]);
    assert_eq!(proxy.admin.metric(METRIC, &[&format!("target=\"{lasting}\"")]), 1.0);
}

#[test]
fn a_removed_agent_listener_frees_its_routes() {
    let files = TempDir::new();
    let closed = reserve_port();
    let base = Config::http().target(&closed);
    let proxy = start(&base);
    let replace_listener = |number: u32| {
        let page = files.write("page", &format!("{number:04}").repeat(250_000));
        proxy.reload(base.clone().append(format!(
            "[listener.agent-{number}]\nprotocol = 'http'\nagent.connect = 'http://{closed}'
            route = [{{ when.path = '/', respond = {{ status = 200, file = {page:?} }} }}]"
        )));
    };

    // The revisions for a rollback keep the last ten pages.
    (0..12).for_each(replace_listener);
    let before = proxy.memory_bytes();
    (12..42).for_each(replace_listener);
    wait_until("the pages to be freed", WAIT_TIMEOUT, || {
        proxy.memory_bytes() < before + (10 << 20)
    });
}

#[test]
fn a_removed_agent_listener_finishes_its_requests() {
    let origin = Origin::start("a");
    let tunnels = "[listener.tunnels]\nbind = '127.0.0.1:0'\nprotocol = 'tunnel'";
    let balancer = start(Config::http().pool("discover.agents = 'shop'").append(tunnels));
    let base = Config::http().target(&origin);
    let agent = start(base.clone().append(format!(
        "[listener.shop]\nprotocol = 'http'\npool = 'app'\nagent.connect = 'http://{}'",
        balancer.listener_addr("tunnels")
    )));
    wait_until("the agent", WAIT_TIMEOUT, || balancer.admin.targets("app").len() == 1);

    origin.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
    let mut client = Client::connect(balancer.web());
    client.send(get("/"));
    origin.wait_requests(1);
    agent.reload(base);

    origin.reset_behaviour();
    assert_eq!(client.response("GET").status, 200);
}
