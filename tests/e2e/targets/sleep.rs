//! Applications that sleep until a client needs them.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::{JoinHandle, sleep, spawn};

use evenkeel_admin_api::{Problem, ProblemKind, SleepStatus, TargetState};
use evenkeel_testkit::{
    Client, Config, Evenkeel, NewProcess, Origin, Response, TempDir, WAIT_TIMEOUT, WebSocket,
    reserve_port, wait_until,
};

use super::helpers::{assert_rejected, get, ms, send_pending_gets};
use crate::process::helpers::run_cli_on;
use crate::support::{launch, start};

const HOUR: &str = "after = '1h'";
const SECOND: &str = "after = '1s'";
const PROBES: &str = "health = { check = 'http', path = '/healthz', interval = '1s', fall = 2 }";

/// An origin that listens while the file `running` exists. So it opens and closes a little after its
/// programs have ended. They wait while `blocked` exists, and fail while `broken` does.
struct App {
    dir: Arc<TempDir>,
    origin: Arc<Mutex<Origin>>,
    is_dropped: Arc<AtomicBool>,
    follower: Option<JoinHandle<()>>,
}

impl App {
    fn new(is_running: bool) -> Self {
        let dir = Arc::new(TempDir::new());
        let script = "cd {dir}; echo $1 >> calls\nwhile [ -e blocked ]; do sleep 0.02; done\n\
            if [ -e broken ]; then echo no unit; echo see the journal; exit 3; fi\n\
            if [ $1 = start ]; then touch running; else rm -f running; fi\n";
        dir.write("control", &dir.expand(script));
        let mut origin = Origin::start("a");
        if is_running {
            dir.write("running", "");
        } else {
            origin.kill();
        }

        let mut app = Self {
            dir,
            origin: Arc::new(Mutex::new(origin)),
            is_dropped: Arc::default(),
            follower: None,
        };
        let (dir, origin, is_dropped) =
            (app.dir.clone(), app.origin.clone(), app.is_dropped.clone());
        let mut is_listening = is_running;
        app.follower = Some(spawn(move || {
            while !is_dropped.load(SeqCst) {
                let is_wanted = dir.path().join("running").exists();
                match (std::mem::replace(&mut is_listening, is_wanted), is_wanted) {
                    (false, true) => origin.lock().unwrap().restart(),
                    (true, false) => origin.lock().unwrap().kill(),
                    _ => sleep(ms(10)),
                }
            }
        }));
        app
    }

    fn origin(&self) -> MutexGuard<'_, Origin> {
        self.origin.lock().unwrap()
    }

    fn sleep(&self, keys: &str) -> String {
        let programs =
            "start = ['sh', '{dir}/control', 'start'], stop = ['sh', '{dir}/control', 'stop']";
        self.dir.expand(&format!("sleep = {{ {keys}, {programs} }}"))
    }

    fn config(&self, keys: &str) -> Config {
        Config::http().target(&*self.origin()).pool(self.sleep(keys))
    }

    fn set(&self, file: &str, exists: bool) {
        let path = self.dir.path().join(file);
        if exists { fs::write(path, "") } else { fs::remove_file(path) }.unwrap();
    }

    /// Stops it as someone else would.
    fn kill(&self) {
        self.set("running", false);
        let address = self.origin().to_string();
        wait_until("its end", WAIT_TIMEOUT, || std::net::TcpStream::connect(&address).is_err());
    }

    fn calls(&self) -> String {
        let calls = fs::read_to_string(self.dir.path().join("calls")).unwrap_or_default();
        calls.trim().replace('\n', " ")
    }

    fn wait_calls(&self, calls: &str) {
        wait_until(calls, WAIT_TIMEOUT, || self.calls() == calls);
    }
}

impl Drop for App {
    fn drop(&mut self) {
        self.is_dropped.store(true, SeqCst);
        let _ = self.follower.take().unwrap().join();
    }
}

#[track_caller]
fn wait_status(proxy: &Evenkeel, status: SleepStatus) {
    wait_until(status.as_str(), WAIT_TIMEOUT, || proxy.admin.pool("app").sleep == Some(status));
}

fn start_asleep(config: Config) -> Evenkeel {
    let proxy = start(config);
    wait_status(&proxy, SleepStatus::Asleep);
    proxy
}

fn problems(proxy: &Evenkeel) -> Vec<Problem> {
    proxy.admin.status().problems
}

