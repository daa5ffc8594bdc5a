//! Routes from the labels of containers.

use std::net::SocketAddr;

use evenkeel_testkit::{
    Client, Evenkeel, Load, LoadPlan, NewProcess, Origin, Stream, TlsClient, WAIT_TIMEOUT,
    read_response, reconcile, signal, wait_until,
};
use serde_json::{Value as Json, json};

use super::{Daemon, Engine, container, with};
use crate::support::{launch, run_in, start};

pub(super) const SHOP: &str = "evenkeel.route.shop.when.host=shop.test";
const NO_HOLD: &str = "evenkeel.pool.limits.pending=0";

/// `labels` are `KEY=VALUE`.
pub(super) fn labelled(origin: &Origin, labels: &[&str]) -> Json {
    let labels = labels.iter().map(|label| label.split_once('=').unwrap()).collect();
    with(&container(origin.name(), &origin.to_string()), "/Labels", labels)
}

pub(super) fn config(daemon: &Daemon, keys: &str) -> String {
    let address =
        if keys.starts_with("address =") { "" } else { "address = 'unix:{dir}/docker.sock'" };
    let listener =
        |name: &str| format!("[listener.{name}]\nbind = '127.0.0.1:0'\nprotocol = 'http'\n");
    daemon.dir.expand(&format!(
        "{}{}[docker]\n{address}\n{keys}\n",
        listener("web"),
        listener("inner")
    ))
}

/// The container's name, or else the reason.
pub(super) fn outcome(listener: SocketAddr, url: &str) -> String {
    let (host, path) = url.split_at(url.find('/').unwrap());
    let mut client = Client::connect(listener);
    client.send(format!("GET {path} HTTP/1.1\r\nhost: {host}\r\n\r\n"));
    let response = client.response("GET");
    if response.status == 200 { response.origin() } else { response.status_and_reason().1 }
        .to_owned()
}

#[track_caller]
fn wait_outcome(proxy: &Evenkeel, url: &str, expected: &str) {
    wait_until(&format!("{expected} for {url}"), WAIT_TIMEOUT, || {
        outcome(proxy.web(), url) == expected
    });
}

#[test]
fn replicas_share_a_route_that_stays_while_they_are_unhealthy() {
    let [web, spare] = ["web", "spare"].map(Origin::start);
    let labels = [
        SHOP,
        NO_HOLD,
        "evenkeel.route.shop.headers.request.set.x-id=7",
        "evenkeel.pool.algorithm=random",
    ];
    let mut containers = [&web, &spare].map(|origin| labelled(origin, &labels));
    let daemon = Daemon::start(Engine::Docker, &containers);
    let proxy = start(config(&daemon, ""));
    assert_eq!(proxy.admin.targets("docker-shop").len(), 2);
    assert_eq!(proxy.admin.pool("docker-shop").algorithm, "random");
    wait_outcome(&proxy, "shop.test/", "web");
    assert_eq!(web.journal().last().unwrap().header("x-id"), Some("7"));

    containers[0]["Health"]["Status"] = "unhealthy".into();
    containers[1]["State"] = "paused".into();
    daemon.change(&containers, "container health_status: unhealthy");
    wait_outcome(&proxy, "shop.test/", "no-target");
    daemon.change(&[], "container die");
    wait_until("the route to expire", 3 * WAIT_TIMEOUT, || {
        outcome(proxy.web(), "shop.test/") == "no-route"
    });
}

#[test]
fn bad_labels_harm_only_their_route() {
    let [web, admin, typo, other] = ["web", "admin", "typo", "other"].map(Origin::start);
    let daemon = Daemon::start(
        Engine::Docker,
        &[
            labelled(&web, &[SHOP]),
            labelled(
                &admin,
                &[
                    "evenkeel.route.admin.when.host=shop.test",
                    "evenkeel.route.admin.when.path=/admin/**",
                    "evenkeel.route.admin.allow=office",
                ],
            ),
            labelled(&typo, &["evenkeel.route.typo.wen.host=typo.test"]),
            // Another project has chosen the same name.
            labelled(
                &other,
                &["evenkeel.route.shop.when.host=other.test", "evenkeel.route.shop.listener=inner"],
            ),
        ],
    );
    let proxy = start(config(&daemon, ""));
    for (url, expected) in [
        ("shop.test/", "web"),
        ("shop.test/admin/x", "route-invalid"),
        ("typo.test/", "no-route"),
        ("other.test/", "no-route"),
    ] {
        assert_eq!(outcome(proxy.web(), url), expected, "{url}");
    }
    assert_eq!(outcome(proxy.listener_addr("inner"), "other.test/"), "other");
    assert!(proxy.wait_stderr("typo of the container typo", WAIT_TIMEOUT).is_some());
}

