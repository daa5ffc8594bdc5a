//! How many bytes pass before another task runs, between a client and a target that are always ready.

use std::cell::Cell;
use std::future::poll_fn;
use std::rc::Rc;

use evenkeel_config::{EmptySource, Files, ServedFolder, Source, load};
use evenkeel_http::HttpProxy;
use evenkeel_net::{BufferPool, Drain, rt};
use evenkeel_test_harness::http_proxy::{
    GET, OK_RESPONSE, ONE_TARGET, chunked, config, pattern, world,
};
use evenkeel_test_support::memory::{ReadyPeer, most_per_turn, run_virtual};

const KIB: usize = 1024;
const BODY_BYTES: usize = 4096 * KIB;
/// The budget, and the step with which a loop may exceed it.
const MAX_PLAIN_BYTES: usize = 512 * KIB;

/// Lets a configuration serve files.
struct AnyFolder;

impl Source for AnyFolder {
    fn include(&self, pattern: &str) -> Result<Files<'_>, String> {
        EmptySource.include(pattern)
    }

    fn env(&self, _: &str) -> Option<String> {
        None
    }

    fn secret_file(&self, path: &str) -> Result<String, String> {
        EmptySource.secret_file(path)
    }

    fn served_folder(&self, path: &str) -> Result<ServedFolder, String> {
        Ok(ServedFolder { path: path.into(), problem: None })
    }
}

/// Serves the client through a route with these keys until `moved` reaches `total`. Returns the most by which
/// it has grown between two turns of another task.
fn longest_turn(
    keys: &str,
    [client, target]: [&ReadyPeer; 2],
    total: usize,
    moved: impl Fn() -> usize,
) -> usize {
    measure(keys, [client, target], total, moved).0
}

/// Returns the result of [`longest_turn`], and the most that the peers have sent and received in one
/// turn of the proxy's task.
fn measure(
    keys: &str,
    [client, target]: [&ReadyPeer; 2],
    total: usize,
    moved: impl Fn() -> usize,
) -> (usize, usize) {
    run_virtual(async {
        let world = world(ONE_TARGET);
        let text =
            config(&format!("{ONE_TARGET}\n[[listener.front.route]]\nwhen.path = '/**'\n{keys}"));
        world.registry.apply(load(&text, "test", &AnyFolder).unwrap());

        let proxy = HttpProxy::new(BufferPool::default(), target.clone());
        let drain = Drain::default();
        let (_, admitted, _) = world.admit();
        let mut serving = Box::pin(proxy.serve(admitted, client.stream(), drain.signal()));

        let peers = [client.clone(), target.clone()];
        let traffic = move || peers.iter().map(|peer| peer.sent() + peer.received()).sum::<usize>();
        let own_turn = Rc::new(Cell::new(0));
        let recorded = Rc::clone(&own_turn);
        rt::spawn_local(poll_fn(move |cx| {
            let before = traffic();
            let polled = serving.as_mut().poll(cx);
            recorded.set(recorded.get().max(traffic() - before));
            polled
        }));

        (most_per_turn(total, moved).await, own_turn.get())
    })
}

fn large_response() -> ReadyPeer {
    let fields = "content-type: text/plain\r\ncache-control: max-age=60";
    let head = format!("HTTP/1.1 200 OK\r\n{fields}\r\ncontent-length: {BODY_BYTES}\r\n\r\n");
    ReadyPeer::new(head, &vec![b'a'; BODY_BYTES], 1)
}

#[test]
fn a_download_yields_directly_through_a_buffer_and_into_the_cache() {
    for keys in ["", "buffer = true", "cache.max_bytes = 8_000_000"] {
        let (client, target) = (ReadyPeer::new(GET, &[], 0), large_response());
        let longest =
            longest_turn(&format!("pool = 'app'\n{keys}"), [&client, &target], BODY_BYTES, || {
                target.sent()
            });
        assert!(longest <= MAX_PLAIN_BYTES, "{keys}: {longest}");
    }
}

#[test]
fn a_cache_hit_yields() {
    let (client, target) = (ReadyPeer::new(GET.repeat(2), &[], 0), large_response());
    let keys = "pool = 'app'\ncache.max_bytes = 8_000_000";

    // The end of one response and the beginning of the next may share a turn.
    let longest = longest_turn(keys, [&client, &target], 2 * BODY_BYTES, || client.received());
    assert!(longest <= 2 * MAX_PLAIN_BYTES, "{longest}");
}

