//! Clients and targets of any speed: memory does not grow with the body, and other clients are not
//! delayed.

use std::io::Read as _;
use std::time::{Duration, Instant};

use evenkeel_testkit::{
    Client, ClientJournal, Config, Evenkeel, HangPoint, Load, LoadPlan, Origin, ResponseStyle,
    WAIT_TIMEOUT, hash, reconcile, wait_until,
};

use crate::support::start;

const MIB: u64 = 1 << 20;
const BIG: u64 = 100 * MIB;

/// One worker, so that slow clients and others share it.
fn one_worker(origin: &Origin) -> Evenkeel {
    let long_timeouts = "timeouts = { body = '1h', write = '1h' }";
    let proxy = start(Config::http().target(origin).workers(1).listener(long_timeouts));
    // The first requests allocate what the worker keeps.
    run_other_clients(&proxy, origin, 200);
    proxy
}

#[track_caller]
fn run_other_clients(proxy: &Evenkeel, origin: &Origin, requests: u64) {
    let plan = LoadPlan {
        connections: 2,
        requests: Some(requests),
        methods: vec!["GET", "POST"],
        body_bytes: 500,
        response_bytes: 500,
        ..LoadPlan::default()
    };
    reconcile(&Load::run(proxy.web(), plan), &[origin.journal()])
        .assert_all_succeeded("beside the slow");
}

#[track_caller]
fn assert_bounded(proxy: &Evenkeel, before: u64, what: &str) {
    let grown = proxy.memory_bytes().saturating_sub(before);
    println!("{what}: {} KiB more memory", grown / 1024);
    assert!(grown < 16 * MIB, "{what}: {grown} bytes more memory");
}

#[test]
fn f49_slow_readers_use_bounded_memory_and_block_no_other_client() {
    let origin = Origin::start("a");
    let proxy = one_worker(&origin);
    let before = proxy.memory_bytes();
    let connect = || Client::connect(proxy.web()).with_timeout(Duration::from_secs(30));
    // Not more, since what they leave unread fills the kernel's buffers, which all tests on a
    // machine share.
    let mut slow: Vec<Client> = (0..12).map(|_| connect()).collect();
    for (n, client) in slow.iter_mut().enumerate() {
        let version = if n % 2 == 0 { "1.1" } else { "1.0" };
        client.send(format!("GET / HTTP/{version}\r\nhost: a\r\nx-answer-bytes: {BIG}\r\n\r\n"));
    }
    let begun = Instant::now();
    while begun.elapsed() < Duration::from_millis(1_500) {
        for client in &mut slow {
            let mut byte = [0; 16];
            client.reader().stream().read_exact(&mut byte).unwrap();
        }
        run_other_clients(&proxy, &origin, 50);
        assert_bounded(&proxy, before, "F49: 12 slow readers of 100 MB each");
    }
    run_other_clients(&proxy, &origin, 300);
    // The other clients were served while every slow request was in progress, so none waited for
    // one.
    wait_until("only the slow to be left", WAIT_TIMEOUT, || {
        proxy.admin.pool("app").in_flight == slow.len() as u64
    });
    drop(slow);
    proxy.admin.assert_idle();
}

#[test]
fn f50_slow_senders_use_bounded_memory_and_block_no_other_client() {
    let origin = Origin::start("a");
    let proxy = one_worker(&origin);
    let before = proxy.memory_bytes();
    let mut slow: Vec<Client> = (0..40).map(|_| Client::connect(proxy.web())).collect();
    for (n, client) in slow.iter_mut().enumerate() {
        let framing = if n % 2 == 0 {
            format!("content-length: {BIG}")
        } else {
            "transfer-encoding: chunked".into()
        };
        client.send(format!("POST / HTTP/1.1\r\nhost: a\r\n{framing}\r\n\r\n"));
        if n % 2 == 1 {
            client.send(format!("{BIG:x}\r\n"));
        }
    }
    for _ in 0..10 {
        for client in &mut slow {
            client.send(vec![b'x'; 10_000]);
        }
        run_other_clients(&proxy, &origin, 50);
        assert_bounded(&proxy, before, "F50: 40 slow senders of 100 MB each");
    }
    run_other_clients(&proxy, &origin, 300);
    // The other clients were served while every slow request was in progress, so none waited for
    // one.
    wait_until("only the slow to be left", WAIT_TIMEOUT, || {
        proxy.admin.pool("app").in_flight == slow.len() as u64
    });
    drop(slow);
    proxy.admin.assert_idle();
}

