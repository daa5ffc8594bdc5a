//! The overview, `status`, metrics and alerts report real problems, and only those.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use evenkeel_admin_api::{Overview, TargetState};
use evenkeel_testkit::{
    Client, Config, Evenkeel, NewProcess, Origin, ScriptedServer, Stream, TempDir, TestCa,
    TlsClient, WAIT_TIMEOUT, command, need, signal, wait_until,
};
use rcgen::date_time_ymd;
use serde_json::json;

use crate::process::helpers::{run_cli_on, wait_served};
use crate::support::{binary, start};

/// Waits until the overview has exactly these problems, each as its severity, kind and subject.
#[track_caller]
pub(crate) fn wait_problems(proxy: &Evenkeel, expected: &[&str]) {
    wait_until(&format!("the problems {expected:?}"), WAIT_TIMEOUT, || {
        let problems = proxy.admin.read::<Overview>("/api/v1/overview").problems.into_iter();
        let words = problems.map(|one| {
            format!("{} {} {}", one.severity, one.kind, one.subject.as_deref().unwrap_or("-"))
        });
        words.eq(expected.iter().copied())
    });
}

#[test]
fn a_rejected_reload_is_shown_until_one_succeeds() {
    for trigger in ["signal", "api", "watch"] {
        let config = Config::http().target("127.0.0.1:1");
        let proxy = start(config.top_level(format!("watch = {}", trigger == "watch")));
        let valid = std::fs::read_to_string(proxy.config_path()).unwrap();
        let reload = |text: &str| {
            std::fs::write(proxy.config_path(), text).unwrap();
            match trigger {
                "signal" => proxy.signal(signal::SIGHUP),
                "api" => drop(proxy.admin.request("POST", "/api/v1/reload", "")),
                _ => {}
            }
        };
        let metric = || proxy.admin.metric("evenkeel_config_last_reload_successful", &[]);
        assert_eq!(metric(), 1.0);
        reload(&format!("nonsense = 1\n{valid}"));
        wait_problems(&proxy, &["warning reload-rejected -"]);
        assert_eq!(metric(), 0.0);
        let status = run_cli_on(&proxy, &["status"]).expect_success();
        assert!(status.contains("warning: The last reload was rejected"), "{status}");
        assert!(status.contains("nonsense"), "{status}");
        // The same configuration as the running one, so this reload changes nothing.
        reload(&valid);
        wait_problems(&proxy, &[]);
        assert_eq!(metric(), 1.0);
    }
}

#[test]
fn changes_are_unsaved_until_saved_undone_or_reloaded() {
    let proxy = start(Config::http().targets(["127.0.0.1:1", "127.0.0.1:2"]));
    for (line, is_unsaved) in [
        ("target drain app 127.0.0.1:1", false),
        ("target set app 127.0.0.1:2 --weight 2", true),
        ("target set app 127.0.0.1:2 --weight 1", false),
        ("target set app 127.0.0.1:2 --weight 3", true),
        ("target add app 127.0.0.1:3 --save", true),
        ("target set app 127.0.0.1:2 --weight 3 --save", false),
        ("target remove app 127.0.0.1:3", true),
        ("reload", false),
        ("rollback", true),
    ] {
        run_cli_on(&proxy, &line.split(' ').collect::<Vec<_>>()).expect_success();
        let kinds: Vec<_> = proxy.admin.status().problems.into_iter().map(|one| one.kind).collect();
        assert_eq!(kinds.concat(), if is_unsaved { "unsaved-changes" } else { "" }, "{line}");
    }
}

#[test]
fn expired_expiring_and_broken_certificates_are_problems_but_a_renewal_is_none() {
    let dir = TempDir::new();
    let authority = TestCa::new("problems");
    let file = dir.path().join("site.pem");
    let issue = |days: u64| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
        let end = now + Duration::from_secs(days * 86_400) - Duration::from_secs(3_600);
        authority
            .issue_with(&["a.test"], |params| params.not_after = date_time_ymd(1970, 1, 1) + end)
            .write(&file);
    };
    let name = file.display();
    issue(0);
    let config = Config::http().target("127.0.0.1:1");
    let proxy = start(config.listener(format!("tls.certificates = [{file:?}]")));
    wait_problems(&proxy, &[&format!("critical certificate-expired {name}")]);
    issue(5);
    wait_problems(&proxy, &[&format!("warning certificate-expiring {name}")]);
    issue(90);
    wait_problems(&proxy, &[]);
    dir.write("site.pem", "nonsense");
    wait_problems(&proxy, &[&format!("warning certificate-broken {name}")]);
}

