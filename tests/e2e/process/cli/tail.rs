//! `evenkeel tail`.

use evenkeel_admin_api::EndedRequest;
use evenkeel_testkit::{
    ChildProcess, Client, Config, Evenkeel, HangPoint, NewProcess, Origin, WAIT_TIMEOUT, WebSocket,
    command, signal, wait_until,
};

use crate::http::{http2_clients as h2, http3};
use crate::process::helpers::run_cli_on;
use crate::support::{binary, start};

fn tail(proxy: &Evenkeel, options: &str) -> ChildProcess {
    let mut program = command(binary());
    program.args(format!("tail {options} --api {}", proxy.admin.addr()).split_whitespace());
    let tail = ChildProcess::spawn(program).unwrap();
    assert!(tail.wait_stderr("watching", WAIT_TIMEOUT).is_some(), "{}", tail.stderr());
    tail
}

/// All that a `tail --json` has printed once it has reached this path.
#[track_caller]
fn requests_until(tail: &ChildProcess, path: &str) -> Vec<EndedRequest> {
    assert!(tail.wait_stdout(path, WAIT_TIMEOUT).is_some(), "{}{}", tail.stdout(), tail.stderr());
    tail.stdout().lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn shows_idle_connections_and_requests_in_progress() {
    let origin = Origin::start("a");
    let config =
        Config::http().target(&origin).route("path = '/shop/**'", "name = 'shop'\npool = 'app'");
    let proxy = start(config.route("path = '/local'", "respond = { status = 200, body = 'a' }"));
    let mut idle = Client::connect(proxy.web());
    idle.get("/local");
    wait_until("its end", WAIT_TIMEOUT, || proxy.admin.requests_ended("route-response") == 1);
    origin.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
    let mut busy = Client::connect(proxy.web());
    busy.send("GET /shop/slow?key=secret HTTP/1.1\r\nhost: a:81\r\n\r\n");
    origin.wait_requests(1);

    let json = tail(&proxy, "--json");
    let text = tail(&proxy, "");
    origin.reset_behaviour();
    let slow = requests_until(&json, "/shop/slow").remove(0);
    assert_eq!((slow.status, &*slow.reason, slow.attempts), (Some(200), "finished", 1));
    assert!(slow.first_byte_us.is_some_and(|time| time <= slow.total_us), "{slow:?}");
    let line = text.wait_stdout("GET a/shop/slow  from 127.0.0.1:", WAIT_TIMEOUT).unwrap();
    assert!(line.contains(&format!("route shop, pool app, target {origin}")), "{line}");

    idle.get("/local");
    assert_eq!(requests_until(&json, "/local")[1].path.as_deref(), Some("/local"));
    idle.get("/new");
    assert_eq!(requests_until(&json, "/new")[2].target, Some(origin.to_string()));
}

#[test]
fn each_filter_selects_its_requests() {
    let config =
        Config::http().target("127.0.0.1:1").listener("http.trust_forwarded = ['127.0.0.1/32']");
    let config = config.route("path = '/**'", "respond = { status = 200, body = 'a' }");
    let proxy = start(config.route("method = 'DELETE'", "respond = { status = 503, body = 'a' }"));
    let watchers = [
        ("--host *.example.com", vec!["/host", "/api/all"]),
        ("--path /api/**", vec!["/api/path", "/api/all"]),
        ("--status 404,5xx", vec!["/status", "/api/all"]),
        ("--client 192.0.2.0/24", vec!["/client", "/api/all"]),
        ("--status 503 --client 192.0.2.1", vec!["/api/all"]),
    ]
    .map(|(options, expected)| (tail(&proxy, &format!("--json {options}")), expected));

    let mut client = Client::connect(proxy.web());
    for (line, host, from) in [
        ("GET /host", "A.example.com:81", "10.0.0.1"),
        ("GET /api/path?a", "a", "10.0.0.1"),
        ("DELETE /status", "a", "10.0.0.1"),
        ("GET /client", "a", "192.0.2.1"),
        ("DELETE /api/all", "b.example.com", "192.0.2.1"),
    ] {
        client.send(format!("{line} HTTP/1.1\r\nhost: {host}\r\nx-forwarded-for: {from}\r\n\r\n"));
        client.response("GET");
    }

    for (tail, expected) in watchers {
        let requests = requests_until(&tail, "/api/all");
        let paths: Vec<_> = requests.into_iter().filter_map(|request| request.path).collect();
        assert_eq!(paths, expected);
    }
    assert_eq!(run_cli_on(&proxy, &["tail", "--status", "bad"]).code, Some(2));
}

#[test]
fn leaves_out_requests_below_the_minimum_duration() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let tail = tail(&proxy, "--json --min-duration 200ms");
    let mut client = Client::connect(proxy.web());
    client.get("/fast");

    origin.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
    client.send("GET /slow HTTP/1.1\r\nhost: a\r\n\r\n");
    origin.wait_requests(2);
    std::thread::sleep(std::time::Duration::from_millis(250));
    origin.reset_behaviour();
    assert!(requests_until(&tail, "/slow").iter().all(|request| request.total_us >= 200_000));
}

