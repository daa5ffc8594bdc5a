//! Each form of a site's `health`, beside each form of it in a snippet.

use std::collections::BTreeSet;
use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{ScriptedServer, WAIT_TIMEOUT, wait_until};

use super::recording::{Run, Step};
use super::world::World;

/// The server passes probes of `/ready` and `/`, has no `/missing`, and is late for `/slow`.
const OF_SITE: [&str; 12] = [
    "",
    "health = true",
    "health = false",
    "health = '/ready'",
    "health = '/missing'",
    "health = '/slow'",
    "health = {}",
    "health.interval = '1m'",
    "health.check = 'tcp'",
    "health.check = 'http'",
    "health = { check = 'http', path = '/ready' }",
    "health = [{ check = 'tcp' }, { check = 'http', path = '/ready' }]",
];

const OF_SNIPPET: [&str; 10] = [
    "security_headers = true",
    "health = true",
    "health = false",
    "health = '/missing'",
    "health.timeout = '1m'",
    "health = { check = 'http', path = '/missing' }",
    "health = { check = 'http', path = '/missing', timeout = '1m' }",
    "health = { check = 'http', method = 'HEAD', host = 'probe.test' }",
    "health = { check = 'http', path = '/missing', expect.status = 404 }",
    "health = [{ check = 'tcp' }, { check = 'http', path = '/missing' }]",
];

/// Twice the default `health.timeout`, so that the result shows whose timeout applies.
const SLOW_RESPONSE: Duration = Duration::from_secs(2);

/// The probes that a server has received.
type Probes = Arc<Mutex<BTreeSet<String>>>;

pub(super) fn run_all() -> Vec<Run> {
    let mut world = World::new();
    let mut runs = Vec::new();

    for own in OF_SITE {
        for shared in OF_SNIPPET {
            let config = format!(
                "[listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'http'\n\
                 [site.'{{host}}']\nlistener = 'web'\ntargets = ['{{server}}']\nsnippets = 'usual'\n{own}\n\
                 [snippet.usual]\n{shared}\n"
            );
            runs.push(run(&mut world, config));
        }
    }
    runs
}

/// The result is `STATUS REASON | CHECKS, STATE OF THE TARGET | PROBES`.
fn run(world: &mut World, config: String) -> Run {
    // With a server of its own, a case gets neither the state nor the probes of an earlier one.
    let probes = Probes::default();
    let server = start_server(&probes);
    let host = world.new_host();
    let reload = world.load(&config.replace("{server}", &server.to_string()), &host);
    let mut run = Run { input: config, steps: Vec::new(), diagnostics: reload.text() };
    if reload.status != 200 {
        return run;
    }

    // The first probe of a new target decides its state.
    let admin = &world.proxy.admin;
    let pool = admin.pools().remove(0);
    let state = || admin.targets(&pool.name)[0].state;
    wait_until("the first probe", WAIT_TIMEOUT, || {
        pool.check.is_none() || state() != TargetState::Unknown
    });

    let response = world.get(&host, "/page");
    let (status, reason) = response.status_and_reason();
    let checks = pool.check.as_deref().unwrap_or("none");
    let probes = Vec::from_iter(probes.lock().unwrap().clone()).join(", ").replace(&host, "HOST");
    let result = format!("{status} {reason} | {checks}, {:?} | {probes}", state());
    run.steps.push(Step { name: "/page".to_owned(), result: result.trim_end().to_owned() });
    run
}

fn start_server(probes: &Probes) -> ScriptedServer {
    let probes = Arc::clone(probes);

    ScriptedServer::start(move |connection| {
        let mut wire = connection.into_reader();
        let Ok(head) = wire.head() else { return };
        let path = head.word(1);
        if path != "/page" {
            let host = head.header("host").unwrap_or_default();
            probes.lock().unwrap().insert(format!("{} {host}{path}", head.word(0)));
        }
        if path == "/slow" {
            std::thread::sleep(SLOW_RESPONSE);
        }

        let status = if path == "/missing" { 404 } else { 200 };
        let response =
            format!("HTTP/1.1 {status} \r\nconnection: close\r\ncontent-length: 0\r\n\r\n");
        let _ = wire.stream().write_all(response.as_bytes());
    })
}