#[test]
fn an_upload_yields() {
    let body = pattern(BODY_BYTES);
    for (field, body) in [
        (format!("content-length: {BODY_BYTES}"), body.clone()),
        ("transfer-encoding: chunked".to_owned(), chunked(&body, &[1000])),
    ] {
        let client =
            ReadyPeer::new(format!("PUT / HTTP/1.1\r\nhost: a\r\n{field}\r\n\r\n"), &body, 0);
        let target = ReadyPeer::new(OK_RESPONSE, &[], BODY_BYTES);
        let moved = || client.sent() + target.received();
        let longest = longest_turn("pool = 'app'", [&client, &target], 2 * BODY_BYTES, moved);
        assert!(longest <= MAX_PLAIN_BYTES, "{field}: {longest}");
    }
}

/// A disk thread may wake the task again before the runtime has turned to others, so the test measures
/// the task's own turns.
#[test]
fn a_buffered_upload_ends_its_turns() {
    let head = format!("PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: {BODY_BYTES}\r\n\r\n");
    let client = ReadyPeer::new(head, &pattern(BODY_BYTES), 0);
    let target = ReadyPeer::new(OK_RESPONSE, &[], BODY_BYTES);

    let keys = "pool = 'app'\nbuffer = true";
    let (_, longest) = measure(keys, [&client, &target], BODY_BYTES, || target.received());
    assert!((1..=MAX_PLAIN_BYTES).contains(&longest), "{longest}");
}

#[test]
fn compression_yields_even_if_it_has_no_output() {
    for coding in ["gzip", "br", "zstd"] {
        let request = format!("GET / HTTP/1.1\r\nhost: a\r\naccept-encoding: {coding}\r\n\r\n");
        let (client, target) = (ReadyPeer::new(request, &[], 0), large_response());
        let longest =
            longest_turn("pool = 'app'\ncompress = true", [&client, &target], 512 * KIB, || {
                target.sent()
            });
        assert!(longest <= 64 * KIB, "{coding}: {longest}");
    }
}

#[test]
fn a_relay_yields_and_serves_both_directions() {
    let fields = "connection: upgrade\r\nupgrade: other\r\n\r\n";
    let body = pattern(BODY_BYTES);
    let client = ReadyPeer::new(format!("GET / HTTP/1.1\r\nhost: a\r\n{fields}"), &body, 0);
    let target = ReadyPeer::new(format!("HTTP/1.1 101 Switching Protocols\r\n{fields}"), &body, 1);

    let moved = || client.received() + target.received();
    let longest = longest_turn("pool = 'app'", [&client, &target], BODY_BYTES, moved);
    assert!(longest <= MAX_PLAIN_BYTES, "{longest}");
    assert!(client.received().min(target.received()) >= BODY_BYTES / 3);
}

#[test]
fn pipelined_requests_yield() {
    let (client, target) = (ReadyPeer::new(GET.repeat(900), &[], 0), ReadyPeer::default());
    let keys = format!("respond = {{ status = 200, body = '{}' }}", "a".repeat(KIB));

    let longest = longest_turn(&keys, [&client, &target], 900 * KIB, || client.received());
    assert!(longest <= 64 * KIB, "{longest}");
}

/// The preface, the largest windows, and `GET http://a/`.
const HTTP2_REQUEST: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\
    \0\0\x06\x04\0\0\0\0\0\0\x04\x7f\0\0\0\
    \0\0\x04\x08\0\0\0\0\0\x7f\0\0\0\
    \0\0\x06\x01\x05\0\0\0\x01\x82\x86\x84\x01\x01a";

#[test]
fn a_download_over_http2_yields() {
    let (client, target) = (ReadyPeer::new(HTTP2_REQUEST, &[], 0), large_response());
    let keys = "pool = 'app'\n[listener.front.http]\nh2c = true";

    let longest = longest_turn(keys, [&client, &target], BODY_BYTES, || client.received());
    assert!(longest <= MAX_PLAIN_BYTES, "{longest}");
}

#[test]
fn a_static_file_yields() {
    let folder = format!("{}/turns-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::create_dir_all(&folder).unwrap();
    std::fs::write(format!("{folder}/index.html"), pattern(BODY_BYTES)).unwrap();
    let keys = format!("files.root = '{folder}'\n[listener.front.http]\nh2c = true");

    for client in [ReadyPeer::new(GET, &[], 0), ReadyPeer::new(HTTP2_REQUEST, &[], 0)] {
        let peers = [&client, &ReadyPeer::default()];
        let longest = longest_turn(&keys, peers, BODY_BYTES, || client.received());
        assert!(longest <= MAX_PLAIN_BYTES, "{longest}");
    }
    std::fs::remove_dir_all(folder).unwrap();
}