#[test]
fn shows_neither_credentials_nor_control_characters() {
    let origin = Origin::start("a");
    let config = Config::http()
        .target(&origin)
        .access_log()
        .route("path = '/**', query.key = 'secret'", "pool = 'app'")
        .route("header.authorization = 'secret'", "pool = 'app'")
        .route("cookie.id = 'secret'", "pool = 'app'");
    let proxy = start(config);
    let tails = [tail(&proxy, "--json"), tail(&proxy, "")];
    let heads = [
        "GET /a;jsessionid=secret?key=secret&secret HTTP/1.1\r\nhost: a",
        "GET / HTTP/1.1\r\nhost: a\r\nauthorization: secret\r\ncookie: secret\r\nreferer: /?secret",
        "GET / HTTP/1.1\r\nhost: a\r\ncookie: id=secret",
        "GET http://me:secret@a/ HTTP/1.1\r\nhost: a",
        "GET / HTTP/1.1\r\nhost: me:secret@a",
        "GET /\x1b[2J\u{9b}\u{202e}?secret HTTP/1.1\r\nhost: \x1b[2J",
        "authorization: Bearer secret",
    ];
    for head in heads {
        let mut client = Client::connect(proxy.web());
        client.send(format!("{head}\r\n\r\n"));
        client.response("GET");
    }

    for tail in tails {
        wait_until("all requests", WAIT_TIMEOUT, || tail.stdout().lines().count() == heads.len());
        let shown = tail.stdout();
        assert!(
            !shown.contains("secret") && !shown.contains(['\x1b', '\u{9b}', '\u{202e}']),
            "{shown}"
        );
    }
}

#[test]
#[ignore = "takes long"]
fn a_stopped_reader_delays_no_request_and_learns_what_it_missed() {
    // Their events exceed the queue and all socket buffers.
    const REQUESTS: usize = 12_000;
    let config = Config::http().target("127.0.0.1:1");
    let proxy = start(config.route("path = '/**'", "respond = { status = 200, body = 'a' }"));
    let tail = tail(&proxy, "");

    tail.signal(signal::SIGSTOP);
    let mut client = Client::connect(proxy.web());
    let batch = format!("GET /{} HTTP/1.1\r\nhost: a\r\n\r\n", "a".repeat(500)).repeat(50);
    for _ in 0..REQUESTS / 50 {
        client.send(&batch);
        assert!((0..50).all(|_| client.response("GET").status == 200));
    }
    tail.signal(signal::SIGCONT);

    let count = |line: &str| {
        line.strip_prefix("warning: missed ")?.split(' ').next()?.parse::<usize>().ok()
    };
    let missed = || tail.stderr().lines().filter_map(count).sum::<usize>();
    wait_until("all to be shown or counted", 3 * WAIT_TIMEOUT, || {
        tail.stdout().lines().count() + missed() == REQUESTS
    });
    assert!(missed() > 0);
}

#[test]
fn continues_with_its_filter_after_an_upgrade() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin));
    let tail = tail(&proxy, "--json --path /api/**");
    let mut client = Client::connect(proxy.web());
    client.get("/api/before");

    assert_eq!(run_cli_on(&proxy, &["upgrade"]).code, Some(0));
    let _new = NewProcess::wait(&proxy.admin, proxy.pid());
    assert!(tail.wait_stderr("watching again", WAIT_TIMEOUT).is_some(), "{}", tail.stderr());
    assert!(proxy.wait_exit(WAIT_TIMEOUT).success());

    client.get("/other");
    client.get("/api/after");
    assert_eq!(requests_until(&tail, "/api/after").len(), 2);
}

/// The method, host, path, status and target of each request.
fn summaries(requests: &[EndedRequest]) -> Vec<String> {
    let summary = |request| {
        let json = serde_json::to_value(request).unwrap();
        let fields =
            ["method", "host", "path", "status", "target"].map(|key| json[key].to_string());
        fields.join(" ").replace('"', "")
    };
    requests.iter().map(summary).collect()
}

#[test]
fn shows_http2_streams_and_websockets_as_each_ends() {
    let origin = Origin::start("a");
    let proxy = start(Config::http().target(&origin).listener("http.h2c = true"));
    let mut client = h2::connect(&proxy);
    client.send(h2::websocket(1, "/early?secret"));
    h2::expect(&mut client, h2::HEADERS);

    let tail = tail(&proxy, "--json");
    let socket = WebSocket::connect(proxy.web(), "/chat?secret", WAIT_TIMEOUT).unwrap();
    client.send(h2::get(3));
    assert_eq!(summaries(&requests_until(&tail, "finished")), [format!("GET a / 200 {origin}")]);

    socket.close().unwrap();
    let chat = summaries(&requests_until(&tail, "/chat")).remove(1);
    assert!(chat.ends_with(&format!(" /chat 101 {origin}")), "{chat}");

    client.reset();
    assert_eq!(
        summaries(&requests_until(&tail, "/early"))[2],
        format!("GET a /early 101 {origin}")
    );
    assert!(!tail.stdout().contains("secret"));
}

#[test]
fn shows_finished_and_cancelled_http3_requests() {
    let site = http3::Site::new();
    let origin = &site.origin;
    let proxy = start(site.config());
    let tail = tail(&proxy, "--json --host a.test --client 127.0.0.1");

    http3::run(async {
        let client = site.connect().await;
        client.get("/done?secret", &[]).await.unwrap();

        origin.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
        let mut stream = client.request("GET", "/cancelled", &[]).await.unwrap();
        stream.finish();
        origin.wait_requests(2);
        stream.cancel(http3::client::REQUEST_CANCELLED);

        assert_eq!(
            summaries(&requests_until(&tail, "/cancelled")),
            [
                format!("GET a.test /done 200 {origin}"),
                format!("GET a.test /cancelled null {origin}")
            ]
        );
    });
}
