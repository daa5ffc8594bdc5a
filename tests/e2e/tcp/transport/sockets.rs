//! Socket options: source address, nodelay, keep-alive, backlog; and many connections at once.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::mpsc::channel;

use evenkeel_testkit::{
    Addr, Config, Load, LoadPlan, Origin, ScriptedServer, Stream, TempDir, command, need,
    reconcile, skip, wait_until,
};

use crate::support::{is_portable, launch, need_linux, start};
use crate::tcp::helpers::{IO_TIMEOUT, connect, connect_from, exchange_line, line, try_line};

#[test]
fn targets_are_dialled_from_the_source_address() {
    let server = ScriptedServer::start(|mut call| {
        writeln!(call.stream, "{}", call.from.unwrap().ip()).unwrap();
    });
    for (source, seen) in [("source = \"127.0.0.9\"", "127.0.0.9"), ("", "127.0.0.1")] {
        let proxy = start(Config::tcp().target(&server).pool(source));
        for _ in 0..20 {
            assert_eq!(line(&mut connect(proxy.web())), seen);
        }
    }
}

#[test]
fn source_that_cannot_reach_a_target_is_rejected_at_startup() {
    let target: SocketAddr = "[::1]:80".parse().unwrap();
    let failed = launch(Config::tcp().target(target).pool("source = '127.0.0.9'"))
        .try_start()
        .err()
        .unwrap();
    assert_eq!(failed.status.and_then(|status| status.code()), Some(78), "{failed}");
    assert!(failed.stderr.contains("[::1]:80 cannot be reached from 127.0.0.9"), "{failed}");
}

#[test]
fn small_writes_in_a_row_are_not_held_back() {
    // Without TCP_NODELAY on our side, the second small write waits for the peer's delayed
    // acknowledgement, 40 ms.
    let server = ScriptedServer::echo("a");
    let proxy = start(Config::tcp().target(&server));
    let mut client = connect(proxy.web());
    assert_eq!(line(&mut client), "a");
    let sockets = match proxy.tcp_connections() {
        Ok(sockets) => sockets,
        Err(error) => skip!("the sockets of another process cannot be read: {error}"),
    };
    let nodelay: Vec<bool> = sockets.iter().map(|socket| socket.nodelay().unwrap()).collect();
    assert_eq!(nodelay, [true, true], "towards the client and the target: {sockets:?}");
}

/// The output of `ss`, one line per socket.
fn ss(words: &str) -> Vec<String> {
    let output = command("ss").args(words.split(' ')).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).lines().map(str::to_owned).collect()
}

#[test]
fn tcp_keepalive_is_enabled_on_both_sides() {
    need!("ss");
    let server = ScriptedServer::echo("a");
    let Addr::Tcp(target) = server.addr().clone() else { unreachable!() };
    let proxy = start(Config::tcp().target(&server));
    let web = proxy.web();
    let mut client = connect(web);
    assert_eq!(line(&mut client), "a");
    // Our sockets have the listener's port as the local one, or the target's port as the remote
    // one.
    for ours in [format!("sport = :{}", web.port()), format!("dport = :{}", target.port())] {
        // While bytes are unacknowledged, another timer is shown.
        wait_until(&format!("one socket with {ours} that is kept alive"), IO_TIMEOUT, || {
            let sockets = ss(&format!("-Htno state established {ours}"));
            sockets.len() == 1 && sockets[0].contains("timer:(keepalive,")
        });
    }
}

#[test]
fn backlog_follows_the_configuration() {
    need!("ss");
    let server = ScriptedServer::echo("a");
    let proxy = start(Config::tcp().target(&server).listener("backlog = 77"));
    let listening = ss(&format!("-Hltn sport = :{}", proxy.web().port()));
    let backlogs: Vec<_> =
        listening.iter().map(|socket| socket.split_whitespace().nth(2)).collect();
    // One socket per worker, or one that they share.
    let sockets = if is_portable() { 1 } else { 2 };
    assert_eq!(backlogs, vec![Some("77"); sockets], "{listening:?}");
}

#[test]
fn defer_accept_waits_for_the_first_bytes() {
    need_linux!("TCP_DEFER_ACCEPT");
    let server = ScriptedServer::echo("a");
    let proxy = start(Config::tcp().target(&server).listener("defer_accept = true"));
    // A silent client is accepted, too, after a second: on a busy machine that may happen before
    // the other one is served.
    wait_until("a silent client to wait outside", IO_TIMEOUT, || {
        let before = server.accepted();
        let mut silent = connect(proxy.web());
        let mut talking = connect(proxy.web());
        talking.write_all(b"x").unwrap();
        assert_eq!(line(&mut talking), "a");
        let waits = server.accepted() == before + 1;
        silent.write_all(b"x").unwrap();
        assert_eq!(line(&mut silent), "a");
        waits
    });
    assert_eq!(
        line(&mut connect(proxy.web())),
        "a",
        "one that says nothing is served all the same"
    );
}

