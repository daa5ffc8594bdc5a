//! Upgrades under systemd, and in a container.

use evenkeel_testkit::{
    Addr, Client, Config, NewProcess, Origin, TempDir, WAIT_TIMEOUT, command, need, reserve_port,
    skip, wait_until,
};

use crate::pair::helpers::{FakeSystemd, UdpClient, is_privileged, status, udp_target, upgrade};
use crate::support::launch;

fn signal(name: &str, pid: impl std::fmt::Display) {
    assert!(command("sh").args(["-c", &format!("kill -{name} {pid}")]).status().unwrap().success());
}

#[test]
fn systemd_is_notified_of_the_new_main_process_which_pings_the_watchdog() {
    let origin = Origin::start("a");
    let manager = FakeSystemd::new();
    let proxy = manager.manage(launch(Config::http().target(&origin))).start();
    manager.wait_for("READY=1");
    let next = upgrade(&proxy);
    proxy.wait_exit(WAIT_TIMEOUT);
    let messages = manager.take_messages();
    assert!(
        messages.contains(&format!("MAINPID={}", next.pid))
            && !messages.contains(&"STOPPING=1".into()),
        "{messages:?}"
    );
    manager.wait_for("WATCHDOG=1");
}

#[test]
#[ignore = "needs systemd-socket-activate"]
fn socket_activated_listeners_are_served_and_stay_owned_by_systemd() {
    need!("systemd-socket-activate");
    let origin = Origin::start("a");
    let port = reserve_port();
    let dir = TempDir::new();
    let [admin, unix, unused] =
        ["admin", "web", "unused"].map(|name| dir.path().join(name).display().to_string());
    let config = Config::http().target(&origin).bind([port.to_string(), format!("unix:{unix}")]);
    let activate = [
        "systemd-socket-activate",
        "-l",
        &port.to_string(),
        "-l",
        &unix,
        "-l",
        &unused,
        "-l",
        &admin,
    ];
    let proxy =
        launch(config.append(format!("[admin]\nbind = 'unix:{admin}'"))).wrap(&activate).start();
    let send = || {
        [port.addr().into(), Addr::Unix(unix.clone().into())]
            .map(|at| Client::connect(at).get("/").status)
    };
    assert_eq!(send(), [200; 2]);
    assert!(
        proxy
            .wait_stderr(&format!("no listener has bind = \"unix:{unused}\""), WAIT_TIMEOUT)
            .is_some()
    );
    let next = upgrade(&proxy);
    proxy.wait_exit(WAIT_TIMEOUT);
    assert_eq!(send(), [200; 2]);
    signal("TERM", next.pid);
    wait_until("its end", WAIT_TIMEOUT, || !next.is_running());
    assert!([admin, unix].iter().all(|path| std::fs::exists(path).unwrap()));
}

#[test]
#[ignore = "needs python3"]
fn socket_activated_udp_listener_keeps_its_flows() {
    need!("python3");
    const ACTIVATE: &str = "import os, socket, sys
udp = socket.socket(type=socket.SOCK_DGRAM)
udp.bind(('127.0.0.1', 0))
os.set_inheritable(os.dup2(udp.fileno(), 3), True)
text = open(sys.argv[-1]).read().replace('PORT', str(udp.getsockname()[1]))
with open(sys.argv[-1], 'w') as file: file.write(text)
os.execve(sys.argv[1], sys.argv[1:], {'LISTEN_PID': str(os.getpid()), 'LISTEN_FDS': '1'})";
    let config = Config::udp().targets([udp_target(), udp_target()]).bind(["127.0.0.1:PORT"]);
    let proxy = launch(config).wrap(&["python3", "-c", ACTIVATE]).start();
    let client = UdpClient::new(1);
    let web = proxy.web();
    let first = client.send(web).receive();
    let _next = upgrade(&proxy);
    assert!((0..50).all(|_| client.send(web).receive() == first));
    assert_eq!(proxy.admin.status().workers, 2);
}