#[test]
fn the_warning_of_expiry_follows_the_lifetime() {
    const HOUR: Duration = Duration::from_secs(3_600);
    let dir = TempDir::new();
    let authority = TestCa::new("problems");
    let now = date_time_ymd(1970, 1, 1) + UNIX_EPOCH.elapsed().unwrap();

    // The lifetime and the time left, in hours.
    let times = [(160, 159), (160, 60), (45 * 24, 14 * 24), (160, 30), (45 * 24, 10 * 24)];
    let files = times.map(|(lifetime, left)| {
        let file = dir.path().join(format!("{lifetime}-{left}.pem"));
        let issued = authority.issue_with(&["a.test"], |params| {
            params.not_after = now + HOUR * left;
            params.not_before = params.not_after - HOUR * lifetime;
        });
        issued.write(&file);
        file
    });

    let config = Config::http().target("127.0.0.1:1");
    let proxy = start(config.listener(format!("tls.certificates = {files:?}")));
    let warning = |index: usize| format!("warning certificate-expiring {}", files[index].display());
    wait_problems(&proxy, &[&warning(3), &warning(4)]);
}

#[test]
fn a_process_is_not_ready_until_one_of_its_certificates_works() {
    let dir = TempDir::new();
    let [shop, blog] = ["shop.pem", "blog.pem"].map(|name| dir.path().join(name));
    let config = Config::http().target("127.0.0.1:1");
    let proxy = start(config.listener(format!("tls.certificates = [{shop:?}, {blog:?}]")));
    let status = || proxy.admin.request("GET", "/ready", "").status;
    assert_eq!(status(), 503);

    TestCa::new("problems").issue(&["blog.test"]).write(&blog);
    wait_until("readiness", WAIT_TIMEOUT, || status() == 200);
}

#[test]
fn a_start_with_a_missing_certificate_serves_the_other_sites_until_it_is_back() {
    let dir = TempDir::new();
    let authority = TestCa::new("problems");
    let [shop, blog] = ["shop.pem", "blog.pem"].map(|name| dir.path().join(name));
    authority.issue(&["blog.test"]).write(&blog);

    let config = Config::http().target("127.0.0.1:1");
    let proxy = start(config.listener(format!("tls.certificates = [{shop:?}, {blog:?}]")));
    let is_served = |host| {
        let stream = Stream::connect(&proxy.web().into(), WAIT_TIMEOUT).unwrap();
        TlsClient::trusting(&authority).connect(stream, host).is_ok()
    };
    wait_problems(&proxy, &[&format!("critical certificate-broken {}", shop.display())]);
    assert_eq!(["shop.test", "blog.test"].map(is_served), [false, true]);

    let file = proxy.config_path();
    let check = command(binary()).arg("check").arg(file).output().unwrap();
    assert_eq!(check.status.code(), Some(78), "{check:?}");
    assert!(run_cli_on(&proxy, &["reload"]).stderr.contains("shop.pem cannot be read"));

    authority.issue(&["shop.test"]).write(&shop);
    wait_until("the certificate", WAIT_TIMEOUT, || is_served("shop.test"));
    run_cli_on(&proxy, &["reload"]).expect_success();
    wait_problems(&proxy, &[]);
}

