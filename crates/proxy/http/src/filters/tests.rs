//! Tests of the compiled chains, through the parsing of request heads.

use std::rc::Rc;

use evenkeel_config::{Config, EmptySource, load};
use evenkeel_http1::{HeaderScratch, ParseProgress};
use evenkeel_net::BufferPool;
use evenkeel_state::{Registry, Worker};
use evenkeel_telemetry::access_log::LogBatch;
use evenkeel_types::{ClientAddr, ListenerName, Reason, WorkerId};

use super::compile_filters;
use crate::message::request::Request;
use crate::message::request_context::{ParseContext, Reread};
use crate::type_map::WorkerState;

fn config(listener: &str, routes: &[(&str, &str)]) -> Config {
    let route = |(path, policies): &(&str, &str)| {
        format!("[[listener.web.route]]\nwhen.path = '{path}'\npool = 'app'\n{policies}\n")
    };
    let routes: String = routes.iter().map(route).collect();
    let text = format!(
        "[listener.web]\nbind = ':80'\nprotocol = 'http'\npool = 'app'\n{listener}\n{routes}\
         [pool.app]\ntargets = []"
    );
    load(&text, "test", &EmptySource)
        .unwrap_or_else(|problems| panic!("{}", problems.render(false)))
}

fn registry(listener: &str, routes: &[(&str, &str)]) -> Registry {
    Registry::with_filters(1, config(listener, routes), 1, None, compile_filters)
}

/// Runs the phase for the request's head.
fn request(registry: &Registry, path: &str) -> Request {
    let worker = Rc::new(Worker::new(WorkerId(0), registry, 7, LogBatch::new(None)));
    let view = worker.view(&ListenerName::new("web").unwrap()).unwrap();
    let buffers = BufferPool::default();
    let parse_ctx = ParseContext {
        worker: &worker,
        view: &view,
        client: ClientAddr::Ip(([192, 0, 2, 7], 5000).into()),
        tls: None,
        buffers: &buffers,
        worker_state: &WorkerState::default(),
        is_stream: false,
        is_http3: false,
        is_dry_run: false,
        is_internal: false,
        hand_over: None,
        log_fields: None,
        reread: Reread::default(),
    };
    let mut buffer = buffers.buffer();
    buffer.replace(0, format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n").as_bytes());
    let read = parse_ctx.read(&mut buffer, &mut ParseProgress::new(), &mut HeaderScratch::new());
    read.unwrap().unwrap()
}

/// Uses up a client's budget, and returns how much was left.
fn left(registry: &Registry, path: &str) -> usize {
    (0..100).take_while(|_| request(registry, path).filter_state.stop.is_none()).count()
}

#[test]
fn routes_keep_their_budgets_and_permits_when_reordered() {
    let limit = "rate_limit = { rate = '1/h', burst = 5 }";
    let registry = registry("", &[("/a", limit), ("/b", limit), ("/c", "max_requests = 2")]);
    assert_eq!(left(&registry, "/a"), 5);
    let held = request(&registry, "/c");

    let more = "rate_limit = { rate = '1/h', burst = 7 }";
    let routes = [("/c", "max_requests = 1"), ("/new", more), ("/b", limit), ("/a", more)];
    registry.apply(config("", &routes));
    assert_eq!(left(&registry, "/a"), 2, "/a has two more");
    assert_eq!((left(&registry, "/new"), left(&registry, "/b")), (7, 5));
    assert_eq!(request(&registry, "/c").filter_state.rejection(), Some(Reason::RouteFull));
    drop(held);
    assert_eq!(request(&registry, "/c").filter_state.rejection(), None);
}

#[test]
fn all_routes_share_the_listeners_budgets_across_reloads() {
    let limit = "rate_limit = { rate = '1/h', burst = 5 }";
    let registry = registry(limit, &[("/a", "max_requests = 9")]);
    assert_eq!(left(&registry, "/a"), 5);
    let routes = [("/new", "max_requests = 9"), ("/plain", "")];
    registry.apply(config(&format!("{limit}\nsecurity_headers = true"), &routes));
    assert_eq!(["/new", "/plain", "/other"].map(|path| left(&registry, path)), [0; 3]);
}

#[test]
fn routes_without_policies_have_no_chain() {
    let snapshot = registry("", &[("/a", "")]).snapshot();
    let view = &snapshot.listeners["web"];
    assert!(view.routes[0].filters.is_none() && view.filters.is_none() && view.unrouted.is_none());
}

#[test]
fn a_stopped_request_reaches_no_later_filter() {
    let policies = "deny = '192.0.2.0/24'\nforward_auth = { pool = 'app' }";
    let state = request(&registry("", &[("/a", policies)]), "/a").filter_state;
    assert_eq!((state.rejection(), state.is_suspended()), (Some(Reason::AddressDenied), false));
}
