//! Certificates for the endpoints of agents, and for names that a service allows.

use std::io::Write;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use evenkeel_testkit::{
    ChildProcess, Config, Origin, ScriptedServer, TempDir, WAIT_TIMEOUT, reserve_port, wait_until,
};

use super::helpers::{certificates, site, visit, wait_state};
use super::nodes::sync_table;
use super::scripted_ca::ScriptedCa;
use crate::support::{binary, launch, start};

/// Allows the names that begin with `shop`.
struct AskService {
    server: ScriptedServer,
    questions: Arc<Mutex<Vec<String>>>,
    refuses_all: Arc<AtomicBool>,
}

impl AskService {
    fn start() -> Self {
        let questions: Arc<Mutex<Vec<String>>> = Arc::default();
        let refuses_all: Arc<AtomicBool> = Arc::default();
        let (asked, refuses) = (Arc::clone(&questions), Arc::clone(&refuses_all));
        let server = ScriptedServer::start(move |connection| {
            let mut wire = connection.into_reader();
            let Ok(head) = wire.head() else { return };
            let name = head.word(1).strip_prefix("/allow?domain=").unwrap();
            asked.lock().unwrap().push(name.to_owned());
            let status = if name.starts_with("shop") && !refuses.load(Relaxed) { 204 } else { 404 };
            let _ = wire.stream().write_all(format!("HTTP/1.1 {status} -\r\n\r\n").as_bytes());
        });
        Self { server, questions, refuses_all }
    }

    fn site(&self, state: &TempDir, ca: &ScriptedCa) -> Config {
        let keys = "on_demand = { names = '*.example.com', ask = { pool = 'app', path = '/allow' }, rate = '2/h' }";
        site(state, keys).target(&self.server).append(ca.issuer("main"))
    }

    fn questions(&self) -> Vec<String> {
        self.questions.lock().unwrap().clone()
    }
}

/// caddyserver/caddy#4014
#[test]
fn an_authenticated_agent_causes_an_order_and_a_stranger_does_not() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    let origin = Origin::start("shop");
    let token = state.write("token", "0123456789abcdef0123456789abcdef");
    let proxy = start(
        Config::http()
            .top_level(state.expand("state_dir = '{dir}'"))
            .listener("tls.timeout = '1m'\ntls.automatic.on_demand = { names = '*.example.com', agents = true }")
            .pool("discover.agents = '*'")
            .append(format!("[listener.agents]\nbind = '127.0.0.1:0'\nprotocol = 'tunnel'\ntunnel.token.file = {token:?}"))
            .append(ca.issuer("main")),
    );
    let agent = |endpoint: &str, token: &std::path::Path| {
        let mut agent = Command::new(binary());
        agent.args(["agent", "http", endpoint, &origin.to_string(), "--token-file"]).arg(token);
        agent.args(["--connect", &format!("http://{}", proxy.listener_addr("agents"))]);
        ChildProcess::spawn(agent).unwrap()
    };
    let intruder = agent("intruder", &state.write("wrong", "fedcba9876543210fedcba9876543210"));
    intruder.wait_stderr("token", WAIT_TIMEOUT).unwrap();
    for host in ["shop.example.com", "intruder.example.com", "other.example", "127.0.0.1"] {
        visit(&proxy, &ca.client(), host).unwrap_err();
    }
    assert!(ca.calls("directory").is_empty());

    let shop = agent("shop", &token);
    wait_until("the agent", WAIT_TIMEOUT, || !certificates(&proxy).is_empty());
    visit(&proxy, &ca.client(), "shop.example.com").unwrap();
    drop(shop);
    wait_state(&proxy, "shop.example.com", "unused");
    let _shop = agent("shop", &token);
    wait_state(&proxy, "shop.example.com", "valid");
    assert_eq!(ca.issued(), ["shop.example.com"]);
}

#[test]
fn concurrent_handshakes_share_one_question_and_one_order_within_the_rate() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    let ask = AskService::start();
    let proxy = start(ask.site(&state, &ca));
    std::thread::scope(|threads| {
        for _ in 0..10 {
            threads.spawn(|| visit(&proxy, &ca.client(), "shop1.example.com").unwrap());
        }
    });
    visit(&proxy, &ca.client(), "SHOP2.example.com").unwrap();
    visit(&proxy, &ca.client(), "shop3.example.com").unwrap_err();
    assert_eq!(
        wait_state(&proxy, "shop3.example.com", "missing").fault.unwrap(),
        "`on_demand.rate` is reached"
    );
    drop(proxy);
    visit(&start(ask.site(&state, &ca)), &ca.client(), "shop1.example.com").unwrap();
    assert_eq!(ask.questions(), ["shop1.example.com", "shop2.example.com", "shop3.example.com"]);
    assert_eq!(ca.issued(), ["shop1.example.com", "shop2.example.com"]);
}

/// caddyserver/caddy#6245
#[test]
fn a_scanner_does_not_flood_the_ask_service() {
    let ca = ScriptedCa::start();
    let state = TempDir::new();
    let ask = AskService::start();
    let proxy = start(ask.site(&state, &ca));
    let client = ca.client();
    let begun = Instant::now();
    for host in [
        "no.example.com",
        "no.example.com",
        "shop.example.org",
        "shop.a.example.com",
        "shop_.example.com",
    ] {
        visit(&proxy, &client, host).unwrap_err();
    }
    assert_eq!(ask.questions(), ["no.example.com"]);
    for number in 0..200 {
        visit(&proxy, &client, &format!("scan{number}.example.com")).unwrap_err();
    }
    assert!(ask.questions().len() as u64 <= 20 + 2 * (begun.elapsed().as_secs() + 1));
    assert!(ca.calls("directory").is_empty() && certificates(&proxy).is_empty());
}

#[test]
fn a_name_that_is_no_longer_allowed_is_not_renewed() {
    let ca = ScriptedCa::with_lifetime(20);
    let state = TempDir::new();
    let ask = AskService::start();
    let proxy = start(ask.site(&state, &ca));
    visit(&proxy, &ca.client(), "shop.example.com").unwrap();
    ask.refuses_all.store(true, Relaxed);
    wait_state(&proxy, "shop.example.com", "unused");
    assert_eq!(ca.issued().len(), 1);
    ask.refuses_all.store(false, Relaxed);
    ca.wait_calls("certificate", 2);
}

#[test]
fn a_standby_has_the_certificates_of_the_active_node() {
    let ca = ScriptedCa::start();
    let ask = AskService::start();
    let states = [(); 2].map(|()| TempDir::new());
    let ports = [(); 2].map(|()| reserve_port());
    let start = |own: usize| {
        let config = ask.site(&states[own], &ca).append(sync_table(&ports, own));
        launch(config).env("SECRET", &"secret".repeat(8)).start()
    };
    let hosts = ["shop1.example.com", "shop2.example.com"];

    let active = start(0);
    let earlier = visit(&active, &ca.client(), hosts[0]).unwrap();
    let standby = start(1);
    wait_state(&standby, hosts[0], "valid");
    let later = visit(&active, &ca.client(), hosts[1]).unwrap();
    wait_state(&standby, hosts[1], "valid");
    drop(active);

    assert_eq!(hosts.map(|host| visit(&standby, &ca.client(), host).unwrap()), [earlier, later]);
    assert_eq!(ca.issued(), hosts);
}
