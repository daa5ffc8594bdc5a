//! Tests of parsing, routing and writing the upstream head, from the request's bytes alone.

use evenkeel_http1::HeaderScratch;
use evenkeel_net::{BufferPool, DrainSignal, Stream};
use evenkeel_state::AdmittedConnection;
use evenkeel_types::ClientAddr;

use super::*;
use evenkeel_test_support::memory::{ConnectionTask, ProxyUnderTest, Simulation, run_virtual};

const CONFIG: &str = "
    [listener.front]
    bind = '127.0.0.1:8080'
    protocol = 'http'
    http = { max_body_bytes = 8 }
    [[listener.front.route]]
    when = { host = 'api.example' }
    pool = 'api'
    [[listener.front.route]]
    when = { path = '/static/**' }
    pool = 'files'
    [[listener.front.route]]
    when = { path = '/static/**', method = 'DELETE' }
    respond = { status = 405 }
    [[listener.front.route]]
    when = { path = '/rules/**' }
    pool = 'api'
    headers = { request = { set = { x-a = '{method} {host}{path}{query}', x-b = '{header:x-a}' }, remove = 'cookie' } }
    [pool.api]
    targets = ['10.0.0.2:80']
    [pool.files]
    targets = ['10.0.0.3:80']
";

/// Serves no connections: these tests only parse heads.
struct NoopProxy;

impl ProxyUnderTest for NoopProxy {
    fn filter_compiler(&self) -> evenkeel_state::FilterCompiler {
        crate::compile_filters
    }

    fn serve(&self, _: AdmittedConnection, _: Stream, _: DrainSignal) -> ConnectionTask {
        Box::pin(async {})
    }
}

fn read(request: &str) -> Result<Request, Reason> {
    run_virtual(async {
        let world = Simulation::new(CONFIG, |_| Box::new(NoopProxy));
        let view = world.front();
        let buffers = BufferPool::default();
        let client = ClientAddr::Ip(([192, 0, 2, 7], 5000).into());
        let parse_ctx = ParseContext {
            worker: &world.worker,
            view: &view,
            client,
            tls: None,
            buffers: &buffers,
            worker_state: &crate::type_map::WorkerState::default(),
            is_stream: false,
            is_http3: false,
            is_dry_run: false,
            is_internal: false,
            hand_over: None,
            log_fields: None,
            reread: crate::message::request_context::Reread::default(),
        };
        let mut buffer = buffers.buffer();
        buffer.replace(0, request.as_bytes());
        let parsed =
            parse_ctx.read(&mut buffer, &mut ParseProgress::new(), &mut HeaderScratch::new())?;
        Ok(parsed.expect("a whole head"))
    })
}

#[test]
fn matches_the_most_specific_route_or_rejects_with_a_reason() {
    for (line_and_fields, expected) in [
        ("GET / HTTP/1.1\r\nhost: api.example", RouteMatch::Route(0)),
        ("GET /static/a HTTP/1.1\r\nhost: api.example:80", RouteMatch::Route(0)),
        ("GET /static/a HTTP/1.1\r\nhost: b.example", RouteMatch::Route(1)),
        ("GET /x/../static/a HTTP/1.1\r\nhost: b.example", RouteMatch::Route(1)),
        ("DELETE /static/a HTTP/1.1\r\nhost: b.example", RouteMatch::Route(2)),
        ("GET /else HTTP/1.1\r\nhost: b.example", RouteMatch::Reject(Reason::NoRoute)),
        ("OPTIONS * HTTP/1.1\r\nhost: api.example\r\nmax-forwards: 0", RouteMatch::Options),
        ("OPTIONS / HTTP/1.1\r\nhost: api.example\r\nmax-forwards: 1", RouteMatch::Route(0)),
        ("POST / HTTP/1.1\r\nhost: api.example\r\ncontent-length: 8", RouteMatch::Route(0)),
    ] {
        let parsed = read(&format!("{line_and_fields}\r\n\r\n")).unwrap();
        assert_eq!(parsed.route_match, expected, "{line_and_fields}");
    }
}

