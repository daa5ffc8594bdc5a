//! Receivers are told of incidents.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{IpAddr, TcpListener};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use evenkeel_testkit::signal::{SIGKILL, SIGTERM};
use evenkeel_testkit::{
    Client, Config, NewProcess, TempDir, WAIT_TIMEOUT, reserve_port, wait_until,
};

use super::harness::{Incident, Server, ok, response, run_advised};
use crate::process::helpers::run_cli_on;
use crate::support::{launch, start};

/// Responds to one request with each status, and then closes its port.
struct Webhook {
    requests: Receiver<String>,
    dir: TempDir,
}

impl Webhook {
    fn start(statuses: &'static [u16]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let dir = TempDir::new();
        dir.write("url", &format!("http://{}/hidden\r\n", listener.local_addr().unwrap()));

        let (sender, requests) = channel();
        std::thread::spawn(move || {
            for status in statuses {
                let mut client = BufReader::new(listener.accept().unwrap().0);
                let mut text = String::new();
                while client.read_line(&mut text).unwrap() > 2 {}

                let length = text
                    .lines()
                    .find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
                client.by_ref().take(length.unwrap_or(0)).read_to_string(&mut text).unwrap();
                let body = if *status == 404 { "no topic /hidden" } else { "" };
                let head =
                    response(*status, "").replace("length: 0", &format!("length: {}", body.len()));
                client.get_mut().write_all((head + body).as_bytes()).unwrap();
                let _ = sender.send(text);
            }
        });
        Self { requests, dir }
    }

    fn table(&self, key: &str) -> String {
        format!("[notify]\n{key}.file = {:?}\n", self.dir.path().join("url"))
    }

    fn with_state_dir(&self, config: Config) -> Config {
        config.top_level(format!("state_dir = {:?}", self.dir.path())).append(self.table("url"))
    }

    fn stored(&self) -> String {
        let file = self.dir.path().join("deployments/pools.notifications.json");
        std::fs::read_to_string(file).unwrap_or_default()
    }

    #[track_caller]
    fn expect(&self, parts: &[&str]) {
        let request = self.requests.recv_timeout(Duration::from_secs(40) + WAIT_TIMEOUT).unwrap();
        assert!(parts.iter().all(|part| request.contains(part)), "{request}");
    }
}