#[test]
fn an_expired_certificate_is_critical_only_if_a_route_has_its_host() {
    let dir = TempDir::new();
    let authority = TestCa::new("problems");
    let [valid, expired] = ["valid.pem", "expired.pem"].map(|name| dir.path().join(name));
    authority.issue(&["a.test"]).write(&valid);
    authority
        .issue_with(&["*.old.test"], |params| params.not_after = date_time_ymd(2020, 1, 1))
        .write(&expired);

    let config = |host: &str| {
        (Config::http().target("127.0.0.1:1").without_default_pool())
            .listener(format!("tls.certificates = [{valid:?}, {expired:?}]"))
            .route(format!("host = '{host}'"), "pool = 'app'")
    };
    let proxy = start(config("a.test"));
    wait_problems(&proxy, &[&format!("warning certificate-expired {}", expired.display())]);
    proxy.reload(config("www.old.test"));
    wait_problems(&proxy, &[&format!("critical certificate-expired {}", expired.display())]);
}

#[test]
fn taking_out_the_last_available_target_warns() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let proxy = start(Config::http().targets([&a, &b]));
    let run = |line: String| run_cli_on(&proxy, &line.split(' ').collect::<Vec<_>>());
    run(format!("target drain app {a}")).expect_success();
    wait_problems(&proxy, &[]);
    for (change, severity) in [
        ("drain --force", "warning"),
        ("disable", "warning"),
        ("set --weight 0", "critical"),
        ("remove", "warning"),
    ] {
        let output = run(format!("target {change} app {b}"));
        let warning = format!(
            "warning: {b} is the last available target of pool app; without it, the pool rejects \
             new clients\n"
        );
        assert_eq!((output.code, output.stderr), (Some(0), warning), "{change}");
        assert_eq!(Client::connect(proxy.web()).get("/").status, 503);
        let status = run("status".into()).expect_success();
        assert!(
            status.contains(&format!("\n{severity}: Pool app has no available target.\n")),
            "{status}"
        );
        proxy.admin.reload();
        run(format!("target enable app {b}")).expect_success();
    }
    run(format!("target remove app {a}")).expect_success();
}

#[test]
fn a_target_that_has_served_is_still_up_after_an_upgrade() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let proxy = start(Config::http().targets([&a, &b]).pool("algorithm = 'first'"));
    assert_eq!(Client::connect(proxy.web()).get("/").origin(), "a");
    wait_served(&proxy);
    run_cli_on(&proxy, &["upgrade"]).expect_success();
    let _new_process = NewProcess::wait(&proxy.admin, proxy.pid());
    let states: Vec<_> = proxy.admin.targets("app").iter().map(|target| target.state).collect();
    assert_eq!(states, [TargetState::Up, TargetState::Unknown]);
}

