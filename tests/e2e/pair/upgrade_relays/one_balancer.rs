//! Actions, changes, counts and limits cover the old processes too.

use std::fs;
use std::io::Write;
use std::time::Duration;

use evenkeel_testkit::{
    Client, Config, Evenkeel, NewProcess, Origin, WAIT_TIMEOUT, command, get, signal, wait_until,
};

use super::staying::start_with_tls_websocket;
use super::{
    GOING_AWAY, assert_echoes, assert_ends_with, config, connect, echo_server, frame,
    request_upgrade,
};
use crate::pair::helpers::upgrade;
use crate::process::helpers::run_cli_on;
use crate::support::{launch, start};

fn cli(proxy: &Evenkeel, line: &str) -> String {
    let output = run_cli_on(proxy, &line.split(' ').collect::<Vec<_>>());
    assert_eq!(output.code, Some(0), "{output:?}");
    output.stdout
}

fn send_signal(name: &str, to: &NewProcess) {
    assert!(command("kill").args([name, &to.pid.to_string()]).status().unwrap().success());
}

/// Leaves the first process and the third.
fn upgrade_twice(proxy: &Evenkeel) -> NewProcess {
    let second = upgrade(proxy);
    let third = upgrade(proxy);
    wait_until("the second process to end", WAIT_TIMEOUT, || !second.is_running());
    third
}

#[test]
fn a_connection_of_an_old_process_is_shown_counted_and_closed() {
    for way in ["drain", "id", "removed target", "removed listener"] {
        let target = echo_server();
        let (proxy, mut socket, _files) = start_with_tls_websocket(config(target));
        let id = proxy.admin.connections().remove(0).id;
        if way == "removed target" {
            proxy.write_config(config(echo_server()));
        }
        let _serving = upgrade_twice(&proxy);
        assert_eq!(proxy.admin.target("app", &target).in_flight, 1, "{way}");
        assert_eq!((proxy.admin.status().connections, proxy.admin.listener("web").open), (1, 1));
        assert_eq!(proxy.admin.connections()[0].target, Some(target.to_string()));
        assert!(cli(&proxy, "status").contains(&format!("old process {}", proxy.pid())));
        assert_echoes(&mut socket, &frame(b"hello"));
        match way {
            "id" => drop(cli(&proxy, &format!("connection close {id}"))),
            "removed listener" => {
                drop(proxy.reload(config(target).to_string().replace(".web", ".new")));
            }
            _ => {
                let drain =
                    format!("target drain app {target} --force --wait --timeout 1ms --then close");
                assert!(cli(&proxy, &drain).contains("closed 1 connection"));
            }
        }
        assert_ends_with(&mut socket, &GOING_AWAY);
        assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(0));
        wait_until("the last counts", WAIT_TIMEOUT, || {
            proxy.admin.status().old_processes.is_empty()
                && (way == "removed listener" || proxy.admin.requests_ended("closed-by-admin") == 1)
        });
    }
}

#[test]
fn stopping_the_serving_process_stops_the_old_ones() {
    let (proxy, mut socket, _files) = start_with_tls_websocket(config(echo_server()));
    let serving = upgrade_twice(&proxy);
    send_signal("-TERM", &serving);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(3));
    assert_ends_with(&mut socket, &GOING_AWAY);
}

/// As `systemctl stop` does.
#[test]
fn a_stop_signal_to_all_processes_drains_all() {
    let config = Config::http().target(echo_server()).top_level("grace = '1h'");
    let (proxy, mut socket, _files) = start_with_tls_websocket(config);
    let serving = upgrade(&proxy);
    proxy.signal_group(signal::SIGTERM);
    std::thread::sleep(Duration::from_secs(1));
    assert_echoes(&mut socket, &frame(b"hello"));
    assert!(serving.is_running(), "systemd would end the rest after the main process");
    drop(socket);
    assert_eq!(proxy.wait_exit(WAIT_TIMEOUT).code(), Some(0));
    wait_until("its end", WAIT_TIMEOUT, || !serving.is_running());
}

#[test]
fn an_old_process_does_not_delay_the_restart_after_a_crash() {
    for is_supervisor in [false, true] {
        let target = echo_server();
        let plain = Config::http().target(target).top_level("grace = '1h'");
        let own = if is_supervisor { "$$" } else { "0" };
        let script = format!("export SYSTEMD_EXEC_PID={own}; exec \"$@\"");
        let config = plain.clone().add_listener("tcp", "tcp", "app", "");
        let proxy = launch(config).wrap(&["sh", "-c", &script, "sh"]).start();
        let mut stream = connect(proxy.listener_addr("tcp"));
        assert_echoes(&mut stream, b"hello");
        proxy.write_config(plain);
        drop(upgrade(&proxy));
        if !is_supervisor {
            assert_echoes(&mut stream, b"hello");
            proxy.signal(signal::SIGTERM);
        }
        assert!(!proxy.wait_exit(WAIT_TIMEOUT).success());
    }
}

#[test]
fn an_old_process_follows_log_rotation() {
    let (proxy, socket, _files) = start_with_tls_websocket(config(echo_server()).access_log());
    let serving = upgrade(&proxy);
    fs::rename(proxy.dir().join("access.log"), proxy.dir().join("rotated.log")).unwrap();
    send_signal("-USR1", &serving);
    assert!(proxy.wait_stderr("log files reopened", WAIT_TIMEOUT).is_some());
    drop(socket);
    wait_until("the log line", WAIT_TIMEOUT, || proxy.access_log().len() == 1);
}