fn browse(proxy: &Evenkeel, method: &str) -> Client {
    let mut client = Client::connect(proxy.web());
    client.send(format!(
        "{method} / HTTP/1.1\r\nhost: a\r\naccept: text/html\r\ncontent-length: 0\r\n\r\n"
    ));
    client
}

fn get_path(proxy: &Evenkeel, path: &str) -> Response {
    Client::connect(proxy.web()).get(path)
}

#[test]
fn a_burst_wakes_it_once_and_nothing_is_lost() {
    for probes in ["", PROBES] {
        let app = App::new(false);
        let limits = "limits = { connections = 2, pending = 5 }";
        let proxy = start_asleep(app.config(HOUR).workers(4).pool(limits).pool(probes));
        assert_eq!(proxy.admin.targets("app")[0].state, TargetState::Asleep);

        app.set("blocked", true);
        let mut clients = send_pending_gets(proxy.web(), 40);
        let mut upload = Client::connect(proxy.web());
        upload.send_request("POST", "order", b"two of them");
        wait_until("held requests", WAIT_TIMEOUT, || proxy.admin.pool("app").waiting == 41);
        wait_status(&proxy, SleepStatus::Starting);
        app.set("blocked", false);

        assert_eq!(upload.response("POST").status, 200);
        clients.iter_mut().for_each(|client| assert_eq!(client.response("GET").status, 200));
        assert_eq!(app.origin().journal().entries_with_id("order").len(), 1);
        assert_eq!((app.calls().as_str(), problems(&proxy)), ("start", vec![]));
    }
}

#[test]
fn a_tcp_connection_wakes_it_and_pools_with_one_stop_sleep_together() {
    let app = App::new(false);
    let config = app.config(SECOND).add_listener("raw", "tcp", "raw", "").add_pool(
        "raw",
        [app.origin().to_string()],
        &app.sleep(SECOND),
    );
    let proxy = start_asleep(config);

    let mut client = Client::connect(proxy.listener_addr("raw"));
    assert_eq!(client.get("/").status, 200);
    sleep(ms(2_500));
    assert_eq!((app.calls().as_str(), client.get("/").status), ("start", 200));
    drop(client);
    app.wait_calls("start stop");
}

#[test]
fn a_browser_gets_a_page_that_reloads_itself_but_its_form_waits() {
    let app = App::new(false);
    let proxy = start_asleep(app.config(HOUR));
    app.set("blocked", true);

    let mut form = browse(&proxy, "POST");
    for _ in 0..3 {
        let page = browse(&proxy, "GET").response("GET");
        assert_rejected(&page, 503, "waking");
        assert_eq!(
            [page.header("refresh"), page.header("cache-control")],
            [Some("1"), Some("no-store")]
        );
        assert!(page.text().contains("This site is starting"));
    }
    assert_eq!(problems(&proxy), []);

    app.set("blocked", false);
    assert_eq!(form.response("POST").status, 200);
    assert_eq!(browse(&proxy, "GET").response("GET").status, 200);
}

#[test]
fn nothing_else_wakes_it_and_asleep_is_not_down() {
    let app = App::new(true);
    let spare = Origin::start("spare");
    app.dir.write("logo.txt", "logo");
    let config = app
        .config("after = '1s', except = '/up'")
        .pool(PROBES)
        .pool(format!("emergency = '{spare}'"))
        .route("path = '/admin'", "pool = 'app'\nallow = ['10.0.0.0/8']")
        .route("path = '/old'", "redirect.to = '/new'")
        .route("path = '/logo.txt'", app.dir.expand("pool = 'app'\nfiles.root = '{dir}'"))
        .route("path = '/cached'", "pool = 'app'\ncache.ttl = '1h'");
    let proxy = start(config);
    assert_eq!(get_path(&proxy, "/cached").origin(), "a");

    // The monitor reaches the application while that runs, but does not keep it awake.
    wait_until("sleep", WAIT_TIMEOUT, || {
        let response = get_path(&proxy, "/up");
        assert_eq!(response.status, 200);
        proxy.admin.pool("app").sleep == Some(SleepStatus::Asleep)
    });
    let calls = app.calls();

    assert_rejected(&get_path(&proxy, "/up"), 200, "asleep");
    assert_eq!(get_path(&proxy, "/admin").status, 403);
    assert!(get_path(&proxy, "/old").header("location").is_some());
    assert_eq!(get_path(&proxy, "/logo.txt").text(), "logo");
    assert_eq!(get_path(&proxy, "/cached").origin(), "a");
    sleep(ms(3_000));

    assert_eq!((app.calls(), problems(&proxy)), (calls, vec![]));
    assert!(!proxy.admin.events().iter().any(|event| event.to == Some(TargetState::Down)));
    assert!(run_cli_on(&proxy, &["status", "pools"]).stdout.contains("asleep"));
    assert_eq!(get(proxy.web()).origin(), "a");
    assert!(spare.journal().is_empty());
}