#[test]
fn forwards_all_but_hop_by_hop_headers() {
    for (input, expected) in [
        (
            "GET /a?b HTTP/1.1\r\nhost: api.example\r\nconnection: close, x-hop\r\nx-hop: 1\r\nx-kept: 2\r\n\r\n",
            "GET /a?b HTTP/1.1\r\nhost: api.example\r\nx-kept: 2\r\n[forwarded]\r\n",
        ),
        (
            "GET /%7ea/./b?c=/../d HTTP/1.1\r\nhost: api.example\r\n\r\n",
            "GET /%7ea/./b?c=/../d HTTP/1.1\r\nhost: api.example\r\n[forwarded]\r\n",
        ),
        (
            "GET http://api.example/a HTTP/1.1\r\nhost: api.example\r\nx-forwarded-for: 10.1.1.1\r\n\r\n",
            "GET /a HTTP/1.1\r\nhost: api.example\r\n[forwarded]\r\n",
        ),
        (
            "GET http://api.example?a=b HTTP/1.1\r\nhost: api.example\r\n\r\n",
            "GET /?a=b HTTP/1.1\r\nhost: api.example\r\n[forwarded]\r\n",
        ),
        (
            "POST / HTTP/1.1\r\nhost: api.example\r\ncontent-length: 4\r\n\r\nbody",
            "POST / HTTP/1.1\r\nhost: api.example\r\ncontent-length: 4\r\n[forwarded]\r\nbody",
        ),
        (
            "POST / HTTP/1.1\r\nhost: api.example\r\ntransfer-encoding: chunked\r\n\r\n",
            "POST / HTTP/1.1\r\nhost: api.example\r\n[forwarded]transfer-encoding: chunked\r\n\r\n",
        ),
        (
            "GET / HTTP/1.1\r\nhost: api.example\r\nconnection: upgrade\r\nupgrade: websocket\r\n\r\n",
            "GET / HTTP/1.1\r\nhost: api.example\r\n[forwarded]connection: upgrade\r\nupgrade: websocket\r\n\r\n",
        ),
        (
            "OPTIONS / HTTP/1.1\r\nhost: api.example\r\nmax-forwards: 3\r\n\r\n",
            "OPTIONS / HTTP/1.1\r\nhost: api.example\r\nmax-forwards: 2\r\n[forwarded]\r\n",
        ),
    ] {
        let request = read(input).unwrap();
        let body = request.body.as_deref().map(|body| str::from_utf8(body).unwrap());
        let sent = format!("{}{}", *request.outgoing, body.unwrap_or_default());
        let (before, rest) = sent.split_once("X-Forwarded-For: ").unwrap();
        let (forwarded, after) =
            rest.split_once("Forwarded: for=192.0.2.7;host=api.example;proto=http;by=_ek").unwrap();
        assert_eq!(
            forwarded,
            "192.0.2.7\r\nX-Forwarded-Proto: http\r\nX-Forwarded-Host: api.example\r\n"
        );
        let (_mark, after) = after.split_once("\r\n").unwrap();
        assert_eq!(format!("{before}[forwarded]{after}"), expected, "{input:?}");
    }
}

#[test]
fn missing_host_defaults_to_the_pool_name() {
    let sent = read("GET /static/a HTTP/1.0\r\n\r\n").unwrap().outgoing.as_bytes().to_vec();
    assert!(sent.starts_with(b"GET /static/a HTTP/1.1\r\nhost: files\r\n"));
}

#[test]
fn route_rules_edit_the_request_and_variables_use_the_original() {
    let input = "GET /rules/./a?b HTTP/1.1\r\nhost: b.example:80\r\nX-A: 1\r\ncookie: c\r\nx-kept: 2\r\n\r\n";
    let sent = read(input).unwrap().outgoing.to_string();
    let begin = "GET /rules/./a?b HTTP/1.1\r\nhost: b.example:80\r\nx-kept: 2\r\n";
    let end = "x-a: GET b.example/rules/a?b\r\nx-b: 1\r\n\r\n";
    assert!(sent.starts_with(begin) && sent.ends_with(end), "{sent}");
}

#[test]
fn route_rejects_an_oversized_body() {
    for (length, rejected) in [(8, None), (9, Some(Reason::BodyTooLarge))] {
        let parsed = read(&format!(
            "POST / HTTP/1.1\r\nhost: api.example\r\ncontent-length: {length}\r\n\r\n"
        ))
        .unwrap();
        assert_eq!(
            (parsed.route_match, parsed.filter_state.rejection()),
            (RouteMatch::Route(0), rejected)
        );
    }
}
