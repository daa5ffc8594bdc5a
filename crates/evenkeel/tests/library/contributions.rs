//! Routes, pools and certificates that the embedding application contributes.

use std::net::SocketAddr;

use evenkeel::contribute::{
    ContributedCertificate, ContributedListener, ContributedPool, ContributedRoute, Contribution,
    Rejection, Table,
};
use evenkeel::prelude::*;
use evenkeel_testkit::{
    AdminClient, IssuedCert, Load, LoadPlan, Origin, Stream, TempDir, TestCa, TlsClient,
    WAIT_TIMEOUT, reconcile, wait_until,
};
use serde_json::Value;

use crate::helpers::{EmbeddedProxy, builder};

/// The route `shop` for `/shop`, and a pool with this name and target.
fn shop(pool: &str, target: &Origin) -> Contribution {
    let mut objects = Contribution::new();
    objects.add_pool(ContributedPool::new(pool).targets([target]));
    let route = ContributedRoute::new("shop", "main").object("Ingress a/shop");
    objects.add_route(route.path_prefix("/shop").pool(pool));
    objects
}

fn names(rejected: &[Rejection]) -> Vec<&str> {
    rejected.iter().map(|rejection| &*rejection.origin.name).collect()
}

/// How many rejections have been reported as events, and so logged.
fn reported(admin: &AdminClient) -> usize {
    admin.events().iter().filter(|event| event.kind.to_string() == "contribution").count()
}

#[tokio::test]
async fn no_request_fails_while_a_route_moves_to_new_pools() {
    let [own, a, b] = ["own", "a", "b"].map(Origin::start);
    let program = EmbeddedProxy::start(builder(&[&own])).await;
    let source = program.server.source("test").unwrap();
    assert_eq!(source.set(shop("first", &a)).await.unwrap(), []);

    let plan = LoadPlan { connections: 2, path: "/shop".into(), ..LoadPlan::default() };
    let load = Load::start(program.server.address().unwrap(), plan);
    for round in 0..20 {
        let (name, target) = [("b", &b), ("a", &a)][round % 2];
        let objects = shop(&format!("pool{round}"), target);
        let source = source.clone();
        // Spawned, to show that a source can move between the threads of a runtime.
        tokio::spawn(async move { source.set(objects).await }).await.unwrap().unwrap();
        assert_eq!(program.client().get("/shop").origin(), name);
        load.wait_responses(4);
    }
    let load = load.stop();
    reconcile(&load, &[a.journal(), b.journal()]).assert_all_succeeded("contributions");
    assert_eq!(own.journal().len(), 0);

    source.remove().await.unwrap();
    assert_eq!(program.client().get("/shop").origin(), "own");

    // A pool that was removed during a request is listed until the next check for drained targets.
    wait_until("the removed pools to leave", WAIT_TIMEOUT, || program.admin.pools().len() == 1);
}

#[tokio::test]
async fn an_invalid_object_is_rejected_alone_and_reported_once() {
    let [own, a] = ["own", "a"].map(Origin::start);
    let program = EmbeddedProxy::start(builder(&[&own])).await;
    let source = program.server.source("test").unwrap();
    for pool in ["first", "second"] {
        let mut objects = shop(pool, &a);
        objects.add_route(ContributedRoute::new("bad", "main").path_pattern("~(").pool(pool));
        objects.add_certificate(ContributedCertificate::new("plain", "main", "", ""));
        assert_eq!(names(&source.set(objects).await.unwrap()), ["bad", "plain"]);
        assert_eq!(program.client().get("/shop").origin(), "a");
    }
    program.admin.add_target("main", &a);
    assert_eq!(reported(&program.admin), 2);
}