#[test]
fn pid_1_in_a_container_stays_alive_across_upgrades() {
    if !is_privileged() {
        skip!("only root can make a container");
    }
    let origin = Origin::start("a");
    let proxy = launch(Config::http().target(&origin))
        .wrap(&["unshare", "--pid", "--fork", "--kill-child"])
        .start();
    let init = proxy.process_tree().into_iter().find(|pid| *pid != proxy.pid()).unwrap();
    let mut serving = 1;
    for stopped in 1..=2 {
        signal("USR2", init);
        // Outside of the container, its number is that of another process.
        serving = std::mem::ManuallyDrop::new(NewProcess::wait(&proxy.admin, serving)).pid;
        wait_until("the old one to stop", WAIT_TIMEOUT, || {
            proxy.stderr().matches("info: stopped").count() == stopped
        });
        assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
    }
    signal("TERM", init);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(0));
    wait_until("a regular stop", WAIT_TIMEOUT, || {
        proxy.stderr().matches("info: stopped").count() == 3
    });
}

/// systemd decides once, when it gets `MAINPID=`, whether it can wait for that process.
#[test]
#[ignore = "needs python3"]
fn the_new_main_process_is_a_child_of_the_service_manager_when_it_is_named() {
    need!("python3");
    const MANAGER: &str = "import ctypes, os, socket, subprocess, sys
PR_SET_CHILD_SUBREAPER = 36
ctypes.CDLL(None).prctl(PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
notify = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
notify.bind('notify')
first = subprocess.Popen(sys.argv[1:], env={**os.environ, 'NOTIFY_SOCKET': os.path.abspath('notify')})
while not (message := notify.recv(200)).startswith(b'MAINPID='): pass
print('main process:', os.waitpid(int(message[8:]), 0)[1], flush=True)";
    let origin = Origin::start("a");
    let config = Config::http().target(&origin);
    let proxy = launch(&config).wrap(&["python3", "-c", MANAGER]).start();
    proxy.write_config("nonsense");
    let failed = proxy.admin.request("POST", "/api/v1/upgrade", "").text();
    assert!(failed.contains("exit status: 78"), "{failed}");
    proxy.write_config(&config);
    // An unfinished request keeps the old process alive.
    let mut client = Client::connect(proxy.web());
    client.send("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: 2\r\n\r\n1");
    wait_until("the request", WAIT_TIMEOUT, || proxy.admin.listener("web").requests == 1);
    drop(upgrade(&proxy));
    assert!(proxy.wait_stdout("main process: 9", WAIT_TIMEOUT).is_some(), "{}", proxy.stderr());
}

#[test]
fn the_first_process_of_a_service_without_notifications_stays() {
    let origin = Origin::start("a");
    let proxy = launch(Config::http().target(&origin))
        .wrap(&["sh", "-c", "export SYSTEMD_EXEC_PID=$$; exec \"$@\"", "sh"])
        .start();
    let second = upgrade(&proxy);
    let third = upgrade(&proxy);
    wait_until("the second one to end", WAIT_TIMEOUT, || !second.is_running());
    assert_eq!(proxy.exited(), None);
    drop(third);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(128 + 9));
}

#[test]
fn pid_1_reaps_what_timed_out_probes_leave_behind() {
    if !is_privileged() {
        skip!("only root can make a container");
    }
    let origin = Origin::start("a");
    let plain = Config::http().target(&origin);
    let probed = plain.clone().pool(
        "health = { check = 'exec', interval = '200ms', timeout = '100ms', \
         command = ['sh', '-c', 'sleep 600 & echo >> {dir}/probes; wait'] }",
    );
    let proxy = launch(&plain).wrap(&["unshare", "--pid", "--fork", "--kill-child"]).start();
    let is_init = |pid: &u32| status(pid, "NSpid").ends_with("\t1");
    let init = proxy.process_tree().into_iter().find(is_init).unwrap();
    let probes = || std::fs::read(proxy.dir().join("probes")).map_or(0, |lines| lines.len());
    let has_orphans = || {
        let all = std::fs::read_dir("/proc").unwrap().flatten();
        all.flat_map(|process| std::fs::read_to_string(process.path().join("status")))
            .any(|text| text.contains("\tsleep\n") && text.contains(&format!("PPid:\t{init}\n")))
    };
    for is_supervisor in [false, true] {
        if is_supervisor {
            proxy.admin.change("POST", "/api/v1/upgrade", "");
        }
        let before = probes();
        proxy.reload(&probed);
        wait_until("three probes", WAIT_TIMEOUT, || probes() >= before + 3);
        proxy.reload(&plain);
        wait_until("no zombie", WAIT_TIMEOUT, || !has_orphans());
    }
}
