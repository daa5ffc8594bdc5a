//! What a restart keeps: orders, bans, the chosen primary, the generated secret, and the last copies of
//! sources.

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use evenkeel_admin_api::{Ban, OUTLASTS_HEADER, TargetState};
use evenkeel_test_size::test_size;
use evenkeel_testkit::{
    Client, Config, Evenkeel, Launcher, NewProcess, Origin, ScriptedServer, SmallDisk, TempDir,
    WAIT_TIMEOUT, reserve_port, signal, skip, wait_until,
};
use evenkeel_types::SplitMix64;

use crate::pair::helpers::upgrade;
use crate::process::helpers::run_cli_on;
use crate::support::binary;

const TARGETS: [&str; 3] = ["127.0.0.1:1", "127.0.0.1:2", "127.0.0.1:3"];
const NETWORKS: [&str; 3] = ["192.0.2.0/24", "198.51.100.0/24", "2001:db8::/48"];
const SECRET: &str = "0123456789abcdef0123456789abcdef";

/// A balancer whose file stays in one place, and that has no `state_dir`.
struct Service {
    dir: TempDir,
    state_home: String,
    proxy: Evenkeel,
    /// The process that serves after an upgrade.
    upgraded: Option<NewProcess>,
}

impl Service {
    fn start(config: &Config, state_home: &Path) -> Self {
        let dir = TempDir::new();
        write_config(&dir, config);
        let state_home = state_home.display().to_string();
        Self { proxy: launch(&dir, &state_home), dir, state_home, upgraded: None }
    }

    fn restart(&mut self, signal: i32) {
        match self.upgraded.take() {
            Some(process) => {
                process.signal(signal);
                wait_until("the process to end", WAIT_TIMEOUT, || !process.is_running());
            }
            None => {
                self.proxy.signal(signal);
                self.proxy.wait_exit(WAIT_TIMEOUT);
            }
        }
        self.proxy = launch(&self.dir, &self.state_home);
    }

    fn upgrade(&mut self) {
        let next = upgrade(&self.proxy);
        if let Some(old) = self.upgraded.replace(next) {
            wait_until("the old process to end", WAIT_TIMEOUT, || !old.is_running());
        }
    }

    /// The orders as the pools, the targets and the bans show them.
    fn state(&self) -> BTreeSet<String> {
        let admin = &self.proxy.admin;
        let mut state = BTreeSet::new();
        for pool in admin.pools() {
            let flags = [
                ("draining", pool.draining),
                ("closed", pool.maintenance),
                ("paused", pool.paused),
            ];
            state.extend(
                flags.iter().filter(|flag| flag.1).map(|flag| format!("{} {}", pool.name, flag.0)),
            );
            for target in admin.targets(&pool.name) {
                if matches!(target.state, TargetState::Draining | TargetState::Disabled) {
                    state.insert(format!("{} {} {}", pool.name, target.address, target.state));
                }
            }
        }
        state.extend(admin.status().orders.iter().map(ToString::to_string));
        state.extend(admin.read::<Vec<Ban>>("/api/v1/bans").into_iter().map(|ban| ban.network));
        state
    }

