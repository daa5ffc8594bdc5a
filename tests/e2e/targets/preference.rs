//! While one target works, clients get it, under default settings.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::Duration;

use evenkeel_admin_api::TargetState::{self, Down, Ejected, Up};
use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, Netns, Origin, ScriptedServer, WAIT_TIMEOUT, get, skip,
    wait_until,
};

use crate::process::helpers::{run_cli, run_cli_on};
use crate::support::start;

#[track_caller]
fn wait_states(proxy: &Evenkeel, expected: &[TargetState]) {
    let states = || proxy.admin.targets("app").iter().map(|one| one.state).collect::<Vec<_>>();
    wait_until(&format!("{expected:?}"), WAIT_TIMEOUT, || states() == expected);
}

#[test]
fn seven_dead_targets_of_eight_are_all_ejected() {
    let mut origins = ["a", "b", "c", "d", "e", "f", "g", "good"].map(Origin::start);
    let proxy = start(Config::http().targets(&origins));
    origins[..7].iter_mut().for_each(Origin::stop);

    wait_until("seven ejections", WAIT_TIMEOUT, || {
        Client::connect(proxy.web()).get("/");
        proxy.admin.targets("app").iter().filter(|one| one.state == Ejected).count() == 7
    });
    assert!((0..20).all(|_| Client::connect(proxy.web()).get("/").status == 200));
}

#[test]
fn a_tcp_primary_that_stops_replying_is_left_for_its_idle_backup() {
    let is_frozen = Arc::new(AtomicBool::new(false));
    let [primary, backup] =
        [(b"p", Arc::clone(&is_frozen)), (b"b", Arc::default())].map(|(name, is_frozen)| {
            ScriptedServer::start(move |mut call| {
                if call.stream.read_exact(&mut [0]).is_ok() && !is_frozen.load(SeqCst) {
                    let _ = call.stream.write_all(name);
                }
            })
        });
    let proxy = start(Config::tcp().target(&primary).target_with(&backup, "priority = 1"));
    let ask = || {
        let mut client = TcpStream::connect(proxy.web()).unwrap();
        let mut reply = [0];
        client.write_all(b"?").and_then(|()| client.read_exact(&mut reply)).ok().map(|()| reply[0])
    };
    assert!((0..10).all(|_| ask() == Some(b'p')));

    is_frozen.store(true, SeqCst);
    wait_until("the backup", WAIT_TIMEOUT, || ask() == Some(b'b'));
}

#[test]
fn a_target_that_is_too_slow_for_its_probes_serves_if_no_other_is_left() {
    let origin = Origin::start("slow");
    let silent = ScriptedServer::start(|mut call| _ = call.stream.read_to_end(&mut Vec::new()));
    let port = silent.to_string().rsplit(':').next().unwrap().to_owned();
    let health = format!("health = {{ check = 'http', port = {port}, timeout = '500ms' }}");
    let proxy = start(Config::http().target(&origin).pool(health));

    wait_states(&proxy, &[Down]);
    wait_until("a response", WAIT_TIMEOUT, || Client::connect(proxy.web()).get("/").status == 200);
}

#[test]
fn a_client_waits_for_its_full_target_and_then_moves() {
    let [own, other] = ["own", "other"].map(Origin::start);
    let keys = "affinity = true\nalgorithm = 'first'\nlimits.queue_timeout = '300ms'";
    let config = Config::http().target_with(&own, "max_connections = 1").target(&other);
    let proxy = start(config.pool(keys));

    own.set(|behaviour| behaviour.hang = Some(HangPoint::Respond));
    let mut busy = Client::connect(proxy.web());
    busy.send(get("/"));
    own.wait_requests(1);

    let begun = std::time::Instant::now();
    assert_eq!(Client::connect(proxy.web()).get("/").origin(), "other");
    assert!(begun.elapsed() >= Duration::from_millis(250));
}

#[test]
fn a_rolling_restart_waits_for_each_server_on_all_balancers() {
    let [mut a, b] = ["a", "b"].map(Origin::start);
    let config = Config::http().targets([&a, &b]).pool("health = '/healthz'");
    let proxies = [start(&config), start(&config)];
    proxies.iter().for_each(|proxy| wait_states(proxy, &[Up, Up]));
    let apis = proxies.each_ref().map(|proxy| format!("--api {}", proxy.admin.addr())).join(" ");
    let run =
        |line: String| run_cli(&format!("target {line} {apis}").split(' ').collect::<Vec<_>>());

    run(format!("drain app {a} --wait")).expect_success();
    a.stop();
    let early = run(format!("enable app {a} --timeout 200ms"));
    assert!(early.code == Some(1) && early.stderr.contains("has not passed a probe"), "{early:?}");
    let refused = run(format!("drain app {b}"));
    assert!(refused.code == Some(1) && refused.stderr.contains("--force"), "{refused:?}");

    a.restart();
    run(format!("enable app {a}")).expect_success();
    assert!(proxies.iter().all(|proxy| proxy.admin.target("app", &a).state == Up));
    let drained = run_cli_on(&proxies[0], &["target", "drain", "app", &b.to_string()]);
    assert_eq!((drained.code, drained.stderr.as_str()), (Some(0), ""));
}