#[test]
fn an_outage_is_sent_once_across_a_retry_and_an_upgrade_and_then_its_end() {
    let webhook = Webhook::start(&[500, 200, 200]);
    let server = Server::broken(|_| response(400, ""));
    let proxy = start(server.config().append(webhook.table("url")));
    let get = || Client::connect(proxy.web()).get("/").status;

    assert_eq!([(); 5].map(|()| get()), [400; 5]);
    for _ in 0..2 {
        webhook.expect(&[
            "POST /hidden ",
            "priority: urgent",
            "critical: web: nobody is served",
            &format!("\nCause: The route leads to {}", server.addr),
            "\nTime: since 2",
            "\nFix: ",
        ]);
    }

    let before = proxy.admin.status().pid;
    run_cli_on(&proxy, &["upgrade"]).expect_success();
    let _new = NewProcess::wait(&proxy.admin, before);
    assert!(webhook.requests.recv_timeout(Duration::from_secs(6)).is_err());
    assert_eq!(proxy.admin.metric("evenkeel_site_state", &[r#"state="down""#]), 1.0);

    server.set_broken(false);
    assert_eq!(get(), 200);
    webhook.expect(&["priority: low", "ended: web: nobody is served", "\nTime: from 2"]);
}

#[test]
#[ignore = "takes long"]
fn the_end_of_an_outage_is_sent_after_a_restart_once_a_client_is_served() {
    let webhook = Webhook::start(&[200, 200]);
    let server = Server::broken(|_| response(500, ""));
    let config = webhook.with_state_dir(server.config());

    let first = start(config.clone());
    assert_eq!([(); 5].map(|()| Client::connect(first.web()).get("/").status), [500; 5]);
    webhook.expect(&["critical: web: "]);
    wait_until("the stored problem", WAIT_TIMEOUT, || {
        webhook.stored().contains(r#"sent\":\"critical"#)
    });
    first.signal(SIGTERM);
    first.wait_exit(WAIT_TIMEOUT);

    let second = start(config);
    assert_eq!(webhook.requests.recv_timeout(Duration::from_secs(40)).ok(), None);
    server.set_broken(false);
    assert_eq!(Client::connect(second.web()).get("/").status, 200);
    webhook.expect(&["ended: web: "]);
}

#[test]
fn the_third_crash_is_sent_and_a_shutdown_is_none() {
    let webhook = Webhook::start(&[200]);
    let server = Server::working(ok);
    let config = webhook.with_state_dir(server.config());

    for (crashes, signal) in [(0, SIGTERM), (0, SIGKILL), (1, SIGKILL), (2, SIGKILL)] {
        let proxy = start(config.clone());
        wait_until("the stored start", WAIT_TIMEOUT, || {
            let stored: serde_json::Value = webhook.stored().parse().unwrap_or_default();
            stored["is_running"] == true && stored["crashes"].as_array().unwrap().len() == crashes
        });
        assert_eq!(proxy.admin.status().problems, []);
        proxy.signal(signal);
        proxy.wait_exit(WAIT_TIMEOUT);
    }

    let _proxy = start(config);
    webhook.expect(&["critical: The process has crashed or been killed 3 times"]);
}

#[test]
fn targets_that_one_client_gets_ejected_are_sent_only_once_others_fail() {
    let webhook = Webhook::start(&[200]);
    let servers = [
        Server::broken(|head| response(if head.contains("/crash") { 500 } else { 200 }, "")),
        Server::working(|_| response(500, "")),
    ];
    let config = servers[0].config().target(servers[1].addr).append(webhook.table("url"));
    let incident = Incident::start(config, &[]);
    let get = |client, path: &str| {
        Client::connect_from(IpAddr::from([127, 0, 0, client]), incident.proxy.web())
            .get(path)
            .status
    };

    assert_eq!(get(1, "/"), 200);
    wait_until("the ejection", 3 * WAIT_TIMEOUT, || {
        get(66, "/crash");
        std::thread::sleep(Duration::from_millis(100));
        incident.proxy.admin.pool("app").available == 1
    });
    incident.expect(&["Notice", "error-share", "came from one client"]);
    assert_eq!(webhook.requests.recv_timeout(Duration::from_secs(6)).ok(), None);

    servers[1].set_broken(true);
    assert_eq!([(); 12].map(|()| get(1, "/crash")), [500; 12]);
    webhook.expect(&["critical: "]);
}

#[test]
fn each_receiver_gets_the_problems_of_its_sites_and_severities() {
    let [all, of_shop, critical] = [(); 3].map(|()| Webhook::start(&[200, 200]));
    let further = |webhook: &Webhook, keys: &str| {
        webhook.table("url").replace("[notify]", "[[notify.receiver]]") + keys + "\n"
    };
    let closed = reserve_port();
    let server = Server::working(ok);
    let site = |name: &str, targets: &str| {
        format!(
            "[site.'{name}']\nlistener = 'web'\nhealth = '/'\ntargets = ['{}', {targets}]\n",
            closed.addr()
        )
    };
    let tables = [
        site("shop.test", &format!("'{}'", server.addr)),
        site("blog.test", ""),
        all.table("url"),
        further(&of_shop, "name = 'shop'\nsites = 'shop.test'\ntemplate = '<{{text}}>'"),
        further(&critical, "name = 'pager'\nwarnings = false"),
    ];
    let _proxy = start(server.config().append(tables.concat()));

    all.expect(&["Pool blog.test has no"]);
    let [shop, paged] =
        [&of_shop, &critical].map(|it| it.requests.recv_timeout(3 * WAIT_TIMEOUT).unwrap());
    assert!(shop.contains("<warning: Target") && !shop.contains("blog.test"), "{shop}");
    assert!(paged.contains("blog.test") && !paged.contains("shop.test"), "{paged}");
}

#[test]
fn a_mute_survives_an_upgrade_and_the_problem_is_sent_after_it() {
    let webhook = Webhook::start(&[200]);
    let server = Server::working(ok);
    let proxy = start(webhook.with_state_dir(server.config()));
    let run = |line: &str| run_cli_on(&proxy, &line.split(' ').collect::<Vec<_>>());

    assert!(run("notify mute typo --for 1h").stderr.contains("no site or pool"));
    run("notify mute --for 1h").expect_success();
    let before = proxy.admin.status().pid;
    run("upgrade").expect_success();
    let _new = NewProcess::wait(&proxy.admin, before);
    assert!(run("status").expect_success().contains("notifications are muted until 2"));

    proxy.admin.remove_target("app", &server.addr.to_string());
    assert_eq!(webhook.requests.recv_timeout(Duration::from_secs(6)).ok(), None);
    run("notify unmute").expect_success();
    webhook.expect(&["Pool app has no targets"]);
}

#[test]
fn two_nodes_send_one_message() {
    let webhook = Webhook::start(&[200, 200]);
    let secret = webhook.dir.write("secret", "3f9a1c7e5b2d8046af13ce579bd2468013579bdf");
    let [closed, first, second] = [(); 3].map(|()| reserve_port());

    let _nodes = [(&first, &second), (&second, &first)].map(|(own, other)| {
        let sync = format!(
            "[sync]\nbind = '{}'\npeers = ['{}']\nsecret.file = {secret:?}",
            own.addr(),
            other.addr()
        );
        let config = Config::http().target(closed.addr()).pool("health = '/'");
        start(config.append(webhook.table("url")).append(sync))
    });

    webhook.expect(&["Pool app has no available target"]);
    assert!(webhook.requests.recv_timeout(Duration::from_secs(15)).is_err());
}

#[test]
fn a_failing_receiver_is_a_problem_that_does_not_show_its_url() {
    let webhook = Webhook::start(&[404, 204]);
    let server = Server::working(ok);
    let proxy = start(server.config().append(webhook.table("url") + "format = 'slack'"));

    let failed = run_cli_on(&proxy, &["notify", "test"]);
    assert!(
        failed.code == Some(1) && failed.stderr.contains("status 404 Not Found: no topic"),
        "{}",
        failed.stderr
    );
    let status = run_cli_on(&proxy, &["status"]).expect_success();
    assert!(status.contains("The receiver of notifications fails"), "{status}");
    assert!(![status, failed.stderr, proxy.stderr()].concat().contains("hidden"));

    run_cli_on(&proxy, &["notify", "test"]).expect_success();
    webhook.expect(&["application/json", r#"{"text":"Evenkeel on "#]);
    assert_eq!(proxy.admin.status().problems, []);
}

#[test]
fn https_proxy_is_used_unless_the_receiver_is_private() {
    let outbound = Webhook::start(&[403]);
    let outbound_url = std::fs::read_to_string(outbound.dir.path().join("url")).unwrap();
    let closed = reserve_port();
    let notify = |url: &str| {
        outbound.dir.write("url", url);
        let resolver = format!("[resolver]\nnameservers = ['{closed}']\ntimeout = '200ms'");
        let config = Config::http().target(closed.addr()).append(outbound.table("url"));
        let proxy = launch(config.append(resolver))
            .env("HTTPS_PROXY", &outbound_url)
            .env("NO_PROXY", "other.test")
            .start();
        run_cli_on(&proxy, &["notify", "test"]).stderr
    };

    let direct = notify(&format!("https://{closed}/"));
    assert!(direct.contains("refused") && !direct.contains("proxy"), "{direct}");

    let proxied = notify("https://receiver.test/");
    assert!(proxied.contains("the proxy responded with status 403"), "{proxied}");
    outbound.expect(&["CONNECT receiver.test:443 "]);
}

#[test]
fn a_program_gets_a_mail_and_a_heartbeat_is_sent() {
    let webhook = Webhook::start(&[200]);
    let mail = webhook.dir.path().join("mail");
    let keys = format!("command = ['tee', {mail:?}]\nformat = 'mail'");
    let server = Server::working(ok);
    let proxy = start(server.config().append(webhook.table("heartbeat") + &keys));

    webhook.expect(&["GET /hidden "]);
    run_cli_on(&proxy, &["notify", "test"]).expect_success();
    let text = std::fs::read_to_string(mail).unwrap();
    assert!(
        text.starts_with("Subject: Evenkeel on ") && text.contains("\n\nThis is a test."),
        "{text}"
    );
}

#[test]
fn status_exits_with_the_codes_of_nagios() {
    let server = Server::working(ok);
    let proxy = start(server.config());
    let check = |options: &[&str]| {
        let output = run_cli_on(&proxy, &[&["status", "--nagios"], options].concat());
        format!("{} {}", output.code.unwrap(), output.stdout)
    };
    assert!(check(&[]).starts_with("0 EVENKEEL OK: "));
    assert!(check(&["--node", "missing"]).starts_with("3 EVENKEEL UNKNOWN: "));

    run_cli_on(&proxy, &["pool", "pause", "app"]).expect_success();
    assert!(check(&[]).starts_with("0 "));
    run_advised(&proxy, &proxy.admin.status().problems[0], "pool resume", &[]);
    assert!(check(&[]).starts_with("0 "));

    assert_eq!(run_cli_on(&proxy, &["pool", "drain", "app"]).code, Some(0));
    assert!(check(&[]).starts_with("1 EVENKEEL WARNING: Pool app is draining"));
    run_advised(&proxy, &proxy.admin.status().problems[0], "pool enable", &[]);
    assert!(check(&[]).starts_with("0 "));

    proxy.admin.remove_target("app", &server.addr.to_string());
    assert!(check(&[]).starts_with("2 EVENKEEL CRITICAL: Pool app has no targets"));
}

#[test]
fn a_batch_continues_with_the_message_that_was_throttled() {
    let webhook = Webhook::start(&[200, 429, 200, 200]);
    let files = TempDir::new();
    let missing = ["a.pem", "b.pem", "c.pem"].map(|name| files.path().join(name));
    let server = Server::working(ok);
    let config = server.config().listener(format!("tls.certificates = {missing:?}"));
    let _proxy = start(config.append(webhook.table("url") + "template = '{{key}} {{summary}}'"));

    for name in ["/a.pem", "/b.pem", "/b.pem", "/c.pem"] {
        webhook.expect(&[name]);
    }
}
