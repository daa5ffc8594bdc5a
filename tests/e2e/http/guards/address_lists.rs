//! `[list.NAME]` in `allow`, `deny` and the trusted proxies.

use std::fmt::Write;
use std::net::Ipv4Addr;

use evenkeel_admin_api::Severity;
use evenkeel_testkit::{
    AfterScript, Client, Config, Evenkeel, NewProcess, Origin, ResponseStyle, ScriptedServer,
    TempDir, TestCa, TlsTerminator, WAIT_TIMEOUT, wait_until,
};

use super::helpers::{get, received};
use crate::support::{launch, run_in, start};

const LISTED: &str = "192.0.2.1";
const OTHER: &str = "198.51.100.1";

/// `/deny` and `/allow` use the list `a`, which has these keys.
fn config(keys: &str) -> Config {
    Config::http()
        .workers(4)
        .listener("http.trust_forwarded = ['127.0.0.0/8']")
        .route("path = '/deny'", "respond.status = 200\ndeny = 'list:a'")
        .route("path = '/allow'", "respond.status = 200\nallow = 'list:a'")
        .append(format!("[list.a]\n{keys}"))
}

fn statuses(proxy: &Evenkeel, client: &str) -> [u16; 2] {
    ["/deny", "/allow"]
        .map(|path| get(proxy, path, &[&format!("x-forwarded-for: {client}")]).status)
}

fn is_listed(proxy: &Evenkeel, client: &str) -> bool {
    statuses(proxy, client) == [403, 200]
}

fn problem(proxy: &Evenkeel) -> Option<(Severity, String)> {
    let all = proxy.admin.status().problems.into_iter();
    all.filter(|own| own.kind == "list-failing").map(|own| (own.severity, own.message)).next()
}

fn wait_problem(proxy: &Evenkeel, text: &str) {
    wait_until(text, WAIT_TIMEOUT, || problem(proxy).is_some_and(|own| own.1.contains(text)));
}

fn publish(server: &Origin, status: u16, text: &str) {
    let response = format!("HTTP/1.1 {status} A\r\ncontent-length: {}\r\n\r\n{text}", text.len());
    server
        .set(|own| own.response_style = ResponseStyle::Script(response.into(), AfterScript::Close));
}

fn serving(text: &str) -> Origin {
    let server = Origin::start("list");
    publish(&server, 200, text);
    server
}

#[test]
fn a_file_is_followed_and_keeps_its_last_valid_content() {
    let dir = TempDir::new();
    let file = dir.write("list.txt", "192.0.2.0/24 # a\n2001:db8::/32\n");
    let keys = format!("file = {file:?}");
    let proxy = start(config(&keys));
    let clients = [LISTED, "::ffff:192.0.2.7", "2001:db8::1"];
    assert_eq!(clients.map(|client| is_listed(&proxy, client)), [true; 3], "list.NAME.file");
    assert_eq!(statuses(&proxy, OTHER), [200, 403]);

    dir.write("list.txt", OTHER);
    wait_until("the new content", WAIT_TIMEOUT, || is_listed(&proxy, OTHER));
    assert_eq!(statuses(&proxy, LISTED), [200, 403]);

    dir.write("list.txt", "<html>");
    wait_problem(&proxy, "line 1");
    proxy.reload(config(&keys));
    assert!(is_listed(&proxy, OTHER));

    std::fs::remove_file(&file).unwrap();
    wait_problem(&proxy, "may be out of date");
    assert!(is_listed(&proxy, OTHER));
    let restarted = start(config(&keys));
    assert_eq!(statuses(&restarted, LISTED), [403, 403]);
    wait_until("the problem", WAIT_TIMEOUT, || problem(&restarted).is_some());

    dir.write("list.txt", LISTED);
    wait_until("the first content", WAIT_TIMEOUT, || is_listed(&restarted, LISTED));
    wait_until("the repair", WAIT_TIMEOUT, || {
        is_listed(&proxy, LISTED) && problem(&proxy).is_none()
    });
}

#[test]
fn a_url_without_content_rejects_everyone_and_says_so() {
    let server = Origin::start("list");
    publish(&server, 500, "");
    let proxy = start(config(&format!("url = 'http://{server}/?key=secret'\nrefresh = '1s'")));

    assert_eq!(statuses(&proxy, OTHER), [403, 403]);
    let (severity, message) = problem(&proxy).unwrap();
    assert_eq!(severity, Severity::Critical);
    assert!(message.contains("500") && !message.contains("secret"), "{message}");

    publish(&server, 200, LISTED);
    wait_until("list.NAME.refresh", WAIT_TIMEOUT, || statuses(&proxy, OTHER) == [200, 403]);
}

