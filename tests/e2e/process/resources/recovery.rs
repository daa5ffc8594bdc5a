//! Each resource is taken away and given back. `status` names the fix, and no restart is needed.

use std::cell::RefCell;
use std::error::Error;
use std::{fs, thread};

use evenkeel_testkit::{
    Client, Config, Evenkeel, Netns, Origin, SmallDisk, WAIT_TIMEOUT, have, skip, wait_until,
};

use super::full_disk::{DISK_BYTES, stored_on};
use super::memory::Cgroup;
use super::{has_problem, wait_problem};
use crate::process::helpers::run_cli_on;
use crate::support::{launch, start};

/// An error means that this machine cannot limit the resource.
type Outcome = Result<(), Box<dyn Error>>;
type Scenario = fn(&Shortage) -> Outcome;

/// Each resource, and the fix that `status` must name.
const RESOURCES: [(Scenario, &str); 6] = [
    (memory, "raise the memory limit"),
    (descriptors, "raise LimitNOFILE="),
    (local_ports, "widen net.ipv4.ip_local_port_range"),
    (state_folder, "make room in state_dir"),
    (buffer_folder, "make room in buffers.folder"),
    (log_folder, "make room, or log less"),
];

#[test]
fn each_shortage_is_reported_and_ends_without_a_restart() {
    thread::scope(|scope| {
        for (scenario, fix) in RESOURCES {
            scope.spawn(move || {
                if let Err(error) = scenario(&Shortage { fix }) {
                    skip!("{fix}: {error}");
                }
            });
        }
    });
}

struct Shortage {
    fix: &'static str,
}

impl Shortage {
    #[track_caller]
    fn check(&self, proxy: &Evenkeel, mut set_short: impl FnMut(bool), works: impl Fn() -> bool) {
        wait_until("a success at first", WAIT_TIMEOUT, &works);
        assert!(!has_problem(proxy, self.fix));

        set_short(true);
        wait_until("a failure", WAIT_TIMEOUT, || !works());
        wait_problem(proxy, self.fix);

        set_short(false);
        wait_until("a success afterwards", WAIT_TIMEOUT, &works);
        assert!(proxy.admin.reload().changes.is_empty());
    }
}

/// An origin for which each request needs a new connection.
fn closing_origin() -> Origin {
    let origin = Origin::start("a");
    origin.set(|behaviour| behaviour.requests_per_connection = Some(1));
    origin
}

fn memory(shortage: &Shortage) -> Outcome {
    let cgroup = Cgroup::new()?;
    let disk = SmallDisk::mount(64 << 20)?;
    let origin = Origin::start("a");
    let proxy = cgroup.start(Config::http().target(&origin));

    let file = disk.path().join("other");
    let set_short = |is_short| match is_short {
        true => cgroup.occupy(&file, (59 << 20) - proxy.memory_bytes()),
        false => fs::remove_file(&file).unwrap(),
    };
    shortage.check(&proxy, set_short, || Client::connect(proxy.web()).get("/").status == 200);
    Ok(())
}

fn descriptors(shortage: &Shortage) -> Outcome {
    if !have("prlimit") {
        return Err("needs prlimit".into());
    }
    let origin = closing_origin();
    let config = Config::http().workers(1).target(&origin).listener("timeouts.header = '1h'");
    let proxy = launch(config).wrap(&["prlimit", "--nofile=64:64"]).start();
    let web = proxy.web();
    let client = RefCell::new(Client::connect(web));

    let mut others = Vec::new();
    let set_short =
        |is_short| others.resize_with(if is_short { 64 } else { 0 }, || Client::connect(web));
    shortage.check(&proxy, set_short, || client.borrow_mut().get("/").status == 200);
    Ok(())
}

fn local_ports(shortage: &Shortage) -> Outcome {
    let netns = Netns::new()?;
    netns.ip(&["link", "set", "lo", "up"])?;
    let origin = netns.enter(closing_origin);
    let proxy = launch(Config::http().target(&origin)).wrap(&netns.wrap()).start();
    let web = proxy.web();
    let client = RefCell::new(netns.enter(|| Client::connect(web)));

    let set_short = |is_short| {
        let ports = if is_short { "1024-65535" } else { "" };
        let script = format!("echo {ports} > /proc/sys/net/ipv4/ip_local_reserved_ports");
        assert!(netns.command("sh").args(["-c", &script]).status().unwrap().success());
    };
    shortage.check(&proxy, set_short, || client.borrow_mut().get("/").status == 200);
    assert!(proxy.wait_stderr(shortage.fix, WAIT_TIMEOUT).is_some());
    Ok(())
}

fn state_folder(shortage: &Shortage) -> Outcome {
    let disk = SmallDisk::mount(DISK_BYTES)?;
    let [a, b] = ["a", "b"].map(Origin::start);
    let proxy = start(stored_on(&disk).target(&a));
    let target = b.to_string();
    run_cli_on(&proxy, &["deploy", "app", &target]).expect_success();

    let stores = || {
        let weight = (proxy.admin.target("app", &b).weight + 1).to_string();
        run_cli_on(&proxy, &["target", "set", "app", &target, "--weight", &weight]).code == Some(0)
    };
    shortage.check(&proxy, |is_short| disk.set_full(is_short), stores);
    Ok(())
}

fn buffer_folder(shortage: &Shortage) -> Outcome {
    let disk = SmallDisk::mount(DISK_BYTES)?;
    let origin = Origin::start("a");
    let config =
        Config::http().target(&origin).route("path = '/**'", "pool = 'app'\nbuffer = true");
    let proxy = start(config.append(format!("[buffers]\nfolder = {:?}", disk.path())));

    let uploads = || {
        let mut client = Client::connect(proxy.web());
        client.send_request("PUT", "1", &vec![0; 300_000]);
        client.try_response("PUT").is_ok_and(|response| response.status == 200)
    };
    let set_short = |is_short| {
        // The file of the previous body would give its space back later.
        let folder = disk.path().to_str().unwrap();
        let is_closed = || !proxy.descriptors().iter().any(|file| file.contains(folder));
        wait_until("the buffer to be closed", WAIT_TIMEOUT, is_closed);
        disk.set_full(is_short);
    };
    shortage.check(&proxy, set_short, uploads);
    Ok(())
}

fn log_folder(shortage: &Shortage) -> Outcome {
    let disk = SmallDisk::mount(16 * DISK_BYTES)?;
    let origin = Origin::start("a");
    let file = disk.path().join("access.log");
    let proxy =
        start(Config::http().target(&origin).append(format!("[access_log]\npath = {file:?}")));

    let state = || {
        (
            file.metadata().unwrap().len(),
            proxy.admin.metric("evenkeel_access_log_dropped_total", &[]) as u64,
        )
    };
    let logs = || {
        let before = state();
        assert_eq!(Client::connect(proxy.web()).get(&"/a".repeat(1000)).status, 200);
        wait_until("the line to be written or lost", WAIT_TIMEOUT, || state() != before);
        state().1 == before.1
    };
    shortage.check(&proxy, |is_short| disk.set_full(is_short), logs);
    Ok(())
}
