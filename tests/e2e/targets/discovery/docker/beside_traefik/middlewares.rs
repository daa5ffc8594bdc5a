//! With the same labels, clients and targets see the same from Traefik and from Evenkeel.

use std::io::Write;
use std::net::SocketAddr;

use evenkeel_testkit::{Client, Origin, Response, ScriptedServer, WAIT_TIMEOUT, need, wait_until};
use evenkeel_types::SplitMix64;

use super::{HOST_MATCHERS, HOSTS, OTHER_MATCHERS, PATHS, Pair, enabled};
use crate::differential::{pick, seeds};

const DEFINITIONS: &str = r"
    secure.redirectscheme.scheme=https
    port.redirectscheme.scheme=https
    port.redirectscheme.port=8443
    port.redirectscheme.permanent=true
    slash.redirectregex.regex=^(.*/app)$
    slash.redirectregex.replacement=${1}/
    www.redirectregex.regex=^https?://(?:www\.)?(.+)
    www.redirectregex.replacement=http://www.$1
    www.redirectregex.permanent=true
    strip.stripprefix.prefixes=/app/v1, /app
    cut.stripprefixregex.regex=/[a-z]+/v[0-9]
    add.addprefix.prefix=/base
    fixed.replacepath.path=/fixed
    swap.replacepathregex.regex=^/app/(v1)?(.*)
    swap.replacepathregex.replacement=/new/${1}x$1x$2
    one.headers.customrequestheaders.X-A={one}$
    one.headers.customrequestheaders.Cookie=
    one.headers.customresponseheaders.X-B=one
    one.headers.customresponseheaders.X-Frame-Options=custom
    one.headers.framedeny=true
    one.headers.stsseconds=5
    two.headers.customrequestheaders.X-A=two
    two.headers.customresponseheaders.X-B=
    two.headers.sslredirect=true
    host.headers.customrequestheaders.Host=inner.test
    host.headers.customrequestheaders.X-Forwarded-Proto=https
    safe.headers.stsseconds=60
    safe.headers.stsincludesubdomains=true
    safe.headers.stspreload=true
    safe.headers.forcestsheader=true
    safe.headers.framedeny=true
    safe.headers.contenttypenosniff=true
    safe.headers.browserxssfilter=true
    safe.headers.referrerpolicy=same-origin
    safe.headers.permissionspolicy=camera=()
    safe.headers.contentsecuritypolicy=default-src 'self'
    cors.headers.accesscontrolalloworiginlist=https://x.test,https://o.test
    cors.headers.accesscontrolallowmethods=GET, PUT
    cors.headers.accesscontrolallowheaders=x-a
    cors.headers.accesscontrolexposeheaders=x-b
    cors.headers.accesscontrolallowcredentials=true
    any.headers.accesscontrolalloworiginlist=*
    any.headers.accesscontrolmaxage=9
    tag.headers.customrequestheaders.X-A=tag
    zip.compress=true
    unzipped.compress.excludedcontenttypes=text/html
    local.ipwhitelist.sourcerange=10.0.0.1, 127.0.0.9/8
    deny.ipallowlist.sourcerange=192.0.2.1
    password.basicauth.users=a:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=,b:
    named.basicauth.users=a:{SHA}qUqP5cyxm6YcTAhz05Hph5gvu9M=
    named.basicauth.headerfield=X-Name
    named.basicauth.removeheader=true
    auth.forwardauth.authresponseheaders=X-User
    rate.ratelimit.average=1
    rate.ratelimit.period=2h
    rate.ratelimit.burst=3
    busy.inflightreq.amount=50
    held.buffering.maxrequestbodybytes=5368709120
    again.retry.attempts=3
    both.chain.middlewares=slash,strip@docker";
/// Besides each middleware alone.
const CHAINS: &str = "strip,add cut,add swap,add one,two two,one safe,secure secure,safe \
    password,slash slash,password cors,password password,secure local,named,strip one,auth \
    named,auth auth,tag auth,both deny,secure safe,zip,password";
const REQUESTS: [&str; 9] = [
    "GET /",
    "GET /app",
    "DELETE /app",
    "GET /app/",
    "GET /apple?a=b",
    "GET /app?a",
    "GET /app/v1",
    "POST /app/v1/a%20b",
    "OPTIONS /app/x",
];
const CLIENTS: [&str; 2] = [
    "host: a.test:81\r\nx-user: forged\r\nx-name: forged\r\norigin: https://other.test\r\n",
    "host: www.a.test\r\nauthorization: Basic YTp0ZXN0\r\ncookie: a=b\r\nx-a: client\r\nx-pass: 1\r\n\
     x-user: forged\r\nx-name: forged\r\naccept-encoding: zstd, gzip\r\norigin: https://o.test\r\n\
     access-control-request-method: PUT\r\n",
];
const COMPARED: &str = "location x-seen x-b x-frame-options strict-transport-security \
    x-content-type-options x-xss-protection referrer-policy permissions-policy \
    content-security-policy content-encoding access-control-allow-origin \
    access-control-allow-methods access-control-allow-headers access-control-expose-headers \
    access-control-allow-credentials access-control-max-age";