#[test]
fn a_thousand_connections_at_once_are_all_served() {
    evenkeel_net::raise_descriptor_limit().unwrap();
    // An accept queue that holds all of them: this is not a test of the server's limits.
    let local = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let origin = Origin::start_on("a", local, 4096);
    let proxy = start(Config::tcp().target(&origin));
    let plan = LoadPlan { connections: 1000, requests: Some(3000), ..LoadPlan::default() };
    let load = Load::start(proxy.web(), plan);
    let client = load.finish();
    reconcile(&client, &[origin.journal()]).assert_all_succeeded("a thousand connections at once");
    wait_until("all to have left", IO_TIMEOUT, || proxy.admin.listener("web").open == 0);
    assert_eq!(proxy.admin.pool("app").in_flight, 0);
}

#[test]
fn a_thousand_connections_stay_open_together() {
    evenkeel_net::raise_descriptor_limit().unwrap();
    let (sender, numbers) = channel();
    let server = ScriptedServer::start(move |mut call| {
        let mut byte = [0; 1];
        while let Ok(1) = call.stream.read(&mut byte) {
            let _ = sender.send(call.number);
            let _ = call.stream.write_all(&byte);
        }
    });
    let proxy = start(Config::tcp().target(&server));
    let addr = proxy.web();
    let mut clients: Vec<Stream> = (0..1000).map(|_| connect(addr)).collect();
    for _ in 0..3 {
        for client in &mut clients {
            client.write_all(b"x").unwrap();
        }
        for client in &mut clients {
            client.read_exact(&mut [0; 1]).unwrap();
        }
        let mut seen: Vec<u64> = numbers.try_iter().collect();
        seen.sort_unstable();
        assert_eq!(seen, (0..1000).collect::<Vec<u64>>());
    }
    assert_eq!(proxy.admin.listener("web").open, 1000);
    let resident = proxy.memory_bytes();
    println!("sockets: 1000 open connections, {} KiB resident", resident / 1024);
    drop(clients);
    proxy.admin.assert_idle();
}

#[test]
fn clients_are_admitted_by_their_address() {
    let server = ScriptedServer::echo("a");
    let rules = "allow = ['127.0.0.0/24']\ndeny = ['127.0.0.66']";
    let proxy = start(Config::tcp().target(&server).listener(rules));
    let web = proxy.web();
    let admitted = |last: [u8; 4]| {
        let client = connect_from(Ipv4Addr::from(last), web);
        client.and_then(|mut client| try_line(&mut client)).is_ok_and(|line| line == "a")
    };
    assert!(admitted([127, 0, 0, 1]) && admitted([127, 0, 0, 65]));
    assert!(!admitted([127, 0, 0, 66]) && !admitted([127, 0, 1, 1]));
    wait_until("the reasons", IO_TIMEOUT, || proxy.admin.connections_ended("address-denied") == 2);
    assert_eq!(server.accepted(), 2);
}

#[test]
fn a_new_deny_closes_the_connections_of_only_its_clients() {
    let server = ScriptedServer::echo("a");
    let proxy = start(Config::tcp().target(&server));
    let [mut denied, mut other] =
        [66, 65].map(|last| connect_from(Ipv4Addr::new(127, 0, 0, last), proxy.web()).unwrap());
    assert_eq!([line(&mut denied), line(&mut other)], ["a", "a"]);

    proxy.reload(Config::tcp().target(&server).listener("deny = ['127.0.0.66']"));
    wait_until("one connection", IO_TIMEOUT, || proxy.admin.connections().len() == 1);
    assert_eq!(exchange_line(&mut other, "x"), "x");
}

#[test]
fn a_list_closes_the_connection_of_an_address_that_it_gains() {
    let server = ScriptedServer::echo("a");
    let files = TempDir::new();
    let list = format!("[list.bad]\nfile = {:?}", files.write("bad", "192.0.2.1\n"));
    let proxy = start(Config::tcp().target(&server).listener("deny = 'list:bad'").append(list));
    let mut client = connect(proxy.web());
    assert_eq!(line(&mut client), "a");

    files.write("bad", "192.0.2.1\n127.0.0.1\n");
    wait_until("its close", 2 * IO_TIMEOUT, || proxy.admin.connections().is_empty());
}

#[test]
fn the_api_names_the_client() {
    let server = ScriptedServer::echo("a");
    let proxy = start(Config::tcp().target(&server));
    let source = Ipv4Addr::new(127, 0, 0, 77);
    let mut client = connect_from(source, proxy.web()).unwrap();
    assert_eq!(line(&mut client), "a");
    assert_eq!(exchange_line(&mut client, "x"), "x");
    let shown: SocketAddr = proxy.admin.connections()[0].client.parse().unwrap();
    assert_eq!(shown.ip(), IpAddr::V4(source));
}
