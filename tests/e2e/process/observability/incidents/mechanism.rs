//! Each kind of evidence, and the views that show it.

use std::net::{IpAddr, UdpSocket};
use std::sync::atomic::{AtomicU32, Ordering::Relaxed};

use evenkeel_admin_api::{Overview, Severity};
use evenkeel_testkit::{Client, Config, TempDir, WAIT_TIMEOUT, reserve_port, wait_until};

use super::harness::{FORWARDED, Incident, Server, advised, ok, ok_after, request, response};
use crate::process::helpers::run_cli_on;

#[test]
fn every_view_shows_that_a_third_of_the_requests_fail_and_that_it_has_ended() {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let server =
        Server::broken(|_| response([502, 200, 200][COUNT.fetch_add(1, Relaxed) as usize % 3], ""));
    let requests = ["/a?secret", "/b", "/c"].map(|path| request(path, ""));
    let incident = Incident::start(server.config().workers(16).pool("passive = false"), &requests);
    let proxy = &incident.proxy;
    let labels = [r#"kind="requests-failing""#, r#"severity="critical""#];

    let problem =
        incident.expect(&["web: 3", "fail with the application's 502", "application's log"]);
    let overview = || proxy.admin.read::<Overview>("/api/v1/overview").problems;
    wait_until("the overview", WAIT_TIMEOUT, || {
        overview().iter().any(|it| it.since == problem.since)
    });
    let status = run_cli_on(proxy, &["status"]).expect_success();
    assert!(status.contains("\ncritical: web: ") && status.contains("\n  Fix: Read"), "{status}");
    assert_eq!(proxy.admin.metric("evenkeel_traffic_problems", &labels), 1.0);
    let slow = run_cli_on(proxy, &["status", "slow"]).expect_success();
    assert!(
        slow.contains("  GET /a\n") && slow.contains("100 %") && !slow.contains("secret"),
        "{slow}"
    );

    server.set_broken(false);
    assert!(proxy.wait_stderr("a problem has ended: web:", 3 * WAIT_TIMEOUT).is_some());
    assert_eq!(proxy.stderr().matches("a problem has begun: web:").count(), 1);
    assert_eq!(proxy.admin.metric("evenkeel_traffic_problems", &labels), 0.0);
    assert_eq!(proxy.admin.status().ended_problems[0].since, problem.since);
    assert!(run_cli_on(proxy, &["status"]).expect_success().contains("\nended: web: "));
}

#[test]
fn an_apology_of_the_next_route_is_a_failure_of_the_first() {
    let server = Server::broken(|_| response(500, ""));
    let config = (server.config())
        .route("path = '/**'", "pool = 'app'\nnext_route.500 = 'sorry'")
        .route("handed_over = true", "name = 'sorry'\nrespond.status = 200");
    let incident = Incident::simple(config);

    incident.expect(&["Critical", "the application's 500"]);
    assert!(incident.is_served(&request("/", "")));
}

#[test]
#[ignore = "takes long"]
fn switching_a_site_off_is_only_a_notice() {
    let server = Server::working(ok);
    let config = |keys: &str| {
        let site = format!("[site.'shop.test']\nlistener = 'web'\npool = 'app'\n{keys}");
        server.config().without_default_pool().append(site)
    };
    let requests = vec![request("/", ""); 3];
    let incident = Incident::start(config(""), &requests).warm_up();

    incident.proxy.reload(config("maintenance = true"));
    let problem = incident.expect(&["503 (maintenance)", "after a change"]);
    assert_eq!(problem.severity, Severity::Notice, "{problem:?}");
    assert!(!format!("{problem:?}").contains("rollback"), "{problem:?}");
}

#[test]
fn a_reload_that_mistypes_the_host_of_one_site_is_named() {
    let server = Server::working(ok);
    let config = |host| {
        let site = |host| format!("[site.'{host}']\nlistener = 'web'\npool = 'app'");
        server.config().without_default_pool().append(site("blog.test")).append(site(host))
    };
    let blog = request("/", "").replace("shop", "blog");
    let incident = Incident::start(config("shop.test"), &[request("/", ""), blog]).warm_up();

    incident.proxy.reload(config("shpo.test"));
    let problem =
        incident.expect(&["\"shop.test: ", "404 (no-route)", "shpo.test", "`evenkeel rollback`"]);

    incident.cure_by_command(&problem, "rollback", &[]);
}

#[test]
fn a_slow_authentication_service_is_not_blamed_on_the_application() {
    let [server, service] = [Server::working(ok), Server::broken(|_| ok_after(500))];
    let config = |line: &str| {
        server
            .config()
            .route("path = '/**'", format!("pool = 'app'\nforward_auth.pool = 'auth'\n{line}"))
            .add_pool("auth", [service.addr], "")
    };
    let incident = Incident::start(config(""), &[request("/", "cookie: s=1\r\n")]);

    let problem =
        incident.expect(&["wait for authentication", "is pool auth", "`forward_auth.cache`"]);
    assert!(incident.slow().slowest[0].phases.authentication_us >= 500_000);

    let line = advised(&problem, "forward_auth.cache = { ttl = '1h' }");
    incident.cure_by_reload(&problem, config(line));
}

#[test]
fn a_slow_script_is_named_with_the_pool_that_it_chooses() {
    let [server, service] = [Server::working(ok), Server::broken(|_| ok_after(500))];
    let dir = TempDir::new();
    let file = dir.write(
        "ask.lua",
        "function envoy_on_request(handle)
           local call = { [':method'] = 'GET', [':path'] = '/', [':authority'] = 'a' }
           handle:httpCall('service', call, '', 30000)
           handle:setPool('chosen')
         end",
    );
    let tables = format!(
        "[script.ask]\nfile = {file:?}\npools = ['service', 'chosen']\n\
         [pool.service]\ntargets = ['{}']\n[pool.chosen]\ntargets = ['{}']",
        service.addr, server.addr
    );
    let incident = Incident::simple(server.config().listener("scripts = ['ask']").append(tables));

    incident.expect(&["wait for scripts", "script ask", "Speed up the script"]);
    let slowest = incident.slow().slowest.remove(0);
    assert!(slowest.pool == "chosen" && slowest.phases.scripts_us >= 500_000, "{slowest:?}");
}

#[test]
#[ignore = "takes long"]
fn a_script_that_computes_saturates_its_worker() {
    let server = Server::working(ok);
    let dir = TempDir::new();
    let file = dir.write("spin.lua", "function envoy_on_request() while true do end end");
    let script = format!("[script.spin]\nfile = {file:?}\ncpu_time = '170ms'");
    let config = server.config().workers(1).listener("scripts = ['spin']").append(script);

    Incident::simple(config).expect(&["The worker is saturated", "`workers.count`"]);
}

#[test]
fn requests_and_connections_that_queue_name_the_limit() {
    let server = Server::broken(|_| ok_after(1_000));
    let incidents = [Config::http(), Config::tcp()].map(|config| {
        let config = config.target_with(server.addr, "max_connections = 4");
        Incident::simple(config.pool("limits.queue_timeout = '60s'"))
    });

    for (incident, config) in incidents.iter().zip([Config::http(), Config::tcp()]) {
        let problem =
            incident.expect(&["in the queue", "`max_connections = 4` of pool app", "add targets"]);
        incident
            .proxy
            .reload(config.target_with(server.addr, advised(&problem, "max_connections = 500")));
    }
    for incident in incidents {
        wait_until("the queue to empty", 3 * WAIT_TIMEOUT, || {
            incident.slow().outcomes.iter().all(|route| !route.waiting.contains_key("queue"))
        });
        assert!(incident.is_served(&request("/", "")));
    }
}

#[test]
fn a_slow_endpoint_is_named_but_a_long_poll_is_not() {
    let server =
        Server::broken(|head| ok_after(if head.starts_with("GET / ") { 0 } else { 1_200 }));
    let requests = ["/", "/poll", "/poll", "/reports/17"].map(|path| request(path, ""));

    Incident::start(server.config(), &requests).expect(&["is slow", "for GET /reports/* wait"]);
}

#[test]
fn requests_that_never_end_are_seen() {
    let server = Server::broken(|_| ok_after(45_000));
    let incident = Incident::simple(server.config());

    incident.expect(&["Critical", "the application does not respond"]);
    assert!(incident.slow().outcomes[0].waiting["target"] >= 3);
}

#[test]
fn a_client_that_sends_most_requests_is_named() {
    let server = Server::working(ok);
    let incident = Incident::start(server.config(), &vec![request("/feed", ""); 6]);
    let other = IpAddr::from([127, 0, 0, 2]);

    // Of a single request, there may be no sample.
    wait_until("a second client", 3 * WAIT_TIMEOUT, || {
        assert_eq!(Client::connect_from(other, incident.proxy.web()).get("/").status, 200);
        std::thread::sleep(std::time::Duration::from_millis(300));
        incident.slow().clients.len() == 2
    });
    let problem = incident.expect(&["Client 127.0.0.1 sends", "GET /feed", "`rate_limit`"]);

    let line = advised(&problem, "rate_limit = { rate = '1/h', burst = 1 }");
    incident.proxy.reload(server.config().listener(line));
    wait_until("the limit", WAIT_TIMEOUT, || !incident.is_served(&request("/feed", "")));
    assert_eq!(Client::connect_from(other, incident.proxy.web()).get("/").status, 200);
}

#[test]
fn clients_behind_an_untrusted_cdn_share_one_rate_limit() {
    let server = Server::working(ok);
    let config = server.config().listener("rate_limit = { rate = '1/s', burst = 1 }");

    let incident = Incident::start(config.clone(), &[request("/", FORWARDED)]);
    let problem = incident.expect(&["429", "`http.trust_forwarded`"]);

    incident
        .proxy
        .reload(config.listener(advised(&problem, "http.trust_forwarded = ['127.0.0.1']")));
    for client in 10..20 {
        assert!(
            incident.is_served(&request("/", &format!("x-forwarded-for: 198.51.100.{client}\r\n")))
        );
    }
}

#[test]
fn failures_of_tcp_and_udp_are_folded_into_their_cause() {
    let closed = reserve_port();
    let tcp = Incident::simple(Config::tcp().target(closed.addr()));

    let silent = UdpSocket::bind("127.0.0.1:0").unwrap();
    let config = Config::udp().target(silent.local_addr().unwrap()).listener("udp.answers = 1");
    let udp = Incident::start(config, &[]);
    udp.repeat(|web| UdpSocket::bind("127.0.0.1:0")?.send_to(b"query", web).map(drop));

    tcp.expect(&["pool-unavailable", "100 % of clients fail with connect-refused", "Start the"]);
    assert_eq!(tcp.proxy.admin.status().problems.len(), 1);
    udp.expect(&["100 % of clients fail", "`udp.answers`"]);
}