/// Admits requests with `x-pass`, and describes what it got in `x-user`.
pub(super) fn auth_service() -> ScriptedServer {
    ScriptedServer::start(|call| {
        let mut wire = call.into_reader();
        while let Ok(head) = wire.head() {
            let names = [
                "host",
                "x-forwarded-uri",
                "x-forwarded-method",
                "x-a",
                "x-name",
                "cookie",
                "authorization",
            ];
            let seen = names.map(|name| head.header(name).unwrap_or("-")).join(" ");
            let status = if head.header("x-pass").is_some() { 200 } else { 401 };
            let response = format!(
                "HTTP/1.1 {status} X\r\nx-user: {} {seen}\r\ncontent-length: 0\r\n\r\n",
                head.word(1)
            );
            let _ = wire.stream().write_all(response.as_bytes());
        }
    })
}

/// Describes what it got in `x-seen`. Only requests that name it in `x-sick` fail.
fn target(name: &'static str) -> ScriptedServer {
    ScriptedServer::start(move |call| {
        let mut wire = call.into_reader();
        while let Ok(head) = wire.head() {
            let names = "host x-a x-user x-name cookie authorization x-forwarded-prefix x-forwarded-proto x-forwarded-port x-replaced-path";
            let seen: Vec<_> =
                names.split(' ').map(|name| head.header(name).unwrap_or("-")).collect();
            let status = if head.header("x-sick") == Some(name) && head.word(1) == "/health" {
                500
            } else {
                200
            };
            let fields = format!(
                "x-target: {name}\r\nx-seen: {} {}\r\nx-b: target\r\nx-frame-options: target",
                head.word(1),
                seen.join(" ")
            );
            let response = format!(
                "HTTP/1.1 {status} X\r\n{fields}\r\ncontent-type: text/html\r\ncontent-length: 2000\r\n\r\n{:2000}",
                ""
            );
            let _ = wire.stream().write_all(response.as_bytes());
        }
    })
}

fn send(to: SocketAddr, request: &str, headers: &str) -> Response {
    let mut client = Client::connect(to);
    client.send(format!("{request} HTTP/1.1\r\n{headers}\r\n"));
    let response = client.response("GET");
    client.reset();
    response
}

fn summary(response: &Response) -> String {
    let header = |name| Some(format!("; {name}: {}", response.header(name)?));
    format!("{}{}", response.status, COMPARED.split(' ').filter_map(header).collect::<String>())
}

#[test]
#[ignore = "needs traefik"]
fn middlewares_have_the_same_effect() {
    need!("traefik");
    let app = target("app");
    let service = auth_service();
    let auth = format!("auth.forwardauth.address=http://{service}/verify?a=b");
    let mut definitions: Vec<_> = DEFINITIONS.trim().lines().map(str::trim).collect();
    let mut chains: Vec<_> = definitions.iter().filter_map(|line| line.split('.').next()).collect();
    chains.dedup();
    chains.extend(CHAINS.split(' '));
    definitions.push(&auth);

    let router = |(at, chain)| {
        [
            format!("routers.r{at}.rule=Header(`x-chain`, `{chain}`)"),
            format!("routers.r{at}.priority={}", at + 1_usize),
            format!("routers.r{at}.middlewares={chain}"),
        ]
    };
    let labels: Vec<_> = chains.iter().enumerate().flat_map(router).collect();
    let pair = Pair::start();
    pair.load(0, &[enabled("app", &app.to_string(), &labels)], &definitions);

    let mut differences = Vec::new();
    for chain in chains {
        for (request, client) in
            REQUESTS.iter().flat_map(|request| CLIENTS.map(|client| (request, client)))
        {
            let headers = format!("{client}x-chain: {chain}\r\n");
            let [ours, theirs] = pair.addresses[0].map(|to| summary(&send(to, request, &headers)));
            // Traefik passes a client's identity headers on routes without the guard that sets them.
            let theirs = theirs.replace("forged", "-");
            if ours != theirs || theirs.starts_with("404") {
                differences.push(format!("{chain}, {request}\n  ours: {ours}\nTraefik: {theirs}"));
                break;
            }
        }
    }
    assert!(differences.is_empty(), "{}\n{}", differences.join("\n"), pair.proxy.stderr());
}

