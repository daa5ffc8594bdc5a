//! Reloads during traffic: no connection is cut or rejected.

use std::io::{Read, Write};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use evenkeel_testkit::{Config, ReadErrorKind, ScriptedServer, Stream, signal, wait_until};

use crate::support::start;
use crate::tcp::helpers::{IO_TIMEOUT, connect, exchange_line, line, read_to_end, try_line};

/// How long a client waits between two messages or connections. A reload takes longer.
const PAUSE: Duration = Duration::from_millis(3);

/// Connections with constant traffic, and a stream of new ones.
#[derive(Default)]
struct Traffic {
    stop: AtomicBool,
    rounds: AtomicU64,
    fresh: AtomicU64,
}

impl Traffic {
    /// Exchanges messages on one connection until stopped; every message must be echoed.
    fn talk(&self, web: SocketAddr) -> Result<(), String> {
        let mut flow = connect(web);
        let fail = |error: std::io::Error| {
            format!("round {}: {error}", self.rounds.load(Ordering::Relaxed))
        };
        try_line(&mut flow).map_err(fail)?;
        let mut back = [0; 3000];
        while !self.stop.load(Ordering::SeqCst) {
            let n = self.rounds.fetch_add(1, Ordering::Relaxed);
            let word = [n as u8; 3000];
            flow.write_all(&word).map_err(fail)?;
            flow.read_exact(&mut back).map_err(fail)?;
            if back != word {
                return Err(format!("round {n} came back changed"));
            }
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Opens one connection after another until stopped.
    fn churn(&self, web: SocketAddr) -> Result<(), String> {
        while !self.stop.load(Ordering::SeqCst) {
            let n = self.fresh.fetch_add(1, Ordering::Relaxed);
            let fail = |error: std::io::Error| format!("connection {n}: {error}");
            let mut client = Stream::connect(&web.into(), IO_TIMEOUT).map_err(fail)?;
            client.set_read_timeout(Some(IO_TIMEOUT));
            if try_line(&mut client).map_err(fail)?.is_empty() {
                return Err(format!("connection {n} was closed"));
            }
            thread::sleep(PAUSE);
        }
        Ok(())
    }

    /// Runs during `change`; panics if a connection was cut or rejected.
    fn run_during(&self, web: SocketAddr, change: impl FnOnce()) {
        thread::scope(|scope| {
            let talkers: Vec<_> = (0..6).map(|_| scope.spawn(|| self.talk(web))).collect();
            let comers: Vec<_> = (0..2).map(|_| scope.spawn(|| self.churn(web))).collect();
            let stop = StopGuard(&self.stop);
            wait_until("the flows to run", IO_TIMEOUT, || {
                self.rounds.load(Ordering::Relaxed) > 100
            });
            change();
            drop(stop);
            for one in talkers.into_iter().chain(comers) {
                assert_eq!(one.join().unwrap(), Ok(()));
            }
        });
    }
}

/// Stops the traffic, even if the test fails.
struct StopGuard<'a>(&'a AtomicBool);

impl Drop for StopGuard<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

#[test]
#[ignore = "takes long"]
fn f21_a_hundred_reloads_cut_and_reject_no_connection() {
    let a = ScriptedServer::echo("a");
    let b = ScriptedServer::echo("b");
    let c = ScriptedServer::echo("c");
    // Each one differs from the one before in its targets, weights, limits and algorithm.
    let configs = [
        Config::tcp().targets([&a, &b, &c]),
        Config::tcp().target(&c).pool("algorithm = 'least-connections'"),
        Config::tcp().target(&b).target(&a).pool("limits = { connections = 1000 }"),
        Config::tcp().target(&a).target(&c).pool("affinity = {}"),
        Config::tcp().target(&b).pool("emergency = '127.0.0.1:1'").listener("idle_timeout = '1h'"),
    ];
    let proxy = start(&configs[0]);
    let traffic = Traffic::default();
    traffic.run_during(proxy.web(), || {
        for n in 1..=100 {
            proxy.reload(&configs[n % configs.len()]);
            let seen = traffic.rounds.load(Ordering::Relaxed);
            wait_until("the flows to go on", IO_TIMEOUT, || {
                traffic.rounds.load(Ordering::Relaxed) > seen + 5
            });
        }
    });
    let rounds = traffic.rounds.into_inner();
    let fresh = traffic.fresh.into_inner();
    println!(
        "reload: 100 reloads, {rounds} rounds on 6 flows, {fresh} new connections, 0 cut, 0 refused"
    );
    wait_until("all to have left", IO_TIMEOUT, || proxy.admin.listener("web").open == 0);
    assert_eq!(proxy.admin.listener("web").accepted, fresh + 6);
}

#[test]
#[ignore = "takes long"]
fn f21_a_hundred_hangup_signals_cut_no_flow() {
    let a = ScriptedServer::echo("a");
    let b = ScriptedServer::echo("b");
    let configs = [Config::tcp().target(&a).target(&b), Config::tcp().target(&b)];
    let proxy = start(&configs[0]);
    let generation = || proxy.admin.status().generation;
    let traffic = Traffic::default();
    traffic.run_during(proxy.web(), || {
        for n in 1..=100 {
            let before = generation();
            proxy.write_config(&configs[n % 2]);
            proxy.signal(signal::SIGHUP);
            wait_until("the reload", IO_TIMEOUT, || generation() > before);
        }
    });
    println!("reload: 100 signals, {} rounds on 6 flows, 0 cut", traffic.rounds.into_inner());
}

#[test]
fn f27_a_target_that_is_removed_keeps_its_flows() {
    let a = ScriptedServer::echo("a");
    let b = ScriptedServer::echo("b");
    let proxy = start(Config::tcp().target(&a).target(&b));
    let web = proxy.web();
    let mut flows: Vec<(String, Stream)> = (0..10)
        .map(|_| {
            let mut flow = connect(web);
            (line(&mut flow), flow)
        })
        .collect();
    proxy.admin.remove_target("app", &b);
    for _ in 0..3 {
        flows
            .iter_mut()
            .for_each(|(_, flow)| assert_eq!(exchange_line(flow, "still here"), "still here"));
    }
    assert_eq!(flows.iter().filter(|(name, _)| name == "b").count(), 5);
    assert_eq!(line(&mut connect(web)), "a", "new ones go elsewhere");
    // It is added again while its old connections continue: they are counted once, and end
    // normally.
    proxy.admin.add_target("app", &b);
    drop(flows);
    wait_until("no flow left", IO_TIMEOUT, || {
        a.open() + b.open() == 0 && proxy.admin.listener("web").open == 0
    });
    wait_until("no place taken", IO_TIMEOUT, || {
        proxy.admin.target("app", &a).in_flight + proxy.admin.target("app", &b).in_flight == 0
    });
}

#[test]
fn removed_listener_keeps_its_connections_for_the_grace_period() {
    let server = ScriptedServer::echo("a");
    // Two flows of a listener that is removed, and a moment before its removal.
    let orphans = |grace: &str| {
        let without = Config::tcp().target(&server).top_level(format!("grace = '{grace}'"));
        let proxy = start(without.clone().add_listener("old", "tcp", "app", ""));
        let old = proxy.listener_addr("old");
        let flows = [(); 2].map(|()| {
            let mut flow = connect(old);
            assert_eq!(line(&mut flow), "a");
            flow
        });
        let removed = Instant::now();
        proxy.reload(&without);
        wait_until("the door to be closed", IO_TIMEOUT, || {
            Stream::connect(&old.into(), IO_TIMEOUT).is_err()
        });
        (proxy, flows, removed)
    };
    let (_long_grace, [mut short, mut long], _) = orphans("1h");
    assert_eq!(exchange_line(&mut short, "still here"), "still here");
    drop(short);
    assert_eq!(exchange_line(&mut long, "still here"), "still here");
    drop(long);
    let (_impatient, flows, removed) = orphans("2s");
    for mut flow in flows {
        // It is cut then, which must not look like a normal end.
        assert_eq!(read_to_end(&mut flow), (vec![], ReadErrorKind::Reset));
        assert!(removed.elapsed() >= Duration::from_secs(2));
    }
    wait_until("the server to be free", IO_TIMEOUT, || server.open() == 0);
}

#[test]
fn f23_a_bad_configuration_changes_nothing_for_the_flows() {
    let server = ScriptedServer::echo("a");
    let good = Config::tcp().target(&server);
    let proxy = start(&good);
    let mut flow = connect(proxy.web());
    assert_eq!(line(&mut flow), "a");
    let bad = [
        String::new(),
        "[listener.web]".to_owned(),
        good.clone().target("no port").to_string(),
        good.clone().without_default_pool().listener("pool = 'other'").to_string(),
        good.bind(["192.0.2.1:1"]).to_string(),
    ];
    for config in bad {
        proxy.write_config(&config);
        let response = proxy.admin.request("POST", "/api/v1/reload", "");
        assert!(response.status >= 400, "{config}\n{}", response.text());
        assert_eq!(exchange_line(&mut flow, "still here"), "still here");
        assert_eq!(line(&mut connect(proxy.web())), "a");
    }
    assert_eq!(proxy.admin.connections_ended("no-target"), 0);
}