#[test]
fn it_sleeps_without_a_request_but_not_during_a_stream_and_a_request_during_stop_is_served() {
    let app = App::new(true);
    let proxy = start(app.config(SECOND));
    app.wait_calls("stop");

    let mut socket = WebSocket::connect(proxy.web(), "/", WAIT_TIMEOUT).unwrap();
    sleep(ms(2_500));
    socket.send("still there").unwrap();
    assert!(socket.receive().unwrap().contains("still there"));
    assert_eq!(app.calls(), "stop start");

    app.set("blocked", true);
    drop(socket);
    app.wait_calls("stop start stop");
    let mut upload = Client::connect(proxy.web());
    upload.send_request("POST", "late", b"x");
    wait_until("a held request", WAIT_TIMEOUT, || proxy.admin.pool("app").waiting == 1);
    app.set("blocked", false);

    assert_eq!(upload.response("POST").status, 200);
    assert!(app.calls().starts_with("stop start stop start"));
}

#[test]
fn a_start_that_fails_or_hangs_is_a_problem_that_visitors_do_not_see() {
    for (file, keys, text) in [
        ("broken", "except = '/up'", "exit status: 3: no unit; see the journal"),
        ("blocked", "except = '/up', timeout = '3s'", "has not ended within 3s"),
    ] {
        let app = App::new(false);
        let proxy = start_asleep(app.config(keys));
        app.set(file, true);

        let response = get(proxy.web());
        assert_rejected(&response, 503, "start-failed");
        assert!(!response.text().contains("no unit"));
        assert_rejected(&get_path(&proxy, "/up"), 503, "start-failed");
        wait_until("the problem", WAIT_TIMEOUT, || {
            let is_it = |it: &Problem| {
                it.kind == ProblemKind::PoolUnavailable.as_str() && it.message.contains(text)
            };
            problems(&proxy).iter().any(is_it)
        });
        wait_until("another start", WAIT_TIMEOUT, || app.calls().starts_with("start start"));

        app.set(file, false);
        wait_status(&proxy, SleepStatus::Awake);
        assert_eq!(get(proxy.web()).status, 200);
    }
}

#[test]
fn a_stop_that_fails_is_a_warning_and_the_application_goes_on_serving() {
    let app = App::new(true);
    app.set("broken", true);
    let proxy = start(app.config(SECOND));
    wait_until("the problem", WAIT_TIMEOUT, || {
        problems(&proxy).iter().any(|problem| problem.kind == ProblemKind::StopFailed.as_str())
    });
    assert_eq!(get(proxy.web()).status, 200);
    assert!(!app.calls().contains("start"));
}

#[test]
fn it_follows_what_someone_else_does() {
    for probes in ["", PROBES] {
        let app = App::new(true);
        let proxy = start(app.config(HOUR).pool(probes));
        assert_eq!(get(proxy.web()).status, 200);

        app.kill();
        let mut upload = Client::connect(proxy.web());
        upload.send_request("POST", "order", b"x");
        assert_eq!((upload.response("POST").status, app.calls().as_str()), (200, "start"));

        proxy.reload(app.config(SECOND).pool(probes));
        wait_status(&proxy, SleepStatus::Asleep);
        app.set("running", true);
        app.wait_calls("start stop stop");
    }
}

#[test]
fn a_request_right_after_a_failed_probe_starts_it() {
    let app = App::new(true);
    let health = "health = { check = 'http', path = '/healthz', interval = '100ms', fall = 1 }";
    let proxy = start(app.config(HOUR).pool(health));

    for _ in 0..3 {
        assert_eq!(get(proxy.web()).status, 200);
        app.kill();
        wait_until("the probe", WAIT_TIMEOUT, || {
            proxy.admin.target("app", &*app.origin()).state != TargetState::Up
        });
    }
    assert_eq!(get(proxy.web()).status, 200);
}