#[test]
fn a_fetched_list_outlasts_its_server_in_a_reload_an_upgrade_and_a_restart() {
    let (state, first, second) = (TempDir::new(), serving(LISTED), serving("2001:db8::/32"));
    let keys = format!("url = ['http://{first}/', 'http://{second}/']\nrefresh = '1s'");
    let config = || config(&keys).top_level(format!("state_dir = {:?}", state.path()));
    let has_both = |proxy: &Evenkeel| is_listed(proxy, LISTED) && is_listed(proxy, "2001:db8::1");
    let proxy = start(config());
    assert!(has_both(&proxy), "list.NAME.url");

    publish(&second, 200, "<html>Maintenance</html>");
    wait_problem(&proxy, "line 1");
    proxy.reload(config().listener("max_connections = 99"));
    assert!(has_both(&proxy));

    proxy.signal(evenkeel_testkit::signal::SIGUSR2);
    let _successor = NewProcess::wait(&proxy.admin, proxy.pid());
    assert!(has_both(&proxy));
    assert!(has_both(&start(config())));
}

#[test]
fn the_last_request_of_an_old_process_finds_a_fetched_list_after_a_reload() {
    let server = serving(LISTED);
    let config = || config(&format!("url = 'http://{server}/'")).listener("timeouts.header = '1h'");
    let proxy = start(config());
    wait_until("the list", WAIT_TIMEOUT, || is_listed(&proxy, LISTED));

    // The start of the second request keeps the connection in the old process.
    let mut client = Client::connect(proxy.web());
    client.send(evenkeel_testkit::get("/deny") + "GET /new HTTP/1.1\r\n");
    assert_eq!(client.response("GET").status, 200);

    proxy.signal(evenkeel_testkit::signal::SIGUSR2);
    let _successor = NewProcess::wait(&proxy.admin, proxy.pid());
    proxy.reload(config().route("path = '/new'", "respond.status = 201\ndeny = 'list:a'"));
    client.send("host: a\r\n\r\n");
    assert_eq!(client.response("GET").status, 201);
}

#[test]
fn a_much_shorter_list_counts_only_when_it_stays() {
    let long: Vec<_> = (1..=40).map(|last| format!("192.0.2.{last}")).collect();
    let server = serving(&long.join("\n"));
    let proxy = start(config(&format!("url = 'http://{server}/'\nrefresh = '1s'")));

    publish(&server, 200, OTHER);
    let warning = proxy.wait_stderr("shrunk from 40 to 1", WAIT_TIMEOUT);
    assert!(warning.is_some());
    wait_until("the short list", WAIT_TIMEOUT, || is_listed(&proxy, OTHER));
}

#[test]
fn an_empty_first_response_is_reported_and_fetched_again_soon() {
    let server = serving("");
    let proxy = start(config(&format!("url = 'http://{server}/'\nrefresh = '24h'")));
    wait_problem(&proxy, "it is empty");
    assert_eq!(statuses(&proxy, LISTED), [200, 403]);

    publish(&server, 200, LISTED);
    wait_until("the list", WAIT_TIMEOUT, || is_listed(&proxy, LISTED) && problem(&proxy).is_none());
}

#[test]
fn a_reload_waits_for_a_new_list_so_that_no_other_client_is_rejected() {
    let (first, slow) = (serving(LISTED), serving(LISTED));
    slow.set(|own| own.delay_head = std::time::Duration::from_millis(500));
    let proxy = start(config(&format!("url = 'http://{first}/'")));

    proxy.reload(config(&format!("url = 'http://{slow}/'")));
    assert_eq!(statuses(&proxy, OTHER), [200, 403]);
    assert!(is_listed(&proxy, LISTED));
}

#[test]
fn the_server_of_a_list_is_verified() {
    let (dir, authority, server) = (TempDir::new(), TestCa::new("lists"), serving(LISTED));
    let secure = TlsTerminator::start(server.addr().clone(), &authority.issue(&["127.0.0.1"]));
    let keys = format!("url = 'https://{}/'", secure.addr());

    let proxy = start(config(&keys));
    assert_eq!(statuses(&proxy, LISTED), [403, 403]);

    proxy.reload(config(&format!("{keys}\nca = {:?}", dir.write("ca.pem", &authority.pem()))));
    wait_until("list.NAME.ca", WAIT_TIMEOUT, || is_listed(&proxy, LISTED));
}