#[tokio::test]
async fn contributions_survive_changes_of_the_configuration_and_stay_out_of_it() {
    let [own, a] = ["own", "a"].map(Origin::start);
    let mut program = EmbeddedProxy::start(builder(&[&own])).await;
    let printed = program.admin.config();
    let source = program.server.source("test").unwrap();
    source.set(shop("shop", &a)).await.unwrap();
    let revisions = || program.admin.read::<Vec<Value>>("/api/v1/revisions").len();
    assert_eq!((program.admin.config(), revisions()), (printed.clone(), 0));

    let fields = [("host", "localhost"), ("content-type", "application/toml")];
    let plan =
        program.admin.request_with("PUT", "/api/v1/config?dry_run=1", &fields, printed.as_bytes());
    assert!(plan.status == 200 && !plan.text().contains("shop"), "{}", plan.text());
    program.admin.set_route("main", "extra", r#"{"when": {"path": "/other"}, "pool": "main"}"#);
    assert_eq!(program.client().get("/shop").origin(), "a");
    program.admin.change("POST", "/api/v1/rollback", "");
    assert_eq!(program.admin.config(), printed);
    assert_eq!(program.client().get("/shop").origin(), "a");

    // The file wins a conflict, for as long as it lasts.
    let conflict = "[[listener.main.route]]\nwhen.path = '/shop/**'\npool = 'main'";
    program.server.reload(builder(&[&own]).toml(conflict).build()).unwrap();
    assert_eq!(names(&source.rejections()), ["Ingress a/shop"]);
    assert_eq!(program.client().get("/shop").origin(), "own");
    program.server.reload(builder(&[&own]).build()).unwrap();
    assert_eq!(source.rejections(), []);
    assert_eq!(program.client().get("/shop").origin(), "a");
    assert_eq!(reported(&program.admin), 1);
}

#[tokio::test]
async fn the_admin_api_names_the_origin_and_rejects_edits() {
    let [own, a] = ["own", "a"].map(Origin::start);
    let program = EmbeddedProxy::start(builder(&[&own])).await;
    program.server.source("test").unwrap().set(shop("shop", &a)).await.unwrap();
    let origin = r#"route "Ingress a/shop" from "test""#;

    let request = r#"{"request": "GET http://a.test/shop", "listener": "main"}"#;
    let explained = program.admin.change("POST", "/api/v1/explain", request).text();
    let explained: Value = serde_json::from_str(&explained).unwrap();
    assert_eq!(explained["route"]["origin"], origin);

    let edit = r#"{"pool": "main"}"#;
    for (method, body) in [("PUT", edit), ("PATCH", edit), ("DELETE", "")] {
        let response = program.admin.request(method, "/api/v1/listeners/main/routes/shop", body);
        let text = response.text().replace('\\', "");
        assert!(response.status == 400 && text.contains(origin), "{method}: {text}");
    }
    let response = program.admin.request("DELETE", &format!("/api/v1/pools/shop/targets/{a}"), "");
    assert!(response.status == 400 && response.text().contains("change it at its source"));
    assert_eq!(program.client().get("/shop").origin(), "a");
}

#[tokio::test]
async fn it_is_ready_once_every_awaited_source_has_contributed() {
    let own = Origin::start("own");
    let server = |config| Server::new(config).ready_after("one").ready_after("two");
    assert!(server(builder(&[&own]).build()).source("one").is_err(), "it has not started");
    let program = EmbeddedProxy::start_with(builder(&[&own]), server).await;
    for name in ["other", "one", "two"] {
        let response = program.admin.request("GET", "/ready", "");
        assert!(response.status == 503 && response.text().contains("has not contributed yet"));
        assert!(!program.admin.status().ready);
        program.server.source(name).unwrap().set(Contribution::new()).await.unwrap();
    }
    assert_eq!(program.admin.request("GET", "/ready", "").status, 200);
    assert!(program.admin.status().ready);

    let source = program.server.source("one").unwrap();
    program.server.stop().await;
    assert!(source.set(Contribution::new()).await.is_err());
}

/// Whether a client that trusts only this authority accepts the certificate for `shop.test`.
fn is_trusted(at: SocketAddr, authority: &TestCa) -> bool {
    let stream = Stream::connect(&at.into(), WAIT_TIMEOUT).unwrap();
    TlsClient::trusting(authority).connect(stream, "shop.test").is_ok()
}

#[tokio::test]
async fn a_certificate_is_served_replaced_kept_while_invalid_and_removed() {
    let own = Origin::start("own");
    let [first, second] = ["First", "Second"].map(TestCa::new);
    let dir = TempDir::new();
    first.issue(&["default.test"]).write(&dir.path().join("default.pem"));
    let config = || builder(&[&own]).listener(dir.expand("tls.certificates = '{dir}/default.pem'"));
    let mut program = EmbeddedProxy::start(config()).await;
    let at = program.server.address().unwrap();
    let source = program.server.source("test").unwrap();
    let set = async |IssuedCert { cert, key }: IssuedCert| {
        let mut objects = Contribution::new();
        objects.add_certificate(ContributedCertificate::new("shop", "main", cert, key));
        source.set(objects).await.unwrap()
    };
    let trusted = || [&first, &second].map(|authority| is_trusted(at, authority));
    assert_eq!(trusted(), [false, false]);
    assert_eq!(set(first.issue(&["shop.test"])).await, []);
    assert_eq!(trusted(), [true, false]);
    assert_eq!(set(second.issue(&["shop.test"])).await, []);
    assert_eq!(trusted(), [false, true]);

    let mismatched =
        IssuedCert { key: first.issue(&["a.test"]).key, ..first.issue(&["shop.test"]) };
    let rejected = set(mismatched).await;
    assert!(rejected[0].to_string().contains("belongs to another certificate"), "{rejected:?}");
    program.server.reload(config().build()).unwrap();
    assert_eq!(trusted(), [false, true]);
    let listed: Vec<Value> = program.admin.read("/api/v1/certificates");
    assert_eq!((&listed[0]["file"], &listed[0]["issuer"]), (&"test:shop".into(), &"Second".into()));
    assert_eq!(program.admin.metric("evenkeel_certificate_broken", &["file=\"test:shop\""]), 1.0);

    source.set(Contribution::new()).await.unwrap();
    assert_eq!(trusted(), [false, false]);
}

#[tokio::test]
async fn an_expired_certificate_is_reported_with_its_origin() {
    let own = Origin::start("own");
    let authority = TestCa::new("Test");
    let dir = TempDir::new();
    authority.issue(&["default.test"]).write(&dir.path().join("default.pem"));
    let tls = dir.expand("tls.certificates = '{dir}/default.pem'");
    let program = EmbeddedProxy::start(builder(&[&own]).listener(tls)).await;
    let source = program.server.source("test").unwrap();
    let expired =
        || authority.issue_with(&["a.test"], |params| params.not_after = params.not_before);
    let set = async |all: [IssuedCert; 2]| {
        let mut objects = Contribution::new();
        for (name, IssuedCert { cert, key }) in ["new", "renewed"].into_iter().zip(all) {
            objects.add_certificate(ContributedCertificate::new(name, "main", cert, key));
        }
        source.set(objects).await.unwrap()
    };
    assert_eq!(set([expired(), authority.issue(&["b.test"])]).await, []);
    program.admin.wait_event("the warning", |event| {
        event.reason == "certificate-expires" && event.file.as_deref() == Some("test:new")
    });
    assert_eq!(names(&set([expired(), expired()]).await), ["renewed"], "a valid one stays");
}

#[tokio::test]
async fn host_name_in_a_contributed_pool_is_resolved() {
    let [own, a] = ["own", "a"].map(Origin::start);
    let program = EmbeddedProxy::start(builder(&[&own])).await;
    let mut objects = Contribution::new();
    let address = a.to_string().replace("127.0.0.1", "localhost");
    objects.add_pool(ContributedPool::new("named").targets([address]));
    objects.add_route(ContributedRoute::new("all", "main").path_prefix("/").pool("named"));
    assert_eq!(program.server.source("test").unwrap().set(objects).await.unwrap(), []);
    program.wait_served_only_by("a");
}

#[tokio::test]
async fn a_rejected_route_with_a_guard_rejects_its_requests() {
    let [own, a] = ["own", "a"].map(Origin::start);
    let program = EmbeddedProxy::start(builder(&[&own])).await;
    let route = |name: &str| {
        ContributedRoute::new(name, "main").path_prefix(&format!("/{name}")).pool("main")
    };
    let users = "anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";
    let mut objects = shop("shop", &a);
    objects.add_route(route("valid").set("basic_auth.users", "users").file("users", users));
    // The file belongs to the other route.
    objects.add_route(route("foreign").set("basic_auth.users", "users"));
    objects.add_route(route("misspelt").set("alow", "10.0.0.0/8"));
    objects.add_route(route("poolless").set("allow", "10.0.0.0/8").pool("missing"));
    objects.add_route(route("unguarded").pool("missing"));
    let rejected = program.server.source("test").unwrap().set(objects).await.unwrap();
    assert_eq!(names(&rejected), ["foreign", "misspelt", "poolless", "unguarded"]);
    for path in ["/foreign", "/misspelt/x", "/poolless"] {
        assert_eq!(
            program.client().get(path).status_and_reason(),
            (503, "route-invalid"),
            "{path}"
        );
    }
    assert_eq!(program.client().get("/valid").status, 401);
    assert_eq!(program.client().get("/unguarded").origin(), "own");
}

#[tokio::test]
async fn a_contributed_listener_keeps_its_hosts_from_later_sources() {
    let own = Origin::start("own");
    let mut program = EmbeddedProxy::start(builder(&[&own])).await;
    let [first, second] = ["first", "second"].map(TestCa::new);
    let certificate = |authority: &TestCa, year: i32| {
        let issued = authority.issue_with(&["shop.test"], |params| {
            params.not_after = params.not_after.replace_year(year).unwrap();
        });
        ContributedCertificate::new("site", "added", issued.cert, issued.key)
    };
    let mut objects = Contribution::new();
    objects.add_listener(
        ContributedListener::new("added", "http", "127.0.0.1:0").set("tls", Table::new()),
    );
    objects.add_certificate(certificate(&first, 2100));
    let source = program.server.source("first").unwrap();
    assert_eq!(source.set(objects).await.unwrap(), []);
    let address = program.admin.listener("added").bound[0].parse().unwrap();

    let mut objects = Contribution::new();
    objects.add_certificate(certificate(&second, 2200));
    objects.add_listener(ContributedListener::new("main", "tcp", "127.0.0.1:0"));
    assert_eq!(
        names(&program.server.source("second").unwrap().set(objects).await.unwrap()),
        ["main"]
    );
    program.server.reload(builder(&[&own]).toml("[pool.extra]\ntargets = []").build()).unwrap();
    assert!(is_trusted(address, &first));

    source.remove().await.unwrap();
    assert_eq!(program.admin.listeners().len(), 1);
}
