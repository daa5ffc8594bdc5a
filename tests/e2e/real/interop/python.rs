//! A new user's first experiment: two `python3 -m http.server` behind a single command.

use std::net::SocketAddr;
use std::sync::RwLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    Config, Evenkeel, ExternalProcess, ReadyCheck, TempDir, WAIT_TIMEOUT, need, raw_exchange,
    signal, wait_until,
};

use crate::real::helpers::run_ok;
use crate::support::{binary, launch, start};

/// Serves a folder with one page, which contains the name of the site.
struct PythonServer {
    peer: ExternalProcess,
    addr: SocketAddr,
    _dir: TempDir,
}

impl PythonServer {
    fn start(name: &str) -> Self {
        let dir = TempDir::new();
        dir.write("index.html", &format!("this is {name}, whole"));
        let args = ["-u", "-m", "http.server", "0", "--bind", "127.0.0.1", "--directory"];
        let args = [&args[..], &[dir.path().to_str().unwrap()]].concat();
        let peer = ExternalProcess::start(
            "python3",
            &args,
            &ReadyCheck::Prints("Serving HTTP".to_owned()),
        );
        // "Serving HTTP on 127.0.0.1 port 40001 (http://127.0.0.1:40001/) ..."
        let output = peer.stdout();
        let port = output.split_whitespace().skip_while(|word| *word != "port").nth(1).unwrap();
        Self { addr: SocketAddr::from(([127, 0, 0, 1], port.parse().unwrap())), peer, _dir: dir }
    }
}

/// The page, if it arrived completely and with status 200.
fn page(addr: SocketAddr) -> Result<String, String> {
    let request = b"GET / HTTP/1.1\r\nhost: localhost\r\nconnection: close\r\n\r\n";
    let response = raw_exchange(addr, request, WAIT_TIMEOUT).map_err(|error| error.to_string())?;
    let response = String::from_utf8_lossy(&response).into_owned();
    let name = response.split("this is ").nth(1).and_then(|rest| rest.strip_suffix(", whole"));
    match name {
        Some(name) if response.starts_with("HTTP/1.1 200 ") => Ok(name.to_owned()),
        _ => Err(response),
    }
}

fn status(proxy: &Evenkeel, words: &[&str]) -> String {
    let api = proxy.admin.addr().to_string();
    run_ok(binary(), &[&["status"], words, &["--api", &api]].concat())
}

#[test]
#[ignore = "needs python3"]
fn one_line_balances_two_python_servers_and_survives_one() {
    need!("python3");
    let one = PythonServer::start("one");
    let two = PythonServer::start("two");
    let targets = [one.addr.to_string(), two.addr.to_string()];
    let args =
        ["http", "127.0.0.1:0", &targets[0], &targets[1], "--admin", "unix:{dir}/admin.sock"];
    let proxy = launch("").args(&args).start();
    let web = proxy.listener_addr("main");
    assert_eq!(
        (0..4).map(|_| page(web).unwrap()).collect::<Vec<_>>(),
        ["one", "two", "one", "two"]
    );
    let stop = AtomicBool::new(false);
    let requests = AtomicU64::new(0);
    let failed = AtomicU64::new(0);
    // A partly delivered response cannot be retried when its server dies, so no request is in
    // progress at that moment.
    let dying = RwLock::new(());
    thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                while !stop.load(Ordering::SeqCst) {
                    requests.fetch_add(1, Ordering::SeqCst);
                    let _no_kills = dying.read().unwrap();
                    if let Err(response) = page(web) {
                        println!("failed: {response:?}");
                        failed.fetch_add(1, Ordering::SeqCst);
                    }
                }
            });
        }
        let so_far = || requests.load(Ordering::SeqCst);
        wait_until("requests", WAIT_TIMEOUT, || so_far() > 100);
        let all_quiet = dying.write().unwrap();
        one.peer.signal(signal::SIGKILL);
        one.peer.wait_exit(WAIT_TIMEOUT);
        drop(all_quiet);
        let then = so_far();
        wait_until("requests after the death of one", WAIT_TIMEOUT, || so_far() > then + 200);
        stop.store(true, Ordering::SeqCst);
    });
    println!("python: N = {requests:?}, {failed:?} failed while a server died");
    assert_eq!(failed.into_inner(), 0);
    assert_eq!((0..4).map(|_| page(web).unwrap()).collect::<Vec<_>>(), ["two"; 4]);

    wait_until("the ejection", WAIT_TIMEOUT, || status(&proxy, &["targets"]).contains("ejected"));
    let all = status(&proxy, &["targets"]);
    let row = |addr: &str| {
        all.lines()
            .find(|line| line.contains(addr))
            .unwrap_or_else(|| panic!("no {addr} in\n{all}"))
    };
    assert!(
        row(&targets[0]).contains("ejected") && row(&targets[0]).contains("connect-errors"),
        "{all}"
    );
    assert!(row(&targets[1]).contains(" up"), "{all}");
    let healthy = status(&proxy, &["targets", "--status", "healthy"]);
    assert!(healthy.contains(&targets[1]) && !healthy.contains(&targets[0]), "{healthy}");
}

#[test]
#[ignore = "needs python3"]
fn a_probed_python_server_is_shown_down_and_up_again() {
    need!("python3");
    let one = PythonServer::start("one");
    let two = PythonServer::start("two");
    let proxy = start(Config::http().target(one.addr).target(two.addr).pool(
        "health = { check = 'http', path = '/index.html', interval = '500ms', timeout = '500ms' }",
    ));
    let unhealthy = || status(&proxy, &["targets", "--status", "unhealthy", "--json"]);
    let are_up = || proxy.admin.targets("app").iter().all(|target| target.state == TargetState::Up);
    wait_until("both to be up", WAIT_TIMEOUT, are_up);
    one.peer.signal(signal::SIGSTOP);
    wait_until("the stopped one to be down", WAIT_TIMEOUT, || {
        let shown = unhealthy();
        shown.contains(&one.addr.to_string()) && shown.contains("probe-timeout")
    });
    // On a busy machine the other one may miss its probes for a while, too. A request that was sent
    // to the stopped one would use up the whole wait.
    let pages = || (0..4).filter_map(|_| page(proxy.web()).ok()).collect::<Vec<_>>();
    wait_until("the other one to serve alone", WAIT_TIMEOUT, || pages() == ["two"; 4]);
    one.peer.signal(signal::SIGCONT);
    wait_until("it to be up again", WAIT_TIMEOUT, || !unhealthy().contains(&one.addr.to_string()));
    wait_until("both to be up again", WAIT_TIMEOUT, are_up);
    wait_until("both to serve", WAIT_TIMEOUT, || {
        let names = pages();
        names.len() == 4 && names.contains(&"one".to_owned()) && names.contains(&"two".to_owned())
    });
}