#[test]
fn traefik_routers_are_read_and_undefined_middlewares_reject() {
    let [web, off] = ["web", "off"].map(Origin::start);
    let port = format!(
        "traefik.http.services.web.loadBalancer.server.port={}",
        web.to_string().rsplit(':').next().unwrap()
    );
    let mut enabled = labelled(
        &web,
        &[
            "traefik.enable=true",
            &port,
            "traefik.http.routers.web.rule=(Host(`a.test`) || Host(`b.test`)) && PathPrefix(`/app`)",
            "traefik.http.routers.exact.rule=Path(`/exact`)",
            "traefik.http.routers.exact.entrypoints=inner",
            "traefik.http.routers.admin.rule=Host(`a.test`) && PathPrefix(`/app/admin`)",
            "traefik.http.routers.admin.middlewares=auth",
            "traefik.http.routers.office.rule=Host(`c.test`) && ClientIP(`10.0.0.0/8`)",
        ],
    );
    enabled["Ports"] = json!([]);
    let daemon = Daemon::start(
        Engine::Docker,
        &[enabled, labelled(&off, &["traefik.http.routers.off.rule=Host(`off.test`)"])],
    );
    let proxy = start(config(&daemon, "traefik_labels = true"));
    for (url, expected) in [
        ("a.test/apple", "web"),
        ("b.test/app/admin", "web"),
        ("a.test/app/admin/x", "route-invalid"),
        ("a.test/exact", "no-route"),
        ("c.test/", "no-route"),
        ("off.test/", "no-route"),
    ] {
        assert_eq!(outcome(proxy.web(), url), expected, "{url}");
    }
    assert_eq!(outcome(proxy.listener_addr("inner"), "a.test/exact"), "web");
}

#[test]
fn longest_traefik_prefix_wins() {
    let [api, docs] = ["api", "docs"].map(Origin::start);
    let daemon = Daemon::start(
        Engine::Docker,
        &[
            labelled(
                &api,
                &["traefik.enable=true", "traefik.http.routers.a.rule=PathPrefix(`/api`)"],
            ),
            labelled(
                &docs,
                &["traefik.enable=true", "traefik.http.routers.d.rule=PathPrefix(`/api-docs`)"],
            ),
        ],
    );
    let proxy = start(config(&daemon, "traefik_labels = true"));
    assert_eq!(outcome(proxy.web(), "a.test/api/x"), "api");
    assert_eq!(outcome(proxy.web(), "a.test/api-docs"), "docs");
}

#[test]
fn every_key_takes_effect_in_a_reload() {
    let web = Origin::start("web");
    let mut own = labelled(&web, &[SHOP, NO_HOLD]);
    own["NetworkSettings"]["Networks"]["unreachable"] = json!({ "IPAddress": "127.0.9.9" });
    let traefik = with(
        &labelled(&web, &["traefik.enable=true", "traefik.http.routers.t.rule=Host(`t.test`)"]),
        "/Id",
        "t".into(),
    );
    let daemon = Daemon::start(Engine::Docker, &[own, traefik]);
    let empty = Daemon::start(Engine::Docker, &[]);
    let proxy = start(config(&daemon, ""));
    for (key, value, url, before, after) in [
        (
            "docker.address",
            empty.dir.expand("'unix:{dir}/docker.sock'"),
            "shop.test/",
            "web",
            "no-route",
        ),
        ("docker.listeners", "'inner'".to_owned(), "shop.test/", "web", "no-route"),
        ("docker.network", "'unreachable'".to_owned(), "shop.test/", "web", "connect-refused"),
        ("docker.traefik_labels", "true".to_owned(), "t.test/", "no-route", "web"),
    ] {
        proxy.reload(config(&daemon, ""));
        wait_outcome(&proxy, url, before);
        proxy.reload(config(&daemon, &format!("{} = {value}", &key["docker.".len()..])));
        wait_outcome(&proxy, url, after);
    }
}