/// Checks with promtool that the shipped rules fire exactly these alerts if the proxy's metrics
/// stay as they are.
#[track_caller]
pub(crate) fn assert_alerts(proxy: &Evenkeel, expected: &[&str]) {
    need!("promtool");
    let dir = TempDir::new();
    dir.write("alerts.yml", include_str!("../../../../packaging/monitoring/alerts.yml"));
    let metrics = proxy.admin.request("GET", "/metrics", "").text();
    let samples = metrics.lines().filter(|line| line.starts_with("evenkeel_"));
    let series: Vec<_> = samples
        .filter_map(|line| line.rsplit_once(' '))
        .map(|(series, value)| json!({ "series": series, "values": format!("{value}+0x20") }))
        .collect();
    let firing: Vec<_> = expected
        .iter()
        .map(|name| json!({ "labels": format!("{{alertname=\"{name}\"}}"), "value": 1 }))
        .collect();
    let query = json!({
        "expr": "count by (alertname) (ALERTS)", "eval_time": "15m", "exp_samples": firing,
    });
    let test = json!({ "interval": "1m", "input_series": series, "promql_expr_test": [query] });
    let file = dir
        .write("test.yml", &json!({ "rule_files": ["alerts.yml"], "tests": [test] }).to_string());
    let output = command("promtool").args(["test", "rules"]).arg(file).output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
#[ignore = "needs promtool"]
fn an_empty_pool_and_a_rejected_reload_fire_alerts() {
    let proxy = start(Config::http().target("127.0.0.1:1"));
    proxy.admin.remove_target("app", "127.0.0.1:1");
    proxy.write_config("nonsense");
    proxy.reload_by_sighup();
    wait_problems(
        &proxy,
        &["critical pool-unavailable app", "warning reload-rejected -", "notice unsaved-changes -"],
    );
    assert_alerts(&proxy, &["EvenkeelPoolDown", "EvenkeelReloadRejected"]);
}

#[test]
#[ignore = "needs promtool"]
fn healthy_pools_of_agents_and_of_udp_and_an_unused_empty_one_fire_no_alert() {
    let origin = Origin::start("a");
    let config = Config::http()
        .pool("discover.agents = '*'")
        .add_listener("datagrams", "udp", "fixed", "")
        .add_pool("fixed", [&origin], "")
        .append("[pool.named]\ndiscover.agents = 'shop'\n[pool.unused]\ntargets = []\n")
        .append("[listener.agents]\nbind = '127.0.0.1:0'\nprotocol = 'tunnel'\n");
    let proxy = start(config);
    let agent = start(format!(
        "[listener.shop]\nprotocol = 'http'\npool = 'app'\nagent.connect = 'http://{}'\n\
         [pool.app]\ntargets = ['{origin}']\n",
        proxy.listener_addr("agents")
    ));
    wait_until("the agent", WAIT_TIMEOUT, || !proxy.admin.targets("named").is_empty());
    wait_problems(&agent, &[]);
    assert_alerts(&proxy, &[]);
    assert_alerts(&agent, &[]);
}

#[test]
fn an_endpoint_without_agents_is_critical_however_clients_reach_it() {
    let config = (Config::http().without_default_pool().pool("discover.agents = '*'"))
        .route("path = '/**'", "pool = 'app'\nendpoint = 'shop'")
        .append(
            "[listener.agents]\nbind = '127.0.0.1:0'\nprotocol = 'tunnel'\ntunnel.forward = true",
        )
        .append("[pool.db]\ndiscover.agents = 'db'");
    let proxy = start(config);
    let agent = start(format!(
        "[listener.db]\nprotocol = 'tcp'\npool = 'app'\nagent.connect = 'http://{}'\n\
         [pool.app]\ntargets = ['127.0.0.1:1']",
        proxy.listener_addr("agents")
    ));
    let wait_alert = |pool: &str, value| {
        wait_until(pool, 2 * WAIT_TIMEOUT, || {
            proxy.admin.metric("evenkeel_pool_unavailable", &[&format!("pool=\"{pool}\"")]) == value
        });
    };
    wait_alert("db", 0.0);
    drop(agent);
    wait_alert("db", 1.0);
    wait_alert("app:shop", 1.0);
}

#[test]
fn a_tcp_target_that_stops_replying_is_a_notice_with_the_probe_that_would_decide() {
    let server = ScriptedServer::start(|mut call| {
        let mut request = [0; 4];
        if call.stream.read_exact(&mut request).is_ok() && &request == b"ping" {
            let _ = call.stream.write_all(b"pong");
        }
        // Like a frozen server, it leaves the connection open.
        let _ = call.stream.read(&mut request);
    });
    let proxy = start(Config::tcp().target(&server));
    let ask = |request: &[u8]| {
        let mut client = TcpStream::connect(proxy.web()).unwrap();
        client.write_all(request).unwrap();
        client
    };

    ask(b"ping").read_exact(&mut [0; 4]).unwrap();
    let _waiting = [b"mute"; 3].map(|request| ask(request));
    wait_problems(&proxy, &["notice target-silent app"]);
    let problems = proxy.admin.read::<Overview>("/api/v1/overview").problems;
    assert!(format!("{problems:?}").contains("health.script"), "{problems:?}");

    ask(b"ping").read_exact(&mut [0; 4]).unwrap();
    wait_problems(&proxy, &[]);
}

#[test]
fn a_receiver_for_an_unknown_site_is_a_notice() {
    let origin = Origin::start("a");
    let config = |site: &str| {
        let receiver =
            format!("[[notify.receiver]]\nname = 'a'\ncommand = 'true'\nsites = '{site}'");
        Config::http().target(&origin).append(receiver)
    };

    let proxy = start(config("ap"));
    wait_problems(&proxy, &["notice notifications-failing names"]);

    proxy.reload(config("app"));
    wait_problems(&proxy, &[]);
}
