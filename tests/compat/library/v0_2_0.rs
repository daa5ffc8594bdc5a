//! Every public item that 0.2.0 added to the `evenkeel` and `evenkeel-sdk` crates.

use std::error::Error as StdError;
use std::fmt::{Debug, Display};
use std::hash::Hash;
use std::io;
use std::net::TcpListener;
use std::ops::{DerefMut, Range};
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;
use std::time::Duration;

use evenkeel::contribute::{
    ContributedCertificate, ContributedPool, ContributedRoute, Contribution, KeyPath, ObjectKind,
    Origin, PathStep, Problem, Rejection, Source, Table, Value, escape_template,
};
use evenkeel::extend::{
    self, AsyncFilter, AsyncRequest, Body, BodyTooLarge, BoxError, Decision, DiscoveredTarget,
    EligibleTarget, Extensions, PickContext, Picker, Request, Response, TargetIndex,
};
use evenkeel::{ConfigBuilder, Error, ErrorKind, Server};
use evenkeel_testkit::{self as testkit, Client};

use super::{assert_impl, send};

fn builder(origin: &testkit::Origin) -> ConfigBuilder {
    ConfigBuilder::new()
        .listen_address("127.0.0.1:0")
        .upstream_servers([origin.to_string()])
        .toml("[workers]\ncount = 1")
}