#[test]
fn port_and_network_default_as_in_traefik() {
    let web = Origin::start("web");
    let mut container = labelled(
        &web,
        &[
            "traefik.Enable=1",
            "traefik.docker.network=unknown",
            "traefik.http.routers.t.rule=Host(`t.test`)",
        ],
    );
    let higher = json!({ "PrivatePort": 65_535, "Type": "tcp" });
    container["Ports"].as_array_mut().unwrap().insert(0, higher);
    let daemon = Daemon::start(Engine::Docker, &[container]);
    let proxy = start(config(&daemon, "traefik_labels = true"));
    assert_eq!(outcome(proxy.web(), "t.test/"), "web");
}

#[test]
fn routes_survive_an_absent_daemon_and_an_upgrade() {
    let web = Origin::start("web");
    let daemon = Daemon::start(Engine::Docker, &[labelled(&web, &[SHOP])]);
    let proxy = start(config(&daemon, ""));
    let plan = LoadPlan {
        host: "shop.test".to_owned(),
        keep_alive: false,
        connections: 2,
        rate: 300,
        ..LoadPlan::default()
    };
    let load = Load::start(proxy.web(), plan);
    daemon.state.lock().unwrap().is_list_failing = true;
    daemon.change(&[labelled(&web, &[SHOP])], "container start");
    assert!(proxy.wait_stderr("containers cannot be listed", WAIT_TIMEOUT).is_some());
    proxy.signal(signal::SIGUSR2);
    // Meanwhile the new process waits for its routes.
    load.wait_responses(300);
    daemon.state.lock().unwrap().is_list_failing = false;
    let _new = NewProcess::wait(&proxy.admin, proxy.pid());
    load.wait_responses(50);
    reconcile(&load.stop(), &[web.journal()]).assert_all_succeeded("an upgrade");
}

#[test]
fn alternatives_do_not_take_the_name_of_another_router() {
    let web = Origin::start("web");
    let labels = [
        "traefik.enable=true",
        "traefik.http.routers.app.rule=Host(`a.test`) || Host(`b.test`)",
        "traefik.http.routers.app-1.rule=Host(`c.test`)",
    ];
    let daemon = Daemon::start(Engine::Docker, &[labelled(&web, &labels)]);
    let proxy = start(config(&daemon, "traefik_labels = true"));
    for url in ["a.test/", "b.test/", "c.test/"] {
        assert_eq!(outcome(proxy.web(), url), "web", "{url}");
    }
}

#[test]
fn a_new_container_gets_a_certificate() {
    let web = Origin::start("web");
    let daemon = Daemon::start(Engine::Docker, &[]);
    let config = config(&daemon, "").replacen(
        "protocol = 'http'",
        "protocol = 'http'\ntls.automatic = true",
        1,
    );
    let proxy = launch(format!("state_dir = '{{dir}}/state'\n{config}")).start();
    daemon.change(
        &[labelled(&web, &["evenkeel.route.shop.when.host=shop.localhost"])],
        "container start",
    );
    wait_https_status(&proxy, 200);
}

fn wait_https_status(proxy: &Evenkeel, status: u16) {
    wait_until("HTTPS", WAIT_TIMEOUT, || {
        let (_, root) = run_in(proxy.dir(), &["certificate", "root", "-c", "evenkeel.toml"]);
        let Some(at) = root.find("-----BEGIN") else { return false };
        let stream = Stream::connect(&proxy.web().into(), WAIT_TIMEOUT).unwrap();
        let Ok(mut stream) = TlsClient::trusting_pem(&root[at..]).connect(stream, "shop.localhost")
        else {
            return false;
        };
        std::io::Write::write_all(&mut stream, b"GET / HTTP/1.1\r\nhost: shop.localhost\r\n\r\n")
            .unwrap();
        read_response(&mut stream, "GET").unwrap().status == status
    });
}