#[test]
fn a_list_names_trusted_proxies_and_the_clients_of_a_listener() {
    let (dir, origin) = (TempDir::new(), Origin::start("a"));
    let [proxies, blocked] = ["proxies", "blocked"].map(|name| dir.write(name, OTHER));
    let config = Config::http()
        .target(&origin)
        .listener("http.trust_forwarded = ['list:proxies']\ndeny = 'list:blocked'")
        .append(format!("[list.proxies]\nfile = {proxies:?}\n[list.blocked]\nfile = {blocked:?}"));
    let proxy = start(config);
    let forwarded = || {
        get(&proxy, "/", &["x-forwarded-for: 192.0.2.1"]);
        received(&origin, "x-forwarded-for").join(", ")
    };
    assert_eq!(forwarded(), "127.0.0.1");

    dir.write("proxies", "127.0.0.0/8");
    wait_until("the trust", WAIT_TIMEOUT, || forwarded() == "192.0.2.1, 127.0.0.1");

    dir.write("blocked", "127.0.0.1");
    wait_until("a rejected connection", WAIT_TIMEOUT, || {
        let _connection = std::net::TcpStream::connect(proxy.web());
        proxy.admin.connections_ended("address-denied") > 0
    });
}

#[test]
fn a_list_has_200_000_networks() {
    let mut text = String::new();
    for number in 0..200_000 {
        writeln!(text, "{}/29", Ipv4Addr::from(0x0b00_0000 + number * 16)).unwrap();
    }
    let dir = TempDir::new();
    let proxy = start(config(&format!("file = {:?}", dir.write("list.txt", &text))));

    for (client, expected) in [("11.0.0.7", true), ("11.0.0.8", false), ("11.48.211.240", true)] {
        assert_eq!(is_listed(&proxy, client), expected, "{client}");
    }
}

#[test]
fn check_explains_mistakes() {
    let dir = TempDir::new();
    dir.write("list.txt", LISTED);
    dir.write("broken.txt", "192.0.2.1\nexample.com");

    for (config, is_valid, message) in [
        (config("file = 'list.txt'").listener("deny = 'list:b'"), false, "there is no list \"b\""),
        (config("file = 'broken.txt'"), false, "line 2 is neither"),
        (config(""), false, "either `file` or `url`"),
        (config("file = 'list.txt'\n[list.b]\nfile = 'list.txt'"), true, "nothing uses the list"),
        (config("url = 'http://lists.test/repo@main/a.txt'"), true, "use https://"),
        (config("url = 'http://anna:a/b@lists.test/'"), false, "user or a password"),
        (config("file = 'list.txt'").listener("deny = 'country:DE'"), false, "`geo.files`"),
    ] {
        dir.write("evenkeel.toml", &config.to_string());
        let (is_ok, text) = run_in(dir.path(), &["check", "evenkeel.toml"]);
        assert!(is_ok == is_valid && text.contains(message), "{message}: {text}");
    }
}

#[test]
fn one_odd_line_does_not_void_a_list() {
    let server = serving("192.0.2.7/24\n");
    let proxy = start(config(&format!("url = 'http://{server}/'\nrefresh = '1s'")));
    assert_eq!((is_listed(&proxy, LISTED), problem(&proxy)), (true, None));

    publish(&server, 200, &format!("192.0.2.0/2\n{OTHER}\n"));
    wait_problem(&proxy, "line 1 has a very large network");
    assert_eq!([LISTED, OTHER].map(|client| is_listed(&proxy, client)), [false, true]);
}

#[test]
fn the_json_of_spamhaus_and_aws_is_read() {
    let spamhaus = serving(
        r#"{"cidr":"203.0.113.0/24","sblid":"SBL1","rir":"apnic"}
        {"type":"metadata","timestamp":1700000000,"size":55,"records":1}"#,
    );
    let aws = serving(
        r#"{"syncToken": "1", "prefixes": [
            {"ip_prefix": "192.0.2.0/24", "region": "GLOBAL", "service": "CLOUDFRONT"},
            {"ip_prefix": "198.51.100.0/24", "region": "GLOBAL", "service": "EC2"}
        ], "ipv6_prefixes": [
            {"ipv6_prefix": "2001:db8::/32", "region": "GLOBAL", "service": "CLOUDFRONT"}
        ]}"#,
    );
    let clients = [LISTED, "2001:db8::1", OTHER, "203.0.113.1"];

    let proxy = start(config(&format!("url = ['http://{aws}/', 'http://{spamhaus}/']")));
    assert_eq!(clients.map(|client| is_listed(&proxy, client)), [true; 4]);

    for (labels, expected) in [
        ("['GLOBAL', 'CLOUDFRONT']", [true, true, false, false]),
        ("'EC2'", [false, false, true, false]),
    ] {
        proxy.reload(config(&format!("url = 'http://{aws}/'\nselect = {labels}")));
        assert_eq!(clients.map(|client| is_listed(&proxy, client)), expected, "list.NAME.select");
    }
}

