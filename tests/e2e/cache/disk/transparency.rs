//! The same requests in a seeded order without a cache, with the one in memory and with the one on
//! disk. Clients must get the same results.

use std::sync::{Arc, Mutex};

use evenkeel_types::SplitMix64;

use super::files::parse_range;
use super::*;

const STEPS: usize = 150;
const LENGTHS: [usize; 2] = [3_000, 2_500_000];
/// A `changing` file has expired on arrival, so no cache may send a version that the target no longer has.
const KINDS: [&str; 5] = ["fresh", "fresh-weak", "fresh-unframed", "changing", "changing-weak"];
const SELECTORS: [&str; 7] = [
    "",
    "range: bytes=0-9",
    "range: bytes=1000-",
    "range: bytes=-100",
    "if-none-match: \"0\"",
    "if-match: \"0\"",
    "range: bytes=5-2000\r\nif-range: \"1\"",
];
const SIGNED_FIELDS: [&str; 5] =
    ["range", "if-range", "if-match", "if-none-match", "if-modified-since"];

#[derive(Debug, Clone, Copy, Default)]
struct Store {
    version: u64,
    is_withdrawn: bool,
}

fn signature(method: &str, value_of: impl Fn(&str) -> Option<String>) -> String {
    let values = SIGNED_FIELDS.map(|name| value_of(name).unwrap_or_default());
    format!("Signature {method}|{}|", values.join("|"))
}

/// An `unframed` body ends with its connection, early if the request has `x-cut`.
fn respond(store: Store, request: &Head) -> Vec<u8> {
    let (method, path) = (request.word(0), request.word(1));
    let length = files::length(path);
    let Store { version, is_withdrawn } =
        if path.contains("changing") { store } else { Store::default() };
    let tag = format!("{}\"{version}\"", if path.contains("weak") { "W/" } else { "" });

    let expected = signature(method, |name| request.header(name).map(str::to_owned));
    let is_same = request.header("if-range").is_none_or(|value| value == tag);
    let (status, mut range) = match request.header("range") {
        _ if request.header("authorization").is_some_and(|own| own != expected) => (403, 0..0),
        _ if is_withdrawn => (400, 0..0),
        _ if request.header("if-match").is_some_and(|value| value != tag) => (412, 0..0),
        _ if request.header("if-none-match").is_some_and(|own| tag.ends_with(own)) => (304, 0..0),
        Some(range) if is_same => (206, parse_range(range, length)),
        _ => (200, 0..length),
    };

    let mut head = format!("HTTP/1.1 {status} X\r\nconnection: close\r\n");
    if status < 400 {
        let age = if path.contains("changing") { 600 } else { 0 };
        write!(head, "etag: {tag}\r\ncache-control: public, max-age=600\r\nage: {age}\r\n")
            .unwrap();
    }
    if status == 206 {
        write!(head, "content-range: bytes {}-{}/{length}\r\n", range.start, range.end - 1)
            .unwrap();
    }
    if status != 200 || !path.contains("unframed") {
        write!(head, "content-length: {}\r\n", range.len()).unwrap();
    } else if request.header("x-cut").is_some() {
        range.end /= 2;
    }

    let body = content(path, version, if method == "GET" { range } else { 0..0 });
    [head.as_bytes(), b"\r\n", &body].concat()
}

fn run(seed: u64) {
    let store = Arc::new(Mutex::new(Store::default()));
    let shared = Arc::clone(&store);
    let target = ScriptedServer::start(move |connection| {
        let mut reader = connection.into_reader();
        if let Ok(request) = reader.head() {
            let store = *shared.lock().unwrap();
            let _ = reader.stream().write_all(&respond(store, &request));
        }
    });
    let folder = TempDir::new();
    let proxies = [
        start(config(&target, "")),
        start(config(&target, "cache = true")),
        start_loaded(on_disk(&target, folder.path(), 64, "")),
    ];

    let mut random = SplitMix64::new(seed);
    let mut pick = |count: usize| random.below(count as u64) as usize;
    for step in 0..STEPS {
        if pick(10) == 0 {
            proxies.iter().for_each(|proxy| proxy.admin.assert_idle());
            *store.lock().unwrap() = Store { version: pick(2) as u64, is_withdrawn: pick(3) == 0 };
        }

        let method = ["GET", "GET", "GET", "HEAD"][pick(4)];
        let path = format!("/{}/{}", LENGTHS[pick(LENGTHS.len())], KINDS[pick(KINDS.len())]);
        let selector = if method == "GET" { SELECTORS[pick(SELECTORS.len())] } else { "" };
        let value_of = |name: &str| {
            let mut fields = selector.lines().filter_map(|line| line.split_once(": "));
            fields.find(|(own, _)| *own == name).map(|(_, value)| value.to_owned())
        };
        let signed = format!("authorization: {}", signature(method, value_of));
        let fields = [selector, ["", &signed][pick(2)], ["", "", "x-cut: 1"][pick(3)]];
        let fields: Vec<_> = fields.into_iter().filter(|field| !field.is_empty()).collect();

        let [direct, in_memory, from_disk] = proxies.each_ref().map(|proxy| {
            let response = send(proxy, &format!("{method} {path}"), &fields).response(method);
            (response.status, response.header("content-range").map(str::to_owned), response.body)
        });
        for (cache, cached) in [("memory", in_memory), ("disk", from_disk)] {
            let request = format!("seed {seed}, step {step}, {cache}: {method} {path} {fields:?}");
            assert_eq!((cached.0, &cached.1), (direct.0, &direct.1), "{request}");
            // A cache that has the whole body is not affected by a truncated one.
            let is_cut = fields.contains(&"x-cut: 1") && path.contains("unframed");
            let is_whole = || cached.2 == content(&path, 0, 0..files::length(&path));
            assert!(cached.2 == direct.2 || (is_cut && is_whole()), "{request}: the body differs");
        }
    }
}

#[test]
#[ignore = "takes long"]
fn a_cache_changes_no_result() {
    (0..3).for_each(run);
}