#[test]
fn a_tls_listener_named_web_gets_the_secure_router_of_a_pair() {
    let web = Origin::start("web");
    let daemon = Daemon::start(Engine::Docker, &[]);
    let tls = "protocol = 'http'\ntls = { automatic = true, redirect_from = '127.0.0.1:0' }";
    let config = config(&daemon, "traefik_labels = true\nlisteners = 'web'").replacen(
        "protocol = 'http'",
        tls,
        1,
    );
    let proxy = launch(format!("state_dir = '{{dir}}/state'\n{config}")).start();

    for (redirect, network, status) in
        [("https", "127.0.0.1", 200), ("https", "::1", 403), ("unknown@file", "127.0.0.1", 200)]
    {
        let labels = [
            "traefik.enable=true",
            "traefik.http.middlewares.https.redirectscheme.scheme=https",
            &format!("traefik.http.middlewares.office.ipallowlist.sourcerange={network}"),
            "traefik.http.routers.plain.rule=Host(`shop.localhost`)",
            "traefik.http.routers.plain.entrypoints=web",
            &format!("traefik.http.routers.plain.middlewares={redirect}"),
            "traefik.http.routers.secure.rule=Host(`shop.localhost`)",
            "traefik.http.routers.secure.entrypoints=websecure",
            "traefik.http.routers.secure.middlewares=office",
        ];
        daemon.change(&[labelled(&web, &labels)], "container start");
        wait_https_status(&proxy, status);
    }
}

#[test]
fn a_reload_defines_a_middleware_and_reads_its_users_again() {
    let web = Origin::start("web");
    let labels = [
        "traefik.enable=true",
        "traefik.http.routers.t.rule=Host(`t.test`)",
        "traefik.http.routers.t.middlewares=staff@file",
    ];
    let daemon = Daemon::start(Engine::Docker, &[labelled(&web, &labels)]);
    let proxy = start(config(&daemon, "traefik_labels = true"));
    wait_outcome(&proxy, "t.test/", "route-invalid");

    let table = "docker.traefik_middlewares";
    let entries = "'staff.chain.middlewares' = 'auth'\n'auth.basicAuth.usersFile' = '{dir}/users'";
    for (user, status) in [("a", 200), ("b", 401)] {
        daemon.dir.write("users", &format!("{user}:{{SHA}}qUqP5cyxm6YcTAhz05Hph5gvu9M="));
        proxy.reload(config(&daemon, &format!("traefik_labels = true\n[{table}]\n{entries}")));
        wait_until("the new users", WAIT_TIMEOUT, || {
            let mut client = Client::connect(proxy.web());
            client.send("GET / HTTP/1.1\r\nhost: t.test\r\nauthorization: Basic YTp0ZXN0\r\n\r\n");
            client.response("GET").status == status
        });
    }
}

#[test]
fn a_reload_exposes_containers_by_default() {
    let [web, off] = ["web", "off"].map(Origin::start);
    let containers = [
        labelled(&web, &["traefik.http.routers.t.rule=Host(`t.test`)"]),
        labelled(&off, &["traefik.enable=false", "traefik.http.routers.o.rule=Host(`o.test`)"]),
    ];
    let daemon = Daemon::start(Engine::Docker, &containers);
    let proxy = start(config(&daemon, "traefik_labels = true"));
    wait_outcome(&proxy, "t.test/", "no-route");

    let key = "docker.traefik_exposed_by_default".trim_start_matches("docker.");
    proxy.reload(config(&daemon, &format!("traefik_labels = true\n{key} = true")));
    wait_outcome(&proxy, "t.test/", "web");
    wait_outcome(&proxy, "o.test/", "no-route");
}

