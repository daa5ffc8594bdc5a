use evenkeel_config::contribution::{ContributedPool, Contribution};
use evenkeel_config::edit::TargetEdit;
use evenkeel_config::{EmptySource, load};
use evenkeel_types::AgentId;

use super::*;
use crate::Registry;
use crate::clock::uptime;

const MAINTENANCE: PoolEdit = PoolEdit { draining: None, maintenance: Some(true), pause_s: None };

/// A site with a route for each of these methods. All have the same two targets.
fn site(methods: &[&str]) -> Config {
    let route = |method: &&str| {
        format!(
            "{{ when.path = '/api', when.method = '{method}', targets = ['10.0.0.1:1', '10.0.0.1:2'] }}"
        )
    };
    let routes = methods.iter().map(route).collect::<Vec<_>>().join(", ");
    let text = format!("[site.'http://a.test']\nrespond.status = 404\nroute = [{routes}]");
    load(&text, "test", &EmptySource).unwrap()
}

fn with_pool(keys: &str) -> Registry {
    let text =
        format!("[listener.db]\nbind = ':1'\nprotocol = 'tcp'\npool = 'db'\n[pool.db]\n{keys}");
    Registry::new(1, load(&text, "test", &EmptySource).unwrap(), 1)
}

fn disable(registry: &Registry, pool: &str, address: &TargetAddr) {
    let edit = TargetEdit { admin_state: Some(AdminState::Disabled), ..TargetEdit::default() };
    registry.targets().edit(pool, address, edit).unwrap();
}

/// The pools in maintenance and the disabled targets of the last snapshot.
fn closed(registry: &Registry) -> Vec<String> {
    registry.flush();
    let mut all = Vec::new();
    for (name, pool) in &registry.snapshot().pools {
        all.extend(pool.admin_state.maintenance.then(|| name.to_string()));
        for target in pool.targets.iter().filter(|one| one.listing != TargetOrigin::Delisted) {
            if target.admin_state == AdminState::Disabled {
                all.push(format!("{name} {}", target.address));
            }
        }
    }
    all.sort();
    all
}

#[test]
fn orders_follow_their_routes_in_a_reload_a_restart_and_an_upgrade() {
    let registry = Registry::new(1, site(&["GET", "PUT"]), 1);
    disable(&registry, "a.test_api", &"10.0.0.1:1".parse().unwrap());
    registry.targets().edit_pool("a.test_api_2", MAINTENANCE).unwrap();
    let next = || site(&["POST", "GET", "PUT"]);
    let expected = ["a.test_api_2 10.0.0.1:1", "a.test_api_3"];

    let restarted = Registry::new(1, next(), 1);
    let mut stored = registry.orders().list();
    restarted.orders().follow_routes(&mut stored);
    restarted.orders().restore(&stored);
    assert_eq!(closed(&restarted), expected);

    let upgraded = Registry::new(1, next(), 1);
    upgraded.inherit(registry.export_states().iter().map(String::as_str));
    assert_eq!(closed(&upgraded), expected);

    registry.apply(next());
    assert_eq!(closed(&registry), expected);

    // The order of a removed route does not pass to the route that gets its name.
    registry.apply(site(&["POST", "PUT"]));
    assert_eq!(closed(&registry), ["a.test_api_2"]);
    // A route with other conditions keeps its order.
    registry.apply(site(&["POST", "PATCH"]));
    assert_eq!(closed(&registry), ["a.test_api_2"]);
}

#[test]
fn an_order_waits_for_a_target_that_its_source_no_longer_lists() {
    let registry = with_pool("discover.file = 'targets.json'");
    let address: TargetAddr = "10.0.0.1:1".parse().unwrap();
    let list = |targets: Vec<Target>| {
        registry.discovery().discovered("db", targets);
        registry.flush();
    };
    list(vec![Target::new(address.clone())]);
    disable(&registry, "db", &address);

    list(vec![Target::new("10.0.0.1:2".parse().unwrap())]);
    while registry.snapshot().pools["db"].targets.len() > 1 {
        std::thread::sleep(Duration::from_millis(10));
        registry.flush();
    }
    assert_eq!(registry.orders().list().len(), 1);
    assert!(registry.read(|store| store.orders(uptime() + SUBJECT_TIMEOUT)).is_empty());

    list(vec![Target::new(address)]);
    assert_eq!(closed(&registry), ["db 10.0.0.1:1"]);
}

#[test]
fn an_order_finds_a_restarted_agent_by_a_name_that_only_it_had() {
    let registry = with_pool("discover.agents = 'db'");
    let address = |id| TargetAddr::Agent(AgentId(id));
    let connect = |agents: &[(u64, &str)]| {
        let agent = |(id, name): &(u64, &str)| Target {
            name: Some(name.parse().unwrap()),
            ..Target::new(address(*id))
        };
        registry.discovery().discovered("db", agents.iter().map(agent).collect());
        closed(&registry)
    };
    connect(&[(1, "old"), (2, "twin"), (3, "twin")]);
    disable(&registry, "db", &address(1));
    disable(&registry, "db", &address(2));

    assert!(connect(&[(3, "twin")]).is_empty());
    assert_eq!(connect(&[(3, "twin"), (4, "old"), (5, "twin")]), [format!("db {}", address(4))]);

    let drain = TargetEdit { admin_state: Some(AdminState::Draining), ..TargetEdit::default() };
    registry.targets().edit("db", &address(4), drain).unwrap();
    connect(&[]);
    connect(&[(6, "old")]);
    let pool = std::sync::Arc::clone(&registry.snapshot().pools["db"]);
    let successor = pool.targets.iter().find(|target| target.address == address(6));
    assert_eq!(successor.unwrap().admin_state, AdminState::Enabled);
}

#[test]
fn orders_outlast_the_restart_of_a_container_with_its_own_pool() {
    let registry = with_pool("targets = ['10.0.0.1:1']");
    let start = || {
        let mut objects = Contribution::new();
        objects.add_pool(ContributedPool::new("shop").targets(["10.0.0.2:80"]));
        registry.sources().contribute("test", Some(objects));
    };
    start();
    disable(&registry, "shop", &"10.0.0.2:80".parse().unwrap());
    registry.targets().edit_pool("shop", MAINTENANCE).unwrap();

    registry.sources().contribute("test", None);
    assert!(closed(&registry).is_empty());
    start();
    assert_eq!(closed(&registry), ["shop", "shop 10.0.0.2:80"]);

    registry.sources().contribute("test", None);
    assert!(closed(&registry).is_empty());
    let off = PoolEdit { maintenance: Some(false), ..PoolEdit::default() };
    assert!(registry.orders().end_for_absent_pool("shop", off));
    assert!(registry.orders().end_for_absent_target("shop", "10.0.0.2:80"));
    start();
    assert!(closed(&registry).is_empty());
}