#[test]
#[ignore = "needs traefik"]
fn the_same_router_wins() {
    need!("traefik");
    let names = ["a", "b", "c", "d"];
    let targets = names.map(target);
    let pair = Pair::start();
    let mut matchers = [
        HOST_MATCHERS,
        OTHER_MATCHERS,
        &["HeaderRegexp(`X-A`, `^[ab]`)", "QueryRegexp(`a`, `b$`)"],
    ]
    .concat();
    // These are reported as unsupported.
    matchers.retain(|one| !["%61", r"\x61", r"\Q"].iter().any(|part| one.contains(part)));

    for seed in seeds(15) {
        let random = &mut SplitMix64::new(seed);
        let mut lengths = Vec::new();
        let labels = [0, 1, 2, 3].map(|at| {
            let mut rule =
                [pick(random, &matchers), pick(random, &["&&", "||"]), pick(random, &matchers)]
                    .join(" ");
            // Traefik decides a tie by chance.
            while lengths.contains(&rule.len()) {
                rule = format!("({rule})");
            }
            lengths.push(rule.len());
            let priority = [0, 0, 1 + at, 500 + at][random.below(4) as usize];
            [format!("routers.r{at}.rule={rule}"), format!("routers.r{at}.priority={priority}")]
        });
        let containers =
            [0, 1, 2, 3].map(|at| enabled(names[at], &targets[at].to_string(), &labels[at]));
        pair.load(seed, &containers, &[]);

        for _ in 0..40 {
            let request = [
                pick(random, &["GET ", "DELETE "]),
                pick(random, PATHS),
                pick(random, &["", "?a=%2Fb"]),
            ]
            .concat();
            let headers =
                format!("host: {}\r\nx-a: {}\r\n", pick(random, HOSTS), pick(random, &["b", "c"]));
            let [ours, theirs] = pair.addresses[0].map(|to| send(to, &request, &headers));
            assert_eq!(
                (ours.status, ours.header("x-target")),
                (theirs.status, theirs.header("x-target")),
                "seed {seed}: {request} {headers:?} {labels:#?}"
            );
        }
    }
}

#[test]
#[ignore = "needs traefik"]
fn cookies_and_probes_select_the_same_targets() {
    need!("traefik");
    let names = ["a", "b", "c"];
    let targets = names.map(target);
    let labels = [
        "routers.one.rule=Path(`/one`)",
        "routers.two.rule=Path(`/two`)",
        "services.s.loadbalancer.sticky.cookie.name=server",
        "services.s.loadbalancer.healthcheck.path=/health",
        "services.s.loadbalancer.healthcheck.status=200",
        "services.s.loadbalancer.healthcheck.interval=1s",
        "services.s.loadbalancer.healthcheck.headers.X-Sick=c",
    ]
    .map(str::to_owned);
    let pair = Pair::start();
    pair.load(0, &[0, 1, 2].map(|at| enabled(names[at], &targets[at].to_string(), &labels)), &[]);

    for to in pair.addresses[0] {
        let first = || send(to, "GET /one", "host: a\r\n");
        wait_until("only the healthy targets to serve", WAIT_TIMEOUT, || {
            let responses = [(); 6].map(|()| first());
            names.map(|name| responses.iter().any(|one| one.header("x-target") == Some(name)))
                == [true, true, false]
        });

        let first = first();
        let cookie = first.header("set-cookie").unwrap().split(';').next().unwrap();
        assert!(cookie.starts_with("server="), "{cookie}");
        for request in ["GET /one", "GET /one", "GET /two", "GET /two"] {
            let next = send(to, request, &format!("host: a\r\ncookie: {cookie}\r\n"));
            assert_eq!(next.header("x-target"), first.header("x-target"));
        }
    }
}

#[test]
#[ignore = "needs traefik"]
fn limits_reject_the_same_requests() {
    need!("traefik");
    let app = Origin::start("app");
    let silent = ScriptedServer::start(|call| {
        let mut wire = call.into_reader();
        while wire.head().is_ok() {}
    });
    let router = |name| {
        [
            format!("routers.{name}.rule=Host(`{name}`)"),
            format!("routers.{name}.middlewares={name}"),
        ]
    };
    let containers = [
        enabled("app", &app.to_string(), &router("small")),
        enabled("silent", &silent.to_string(), &router("busy")),
    ];
    let pair = Pair::start();
    pair.load(
        0,
        &containers,
        &["small.buffering.maxrequestbodybytes=4", "busy.inflightreq.amount=1"],
    );

    for (to, status_if_full) in pair.addresses[0].into_iter().zip([503, 429]) {
        for (body, status) in [("1234", 200), ("12345", 413)] {
            let mut client = Client::connect(to);
            let length = body.len();
            client.send(format!(
                "POST / HTTP/1.1\r\nhost: small\r\ncontent-length: {length}\r\n\r\n{body}"
            ));
            assert_eq!(client.response("POST").status, status);
        }

        let before = silent.accepted();
        let mut waiting = Client::connect(to);
        waiting.send("GET / HTTP/1.1\r\nhost: busy\r\n\r\n");
        wait_until("the first request", WAIT_TIMEOUT, || silent.accepted() > before);
        assert_eq!(send(to, "GET /", "host: busy\r\n").status, status_if_full);
        waiting.reset();
    }
}