#[test]
fn the_port_is_forwarded_only_with_its_key() {
    let web = Origin::start("web");
    let labels = ["traefik.enable=true", "traefik.http.routers.t.rule=Host(`t.test`)"];
    let daemon = Daemon::start(Engine::Docker, &[labelled(&web, &labels)]);

    let key = "docker.traefik_forwarded_port".trim_start_matches("docker.");
    for (keys, port) in [(String::new(), None), (format!("{key} = true"), Some("81"))] {
        let proxy = start(config(&daemon, &format!("traefik_labels = true\n{keys}")));
        wait_outcome(&proxy, "t.test:81/", "web");
        assert_eq!(web.journal().last().unwrap().header("x-forwarded-port"), port);
    }
}

#[test]
fn a_shared_network_is_preferred_and_the_lack_of_one_is_logged() {
    let [web, apart] = ["web", "apart"].map(Origin::start);
    // Our source address, 127.0.0.1, is outside of this subnet.
    let backend = json!({ "IPAddress": "127.0.9.9", "IPPrefixLen": 24 });

    let mut in_both = labelled(&web, &[SHOP, "evenkeel.pool=app"]);
    in_both["NetworkSettings"]["Networks"]["bridge"]["IPPrefixLen"] = 8.into();
    in_both["NetworkSettings"]["Networks"]["backend"] = backend.clone();
    let mut in_one = labelled(&apart, &["evenkeel.route.apart.when.host=apart.test"]);
    in_one["NetworkSettings"]["Networks"] = json!({ "backend": backend });
    let daemon = Daemon::start(Engine::Docker, &[in_both, in_one]);

    let proxy = start(config(&daemon, ""));
    wait_outcome(&proxy, "shop.test/", "web");
    assert!(proxy.wait_stderr("\"apart\" may be unreachable", WAIT_TIMEOUT).is_some());

    let discovering = daemon.start_proxy(evenkeel_testkit::Config::http());
    super::wait_addresses(&discovering, "app", &[&web.to_string()]);
}

#[test]
fn a_self_signed_container_is_served_only_if_that_is_allowed() {
    let origin = Origin::start("web");
    let certificate = evenkeel_testkit::IssuedCert::self_signed(&["localhost"]);
    let secure = evenkeel_testkit::TlsTerminator::start(origin.addr().clone(), &certificate);
    let port = secure.addr().to_string().rsplit(':').next().unwrap().to_owned();

    let labels = [
        "traefik.enable=true",
        "traefik.http.routers.t.rule=Host(`t.test`)",
        "traefik.http.services.t.loadbalancer.server.scheme=https",
        &format!("traefik.http.services.t.loadbalancer.server.port={port}"),
    ];
    let daemon = Daemon::start(Engine::Docker, &[labelled(&origin, &labels)]);
    let proxy = start(config(&daemon, "traefik_labels = true"));
    assert!(proxy.wait_stderr("docker.traefik_skip_verify", WAIT_TIMEOUT).is_some());

    let key = "docker.traefik_skip_verify".trim_start_matches("docker.");
    proxy.reload(config(&daemon, &format!("traefik_labels = true\n{key} = 'default'")));
    wait_outcome(&proxy, "t.test/", "web");
}

#[test]
fn a_reload_adds_and_removes_a_router_of_traefiks_files() {
    let nas = Origin::start("nas");
    let daemon = Daemon::start(Engine::Docker, &[]);
    let proxy = start(config(&daemon, "traefik_labels = true"));

    let table = "docker.traefik_settings";
    let settings = format!(
        "traefik_labels = true\n[{table}]\n'http.routers.a.rule' = 'Host(`t.test`)'\n\
         'http.routers.a.service' = 'a'\n'http.services.a.loadBalancer.servers[0].url' = 'http://{nas}'"
    );
    proxy.reload(config(&daemon, &settings));
    wait_outcome(&proxy, "t.test/", "nas");

    // The middlewares of an entry point may be guards.
    proxy.reload(config(
        &daemon,
        &format!("{settings}\n'entryPoints.other.http.middlewares' = 'a@file'"),
    ));
    wait_outcome(&proxy, "t.test/", "route-invalid");

    proxy.reload(config(&daemon, "traefik_labels = true"));
    wait_outcome(&proxy, "t.test/", "no-route");
}
