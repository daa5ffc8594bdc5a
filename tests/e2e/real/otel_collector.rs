//! Traces and metrics, as an OpenTelemetry collector reads them: with the messages of the
//! OpenTelemetry project.

use std::io::Write;
use std::sync::atomic::{AtomicU16, Ordering::SeqCst};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use evenkeel_testkit::{
    Client, Config, Head, Origin, ScriptedServer, WAIT_TIMEOUT, get, need, wait_until,
};
use opentelemetry_proto::tonic::collector::metrics::v1::ExportMetricsServiceRequest;
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::common::v1::KeyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::metrics::v1::{Metric, metric::Data, number_data_point};
use opentelemetry_proto::tonic::trace::v1::Span;
use prost::Message as _;

use crate::pair::helpers::upgrade;
use crate::real::helpers::run_ok;
use crate::support::{launch, start};

/// The requests that a collector has received.
type ReceivedRequests = Arc<Mutex<Vec<(Head, Vec<u8>)>>>;

/// A collector, and what it has received.
struct Collector {
    server: ScriptedServer,
    received: ReceivedRequests,
    /// The status of its responses.
    status: Arc<AtomicU16>,
}

impl Collector {
    fn start() -> Self {
        let received = Arc::default();
        let status = Arc::new(AtomicU16::new(200));
        let (book, response): (ReceivedRequests, _) = (Arc::clone(&received), Arc::clone(&status));
        let server = ScriptedServer::start(move |call| {
            let mut wire = call.into_reader();
            while let Ok(head) = wire.head() {
                let mut body = Vec::new();
                wire.body(head.request_framing().unwrap(), &mut |piece| {
                    body.extend_from_slice(piece);
                })
                .unwrap();
                let status = response.load(SeqCst);
                if status == 200 {
                    book.lock().unwrap().push((head, body));
                }
                let response = format!("HTTP/1.1 {status} Some\r\nContent-Length: 0\r\n\r\n");
                wire.stream().write_all(response.as_bytes()).unwrap();
            }
        });
        Self { server, received, status }
    }

    fn of<M>(&self, path: &str, read: impl Fn(&[u8]) -> M) -> Vec<M> {
        let received = self.received.lock().unwrap();
        let fitting = received.iter().filter(|(head, _)| head.word(1) == path);
        let check = |head: &Head| {
            assert_eq!(head.header("content-type"), Some("application/x-protobuf"));
            assert_eq!(head.header("api-key"), Some("1234"));
        };
        fitting.inspect(|(head, _)| check(head)).map(|(_, body)| read(body)).collect()
    }

    fn spans(&self) -> Vec<Span> {
        let requests =
            self.of("/otel/v1/traces", |body| ExportTraceServiceRequest::decode(body).unwrap());
        let scopes =
            requests.into_iter().flat_map(|request| request.resource_spans).flat_map(|of| {
                assert_eq!(text(&of.resource.as_ref().unwrap().attributes, "service.name"), "edge");
                of.scope_spans
            });
        scopes.flat_map(|scope| scope.spans).collect()
    }

    fn metrics(&self) -> Vec<Metric> {
        let requests =
            self.of("/otel/v1/metrics", |body| ExportMetricsServiceRequest::decode(body).unwrap());
        let scopes = requests.into_iter().flat_map(|request| request.resource_metrics);
        scopes.flat_map(|of| of.scope_metrics).flat_map(|scope| scope.metrics).collect()
    }

    /// The settings of a table that sends to it.
    fn settings(&self) -> String {
        format!(
            "otlp = 'http://{}/otel'\nservice = 'edge'\nheaders = {{ env = 'COLLECTOR' }}",
            self.server
        )
    }
}

fn value(attributes: &[KeyValue], key: &str) -> Option<Value> {
    attributes.iter().find(|one| one.key == key)?.value.clone()?.value
}

