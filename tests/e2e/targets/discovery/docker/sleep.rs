//! Containers that sleep.

use evenkeel_admin_api::SleepStatus;
use evenkeel_testkit::{Evenkeel, Origin, WAIT_TIMEOUT, wait_until};
use serde_json::Value as Json;

use super::labels::{SHOP, config, labelled, outcome};
use super::{Daemon, Engine, with};
use crate::support::start;

fn stopped(container: &Json) -> Json {
    with(container, "/State", "exited".into())
}

fn commands(daemon: &Daemon) -> String {
    daemon.state.lock().unwrap().commands.join(", ")
}

fn wait_asleep(proxy: &Evenkeel, pool: &str) {
    wait_until("sleep", WAIT_TIMEOUT, || {
        let is_it = |one: &evenkeel_admin_api::Pool| {
            one.name == pool && one.sleep == Some(SleepStatus::Asleep)
        };
        proxy.admin.pools().iter().any(is_it)
    });
}

#[test]
fn one_label_lets_a_container_sleep_with_all_its_routes() {
    let web = Origin::start("web");
    let labels = [SHOP, "evenkeel.route.api.when.host=api.test", "evenkeel.sleep=1s"];
    let daemon = Daemon::start(Engine::Docker, &[labelled(&web, &labels)]);
    let first = start(config(&daemon, ""));
    wait_asleep(&first, "docker-shop");
    assert_eq!(commands(&daemon), "stop id-web");
    drop(first);

    let proxy = start(config(&daemon, ""));
    wait_asleep(&proxy, "docker-api");
    assert_eq!(outcome(proxy.web(), "shop.test/"), "web");
    assert!(commands(&daemon).starts_with("stop id-web, start id-web"));
    assert_eq!(outcome(proxy.web(), "api.test/"), "web");
}

#[test]
fn a_stopped_container_without_the_label_has_no_route_and_no_label_names_a_program() {
    let [web, other] = ["web", "other"].map(Origin::start);
    let program = [
        "evenkeel.route.b.when.host=b.test",
        "evenkeel.sleep=1s",
        "evenkeel.pool.sleep.stop=reboot",
    ];
    let daemon = Daemon::start(
        Engine::Docker,
        &[stopped(&labelled(&web, &[SHOP])), labelled(&other, &program)],
    );
    let proxy = start(config(&daemon, ""));

    assert!(proxy.wait_stderr("cannot run commands", WAIT_TIMEOUT).is_some());
    assert_eq!(outcome(proxy.web(), "shop.test/"), "no-route");
}

#[test]
fn the_reason_of_the_daemon_for_a_failed_start_is_a_problem() {
    let web = Origin::start("web");
    let daemon =
        Daemon::start(Engine::Docker, &[stopped(&labelled(&web, &[SHOP, "evenkeel.sleep=1h"]))]);
    daemon.state.lock().unwrap().refuses_commands = true;
    let proxy = start(config(&daemon, ""));

    assert_eq!(outcome(proxy.web(), "shop.test/"), "start-failed");
    wait_until("the problem", WAIT_TIMEOUT, || {
        proxy
            .admin
            .status()
            .problems
            .iter()
            .any(|it| it.message.contains("port is already allocated"))
    });
}

#[test]
fn a_middleware_of_sablier_starts_and_stops_its_group() {
    let [db, web, other] = ["db", "web", "other"].map(Origin::start);
    let group = ["sablier.enable=true", "sablier.group=shop"];
    let router = [
        "traefik.enable=true",
        "traefik.http.routers.shop.rule=Host(`shop.test`)",
        "traefik.http.routers.shop.middlewares=nap",
        "traefik.http.middlewares.nap.plugin.sablier.sablierUrl=http://sablier:10000",
        "traefik.http.middlewares.nap.plugin.sablier.group=shop",
        "traefik.http.middlewares.nap.plugin.sablier.sessionDuration=1s",
        "traefik.http.middlewares.nap.plugin.sablier.blocking.timeout=30s",
    ];
    let containers = [
        stopped(&labelled(&db, &group)),
        stopped(&labelled(&web, &[&group[..], &router].concat())),
        labelled(&other, &group[1..]),
    ];
    let daemon = Daemon::start(Engine::Docker, &containers);
    let proxy = start(config(&daemon, "traefik_labels = true"));

    assert_eq!(outcome(proxy.web(), "shop.test/"), "web");
    wait_asleep(&proxy, "docker-shop");
    assert_eq!(commands(&daemon), "start id-db, start id-web, stop id-web, stop id-db");
}

#[test]
fn waking_starts_only_the_replicas_of_the_image_that_has_run_last() {
    let origins = ["old", "web", "replica"].map(Origin::start);
    let container = |index: usize, image: &str, minute: u8| {
        let mut container = stopped(&labelled(&origins[index], &[SHOP, "evenkeel.sleep=1h"]));
        container["ImageID"] = image.into();
        container["FinishedAt"] = format!("2027-01-01T00:0{minute}:00Z").into();
        container
    };
    let containers = [container(0, "v1", 2), container(1, "v2", 3), container(2, "v2", 1)];
    let daemon = Daemon::start(Engine::Docker, &containers);
    let proxy = start(config(&daemon, ""));
    wait_asleep(&proxy, "docker-shop");

    assert_ne!(outcome(proxy.web(), "shop.test/"), "old");
    let commands = commands(&daemon);
    assert!(
        commands.contains("start id-web") && commands.contains("start id-replica"),
        "{commands}"
    );
    assert!(!commands.contains("id-old"), "{commands}");
}

#[test]
fn a_container_that_an_outdated_listing_shows_as_running_is_started() {
    let mut web = Origin::start("web");
    let running = labelled(&web, &[SHOP, "evenkeel.sleep=1h"]);
    let daemon = Daemon::start(Engine::Docker, &[stopped(&running)]);
    web.kill();
    let proxy = start(config(&daemon, ""));
    wait_asleep(&proxy, "docker-shop");

    daemon.change(&[running], "container start");
    wait_until("the start", WAIT_TIMEOUT, || commands(&daemon) == "start id-web");
}