#[test]
fn a_suspended_old_process_stays_counted_and_does_not_block_the_api() {
    let target = echo_server();
    let (proxy, mut socket, _files) = start_with_tls_websocket(config(target));
    let _serving = upgrade(&proxy);
    assert_eq!(proxy.admin.status().connections, 1);
    proxy.signal(signal::SIGSTOP);
    let close = || proxy.admin.request("DELETE", "/api/v1/connections?pool=app", "");
    assert!(close().text().contains("does not respond"));
    assert_eq!(proxy.admin.target("app", &target).in_flight, 1);
    proxy.signal(signal::SIGCONT);
    wait_until("a response", WAIT_TIMEOUT, || close().status == 200);
    assert_ends_with(&mut socket, &GOING_AWAY);
}

#[test]
fn queued_connections_stay_within_the_limit_and_are_all_served() {
    let target = echo_server();
    for config in [
        Config::tcp().target_with(target, "max_connections = 5"),
        Config::tcp().target(target).pool("limits.connections = 5"),
    ] {
        let proxy = start(config.pool("limits.queue_timeout = '10m'"));
        let web = proxy.web();
        let open = |_| {
            let mut stream = connect(web);
            stream.write_all(b"x").and(stream.set_nonblocking(true)).unwrap();
            stream
        };
        let mut clients: Vec<_> = (0..35).map(open).collect();
        wait_until("the queue", WAIT_TIMEOUT, || proxy.admin.pool("app").waiting == 30);
        let mut serving = vec![upgrade(&proxy)];
        clients.extend((0..5).map(open));
        let is_served = |stream: &std::net::TcpStream| stream.peek(&mut [0]).is_ok_and(|n| n == 1);
        while !clients.is_empty() {
            if clients.len() == 25 {
                serving.push(upgrade(&proxy));
            }
            let served = || clients.iter().filter(|stream| is_served(stream)).count();
            wait_until("five to be served, and the rest to wait", WAIT_TIMEOUT, || {
                let waiting = proxy.admin.pool("app").waiting as usize;
                assert!(served() <= 5, "{} are served", served());
                served() == 5 && waiting == clients.len() - 5
            });
            // All are checked before the first is closed.
            clients = clients.into_iter().partition::<Vec<_>, _>(is_served).1;
        }
    }
}

#[test]
fn a_connection_of_an_old_process_counts_towards_all_limits() {
    let target = echo_server();
    let base = || Config::http().pool("limits.pending = 0");
    for (config, reason) in [
        (base().target_with(target, "max_connections = 1"), "queue-full"),
        (
            base().target(target).route("path = '/chat'", "pool = 'app'\nmax_requests = 1"),
            "route-full",
        ),
        (base().target(target).listener("max_connections = 1"), "listener-full"),
    ] {
        let (proxy, socket, _files) = start_with_tls_websocket(config.clone());
        proxy.write_config(config);
        let _serving = upgrade(&proxy);
        let response = || request_upgrade(&mut connect(proxy.web()), "websocket");
        assert!(response().contains(reason), "{reason}");
        drop(socket);
        wait_until("the permit", WAIT_TIMEOUT, || response().starts_with("HTTP/1.1 101"));
    }
}

#[test]
fn the_last_requests_of_an_old_process_follow_changes_of_targets() {
    let [a, b] = ["a", "b"].map(Origin::start);
    for change in ["drain", "disable", "remove"] {
        let config = Config::http().target(&a).pool("algorithm = 'first'\nlimits.pending = 0");
        let proxy =
            start(config.pool("limits.queue_timeout = '10m'").listener("timeouts.header = '1h'"));
        let mut client = Client::connect(proxy.web());
        // The start of the second request keeps the connection in the old process.
        client.send(get("/") + "GET / HTTP/1.1\r\n");
        assert_eq!(client.response("GET").origin(), "a");
        let _serving = upgrade(&proxy);
        cli(&proxy, &format!("target add app {b} --max-connections 1"));
        cli(&proxy, &format!("target {change} app {a}"));
        client.send("host: a\r\n\r\n");
        assert_eq!(client.response("GET").origin(), "b", "{change}");
    }
}

#[test]
fn clients_in_the_queue_of_a_listener_keep_waiting_for_its_limit() {
    let target = evenkeel_testkit::ScriptedServer::echo("a");
    let limit = "max_connections = 4\nqueue_timeout = '1m'";
    let proxy = start(Config::tcp().target(target.addr()).listener(limit));
    let mut clients: Vec<_> = (0..16).map(|_| Client::connect(proxy.web())).collect();
    wait_until("the queue", WAIT_TIMEOUT, || proxy.admin.listener("web").accepted == 16);

    let _serving = upgrade(&proxy);
    for admitted in 4..=16 {
        wait_until("four served clients", WAIT_TIMEOUT, || {
            clients.iter().filter(|client| client.is_readable()).count() >= 4
        });
        assert_eq!(target.accepted(), admitted);

        let served = clients.iter().position(Client::is_readable).unwrap();
        clients.remove(served);
    }
}
