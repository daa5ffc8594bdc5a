//! Every rule for responses, over every origin of a response.
//!
//! A new key of routes or of `headers.response` must be added to [`RULES`] or to [`OTHER_KEYS`], and a
//! new origin needs a column in [`SOURCES`].

use std::collections::BTreeSet;
use std::io::Write as _;

use evenkeel_testkit::{
    Client, Config, Evenkeel, Origin, Response, ScriptedServer, TempDir, WAIT_TIMEOUT, signal,
    wait_until,
};
use evenkeel_tests::common::process::{run_in, start};

/// One byte more than a block of the cache on disk.
const LARGE_BYTES: usize = (1 << 20) + 1;
const SMALL_BYTES: usize = 2000;

/// One way in which a client gets a response.
struct Source {
    name: &'static str,
    /// The variant of `Origin` in `evenkeel-http`. A miss is sent from the store while that fills.
    origin: &'static str,
    path: &'static str,
    fields: &'static str,
    /// The beginning of its `Cache-Status` after the name, or empty.
    cache: &'static str,
}

const fn source(
    name: &'static str,
    origin: &'static str,
    path: &'static str,
    cache: &'static str,
) -> Source {
    Source { name, origin, path, fields: "", cache }
}

/// In the order of their requests. The balancer is restarted before `disk hit`.
const SOURCES: [Source; 9] = [
    source("target", "Target", "/unstored", "fwd"),
    source("miss", "Store", "/small", "fwd"),
    source("memory hit", "Store", "/small", "hit"),
    source("new block", "Store", "/large", "fwd"),
    source("disk hit", "Store", "/small", "hit"),
    source("stored block", "Store", "/large", "hit"),
    source("file", "File", "/file.txt", ""),
    source("next route", "Target", "/next/unstored", ""),
    Source { fields: "x-forwarded-for: 192.0.2.1\r\n", ..source("challenge", "Evenkeel", "/", "") },
];

struct Rule {
    /// The key of a route, or of its `headers.response`.
    key: &'static str,
    value: &'static str,
    has_applied: fn(&Response) -> bool,
    /// For each of [`SOURCES`], `x` if the rule applies.
    cells: &'static str,
}

const ALL: &str = "xxxxxxxxx";
const OF_TARGETS: &str = "xxxxxx.x.";
const ALL_BUT_CHALLENGES: &str = "xxxxxxxx.";

const RULES: &[Rule] = &[
    Rule {
        key: "set",
        value: "headers.response.set.x-mark = 'a'",
        has_applied: is_marked,
        cells: ALL,
    },
    Rule {
        key: "add",
        value: "headers.response.add.x-mark = 'a'",
        has_applied: is_marked,
        cells: ALL,
    },
    Rule {
        key: "remove",
        value: "headers.response.remove = 'content-type'",
        has_applied: |response| response.header("content-type").is_none(),
        cells: ALL,
    },
    Rule {
        key: "replace",
        value: "headers.response.replace = [{ name = 'content-type', match = '^text', to = 'x' }]",
        has_applied: |response| has(response, "content-type", "x/"),
        cells: OF_TARGETS,
    },
    Rule {
        key: "by_status",
        value: "headers.response.by_status = [{ status = '200-599', from_target = true, set.x-mark = 'a' }]",
        has_applied: is_marked,
        cells: OF_TARGETS,
    },
    Rule {
        key: "by_status",
        value: "headers.response.by_status = [{ status = '200-599', from_target = false, set.x-mark = 'a' }]",
        has_applied: is_marked,
        cells: "......x.x",
    },
    Rule {
        key: "rewrite_response",
        value: "rewrite.host = 'app.internal'\nrewrite_response = true",
        has_applied: |response| has(response, "content-location", "http://rule"),
        cells: OF_TARGETS,
    },
    Rule {
        key: "cors",
        value: "cors.origins = 'https://a.test'",
        has_applied: |response| has(response, "access-control-allow-origin", "https://a.test"),
        cells: ALL,
    },
    Rule {
        key: "security_headers",
        value: "security_headers = true",
        has_applied: |response| response.header("referrer-policy").is_some(),
        cells: ALL,
    },
    Rule {
        key: "compress",
        value: "compress.level = 'fastest'",
        has_applied: |response| has(response, "content-encoding", "gzip"),
        cells: ALL_BUT_CHALLENGES,
    },
    Rule {
        key: "errors",
        value: "errors.pages.404 = '{dir}/page.html'\nerrors.replace = true\n\
                headers.request.set.x-status = '404'",
        has_applied: |response| response.body == b"our page",
        cells: OF_TARGETS,
    },
    Rule { key: "scripts", value: "scripts = 'mark'", has_applied: is_marked, cells: ALL },
    Rule {
        key: "forward_auth",
        value: "forward_auth.pool = 'auth'",
        has_applied: |response| has(response, "cache-control", "private"),
        cells: ALL_BUT_CHALLENGES,
    },
    // Only the page with the puzzle loses the site's policy, whatever other fields a response has.
    Rule {
        key: "challenge",
        value: "headers.response.set.content-security-policy = 'sandbox'\n\
                headers.response.add.set-cookie = 'a=1'\n\
                headers.response.remove = 'x-evenkeel-reason'",
        has_applied: |response| response.header("content-security-policy").is_none(),
        cells: "........x",
    },
];