#[test]
fn a_server_is_left_alone_for_as_long_as_it_asks() {
    let limiting = ScriptedServer::responding_with(
        "HTTP/1.1 429 A\r\nretry-after: 3600\r\ncontent-length: 0\r\n\r\n",
    );
    let other = serving(LISTED);
    let _proxy = start(config(&format!(
        "url = 'http://{limiting}/'\nrefresh = '1s'\n[list.b]\nurl = 'http://{other}/'\nrefresh = '1s'"
    )));

    other.wait_requests(3);
    assert_eq!(limiting.accepted(), 1);
}

#[test]
fn the_mirror_of_crowdsec_may_ban_nobody() {
    let mirror = Origin::start("mirror");
    publish(&mirror, 404, "no decisions available\n");
    let proxy = start(config(&format!("url = 'http://{mirror}/'\nrefresh = '1s'")));
    assert_eq!((statuses(&proxy, LISTED), problem(&proxy)), ([200, 403], None));

    publish(&mirror, 200, LISTED);
    wait_until("the ban", WAIT_TIMEOUT, || is_listed(&proxy, LISTED));

    publish(&mirror, 404, "404 page not found\n");
    wait_problem(&proxy, "404");
    assert!(is_listed(&proxy, LISTED));

    publish(&mirror, 404, "no decisions available\n");
    wait_until("the end of the ban", WAIT_TIMEOUT, || statuses(&proxy, LISTED) == [200, 403]);
    assert!(!proxy.stderr().contains("shrunk"));
}

#[test]
fn a_file_that_keeps_growing_is_read() {
    let dir = TempDir::new();
    let path = dir.write("list.txt", "192.0.2.1\n");
    let proxy = start(config(&format!("file = {path:?}")));

    let file = std::fs::File::options().append(true).open(&path).unwrap();
    wait_until("the new line", WAIT_TIMEOUT, || {
        std::io::Write::write_all(&mut &file, b"198.51.100.1\n").unwrap();
        is_listed(&proxy, OTHER)
    });
    assert!(is_listed(&proxy, LISTED));
}

#[test]
fn an_emptied_file_is_logged() {
    let dir = TempDir::new();
    let proxy = start(config(&format!("file = {:?}", dir.write("list.txt", LISTED))));

    dir.write("list.txt", "");
    assert!(proxy.wait_stderr("list a: its file has become empty", WAIT_TIMEOUT).is_some());
    assert_eq!(statuses(&proxy, LISTED), [200, 403]);
}

#[test]
fn a_failing_url_passes_neither_a_live_check_nor_a_reload() {
    let (first, second) = (serving(LISTED), Origin::start("list"));
    publish(&second, 500, "");
    let proxy = start(config(&format!("url = 'http://{first}/'")));
    let api = proxy.admin.addr().to_string();
    let file = proxy.config_path().display().to_string();

    let both = config(&format!("url = ['http://{first}/', 'http://{second}/']"));
    let unused = config(&format!("url = 'http://{first}/'\n[list.b]\nurl = 'http://{second}/'"));
    for new in [&both, &unused.clone().listener("deny = 'list:b'")] {
        proxy.write_config(new);
        for command in [&["check", "--live", &file][..], &["reload"]] {
            let (is_ok, text) = run_in(proxy.dir(), &[command, &["--api", &api]].concat());
            assert!(!is_ok && text.contains(&format!("{second}/: it responded")), "{text}");
        }
        assert_eq!([statuses(&proxy, LISTED), statuses(&proxy, OTHER)], [[403, 200], [200, 403]]);
    }
    proxy.reload(&unused);
    proxy.write_config(unused.listener("deny = 'list:b'"));
    assert!(!run_in(proxy.dir(), &["reload", "--api", &api]).0);

    publish(&second, 200, OTHER);
    proxy.reload(both);
    assert!(is_listed(&proxy, OTHER));
    assert!(run_in(proxy.dir(), &["check", "--live", &file, "--api", &api]).0);

    publish(&first, 500, "");
    assert!(run_in(proxy.dir(), &["rollback", "--api", &api]).0);
}

