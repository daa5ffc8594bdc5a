//! A guard covers the endpoint of its agent, also where a wildcard pool leads there.

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, WAIT_TIMEOUT, wait_until};

use super::helpers::{PASSWORD, USERS, auth_service};
use crate::agents::client_tokens::get;
use crate::agents::helpers::{agent, agent_count, balancer, port};
use crate::support::{run_in, start};

const GUARDED: (u16, &str) = (403, "endpoint-guarded");
const DETOURS: [&str; 5] = [
    "host: admin.x.example.test",
    "host: shop.example.test\r\nx-piko-endpoint: admin",
    "host: admin.other.test",
    "host: admin",
    "host: 127.0.0.1\r\nx-piko-endpoint: admin",
];

/// The listener's own pool, `app`, is a wildcard pool too.
fn sites(wildcard: &str, admin: &str) -> Config {
    balancer().append(format!(
        "[snippet.staff]\nbasic_auth.users = '{USERS}'\n\
         [site.'*.example.test']\nlistener = 'web'\npool = 'app'\n{wildcard}\n\
         [site.'admin.example.test']\nlistener = 'web'\n{admin}"
    ))
}

fn start_agent(proxy: &Evenkeel, endpoint: &str, origin: &Origin) -> Evenkeel {
    let agent = start(agent(port(proxy), "http", origin).replace("shop", endpoint));
    wait_until("the agent is a target", WAIT_TIMEOUT, || {
        agent_count(proxy, &format!("app:{endpoint}")) == 1
    });
    agent
}

#[track_caller]
fn assert_guarded(proxy: &Evenkeel, path: &str) {
    for fields in DETOURS {
        assert_eq!(get(proxy, path, fields).status_and_reason(), GUARDED, "{path} {fields}");
    }
}

#[test]
fn a_wildcard_pool_does_not_serve_a_guarded_endpoint() {
    let origin = Origin::start("a");

    for destination in
        ["discover.agents = 'admin'", "pool = 'app'\nendpoint = 'admin'", "pool = 'app'"]
    {
        let proxy = start(sites("", &format!("{destination}\nsnippets = 'staff'")));
        let _agents = ["admin", "shop"].map(|name| start_agent(&proxy, name, &origin));
        assert_guarded(&proxy, "/");

        for (fields, status) in [
            ("host: admin.example.test", 401),
            (&format!("host: admin.example.test\r\n{PASSWORD}"), 200),
            ("host: shop.example.test", 200),
            ("host: admin.x.example.test\r\nx-piko-endpoint: shop", 200),
        ] {
            assert_eq!(get(&proxy, "/", fields).status, status, "{destination}: {fields}");
        }

        let (_, hints) = run_in(proxy.dir(), &["check", "evenkeel.toml"]);
        assert!(hints.contains("these endpoints: admin"), "{hints}");
    }
}

#[test]
fn only_what_the_guard_would_reject_is_closed() {
    let origin = Origin::start("a");
    let proxy = start(balancer());
    let _agent = start_agent(&proxy, "admin", &origin);
    let admin = "pool = 'app'\nendpoint = 'admin'\nrewrite.add_prefix = '/app'";

    for guard in ["snippets = 'staff'", "respond.status = 403"] {
        let admin = format!("{admin}\nroute = [{{ when.path = '/secret/**', {guard} }}]");
        proxy.reload(sites("", &admin));
        assert_guarded(&proxy, "/app/secret/x");
        assert_guarded(&proxy, "/app/secret%2Fx");
        assert_eq!(get(&proxy, "/app/x", DETOURS[1]).status, 200);

        proxy.reload(sites("rewrite.query.set.a = '1'", &admin));
        assert_guarded(&proxy, "/app/secret/x");
        assert_eq!(get(&proxy, "/app/x", DETOURS[1]).status, 200);

        proxy.reload(sites("rewrite.strip_prefix = '/v1'", &admin));
        assert_eq!(get(&proxy, "/v1/app/secret", DETOURS[1]).status_and_reason(), GUARDED);
    }

    for (wildcard, guard) in [
        ("", "allow = '127.0.0.1'"),
        ("serve_guarded = true", "snippets = 'staff'"),
        ("snippets = 'staff'", "snippets = 'staff'"),
    ] {
        proxy.reload(sites(wildcard, &format!("{admin}\n{guard}")));
        let fields = format!("{}\r\n{PASSWORD}", DETOURS[1]);
        assert_eq!(get(&proxy, "/", &fields).status, 200, "{wildcard} beside {guard}");
    }
}

