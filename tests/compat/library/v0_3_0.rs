//! Every public item that 0.3.0 added to the `evenkeel` crate.

use std::fmt::Debug;
use std::hash::Hash;
use std::net::SocketAddr;
use std::sync::Arc;

use evenkeel::contribute::{
    ContributedCertificate, ContributedListener, ContributedPool, ContributedRoute, Contribution,
    ObjectKind, RejectWith, Rejection, escape_regex,
};
use evenkeel::{ConfigBuilder, Server};
use evenkeel_testkit::{Client, Origin, reserve_port};

use super::assert_impl;

#[test]
fn types_keep_their_traits_and_methods() {
    assert_impl!(ContributedListener => Debug + Clone + Eq + Hash + Send + Sync + Unpin + 'static);
    assert_impl!(RejectWith => Debug + Copy + Eq + Hash + Send + Sync);
    assert_eq!(ObjectKind::Listener.as_str(), "listener");
    // The type of its argument has no public name.
    let _: fn(ContributedPool, &_) -> ContributedPool = ContributedPool::target;

    let certificate = ContributedCertificate::new("shop", "main", "", "").hosts(["a.test"]);
    let hosts: Option<&Arc<[String]>> = certificate.served_hosts();
    assert_eq!(hosts.unwrap()[..], ["a.test"]);

    let check = |algorithm: &str| -> Result<(), Rejection> {
        ContributedPool::new("shop").file("unused", b"").set_word("algorithm", algorithm).check()
    };
    assert_eq!(check("auto"), Ok(()));
    assert!(check("unknown").is_err());
}

#[tokio::test]
async fn contributed_listener_serves_and_rejects() {
    let origin = Origin::start("a");
    let port = reserve_port();
    let config = ConfigBuilder::new()
        .listen_address("127.0.0.1:0")
        .upstream_servers([origin.to_string()])
        .toml("[workers]\ncount = 1");
    let mut server = Server::new(config.build());
    server.start().await.unwrap();

    let listener: ContributedListener =
        ContributedListener::new("added", "http", &port.to_string())
            .object("Gateway a/g")
            .set("http.h2c", true)
            .file("unused", b"");
    let route = |name: &str| {
        let route = ContributedRoute::new(name, "").listener("added");
        route.path(&format!("/{name}")).set_word("respond.status", "204")
    };
    let escaped: String = escape_regex("1.0");
    let users = "anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=";

    let mut objects = Contribution::new();
    let _: &mut Contribution = objects
        .add_listener(listener)
        .add_shared_route(route("query").query_pattern("v", &format!("~{escaped}")).into())
        .add_route(route("password").set("basic_auth.users", "users").file("users", users))
        .add_route(route("hidden").reject(RejectWith::NoRoute))
        .add_route(route("route").reject(RejectWith::RouteInvalid))
        .add_route(route("backend").reject(RejectWith::BackendInvalid))
        .add_route(route("invalid").invalid("filters", "it is unknown").fail_closed());
    let source = server.source("catalog").unwrap();
    let rejections = source.set(objects).await.unwrap();
    assert_eq!(rejections.len(), 1, "{rejections:?}");

    let address: SocketAddr = port.to_string().parse().unwrap();
    for (path, status) in [
        ("/query?v=1.0", 204),
        ("/query?v=1x0", 404),
        ("/password", 401),
        ("/hidden", 404),
        ("/route", 503),
        ("/backend", 500),
        ("/invalid", 503),
    ] {
        assert_eq!(Client::connect(address).get(path).status, status, "{path}");
    }
    server.stop().await;
}