#[test]
fn a_reload_tells_a_list_from_a_certificate_whatever_their_names() {
    let dir = TempDir::new();
    let issued = TestCa::new("Test Authority").issue(&["a.test"]);
    let certificate = dir.write("the list of hosts.pem", &(issued.cert + &issued.key));
    let list = dir.write("list.txt", LISTED);
    let tls = format!("tls.certificates = {certificate:?}");
    let proxy = start(config(&format!("file = {list:?}")).listener(tls));
    let api = proxy.admin.addr().to_string();

    for (file, expected) in [(certificate, "use 1 certificate file;"), (list, "use 2 files;")] {
        std::fs::write(file, "<html>").unwrap();
        let (is_ok, text) = run_in(proxy.dir(), &["reload", "--api", &api]);
        assert!(!is_ok && text.contains(expected), "{text}");
    }
}

#[test]
fn an_address_with_a_netmask_is_a_network() {
    let dir = TempDir::new();
    let file = dir.write("list.txt", "198.51.100.0 255.255.255.0\n");
    assert!(is_listed(&start(config(&format!("file = {file:?}"))), OTHER));
}

#[test]
fn an_error_that_names_an_address_ends_no_ban_even_after_an_upgrade_or_a_restart() {
    let state = TempDir::new();
    let server = serving(&format!(r#"{{"bans": ["{LISTED}"]}}"#));
    let keys = format!("url = 'http://{server}/'\nrefresh = '1s'");
    let config = |keys: &str| config(keys).top_level(format!("state_dir = {:?}", state.path()));
    let assert_rejected = |proxy: &Evenkeel| {
        wait_problem(proxy, "another shape");
        assert_eq!([LISTED, OTHER].map(|client| is_listed(proxy, client)), [true, false]);
    };

    let proxy = start(config(&keys));
    wait_until("the stored list", WAIT_TIMEOUT, || state.path().join("a.list.txt").exists());
    publish(&server, 200, &format!(r#"{{"throttled": ["{OTHER}"]}}"#));
    assert_rejected(&proxy);

    publish(&server, 200, &format!("Slow down\n{OTHER}\n"));
    proxy.signal(evenkeel_testkit::signal::SIGUSR2);
    let _successor = NewProcess::wait(&proxy.admin, proxy.pid());
    assert_rejected(&proxy);

    let restarted = start(config(&keys));
    assert_rejected(&restarted);
    restarted.reload(config(&format!("{keys}\ncheck_shape = false")));
    wait_until("list.NAME.check_shape", WAIT_TIMEOUT, || is_listed(&restarted, OTHER));
}

#[test]
fn a_short_list_is_followed_whatever_its_words() {
    let server = serving(&format!(r#"[{{"ip": "{LISTED}", "message": "ssh scan"}}]"#));
    let proxy = start(config(&format!("url = 'http://{server}/'\nrefresh = '1s'")));
    assert_eq!([LISTED, OTHER].map(|client| is_listed(&proxy, client)), [true, false]);

    publish(&server, 200, &format!(r#"[{{"ip": "{OTHER}", "message": "too many requests"}}]"#));
    wait_until("the new ban", WAIT_TIMEOUT, || is_listed(&proxy, OTHER));
    assert!(!is_listed(&proxy, LISTED));
}

#[test]
fn a_list_that_loses_most_entries_is_followed_with_a_warning() {
    let long = format!("{LISTED}\n203.0.113.1\n203.0.113.3\n");
    let short = format!("{OTHER},scanner\n");
    let (dir, server) = (TempDir::new(), serving(&long));
    let from_file = start(config(&format!("file = {:?}", dir.write("list.txt", &long))));
    let from_url = start(config(&format!("url = 'http://{server}/'\nrefresh = '1s'")));

    dir.write("list.txt", &short);
    publish(&server, 200, &short);
    for proxy in [from_file, from_url] {
        assert!(proxy.wait_stderr("to 1 entries; the shorter list", WAIT_TIMEOUT).is_some());
        assert_eq!([LISTED, OTHER].map(|client| is_listed(&proxy, client)), [false, true]);
    }
}

#[test]
fn a_listener_rejects_further_requests_of_a_client_that_it_now_denies() {
    let origin = Origin::start("a");
    let config = Config::http().target(&origin);
    let proxy = start(&config);
    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/").status, 200);

    proxy.reload(config.listener("deny = '127.0.0.0/8'"));
    assert_eq!(client.get("/").status_and_reason(), (403, "address-denied"));
}

#[test]
fn a_start_needs_the_list_of_its_trusted_proxies() {
    let config = Config::http()
        .listener("http.trust_forwarded = ['list:a']")
        .route("path = '/**'", "respond.status = 200\nallow = '127.0.0.1'")
        .append("[list.a]\nfile = 'missing'");
    let error = launch(config).try_start().map(drop).unwrap_err().to_string();
    assert!(error.contains("names trusted proxies, but cannot be read"), "{error}");
}
