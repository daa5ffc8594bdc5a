//! F08, F09: kept connections that the server has closed, or is closing at this moment.

use evenkeel_test_size::test_size;
use evenkeel_testkit::{
    ClientJournal, Config, Load, LoadPlan, Origin, OriginJournal, TempDir, reconcile,
};

use crate::support::start;
use crate::targets::helpers::{ms, wait_peers_closed};

const METHODS: [&str; 4] = ["GET", "POST", "PUT", "HEAD"];

#[test]
fn f08_idle_connections_that_were_reset_or_closed_are_replaced_silently() {
    let dir = TempDir::new();
    let a = Origin::start("a");
    // A unix socket reveals less to us: it does not report what was acknowledged.
    let b = Origin::start_unix("b", dir.path().join("b.sock"));
    let proxy = start(Config::http().workers(1).target(&a).target(&b));
    let web = proxy.web();
    let mut client = ClientJournal::default();
    let rounds = test_size(4 * METHODS.len(), 60);
    for round in 0..rounds {
        // All but the first two requests of a round use kept connections; the first ones of the
        // next round find theirs closed.
        let mut methods = METHODS.to_vec();
        methods.rotate_left(round / 2 % METHODS.len());
        let plan =
            LoadPlan { requests: Some(6), methods, body_bytes: 16 * 1024, ..LoadPlan::default() };
        client = client.merge(Load::run(web, plan));
        for origin in [&a, &b] {
            if round % 2 == 0 {
                origin.reset_connections();
            } else {
                origin.close_connections();
            }
            wait_peers_closed(origin);
        }
    }
    println!("{:?}", proxy.admin.listener("web").requests_ended);
    reconcile(&client, &[a.journal(), b.journal()]).assert_all_succeeded("F08");
    for origin in [&a, &b] {
        let seen = proxy.admin.target("app", origin);
        assert_eq!((seen.connects, seen.requests), (rounds as u64, 3 * rounds as u64), "{seen:?}");
        // An attempt on a connection whose close the worker has not yet seen counts, too: one per
        // later round.
        assert!((2 * rounds as u64..3 * rounds as u64).contains(&seen.reused), "{seen:?}");
        assert_eq!(seen.failures, 0, "nothing of it is the server's fault: {seen:?}");
    }
}

#[test]
#[ignore = "takes long"]
fn f09_a_reset_races_with_our_request() {
    // A busy machine cannot keep the pace, and then finds all connections closed long ago.
    assert!([1, 4, 10].into_iter().any(race), "that was no race");
}

/// The server closes idle connections after 40 ms; each of them is reused after about 40 ms; or all
/// that `slower` times slower. Nothing may be lost in any case. Returns whether each side has often
/// been first.
fn race(slower: u32) -> bool {
    let origins: Vec<Origin> = (0..40).map(|n| Origin::start(&format!("o{n}"))).collect();
    origins.iter().for_each(|origin| origin.set(|o| o.idle_close = Some(ms(40) * slower)));
    let proxy = start(Config::http().workers(1).targets(&origins).pool("passive = false"));
    let mut client = ClientJournal::default();
    // With 40 servers in turn, 1000 requests per second reuse each connection after 40 ms. The
    // kernel's timers can be some milliseconds late, so the rates cover the time around that.
    for rate in [1000, 980, 960, 940, 920, 900].map(|rate| rate / slower) {
        let methods = METHODS.to_vec();
        let requests = Some(600);
        let plan = LoadPlan {
            connections: 7,
            methods,
            body_bytes: 100,
            rate,
            requests,
            ..LoadPlan::default()
        };
        client = client.merge(Load::run(proxy.web(), plan));
    }
    let journals: Vec<&OriginJournal> = origins.iter().map(Origin::journal).collect();
    let result = reconcile(&client, &journals);
    result.assert_none_lost("F09");
    let seen: Vec<_> = origins.iter().map(|origin| proxy.admin.target("app", origin)).collect();
    let (connects, reused) = seen
        .iter()
        .fold((0, 0), |(connects, reused), t| (connects + t.connects, reused + t.reused));
    println!("F09: {connects} connections, {reused} requests over kept ones");
    connects > 200 && reused > 200
}