/// The keys that are no rule of their own for responses. `login` marks responses with the filter that
/// the row of `forward_auth` covers, and `filters` run as `scripts` do, but need an embedding program.
const OTHER_KEYS: &str = "accel_redirect allow ban_on bandwidth basic_auth buffer cache deny endpoint external fastcgi \
    files filters firewall headers internal issuer jwt login maintenance max_body_bytes max_requests mirror name \
    next_route order php pool rank rate_limit redirect respond rewrite serve_guarded site skip_guards snippets \
    split split_by subset timeouts when";

#[test]
fn every_rule_treats_every_origin_as_its_cell_says() {
    let (target, auth, dir) = (target(), Origin::start("auth"), TempDir::new());
    let config = config(&target, &auth, &dir);

    let mut proxy = start_loaded(&config);
    let mut wrong = Vec::new();
    for (column, source) in SOURCES.iter().enumerate() {
        if source.name == "disk hit" {
            stop_when_stored(&proxy);
            proxy = start_loaded(&config);
        }

        for (row, rule) in RULES.iter().enumerate() {
            let response = get(&proxy, row, source);
            if (rule.has_applied)(&response) != (rule.cells.as_bytes()[column] == b'x') {
                wrong.push(format!(
                    "{} for the {}: {:?}",
                    rule.value, source.name, response.headers
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_key_and_every_origin_has_its_cells() {
    let (_, schema) = run_in(TempDir::new().path(), &["check", "--schema"]);
    let schema: serde_json::Value = serde_json::from_str(&schema).unwrap();
    let listener = &schema["properties"]["listener"]["additionalProperties"]["properties"];
    let of_route = &listener["route"]["items"]["properties"];
    let of_response = &of_route["headers"]["properties"]["response"]["properties"];

    let keys =
        [of_route, of_response].into_iter().flat_map(|table| table.as_object().unwrap().keys());
    let known = RULES.iter().map(|rule| rule.key).chain(OTHER_KEYS.split_whitespace());
    assert_eq!(keys.map(String::as_str).collect::<BTreeSet<_>>(), known.collect());
    assert!(RULES.iter().all(|rule| rule.cells.len() == SOURCES.len()));

    let code = include_str!("../../crates/proxy/http/src/sources/origin.rs");
    let lines = code.lines().skip_while(|line| !line.contains("enum Origin<")).skip(1);
    let variants = lines.take_while(|line| *line != "}").filter(|line| !line.contains("//"));
    let origins = variants.filter_map(|line| line.trim().split(['(', ',', ' ']).next());
    assert_eq!(
        origins.collect::<BTreeSet<_>>(),
        SOURCES.iter().map(|source| source.origin).collect()
    );
}

fn is_marked(response: &Response) -> bool {
    has(response, "x-mark", "a")
}

fn has(response: &Response, name: &str, beginning: &str) -> bool {
    response.header(name).is_some_and(|value| value.starts_with(beginning))
}

/// Its responses name it by its own address.
fn target() -> ScriptedServer {
    ScriptedServer::start(|connection| {
        let mut reader = connection.into_reader();
        while let Ok(request) = reader.head() {
            let path = request.word(1);
            let status = request.header("x-status").unwrap_or("200");
            let vary = if path.ends_with("/unstored") { "*" } else { "origin" };
            let length = if path == "/large" { LARGE_BYTES } else { SMALL_BYTES };
            let address = request.header("x-address").unwrap();

            let head = format!(
                "HTTP/1.1 {status} X\r\ncache-control: max-age=3600\r\nvary: {vary}\r\n\
                 content-type: text/plain\r\ncontent-location: http://{address}/a\r\n\
                 content-length: {length}\r\n\r\n"
            );
            if reader.stream().write_all((head + &"a".repeat(length)).as_bytes()).is_err() {
                return;
            }
        }
    })
}

/// Each rule has a host of its own. Only a client with `X-Forwarded-For` gets the challenge.
fn config(target: &ScriptedServer, auth: &Origin, dir: &TempDir) -> String {
    dir.write("page.html", "our page");
    dir.write("file.txt", &"a".repeat(SMALL_BYTES));
    dir.write("mark.lua", "function envoy_on_response(h) h:headers():add('x-mark', 'a') end");

    let config = Config::http().workers(1).target(target).add_pool("auth", [auth], "");
    let mut config = config.listener("http.trust_forwarded = ['127.0.0.1']");
    for (row, rule) in RULES.iter().enumerate() {
        let host = format!("host = 'rule{row}.test'");
        let keys = format!(
            "pool = 'app'\nchallenge = {{ when = 'always', except = '127.0.0.1' }}\n\
             headers.request.set.x-address = '{target}'\n{}",
            rule.value
        );
        let files = "files.root = '{dir}'";

        // Up to `max_bytes`, a body that is compressed would stay in memory, and have no blocks.
        let limit = if rule.key == "compress" { "cache.max_bytes = '1MiB'" } else { "" };
        let cache = format!("cache.disk = true\ncache.store_despite = 'credentials'\n{limit}");

        config = config
            .route(&host, format!("{keys}\n{files}\n{cache}"))
            .route(
                format!("{host}, path = '/next/**'"),
                format!("{files}\nnext_route.404 = 'r{row}'"),
            )
            .route(format!("{host}, handed_over = true"), format!("name = 'r{row}'\n{keys}"));
    }

    let config = config.append("[script.mark]\nfile = '{dir}/mark.lua'");
    dir.expand(&config.append("[cache.disk]\nfolder = '{dir}/cache'\nsize = '64MiB'").to_string())
}

fn start_loaded(config: &str) -> Evenkeel {
    let proxy = start(config);
    wait_until("the folder", WAIT_TIMEOUT, || {
        proxy.admin.status().cache.and_then(|cache| cache.disk).is_some_and(|disk| !disk.loading)
    });
    proxy
}

fn stop_when_stored(proxy: &Evenkeel) {
    wait_until("the blocks", WAIT_TIMEOUT, || {
        let disk = proxy.admin.status().cache.and_then(|cache| cache.disk).unwrap();
        disk.responses == 2 * RULES.len() as u64
            && proxy.admin.metric("evenkeel_cache_memory_bytes", &[]) < LARGE_BYTES as f64
    });

    proxy.signal(signal::SIGTERM);
    assert!(proxy.wait_exit(WAIT_TIMEOUT).success(), "{}", proxy.stderr());
}

fn get(proxy: &Evenkeel, row: usize, source: &Source) -> Response {
    let Source { name, path, fields, cache, .. } = source;
    let mut client = Client::connect(proxy.web());
    client.send(format!(
        "GET {path} HTTP/1.1\r\nhost: rule{row}.test\r\naccept: text/html\r\n\
         accept-encoding: gzip\r\norigin: https://a.test\r\n{fields}\r\n"
    ));
    let response = client.response("GET");

    let status = response.header("cache-status").and_then(|value| value.split("; ").nth(1));
    let is_expected =
        status.map_or(cache.is_empty(), |own| !cache.is_empty() && own.starts_with(cache));
    assert!(is_expected, "{} for the {name}: {:?}", RULES[row].value, response.headers);
    assert_eq!(response.status == 503, *name == "challenge");
    response
}