    /// Gives an order or ends one, and returns whether the API says that it outlasts a restart.
    fn order(&self, random: &mut SplitMix64) -> Option<bool> {
        let mut pick = |all: &[&'static str]| all[random.below(all.len() as u64) as usize];
        let pool = format!("/api/v1/pools/{}", pick(&["app", "found"]));
        let target = pick(&TARGETS);
        let network = pick(&NETWORKS);
        let flag = pick(&["true", "false"]);
        let duty = pick(&["enabled", "draining", "disabled"]);

        let (method, path, body) = match random.below(9) {
            0..3 => {
                ("PATCH", format!("{pool}/targets/{target}"), format!(r#"{{"state": "{duty}"}}"#))
            }
            3 => ("PATCH", pool, format!(r#"{{"draining": {flag}}}"#)),
            4 => ("PATCH", pool, format!(r#"{{"maintenance": {flag}}}"#)),
            5 => ("DELETE", format!("{pool}/affinity?target={target}"), String::new()),
            6 if flag == "true" => {
                ("POST", format!("{pool}/pause"), r#"{"max_wait_s": 3600}"#.into())
            }
            6 => ("POST", format!("{pool}/resume"), "{}".into()),
            7 => ("DELETE", format!("/api/v1/bans?network={network}"), String::new()),
            _ => (
                "POST",
                "/api/v1/bans".into(),
                format!(r#"{{"network": "{network}", "expires_in_s": 9000}}"#),
            ),
        };
        let body = if path.ends_with("resume") { r#"{"timeout_ms": 1}"# } else { &body };
        let response = self.proxy.admin.request(method, &path, body);
        (response.status < 300).then(|| response.header(OUTLASTS_HEADER).unwrap() == "restart")
    }
}

fn write_config(dir: &TempDir, config: &Config) {
    let text = format!("admin.bind = 'unix:/proc/self/cwd/admin.sock'\n{config}");
    dir.write("evenkeel.toml", &dir.expand(&text));
}

fn launch(dir: &TempDir, state_home: &str) -> Evenkeel {
    let launcher = Launcher::new(binary(), "").args(&["run", &dir.expand("{dir}/evenkeel.toml")]);
    launcher.env("XDG_STATE_HOME", state_home).env("SECRET", SECRET).start()
}

/// The pool `app` lists [`TARGETS`], and `found` discovers them in a file of `source`.
fn two_pools(source: &TempDir) -> Config {
    let file = source.write("targets.toml", &format!("targets = {TARGETS:?}"));
    let found = format!("[pool.found]\ndiscover.file = '{}'", file.display());
    Config::http().targets(TARGETS).route("path = '/found'", "pool = 'found'").append(found)
}

/// `set_full` is called now and then, and returns whether the disk takes writes afterwards.
fn draw_orders_and_faults(seed: u64, state_home: &Path, mut set_full: impl FnMut(bool) -> bool) {
    let source = TempDir::new();
    let mut service = Service::start(&two_pools(&source), state_home);
    let mut random = SplitMix64::new(seed);
    let mut kept = 0;

    for step in 0..test_size(12, 80) {
        let is_writable = set_full(step % 4 == 3);
        let mut is_stored = service.proxy.admin.status().storage_error.is_none();
        for _ in 0..3 {
            is_stored = service.order(&mut random).unwrap_or(is_stored);
        }
        let context = format!("seed {seed}, step {step}");
        assert_eq!(service.proxy.admin.status().storage_error.is_none(), is_stored, "{context}");

        let before = service.state();
        let fault = random.below(4);
        match fault {
            0 => drop(service.proxy.admin.reload()),
            1 => service.upgrade(),
            2 => service.restart(signal::SIGTERM),
            _ => service.restart(signal::SIGKILL),
        }

        if fault < 2 || is_stored {
            assert_eq!(service.state(), before, "{context}, fault {fault}");
            kept += before.len();
        } else {
            assert!(!is_writable, "{context}: {}", service.proxy.stderr());
        }
    }
    assert!(kept > 0);
}

#[test]
fn orders_outlast_reloads_upgrades_stops_and_kills() {
    draw_orders_and_faults(1, TempDir::new().path(), |_| true);
}

#[test]
fn on_a_full_disk_every_order_outlasts_what_the_api_says() {
    let Ok(disk) = SmallDisk::mount(1 << 20) else { skip!("needs a tmpfs") };
    let mut was_full = false;
    draw_orders_and_faults(2, disk.path(), |is_full| {
        if std::mem::replace(&mut was_full, is_full) != is_full {
            disk.set_full(is_full);
        }
        !is_full
    });
}

#[test]
fn without_a_writable_folder_the_process_serves_and_says_what_is_lost() {
    // Permissions do not apply to root, but no user can create a folder in a file.
    let dir = TempDir::new();
    let closed = dir.write("file", "");
    draw_orders_and_faults(3, &closed, |_| false);

    let service = Service::start(&Config::http().targets(TARGETS), &closed);
    let output = run_cli_on(&service.proxy, &["target", "disable", "app", TARGETS[0]]);
    assert!(
        output.stderr.contains("will not outlast a restart: cannot write in"),
        "{}",
        output.stderr
    );
    let status = run_cli_on(&service.proxy, &["status"]).stdout;
    assert!(status.contains("orders and bans will not outlast a restart"), "{status}");
}

#[test]
fn an_order_is_listed_with_its_age_and_ends_with_its_subject() {
    let home = TempDir::new();
    let all = Config::http().targets(TARGETS);
    let mut service = Service::start(&all, home.path());
    run_cli_on(&service.proxy, &["status"]);
    assert_eq!(home.path().read_dir().unwrap().count(), 0, "nothing is stored yet");

    run_cli_on(&service.proxy, &["target", "disable", "app", TARGETS[0]]).expect_success();
    run_cli_on(&service.proxy, &["ban", "add", NETWORKS[0]]).expect_success();
    let age = |service: &Service| {
        let status = service.proxy.admin.status();
        status.orders[0].age_s.min(status.bans[0].age_s)
    };
    wait_until("two seconds", WAIT_TIMEOUT, || age(&service) >= 2);
    service.restart(signal::SIGKILL);
    assert!(age(&service) >= 2);

    let order = "127.0.0.1:1 in app is disabled";
    assert!(service.proxy.wait_stderr(order, WAIT_TIMEOUT).is_some(), "{}", service.proxy.stderr());
    let status = run_cli_on(&service.proxy, &["status"]).stdout;
    assert!(status.contains(&format!("{order} (ordered ")), "{status}");
    assert!(status.contains(&format!("{} is banned for another ", NETWORKS[0])), "{status}");

    let neighbour = Service::start(&all, home.path());
    assert_eq!(neighbour.state(), BTreeSet::new());

    run_cli_on(&service.proxy, &["ban", "remove", NETWORKS[0]]).expect_success();
    write_config(&service.dir, &Config::http().targets(&TARGETS[1..]));
    service.restart(signal::SIGTERM);
    write_config(&service.dir, &all);
    service.proxy.admin.reload();
    assert_eq!(service.state(), BTreeSet::new());
}

#[test]
fn the_order_of_a_removed_route_does_not_pass_to_the_next_one() {
    let site = |methods: &[&str]| {
        let mut text = "[site.'a.test']\nlistener = 'web'\nrespond.status = 404\n".to_owned();
        for method in methods {
            text += &format!(
                "[[site.'a.test'.route]]\nwhen = {{ path = '/x', method = '{method}' }}\ntargets = {TARGETS:?}\n"
            );
        }
        Config::http().target(TARGETS[0]).append(text)
    };

    for is_upgrade in [false, true] {
        for (methods, stays) in [(&["PUT"][..], false), (&["POST", "PUT"], true)] {
            let home = TempDir::new();
            let mut service = Service::start(&site(&["GET", "PUT"]), home.path());
            let order = r#"{"maintenance": true}"#;
            let response = service.proxy.admin.request("PATCH", "/api/v1/pools/a.test_x", order);
            assert_eq!(response.status, 200);

            write_config(&service.dir, &site(methods));
            if is_upgrade {
                service.upgrade();
            } else {
                service.restart(signal::SIGKILL);
            }
            assert_eq!(service.proxy.admin.pool("a.test_x").maintenance, stays, "{is_upgrade}");
        }
    }
}

/// A configuration that responds with its number.
fn numbered(number: u32) -> Config {
    Config::http()
        .target(TARGETS[0])
        .route("path = '/'", format!("respond = {{ status = 200, body = '{number}' }}"))
}

impl Service {
    fn number(&self) -> u32 {
        Client::connect(self.proxy.web()).get("/").text().trim().parse().unwrap()
    }

    fn load(&self, number: u32, command: &[&str]) {
        write_config(&self.dir, &numbered(number));
        run_cli_on(&self.proxy, command).expect_success();
    }
}

#[test]
fn a_rollback_outlasts_restarts_until_the_file_is_reloaded_or_changed() {
    let home = TempDir::new();
    let mut service = Service::start(&numbered(0), home.path());
    service.load(1, &["reload"]);
    run_cli_on(&service.proxy, &["rollback"]).expect_success();
    let unsaved = ["route", "add", "web", "gone", "when.path=/gone", "respond.status=410"];
    run_cli_on(&service.proxy, &unsaved).expect_success();
    service.restart(signal::SIGKILL);
    assert_eq!(service.number(), 0);
    assert_ne!(Client::connect(service.proxy.web()).get("/gone").status, 410);
    assert!(service.proxy.wait_stderr("stays withdrawn", WAIT_TIMEOUT).is_some());

    service.upgrade();
    service.restart(signal::SIGTERM);
    assert_eq!(service.number(), 0);
    service.load(1, &["reload"]);
    service.restart(signal::SIGKILL);
    assert_eq!(service.number(), 1);

    service.load(2, &["reload"]);
    run_cli_on(&service.proxy, &["rollback"]).expect_success();
    for number in [3, 2] {
        write_config(&service.dir, &numbered(number));
        service.restart(signal::SIGKILL);
        assert_eq!(service.number(), number);
    }
}

#[test]
fn a_watched_file_stays_withdrawn_after_a_restart_until_it_changes() {
    let watched = |number| numbered(number).top_level("watch = true");
    let home = TempDir::new();
    let mut service = Service::start(&watched(0), home.path());
    write_config(&service.dir, &watched(1));
    wait_until("the reload", WAIT_TIMEOUT, || service.number() == 1);
    run_cli_on(&service.proxy, &["rollback"]).expect_success();

    service.restart(signal::SIGKILL);
    std::thread::sleep(std::time::Duration::from_millis(500));
    assert_eq!(service.number(), 0);
    write_config(&service.dir, &watched(2));
    wait_until("the next reload", WAIT_TIMEOUT, || service.number() == 2);
}

#[test]
fn a_restart_reverts_a_reload_unless_it_was_confirmed() {
    let home = TempDir::new();
    let mut service = Service::start(&numbered(0), home.path());
    service.load(1, &["reload", "--confirm", "1h"]);
    service.restart(signal::SIGKILL);
    assert_eq!(service.number(), 0);

    service.load(1, &["reload", "--confirm", "1h"]);
    run_cli_on(&service.proxy, &["confirm"]).expect_success();
    service.restart(signal::SIGKILL);
    assert_eq!(service.number(), 1);
}

#[test]
fn the_file_is_used_if_the_earlier_configuration_cannot_start() {
    let home = TempDir::new();
    let logs = TempDir::new();
    let logged =
        numbered(0).append(format!("[access_log]\npath = {:?}", logs.path().join("access.log")));
    let mut service = Service::start(&logged, home.path());
    service.load(1, &["reload", "--confirm", "1h"]);

    drop(logs);
    service.restart(signal::SIGKILL);
    assert_eq!(service.number(), 1);
    assert!(service.proxy.wait_stderr("is ignored: cannot open", WAIT_TIMEOUT).is_some());
}

#[test]
fn a_stored_rollback_of_another_user_is_ignored() {
    let home = TempDir::new();
    let mut service = Service::start(&numbered(0), home.path());
    service.load(1, &["reload", "--confirm", "1h"]);

    let files = fs::read_dir(home.path().join("evenkeel/deployments")).unwrap();
    let mut paths = files.map(|entry| entry.unwrap().path());
    let stored = paths.find(|path| path.extension().is_some_and(|end| end == "rollback")).unwrap();
    let Ok(()) = std::os::unix::fs::chown(stored, Some(4711), None) else { skip!("needs root") };
    service.restart(signal::SIGKILL);
    assert_eq!(service.number(), 1);
    assert!(service.proxy.wait_stderr("belongs to another user", WAIT_TIMEOUT).is_some());
}

#[test]
fn after_a_restart_a_pause_ends_with_its_longest_wait() {
    let home = TempDir::new();
    let mut service = Service::start(&Config::http().targets(TARGETS), home.path());
    let is_paused = |service: &Service| service.proxy.admin.pool("app").paused;

    run_cli_on(&service.proxy, &["pool", "pause", "app", "--max-wait", "1s"]).expect_success();
    let age = |service: &Service| service.proxy.admin.status().orders[0].age_s;
    wait_until("two seconds", WAIT_TIMEOUT, || age(&service) >= 2);
    assert!(is_paused(&service), "a running process waits for `pool resume`");
    service.restart(signal::SIGKILL);
    assert!(!is_paused(&service));

    run_cli_on(&service.proxy, &["pool", "pause", "app", "--max-wait", "4s"]).expect_success();
    service.restart(signal::SIGKILL);
    wait_until("the end of the pause", WAIT_TIMEOUT, || !is_paused(&service));
}

#[test]
fn an_order_waits_for_a_discovered_target_and_the_last_list_serves_meanwhile() {
    let [home, source] = [(); 2].map(|()| TempDir::new());
    let mut service = Service::start(&two_pools(&source), home.path());
    run_cli_on(&service.proxy, &["target", "disable", "found", TARGETS[1]]).expect_success();
    let before = service.state();

    let copies = || {
        let entries = fs::read_dir(home.path().join("evenkeel/deployments")).unwrap();
        entries
            .map(|entry| entry.unwrap().path().join("found.targets.json"))
            .find(|path| path.exists())
    };
    wait_until("the copy", WAIT_TIMEOUT, || copies().is_some());
    fs::remove_file(source.path().join("targets.toml")).unwrap();
    service.restart(signal::SIGKILL);
    assert_eq!(service.state(), before);

    fs::remove_file(copies().unwrap()).unwrap();
    service.restart(signal::SIGKILL);
    assert!(service.proxy.admin.targets("found").is_empty());
    two_pools(&source);
    wait_until("the targets", WAIT_TIMEOUT, || !service.proxy.admin.targets("found").is_empty());
    assert_eq!(service.state(), before);
}

#[test]
fn balancers_that_share_a_state_dir_have_their_own_orders_also_after_a_move() {
    let state = TempDir::new();
    let ports = [(); 2].map(|()| reserve_port());
    let start = |number: usize| {
        let config = Config::http().bind([&ports[number]]).targets(TARGETS);
        Service::start(&config.top_level(state.expand("state_dir = '{dir}'")), state.path())
    };

    let first = start(0);
    run_cli_on(&first.proxy, &["maintenance", "on", "app"]).expect_success();
    run_cli_on(&first.proxy, &["ban", "add", NETWORKS[0]]).expect_success();
    let before = first.state();
    assert_eq!(start(1).state(), BTreeSet::new());

    drop(first);
    assert_eq!(start(0).state(), before);
}

#[test]
fn an_upgrade_keeps_a_configuration_withdrawn_until_its_file_changes() {
    let home = TempDir::new();
    let version = |text: &str| {
        Config::http()
            .targets(TARGETS)
            .route("path = '/'", format!("respond = {{ status = 200, body = '{text}' }}"))
    };
    let mut service = Service::start(&version("good"), home.path());
    let served = |service: &Service| Client::connect(service.proxy.web()).get("/").text();

    write_config(&service.dir, &version("bad"));
    service.proxy.admin.reload();
    run_cli_on(&service.proxy, &["rollback"]).expect_success();
    for _ in 0..2 {
        service.upgrade();
        assert_eq!(served(&service), "good");
    }

    write_config(&service.dir, &version("mended"));
    service.upgrade();
    assert_eq!(served(&service), "mended");
}

#[test]
fn the_api_says_what_a_change_outlasts() {
    let service = Service::start(&Config::http().targets(TARGETS), TempDir::new().path());
    let target = format!("/api/v1/pools/app/targets/{}", TARGETS[0]);
    for (method, path, body, expected) in [
        ("PATCH", target.as_str(), r#"{"state": "draining"}"#, "restart"),
        ("PATCH", &target, r#"{"weight": 2, "save": true}"#, "restart"),
        ("PATCH", &target, r#"{"weight": 3}"#, "nothing"),
        ("PUT", "/api/v1/listeners/web/routes/a", r#"{"pool": "app"}"#, "nothing"),
        ("POST", "/api/v1/rollback", "", "nothing"),
    ] {
        let response = service.proxy.admin.change(method, path, body);
        assert_eq!(response.header(OUTLASTS_HEADER), Some(expected), "{method} {path} {body}");
    }
}

/// Responds to probes as a Redis server, which is a primary while the flag is set.
fn database(is_primary: &Arc<AtomicBool>) -> ScriptedServer {
    let is_primary = Arc::clone(is_primary);
    ScriptedServer::start(move |connection| {
        let mut wire = connection.into_reader();
        while let Ok(command) = wire.bytes("*1\r\n$4\r\nPING\r\n".len()) {
            let role = if is_primary.load(Relaxed) { "$6\r\nmaster" } else { "$5\r\nslave" };
            let reply = if command.ends_with(b"PING\r\n") {
                "+PONG".into()
            } else if command.ends_with(b"INFO\r\n") {
                let _section = wire.bytes("$6\r\nserver\r\n".len());
                "-NOPERM".into()
            } else {
                format!("*1\r\n{role}")
            };
            let _ = write!(wire.stream(), "{reply}\r\n");
        }
    })
}

#[test]
fn the_primary_and_the_cookies_outlast_a_restart_and_a_failover_to_a_new_node() {
    let origins = ["a", "b", "c"].map(Origin::start);
    let roles = [false, true].map(|is_primary| Arc::new(AtomicBool::new(is_primary)));
    let servers = roles.each_ref().map(database);
    let ports = [(); 2].map(|()| reserve_port());
    let home = TempDir::new();

    let start = |number: usize| {
        let health =
            "health = { check = 'redis', role = 'primary', interval = '50ms', timeout = '10s' }";
        let sync = format!(
            "[sync]\nbind = '{}'\npeers = ['{}', '{}']\nsecret.env = 'SECRET'",
            ports[number], ports[0], ports[1]
        );
        let config = Config::http().targets(&origins).pool("affinity.by = 'cookie'");
        let config = config.add_listener("db", "tcp", "db", "").add_pool("db", &servers, health);
        Service::start(&config.append(sync), home.path())
    };
    let wait_for_two_primaries = |service: &Service| {
        let expected = [1, 0].map(|index| servers[index].to_string());
        wait_until("the second server to be used", WAIT_TIMEOUT, || {
            service.proxy.admin.pool("db").several_primaries == expected
        });
    };

    let mut first = start(0);
    let visitors = [(); 3].map(|()| {
        let response = Client::connect(first.proxy.web()).get("/");
        let cookie = response.header("set-cookie").unwrap().split(';').next().unwrap();
        (cookie.to_owned(), response.origin().to_owned())
    });
    // Round robin would serve them in the first order.
    let stay = |service: &Service| {
        visitors.iter().rev().all(|(cookie, origin)| {
            let mut client = Client::connect(service.proxy.web());
            client.send(format!("GET / HTTP/1.1\r\nhost: a\r\ncookie: {cookie}\r\n\r\n"));
            let response = client.response("GET");
            response.origin() == origin && response.header("set-cookie").is_none()
        })
    };

    // The old primary returns, and is the first in the list.
    wait_until("the probes", WAIT_TIMEOUT, || {
        first.proxy.admin.targets("db").iter().all(|target| target.state != TargetState::Unknown)
    });
    run_cli_on(&first.proxy, &["maintenance", "off", "app"]).expect_success();
    roles[0].store(true, Relaxed);
    wait_for_two_primaries(&first);
    first.restart(signal::SIGKILL);
    wait_for_two_primaries(&first);
    assert!(stay(&first));

    // Times are whole seconds.
    std::thread::sleep(std::time::Duration::from_secs(1));
    let mut second = start(1);
    wait_for_two_primaries(&second);
    wait_until("the secret of the first node", WAIT_TIMEOUT, || stay(&second));

    drop(first);
    second.restart(signal::SIGTERM);
    wait_for_two_primaries(&second);
    assert!(stay(&second));
}

#[test]
fn a_replaced_primary_stays_unused_after_a_restart_until_it_is_enabled() {
    let roles = [true, false].map(|is_primary| Arc::new(AtomicBool::new(is_primary)));
    let servers = roles.each_ref().map(database);
    let home = TempDir::new();
    let health =
        "health = { check = 'redis', role = 'primary', interval = '50ms', timeout = '10s' }";
    let mut service = Service::start(&Config::tcp().targets(&servers).pool(health), home.path());
    let wait_for = |service: &Service, expected: [TargetState; 2]| {
        wait_until("the probes", WAIT_TIMEOUT, || {
            service.proxy.admin.targets("app").iter().map(|target| target.state).eq(expected)
        });
    };
    let old = servers[0].to_string();

    wait_for(&service, [TargetState::Up, TargetState::Down]);
    roles[1].store(true, Relaxed);
    wait_for(&service, [TargetState::Up; 2]);
    // Sessions move to the promoted server, which then restarts as a replica.
    for weight in ["0", "1"] {
        run_cli_on(&service.proxy, &["target", "set", "app", &old, "--weight", weight])
            .expect_success();
    }
    roles[1].store(false, Relaxed);
    wait_for(&service, [TargetState::Up, TargetState::Down]);

    service.restart(signal::SIGTERM);
    wait_for(&service, [TargetState::Up, TargetState::Down]);
    assert_eq!(service.proxy.admin.pool("app").available, 0);
    assert!(service.proxy.admin.target("app", &old).fault.unwrap().contains("target enable"));

    run_cli_on(&service.proxy, &["target", "enable", "app", &old]).expect_success();
    assert_eq!(service.proxy.admin.pool("app").available, 1);
}