/// A hundred megabytes at full speed, in both directions at once, with either framing.
#[test]
#[ignore = "takes long"]
fn large_bodies_are_streamed_without_buffering() {
    let origin = Origin::start("a");
    origin.set(|b| b.keep_heads = false);
    let proxy = one_worker(&origin);
    let before = proxy.memory_bytes();
    for chunked in [false, true] {
        let style = if chunked { ResponseStyle::Chunked } else { ResponseStyle::Length };
        origin.set(|b| b.response_style = style);
        let plan = LoadPlan {
            requests: Some(1),
            methods: vec!["PUT"],
            body_bytes: BIG as usize / 2,
            response_bytes: BIG / 2,
            chunked,
            timeout: Duration::from_secs(30),
            ..LoadPlan::default()
        };
        let load = Load::start(proxy.web(), plan);
        while load.responses() + load.failed() < 1 {
            std::thread::sleep(Duration::from_millis(20));
            let grown = proxy.memory_bytes().saturating_sub(before);
            assert!(grown < 16 * MIB, "chunked: {chunked}: {grown} bytes more memory");
        }
        let client = load.finish();
        reconcile(&client, &[origin.journal()]).assert_all_succeeded("a hundred megabytes");
    }
    assert_bounded(&proxy, before, "a hundred megabytes each way");
}

/// The target reads slowly: back-pressure reaches the client, and nothing accumulates in between.
#[test]
fn slow_target_applies_back_pressure_to_the_client() {
    let origin = Origin::start("a");
    let proxy = one_worker(&origin);
    let before = proxy.memory_bytes();
    origin.set(|b| b.hang = Some(HangPoint::Read));
    let mut client = Client::connect(proxy.web());
    let body = vec![b'y'; 60 * MIB as usize];
    let whole = hash(&body);
    let head = format!("PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len());
    let writer = client.send_in_background(vec![head.into_bytes(), body]);
    std::thread::sleep(Duration::from_millis(500));
    assert!(!writer.is_finished(), "sixty megabytes went somewhere");
    assert_bounded(&proxy, before, "a target that does not read");
    origin.set(|b| b.hang = None);
    assert_eq!(client.response("PUT").status, 200);
    assert!(writer.join().unwrap());
    assert_eq!(origin.journal().last().unwrap().body_hash, whole);
}

/// Bodies of many concurrent clients, none of which receives a byte of another's.
#[test]
#[ignore = "takes long"]
fn bodies_of_many_clients_never_mix() {
    let a = Origin::start("a");
    let b = Origin::start("b");
    let proxy = start(Config::http().target(&a).target(&b));
    let loads: Vec<Load> =
        [(3_000, 70_000, true), (40_000, 10, false), (10, 300_000, true), (200_000, 20_000, false)]
            .into_iter()
            .map(|(body_bytes, response_bytes, chunked)| {
                let methods = vec!["POST", "GET", "PUT"];
                let plan = LoadPlan {
                    connections: 3,
                    requests: Some(300),
                    methods,
                    body_bytes,
                    response_bytes,
                    chunked,
                    timeout: Duration::from_secs(30),
                    ..LoadPlan::default()
                };
                Load::start(proxy.web(), plan)
            })
            .collect();
    let journals = loads.into_iter().map(Load::finish).reduce(ClientJournal::merge).unwrap();
    reconcile(&journals, &[a.journal(), b.journal()]).assert_all_succeeded("many bodies at once");
}