#[test]
fn probes_that_find_it_stopped_raise_no_alarm() {
    let app = App::new(true);
    let proxy = start(
        app.config(HOUR)
            .pool("health = { check = 'http', path = '/healthz', interval = '1s', fall = 9 }"),
    );
    assert_eq!(get(proxy.web()).status, 200);
    app.kill();
    wait_status(&proxy, SleepStatus::Asleep);
    assert_eq!((app.calls().as_str(), problems(&proxy)), ("", vec![]));
}

#[test]
fn the_state_is_right_after_an_upgrade_and_a_stream_of_the_old_process_keeps_it_awake() {
    let app = App::new(false);
    let proxy = start_asleep(app.config(SECOND));
    let mut socket = WebSocket::connect(proxy.web(), "/", WAIT_TIMEOUT).unwrap();

    run_cli_on(&proxy, &["upgrade"]).expect_success();
    let _new = NewProcess::wait(&proxy.admin, proxy.pid());
    sleep(ms(2_500));
    assert_eq!(
        (app.calls().as_str(), proxy.admin.pool("app").sleep),
        ("start", Some(SleepStatus::Awake))
    );
    socket.send("x").unwrap();
    socket.receive().unwrap();

    drop(socket);
    wait_status(&proxy, SleepStatus::Asleep);
    assert_eq!(app.calls(), "start stop");
}

#[test]
fn an_operator_wakes_it_and_so_does_the_removal_of_sleep() {
    let app = App::new(false);
    let proxy = start_asleep(app.config(HOUR));
    assert_eq!(
        run_cli_on(&proxy, &["pool", "wake", "app"]).expect_success(),
        "pool app is awake\n"
    );

    proxy.reload(app.config(SECOND));
    wait_status(&proxy, SleepStatus::Asleep);
    proxy.reload(Config::http().target(&*app.origin()));
    app.wait_calls("start stop start");
    assert!(run_cli_on(&proxy, &["pool", "wake", "app"]).stderr.contains("has no `sleep`"));
}

#[test]
fn it_sleeps_only_if_all_nodes_are_idle() {
    let app = App::new(false);
    let ports = [reserve_port(), reserve_port()];
    let [busy, idle] = [(0, 1), (1, 0)].map(|(own, peer)| {
        let (own, peer) = (&ports[own], &ports[peer]);
        let sync = format!("[sync]\nbind = '{own}'\npeers = ['{peer}']\nsecret.env = 'SECRET'");
        launch(app.config(SECOND).append(sync)).env("SECRET", &"0123456789".repeat(4)).start()
    });

    let mut socket = WebSocket::connect(busy.web(), "/", WAIT_TIMEOUT).unwrap();
    for _ in 0..2 {
        assert_eq!(get(idle.web()).status, 200);
        sleep(ms(3_000));
    }
    socket.send("x").unwrap();
    socket.receive().unwrap();
    assert_eq!(app.calls(), "start");

    drop(socket);
    wait_status(&busy, SleepStatus::Asleep);
    wait_status(&idle, SleepStatus::Asleep);
}

#[test]
fn only_the_file_can_name_its_programs() {
    let app = App::new(false);
    let plain = || Config::http().target(&*app.origin());
    let proxy = start(plain());
    let text =
        proxy.admin.config().replace("[pool.app]", &format!("[pool.app]\n{}", app.sleep(HOUR)));

    let response = proxy.admin.request_with(
        "PUT",
        "/api/v1/config",
        &[("content-type", "application/toml")],
        text.as_bytes(),
    );
    assert!(response.text().contains("can only be configured in the file"), "{response:?}");
}

#[test]
fn another_pool_of_the_same_server_wakes_it() {
    let app = App::new(false);
    let address = app.origin().to_string();
    let config = app.config(HOUR).add_pool("api", [&address], "");
    let proxy = start_asleep(config.route("path = '/api'", "pool = 'api'"));

    assert_eq!(Client::connect(proxy.web()).get("/api").origin(), "a");
    assert_eq!(app.calls(), "start");
    wait_status(&proxy, SleepStatus::Awake);
}

#[test]
fn a_disabled_target_holds_no_client_and_is_enabled_while_it_sleeps() {
    let app = App::new(false);
    let proxy = start_asleep(app.config(HOUR));
    let address = app.origin().to_string();
    let order = |word| {
        crate::process::helpers::run_cli_on(&proxy, &["target", word, "app", &address])
            .expect_success()
    };

    order("disable");
    assert_eq!(Client::connect(proxy.web()).get("/").status_and_reason(), (503, "no-target"));
    order("enable");
    assert_eq!(Client::connect(proxy.web()).get("/").origin(), "a");
}