#[test]
fn a_rolling_restart_waits_for_each_server_in_a_pool_without_probes() {
    let [mut a, b] = ["a", "b"].map(Origin::start);
    let proxy = start(Config::http().targets([&a, &b]));
    let run = |line: String| run_cli_on(&proxy, &line.split(' ').collect::<Vec<_>>());

    run(format!("target drain app {a} --wait")).expect_success();
    a.stop();
    let early = run(format!("target enable app {a} --timeout 200ms")).expect_failure(1);
    assert!(early.contains("has not passed a probe") && early.contains("probe-refused"), "{early}");
    assert!(run(format!("target drain app {b}")).expect_failure(1).contains("--force"));

    a.restart();
    run(format!("target enable app {a}")).expect_success();
    run(format!("target drain app {b}")).expect_success();
    assert_eq!(Client::connect(proxy.web()).get("/").origin(), "a");
}

#[test]
fn an_error_at_the_home_page_keeps_a_target_out_only_if_another_does_better() {
    let failing =
        || ScriptedServer::responding_with("HTTP/1.1 500 Oops\r\ncontent-length: 0\r\n\r\n");
    let (own, alike, working) = (failing(), failing(), Origin::start("working"));

    for (other, expected) in [(alike.to_string(), 0), (working.to_string(), 1)] {
        let proxy = start(Config::http().targets([own.to_string(), other]));
        let run = |line: String| run_cli_on(&proxy, &line.split(' ').collect::<Vec<_>>());

        run(format!("target drain app {own}")).expect_success();
        let enabled = run(format!("target enable app {own} --timeout 200ms"));
        assert_eq!(enabled.code, Some(expected), "{enabled:?}");
        assert!(enabled.stderr.contains("probe-status"), "{enabled:?}");
        assert_eq!(proxy.admin.target("app", &own).state == TargetState::Draining, expected == 1);
    }
}

#[test]
fn a_post_reaches_a_server_that_accepts_one_connection() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let proxy = start(Config::http().target(listener.local_addr().unwrap()));
    std::thread::spawn(move || {
        for mut stream in listener.incoming().map(Result::unwrap).take(2) {
            while stream.read(&mut [0; 4096]).is_ok_and(|length| length > 0) {
                let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n");
            }
        }
    });

    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/").status, 200);
    assert!(client.send_request("POST", "1", b""));
    assert_eq!(client.response("POST").status, 200);
}

#[test]
#[ignore = "takes long"]
fn a_machine_that_is_off_loses_its_connections_and_fails_its_udp_probes() {
    let (Ok(near), Ok(far)) = (Netns::new(), Netns::new()) else {
        skip!("network namespaces need root")
    };
    let (_, device) = near.connect("10.9.0.1/24", &far, "10.9.0.2/24").unwrap();
    let _stream_server = far.enter(|| TcpListener::bind("10.9.0.2:1").unwrap());
    let _datagram_server = far.enter(|| std::net::UdpSocket::bind("10.9.0.2:2").unwrap());

    near.enter(|| {
        let backup = ScriptedServer::echo("backup");
        let mut config = Config::tcp()
            .target("10.9.0.2:1")
            .target_with(&backup, "priority = 1")
            .pool("health = true")
            .add_listener("only", "tcp", "only", "")
            .add_pool("only", ["10.9.0.2:1"], "health = true");
        for (name, health) in [("any", "true"), ("udp", "{ check = 'udp', fall = 1 }")] {
            config = config.add_listener(name, "udp", name, "");
            config = config.add_pool(name, ["10.9.0.2:2"], &format!("health = {health}"));
        }
        let proxy = start(config);
        let all_are = |state| {
            ["app", "only", "any", "udp"]
                .iter()
                .all(|pool| proxy.admin.targets(pool)[0].state == state)
        };
        wait_until("all to be up", WAIT_TIMEOUT, || all_are(Up));
        let sender = TcpStream::connect(proxy.web()).unwrap();
        let _without_alternative = TcpStream::connect(proxy.listener_addr("only")).unwrap();
        let is_relaying = |pool| proxy.admin.targets(pool)[0].in_flight == 1;
        wait_until("the relays", WAIT_TIMEOUT, || is_relaying("app") && is_relaying("only"));

        far.ip(&["address", "flush", "dev", &device]).unwrap();
        near.ip(&["neighbour", "flush", "all"]).unwrap();
        wait_until("the end of the connection", 2 * WAIT_TIMEOUT, || {
            (&sender).write(b"line").is_err()
        });
        wait_until("all to be down", 2 * WAIT_TIMEOUT, || all_are(Down));

        std::thread::sleep(Duration::from_secs(5));
        assert!(is_relaying("only"));
    });
}