/// The program of 0.1.0 covers their fields, methods and traits.
#[test]
fn new_names_are_the_types_of_the_old_names() {
    let _: fn(extend::Pick) -> Picker = |same| same;
    let _: fn(extend::Ticket) -> PickContext = |same| same;
    let _: fn(extend::Eligible) -> EligibleTarget = |same| same;
    let _: fn(extend::Failure) -> BoxError = |same| same;
    let _: fn(extend::Listed) -> DiscoveredTarget = |same| same;
    let _: fn(extend::Answer<'_>) -> Response<'_> = |same| same;
    let _: extend::Slot = TargetIndex(0_u32);
    let _: fn(&evenkeel_sdk::Listener) -> Option<String> = evenkeel_sdk::Listener::last_error;
}

#[test]
fn types_keep_their_traits() {
    assert_impl!(Error => UnwindSafe + RefUnwindSafe);
    assert_impl!(ErrorKind, ObjectKind => Debug + Copy + Eq + Hash + Send + Sync);
    assert_impl!(BodyTooLarge => StdError + Copy + Eq + Send + Sync);
    assert_impl!(Body => Debug + Unpin + 'static);
    assert_impl!(AsyncRequest<'static> => Debug + DerefMut<Target = Request<'static>>);
    assert_impl!(Source => Debug + Clone + Send + Sync + Unpin + 'static);
    assert_impl!(Contribution, KeyPath, PathStep, Problem, Rejection => Debug + Clone + Eq + Send + Sync + Unpin + 'static);
    assert_impl!(ContributedCertificate, ContributedPool, ContributedRoute, Origin, Table, Value => Debug + Clone + Eq + Hash + Send + Sync + Unpin + 'static);
    assert_impl!(Contribution, KeyPath, Table => Default);
    assert_impl!(KeyPath, Origin, Problem => Display);
    assert_impl!(Rejection => StdError);
    assert_impl!(&str, &String, String, bool, Duration, Table, Vec<u8>, [&str; 2] => Into<Value>);
    assert_impl!(u8, u16, u32, u64, i32, i64 => Into<Value>);
    assert_impl!(Value => FromIterator<String> + FromIterator<Table>);
}

#[test]
fn values_keep_their_methods() {
    const KINDS: [&str; 3] =
        [ObjectKind::Route.as_str(), ObjectKind::Pool.as_str(), ObjectKind::Certificate.as_str()];
    assert_eq!(KINDS, ["route", "pool", "certificate"]);

    let mut table: Table = Table::new();
    let inner: &mut Table = table.table_mut("a");
    let () = inner.set("b", 1);
    assert!(table.contains_key("a"));
    assert_eq!(table, Table::new().with("a.b", 1));
    assert_eq!(table, Table::from_iter([("a", Table::from_iter([(String::from("b"), 1)]))]));

    let path = KeyPath(vec![PathStep::Key(String::from("targets")), PathStep::Index(1_usize)]);
    assert_eq!(path.to_string(), "targets[1]");
    // Users may match it without a wildcard.
    let (PathStep::Key(_) | PathStep::Index(_)) = path.0[0];

    let certificate = ContributedCertificate::new("shop", "main", "chain", b"key");
    let names: [&str; 2] = [certificate.name(), certificate.listener()];
    let pems: [&[u8]; 2] = [certificate.chain_pem(), certificate.key_pem()];
    assert_eq!((names, pems), (["shop", "main"], [&b"chain"[..], b"key"]));
}

#[tokio::test]
async fn errors_keep_their_kinds() {
    let origin = testkit::Origin::start("a");
    let invalid = builder(&origin).pool("unknown_key = 1").build();
    assert_eq!(invalid.check().unwrap_err().kind(), ErrorKind::Config);

    let occupied = TcpListener::bind("127.0.0.1:0").unwrap();
    let config = ConfigBuilder::new()
        .listen_address(occupied.local_addr().unwrap().to_string())
        .upstream_servers([origin.to_string()]);
    let mut server = Server::new(config.build());
    assert_eq!(server.source("catalog").unwrap_err().kind(), ErrorKind::Stopping);
    let error: Error = server.start().await.unwrap_err();
    assert_eq!(error.kind(), ErrorKind::Bind);
    assert!(error.source().unwrap().is::<io::Error>());
    assert_ne!(ErrorKind::Cluster, ErrorKind::Internal);
}

/// Doubles the request body twice, and responds with the original one.
struct Repeat;

impl AsyncFilter for Repeat {
    async fn request(&self, request: &mut AsyncRequest<'_>) -> Result<Decision, BoxError> {
        let read: Result<Vec<u8>, BoxError> = request.read_body(4_usize).await;
        let original: Vec<u8> = read?;
        let () = request.set_body(original.repeat(2));
        let () = request.transform_body(async |body: &mut Body| {
            while let Some::<Vec<u8>>(piece) = body.read().await {
                let () = body.write(piece.repeat(2)).await;
            }
            Ok(())
        });
        let () = request.on_response(|response: &mut Response<'_>| {
            response.headers.set(&"x-filtered".parse().unwrap(), "yes");
        });
        let () = request.transform_response(move |_: &mut Response<'_>| {
            Some(async move |body: &mut Body| {
                let whole: Result<Vec<u8>, BodyTooLarge> = body.read_to_end(65_536_usize).await;
                whole?;
                body.write(original).await;
                Ok(())
            })
        });
        Ok(Decision::Pass)
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(3600)
    }
}

/// Implements only the required method.
struct RejectPut;

impl AsyncFilter for RejectPut {
    async fn request(&self, request: &mut AsyncRequest<'_>) -> Result<Decision, BoxError> {
        if request.method() == "PUT" { Err(BodyTooLarge.into()) } else { Ok(Decision::Pass) }
    }
}

#[tokio::test]
async fn asynchronous_filters_see_bodies() {
    assert_eq!(RejectPut.timeout(), Duration::from_secs(30));
    let origin = testkit::Origin::start("a");
    let extensions: Extensions =
        Extensions::new().async_filter("reject", RejectPut).async_filter("repeat", Repeat);
    let config = builder(&origin).extensions(extensions).listener("filters = ['reject', 'repeat']");
    let mut server = Server::new(config.build());
    server.start().await.unwrap();
    let request = |method: &str, body: &str| {
        let mut client = Client::connect(server.address().unwrap());
        client.send_request(method, "id", body.as_bytes());
        client.response(method)
    };
    let response = request("POST", "ping");
    assert_eq!((response.text().as_str(), response.header("x-filtered")), ("ping", Some("yes")));
    origin.wait_requests(1);
    assert_eq!(origin.journal().last().unwrap().body_bytes, 16);
    assert_eq!([request("POST", "too long").status, request("PUT", "").status], [413, 413]);
    server.stop().await;
}

fn shop(origin: &testkit::Origin) -> Contribution {
    let route = |name: &str| ContributedRoute::new(name, "main");
    let escaped: String = escape_template("{literal}$1");
    let mut objects = Contribution::new();
    let _: &mut Contribution = objects
        .add_pool(ContributedPool::new("shop").targets([origin]).set("algorithm", "first"))
        .add_pool(ContributedPool::new("canary").weighted_target(&origin.to_string(), 2_u16, 0_u16))
        .add_route(
            route("shop")
                .object("shop/rule-1")
                .host("shop.example")
                .path_prefix("/cart")
                .methods(["GET"])
                .header("x-tenant", "acme")
                .header_pattern("x-plan", "~pro.*")
                .query("page", "1")
                .set_request_header("x-in", "1")
                .set_response_header("x-out", "2")
                .set("headers.response.set.x-escaped", escaped)
                .pool("shop"),
        )
        .add_route(route("split").path_pattern("/split/**").split([("shop", 9_u32), ("canary", 1)]))
        .add_route(route("gone").host_pattern("*.old.example").respond(410_u16, "gone"))
        .add_route(route("moved").path("/moved").redirect(308_u16, "/cart"));
    objects
}

#[tokio::test]
async fn contributions_are_served_until_they_are_removed() {
    let [default, contributed] = ["default", "contributed"].map(testkit::Origin::start);
    let mut server: Server = Server::new(builder(&default).build()).ready_after("catalog");
    server.start().await.unwrap();
    let source: Result<Source, Error> = server.source("catalog");
    let source: Source = source.unwrap();
    let rejections: Result<Vec<Rejection>, Error> = send(source.set(shop(&contributed))).await;
    assert_eq!(rejections.unwrap(), []);

    let get = |host: &str, path: &str| {
        let mut client = Client::connect(server.address().unwrap());
        client.send(format!(
            "GET {path} HTTP/1.1\r\nhost: {host}\r\nx-tenant: acme\r\nx-plan: pro2\r\n\r\n"
        ));
        client.response("GET")
    };
    let cart = get("shop.example", "/cart/items?page=1");
    assert_eq!([cart.header("x-out"), cart.header("x-escaped")], [Some("2"), Some("{literal}$1")]);
    contributed.wait_requests(1);
    assert_eq!(contributed.journal().last().unwrap().header("x-in"), Some("1"));
    assert_eq!(get("a", "/split/1").origin(), "contributed");
    assert_eq!(get("www.old.example", "/").status, 410);
    assert_eq!(get("a", "/moved").header("location"), Some("/cart"));

    let removed: Result<(), Error> = send(source.remove()).await;
    removed.unwrap();
    assert_eq!(get("a", "/split/1").origin(), "default");
    server.stop().await;
}

#[tokio::test]
async fn rejections_keep_their_fields() {
    let default = testkit::Origin::start("a");
    let mut server = Server::new(builder(&default).build());
    server.start().await.unwrap();
    let source = server.source("catalog").unwrap();
    let mut objects = Contribution::new();
    objects
        .add_certificate(ContributedCertificate::new("shop", "main", "", ""))
        .add_pool(ContributedPool::new("shop").object("service").targets(["no port"]));
    assert_eq!(source.set(objects).await.unwrap().len(), 2);

    let rejections: Vec<Rejection> = source.rejections();
    let of_pool = rejections.into_iter().find(|one| one.origin.kind == ObjectKind::Pool).unwrap();
    let origin: Origin = of_pool.origin;
    let names: [&Arc<str>; 2] = [&origin.source, &origin.name];
    assert_eq!(names.map(|name| &**name), ["catalog", "service"]);
    let mut problems: Vec<Problem> = of_pool.problems;
    let Problem { file, path, line, column, span, message, other, advice, .. } = problems.remove(0);
    let _: ([String; 2], [usize; 2], Range<usize>, [Option<String>; 2]) =
        ([file, message], [line, column], span, [other, advice]);
    assert_eq!(path.as_ref().map(KeyPath::to_string).as_deref(), Some("targets[0]"));
    let text: String = Rejection::new(origin, "targets", "not allowed").problems[0].text();
    assert_eq!(text, "not allowed");
    server.stop().await;
}