#[test]
fn an_endpoint_for_some_networks_or_an_internal_address_is_closed() {
    let origin = Origin::start("a");
    let proxy = start(balancer());
    let _agent = start_agent(&proxy, "admin", &origin);
    let admin = "pool = 'app', endpoint = 'admin'";

    proxy.reload(sites("", &format!("route = [{{ when.from = '10.2.0.0/16', {admin} }}]")));
    assert_guarded(&proxy, "/");

    let inner = format!(
        "[listener.inner]\nbind = '127.0.0.2:0'\nprotocol = 'http'\nroute = [{{ {admin} }}]"
    );
    let config = sites("", "respond.status = 200").append(inner);
    proxy.reload(config.clone());
    assert_guarded(&proxy, "/");
    proxy.reload(
        config.append("[listener.all]\nbind = '127.0.0.2:0'\nprotocol = 'http'\npool = 'app'"),
    );
    assert_guarded(&proxy, "/");

    let mirrored = sites("", "pool = 'app'\nendpoint = 'shop'\nmirror.pool = 'copies'");
    proxy.reload(mirrored.append("[pool.copies]\ndiscover.agents = 'admin'"));
    assert_guarded(&proxy, "/");
}

#[test]
fn a_guard_also_holds_against_another_listener() {
    let origin = Origin::start("a");
    let config = sites("", "pool = 'app'\nsnippets = 'staff'")
        .add_listener("inner", "http", "app", "")
        .append("[site.'*.inner.test']\nlistener = 'inner'\npool = 'app'")
        .append("[site.'*.all.test']\nlistener = 'inner'\npool = 'app'\nserve_guarded = true");
    let proxy = start(config);
    let _agent = start_agent(&proxy, "admin", &origin);

    for (host, status) in
        [("admin.inner.test", 403), ("admin.other.test", 403), ("admin.all.test", 200)]
    {
        let mut client = Client::connect(proxy.listener_addr("inner"));
        client.send(format!("GET / HTTP/1.1\r\nhost: {host}\r\n\r\n"));
        assert_eq!(client.response("GET").status, status, "{host}");
    }
}

#[test]
fn a_wildcard_pool_omits_the_endpoints_of_restricted_listeners() {
    let origin = Origin::start("a");

    for (protocol, keys, is_served) in [
        ("tcp", "", false),
        ("udp", "", false),
        ("http", "allow = '192.0.2.0/24'", false),
        ("http", "allow = '127.0.0.1'", true),
        ("http", "", true),
    ] {
        let config = balancer().add_listener("own", protocol, "wiki", keys);
        let proxy = start(config.append("[pool.wiki]\ndiscover.agents = 'wiki'"));
        let _agents = ["wiki", "shop"].map(|name| start_agent(&proxy, name, &origin));

        for fields in
            ["host: wiki.example.test", "host: shop.example.test\r\nx-piko-endpoint: wiki"]
        {
            let status = get(&proxy, "/", fields).status;
            assert_eq!(status, if is_served { 200 } else { 403 }, "{protocol} {keys}");
        }
        assert_eq!(get(&proxy, "/", "host: shop.example.test").status, 200);
    }
}

#[test]
fn the_consent_of_a_service_under_another_host_is_not_enough() {
    let (origin, service) = (Origin::start("a"), auth_service());
    let guard = "forward_auth.pool = 'auth'";
    let proxy =
        start(sites(guard, &format!("pool = 'app'\n{guard}")).add_pool("auth", [&service], ""));
    let _agent = start_agent(&proxy, "admin", &origin);

    assert_guarded(&proxy, "/");
    assert_eq!(get(&proxy, "/", "host: admin.example.test").status, 200);
}