fn text(attributes: &[KeyValue], key: &str) -> String {
    match value(attributes, key) {
        Some(Value::StringValue(text)) => text,
        other => panic!("{key} is {other:?}"),
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

#[test]
fn a_request_is_a_span_between_those_of_its_client_and_its_target() {
    let origin = Origin::start("a");
    let collector = Collector::start();
    let tracing = format!("[tracing]\nsample = '100%'\n{}", collector.settings());
    let config =
        Config::http().target(&origin).route("path = '/shop/**'", "pool = 'app'").access_log();
    let proxy = launch(config.append(tracing)).env("COLLECTOR", "api-key=1234").start();
    let mut client = Client::connect(proxy.web());
    let mut send = |lines: &str| {
        client.send(format!("GET /shop/cart?secret=1 HTTP/1.1\r\nhost: a.test\r\n{lines}\r\n"));
        assert_eq!(client.response("GET").status, 200);
        let request = origin.journal().last().unwrap();
        let parent = request.header("traceparent").unwrap().to_owned();
        (parent, request.header("tracestate").map(str::to_owned))
    };

    // Part of a trace that its client has begun.
    let (parent, state) =
        send(&format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-01\r\ntracestate: a=1\r\n"));
    assert_eq!(state.as_deref(), Some("a=1"));
    wait_until("its span", WAIT_TIMEOUT, || collector.spans().len() == 1);
    let span = &collector.spans()[0];
    assert_eq!(parent, format!("00-{TRACE}-{}-01", hex(&span.span_id)));
    assert_eq!(
        (hex(&span.trace_id), hex(&span.parent_span_id)),
        (TRACE.into(), "00f067aa0ba902b7".into())
    );
    assert_eq!((span.name.as_str(), span.kind), ("GET /shop/**", 2));
    assert!(span.start_time_unix_nano < span.end_time_unix_nano, "{span:?}");
    for (key, expected) in [
        ("url.path", "/shop/cart"),
        ("server.address", "a.test"),
        ("evenkeel.target", &origin.to_string()),
    ] {
        assert_eq!(text(&span.attributes, key), expected, "{key}");
    }
    assert_eq!(value(&span.attributes, "http.response.status_code"), Some(Value::IntValue(200)));

    // The client has decided that this trace is not sampled.
    let silent = format!("00-{TRACE}-00f067aa0ba902b7-00");
    assert_eq!(send(&format!("traceparent: {silent}\r\n")).0, silent);
    // A malformed one is replaced, with all that came with it.
    let (begun, state) = send("traceparent: 00-1-2-3\r\ntracestate: a=1\r\n");
    assert!(
        state.is_none() && begun.len() == 55 && begun.ends_with("-01") && !begun.contains(TRACE),
        "{begun}"
    );
    wait_until("the third span", WAIT_TIMEOUT, || collector.spans().len() == 2);
    let span = &collector.spans()[1];
    assert_eq!(begun, format!("00-{}-{}-01", hex(&span.trace_id), hex(&span.span_id)));
    assert!(span.parent_span_id.is_empty(), "{span:?}");

    wait_until("three lines", WAIT_TIMEOUT, || proxy.access_log().len() == 3);
    let logged: Vec<_> = proxy.access_log().iter().map(|line| line["trace_id"].clone()).collect();
    assert_eq!(logged, [TRACE, TRACE, &begun[3..35]]);
    let exported = || proxy.admin.metric("evenkeel_spans_exported_total", &[]) as u64;
    wait_until("both spans to be counted", WAIT_TIMEOUT, || exported() == 2);
}

#[test]
#[ignore = "needs curl"]
fn requests_over_http2_are_traced_alike() {
    need!("curl");
    let origin = Origin::start("a");
    let collector = Collector::start();
    let tracing = format!("[tracing]\nsample = '0%'\n{}", collector.settings());
    let config = Config::http().target(&origin).listener("http.h2c = true").append(tracing);
    let proxy = launch(config).env("COLLECTOR", "api-key=1234").start();
    let url = format!("http://{}/a", proxy.web());
    let parent = format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-01");
    run_ok("curl", &["-sS", "--http2-prior-knowledge", &url]);
    assert!(origin.journal().last().unwrap().header("traceparent").unwrap().ends_with("-00"));
    run_ok("curl", &["-sS", "--http2-prior-knowledge", "-H", &parent, &url]);
    // What is left is sent before the process ends.
    proxy.signal(evenkeel_testkit::signal::SIGTERM);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(0), "{}", proxy.stderr());
    let [span] = &collector.spans()[..] else { panic!("{:?}", collector.spans()) };
    assert_eq!(
        (hex(&span.trace_id), text(&span.attributes, "network.protocol.version")),
        (TRACE.into(), "2".into())
    );
    assert!(text(&span.attributes, "user_agent.original").starts_with("curl/"), "{span:?}");
}

#[test]
fn exported_metrics_match_the_prometheus_page() {
    let origin = Origin::start("a");
    let collector = Collector::start();
    let metrics = format!(
        "[admin]\nbind = 'unix:{{dir}}/admin.sock'\n[metrics]\ninterval = '1s'\n{}",
        collector.settings()
    );
    let proxy = launch(Config::http().target(&origin).append(metrics))
        .env("COLLECTOR", "api-key=1234")
        .start();
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    let has = |name: &str, value: &str| {
        let all = collector.metrics();
        all.iter().any(|metric| metric.name == name && format!("{:?}", metric.data).contains(value))
    };
    wait_until("the request to be counted", WAIT_TIMEOUT, || {
        has("evenkeel_listener_requests_total", "AsInt(1)")
    });
    wait_until("its latency", WAIT_TIMEOUT, || has("evenkeel_target_latency_seconds", "count: 1,"));
}

#[test]
fn collector_rejection_is_logged_once_and_only_drops_spans() {
    let origin = Origin::start("a");
    let collector = Collector::start();
    collector.status.store(400, SeqCst);
    let tracing = format!("[tracing]\nsample = '100%'\notlp = 'http://{}/otel'", collector.server);
    let proxy = start(Config::http().target(&origin).append(tracing));
    let dropped = || proxy.admin.metric("evenkeel_spans_dropped_total", &[]) as u64;
    for expected in 1..3 {
        let mut client = Client::connect(proxy.web());
        client.send(get("/"));
        assert_eq!(client.response("GET").status, 200);
        wait_until("its span to be dropped", WAIT_TIMEOUT, || dropped() == expected);
    }
    let logged = |what: &str| proxy.stderr().matches(what).count();
    assert!(
        proxy
            .wait_stderr("cannot export the traces: it responded with status 400", WAIT_TIMEOUT)
            .is_some()
    );
    collector.status.store(200, SeqCst);
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    assert!(
        proxy.wait_stderr("works again (collector-recovered)", WAIT_TIMEOUT).is_some(),
        "{}",
        proxy.stderr()
    );
    assert_eq!((logged("collector-failed"), dropped()), (1, 2), "{}", proxy.stderr());
}

#[test]
fn rejection_by_a_second_collector_is_logged_too() {
    let origin = Origin::start("a");
    let collectors = [Collector::start(), Collector::start()];
    let proxy = start(Config::http().target(&origin));
    for (collector, status) in collectors.iter().zip([400, 401]) {
        collector.status.store(status, SeqCst);
        let tracing =
            format!("[tracing]\nsample = '100%'\notlp = 'http://{}/otel'", collector.server);
        proxy.reload(Config::http().target(&origin).append(tracing));
        assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
        let logged = format!("cannot export the traces: it responded with status {status}");
        assert!(proxy.wait_stderr(&logged, WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
    }
}

#[test]
fn spans_follow_the_http_conventions() {
    let origin = Origin::start("a");
    let collector = Collector::start();
    let tracing = format!("[tracing]\nsample = '100%'\n{}", collector.settings());
    let config = Config::http().target(&origin).route("path = '/bad'", "respond.status = 503");
    let proxy = launch(config.append(tracing))
        .env("COLLECTOR", "api-key=1234,authorization=Basic%20a+b%2C==,x-share=5%,")
        .start();
    let parent = format!("traceparent: 00-{TRACE}-00f067aa0ba902b7-01\r\ntracestate: a=1");
    let mut client = Client::connect(proxy.web());
    client.send(format!("PURGE /bad?key=secret HTTP/1.1\r\nhost: [::1]:81\r\n{parent}\r\n\r\n"));
    assert_eq!(client.response("GET").status, 503);
    assert_eq!(client.get("/").status, 200);
    wait_until("both spans", WAIT_TIMEOUT, || collector.spans().len() == 2);
    let [failed, served] = &collector.spans()[..] else { panic!("two spans") };
    for (key, expected) in [
        ("url.scheme", "http"),
        ("url.query", "key=REDACTED"),
        ("error.type", "503"),
        ("http.request.method", "_OTHER"),
        ("http.request.method_original", "PURGE"),
        ("server.address", "::1"),
        ("client.address", "127.0.0.1"),
        ("network.peer.address", "127.0.0.1"),
    ] {
        assert_eq!(text(&failed.attributes, key), expected, "{key}");
    }
    assert_eq!(value(&failed.attributes, "server.port"), Some(Value::IntValue(81)));
    assert_eq!((&*failed.name, &*failed.trace_state, failed.flags), ("HTTP /bad", "a=1", 0x301));
    assert_eq!((value(&served.attributes, "error.type"), &served.status), (None, &None));
    let head = &collector.received.lock().unwrap()[0].0;
    assert_eq!(
        (head.header("authorization"), head.header("x-share")),
        (Some("Basic a+b,=="), Some("5%"))
    );
}

#[test]
fn export_honours_retry_after_and_partial_success() {
    let arrivals = Arc::new(Mutex::new(Vec::new()));
    let book = Arc::clone(&arrivals);
    let collector = ScriptedServer::start(move |call| {
        let mut wire = call.into_reader();
        let head = wire.head().unwrap();
        wire.body(head.request_framing().unwrap(), &mut |_| {}).unwrap();
        let mut book = book.lock().unwrap();
        book.push((Instant::now(), head.word(1).to_owned()));
        let response = match book.len() {
            1 => "HTTP/1.1 429 Wait\r\nRetry-After: 3\r\nContent-Length: 0\r\n\r\n",
            _ => "HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n\x0a\x07\x08\x01\x12\x03old",
        };
        wire.stream().write_all(response.as_bytes()).unwrap();
    });
    let origin = Origin::start("a");
    let tracing = format!("[tracing]\nsample = '100%'\notlp = 'http://{collector}/v1/traces'");
    let proxy = start(Config::http().target(&origin).append(tracing));
    assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    let dropped = || proxy.admin.metric("evenkeel_spans_dropped_total", &[]);
    wait_until("the rejected span", 2 * WAIT_TIMEOUT, || dropped() == 1.0);
    let [(first, path), (second, _)] = &arrivals.lock().unwrap().clone()[..] else { panic!("two") };
    assert!(*second - *first >= Duration::from_secs(3));
    assert_eq!(path, "/v1/traces");
}

#[test]
fn counts_keep_their_start_time_and_instance_in_an_upgrade() {
    let origin = Origin::start("a");
    let collector = Collector::start();
    let metrics = format!("[metrics]\ninterval = '1s'\n{}", collector.settings());
    let proxy = launch(Config::http().target(&origin).append(metrics))
        .env("COLLECTOR", "api-key=1234")
        .env("OTEL_RESOURCE_ATTRIBUTES", "team=a%20b")
        .start();
    let web = proxy.web();
    let start_at = |count| {
        let all = collector.metrics().into_iter();
        let mut requests = all.filter(|metric| metric.name == "evenkeel_listener_requests_total");
        requests.find_map(|metric| {
            let Some(Data::Sum(sum)) = metric.data else { return None };
            let point = &sum.data_points[0];
            (point.value == Some(number_data_point::Value::AsInt(count)))
                .then_some(point.start_time_unix_nano)
        })
    };
    assert_eq!(Client::connect(web).get("/").status, 200);
    wait_until("the first count", WAIT_TIMEOUT, || start_at(1).is_some());
    let _new = upgrade(&proxy);
    proxy.wait_exit(2 * WAIT_TIMEOUT);
    assert_eq!(Client::connect(web).get("/").status, 200);
    wait_until("the second count", WAIT_TIMEOUT, || start_at(2).is_some());
    assert_eq!(start_at(2), start_at(1));
    let resources = collector.of("/otel/v1/metrics", |body| {
        ExportMetricsServiceRequest::decode(body)
            .unwrap()
            .resource_metrics
            .remove(0)
            .resource
            .unwrap()
    });
    assert!(resources.iter().all(|resource| *resource == resources[0]), "{resources:?}");
    assert_eq!(text(&resources[0].attributes, "team"), "a b");
}
