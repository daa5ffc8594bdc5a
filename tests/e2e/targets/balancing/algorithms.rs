//! Every algorithm, through the real binary.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Instant;

use evenkeel_admin_api::EditTarget;
use evenkeel_testkit::{
    ALGORITHMS, Client, Config, Evenkeel, Load, LoadPlan, Origin, OriginJournal, reconcile,
};

use crate::process::helpers::run_cli_on;
use crate::support::start;
use crate::targets::helpers::{get, ms};

/// A configuration with this algorithm, to which targets are added.
fn with_algorithm(algorithm: &str) -> Config {
    Config::http().pool(format!("algorithm = '{algorithm}'"))
}

/// The first origin's share of this many requests, in percent.
fn first_share(proxy: &Evenkeel, origins: &[Origin], connections: usize, requests: u64) -> usize {
    let plan = LoadPlan { connections, requests: Some(requests), ..LoadPlan::default() };
    origins.iter().for_each(|origin| drop(origin.journal().take()));
    let client = Load::run(proxy.web(), plan);
    let journals: Vec<&OriginJournal> = origins.iter().map(Origin::journal).collect();
    reconcile(&client, &journals).assert_all_succeeded("algorithms");
    client.responses_from(origins[0].name()) * 100 / client.records.len()
}

#[test]
#[ignore = "takes long"]
fn equal_targets_get_about_the_same_and_weights_count() {
    // Not for hashing, whose shares depend on the clients; nor for `first`; nor for `peak-ewma`,
    // which uses measured times, and these are unpredictable on a busy machine.
    for algorithm in ["round-robin", "least-connections", "random", "p2c"] {
        let origins = ["a", "b"].map(Origin::start);
        // All responses take the same time, so that algorithms that consider the load see an equal
        // one.
        origins.iter().for_each(|origin| origin.set(|o| o.delay_head = ms(4)));
        let even =
            first_share(&start(with_algorithm(algorithm).targets(&origins)), &origins, 12, 900);
        // Five standard deviations of 900 random choices are 8 %.
        assert!(even.abs_diff(50) <= 8, "{algorithm}: {even} % instead of 50");
        let weighted =
            with_algorithm(algorithm).target_with(&origins[0], "weight = 3").target(&origins[1]);
        let heavy = first_share(&start(weighted), &origins, 12, 900);
        assert!(heavy.abs_diff(75) <= 8, "{algorithm}: {heavy} % instead of 75");
        println!("{algorithm}: {even} % of equal weights, {heavy} % of 3:1");
    }
}

#[test]
fn load_aware_algorithms_send_less_to_a_slow_target() {
    for algorithm in ["least-connections", "p2c", "peak-ewma", "auto"] {
        let origins = ["slow", "b", "c"].map(Origin::start);
        // Far more than a busy machine adds to the response times of the others.
        origins[0].set(|o| o.delay_head = ms(200));
        origins[1].set(|o| o.delay_head = ms(3));
        origins[2].set(|o| o.delay_head = ms(3));
        let share =
            first_share(&start(with_algorithm(algorithm).targets(&origins)), &origins, 9, 600);
        println!("{algorithm}: the slow one got {share} %");
        assert!(share < 20, "{algorithm}: the slow one got {share} % instead of less than a third");
    }
}

/// Measurements of a target decay; otherwise a single slow response would exclude it forever.
#[test]
fn a_target_that_was_slow_once_is_tried_again_by_peak_ewma() {
    let origins = ["a", "b"].map(Origin::start);
    origins.iter().for_each(|origin| origin.set(|o| o.delay_head = ms(10)));
    let proxy = start(with_algorithm("peak-ewma").targets(&origins));
    let mut client = Client::connect(proxy.web());
    let mut until =
        |name: &str| (1..2000).find(|_| client.get("/").origin() == name).expect("it to be used");
    until("a");
    until("b");
    // If a busy machine delays a response of `a` as much, `b` is correctly used again early. Then
    // retry with a longer delay.
    let is_avoided = [80, 400, 2000].into_iter().any(|delay_ms| {
        origins[1].once(|o| o.delay_head = ms(delay_ms));
        until("b");
        let turns = until("b");
        println!("peak-ewma: after an answer in {delay_ms} ms, tried again after {turns} requests");
        turns > 20
    });
    assert!(is_avoided, "a slow answer counts at once, for more than 20 requests of 10 ms");
}

fn sources() -> Vec<IpAddr> {
    (1..=120).map(|last| IpAddr::V4(Ipv4Addr::new(127, 0, 9, last))).collect()
}

fn targets_by_source(web: SocketAddr) -> BTreeMap<IpAddr, String> {
    let home =
        |client: IpAddr| (client, Client::connect_from(client, web).get("/").origin().to_owned());
    sources().into_iter().map(home).collect()
}

#[test]
fn hashing_sends_a_source_address_to_the_same_target_each_time() {
    // Returns how many clients moved although their target stayed.
    let needless_moves = |algorithm: &str| {
        let origins = ["a", "b", "c", "d"].map(Origin::start);
        // One worker releases a request before it reads the next one. With several of them, the
        // bounded load of a consistent hash would sometimes still include the previous request, and
        // choose another target.
        let proxy = start(with_algorithm(algorithm).targets(&origins).workers(1));
        let web = proxy.web();
        let first = targets_by_source(web);
        for name in ["a", "b", "c", "d"] {
            let share = first.values().filter(|home| *home == name).count();
            assert!((6..=60).contains(&share), "{algorithm}: {name} got {share} of 120: {first:?}");
        }
        assert_eq!(targets_by_source(web), first, "{algorithm}");

        proxy.admin.remove_target("app", &origins[3]);
        let second = targets_by_source(web);
        let moved = sources().iter().filter(|client| first[*client] != second[*client]).count();
        let of_d = first.values().filter(|home| *home == "d").count();
        println!("{algorithm}: {of_d} lost their target, {moved} moved");
        assert!(second.values().all(|home| home != "d"));
        proxy.admin.add_target("app", &origins[3]);
        assert_eq!(targets_by_source(web), first, "{algorithm}: all are back");
        moved - of_d
    };

    // A plain hash promises nothing about them.
    needless_moves("ip-hash");
    for algorithm in ["consistent-hash", "rendezvous"] {
        assert_eq!(needless_moves(algorithm), 0, "{algorithm}");
    }
    // With Maglev a few move, and many for about one set of target ports in a thousand.
    assert!((0..3).any(|_| needless_moves("maglev") <= 9), "maglev moves too many clients");
}

/// Behind a proxy all clients share one address, but have different ports.
#[test]
fn ip_port_hash_distinguishes_connections_from_one_address() {
    let origins = ["a", "b", "c"].map(Origin::start);
    let proxy = start(with_algorithm("ip-port-hash").targets(&origins));
    let mut clients: Vec<Client> = (0..120).map(|_| Client::connect(proxy.web())).collect();
    let homes = |clients: &mut Vec<Client>| -> Vec<String> {
        clients.iter_mut().map(|client| client.get("/").origin().to_owned()).collect()
    };
    let first = homes(&mut clients);
    for name in ["a", "b", "c"] {
        let share = first.iter().filter(|home| *home == name).count();
        assert!(share >= 12, "{name} got {share} of 120");
    }
    assert_eq!(homes(&mut clients), first, "a connection stays where it is");
}

#[test]
fn first_picks_by_priority_and_then_by_order() {
    let [mut a, mut b, c] = ["a", "b", "c"].map(Origin::start);
    let config = with_algorithm("first").target_with(&c, "priority = 2");
    let config = config.target_with(&a, "priority = 1").target_with(&b, "priority = 1");
    let proxy = start(config.pool("passive = false"));
    let web = proxy.web();
    let responses = || (0..4).map(|_| get(web).origin().to_owned()).collect::<Vec<_>>();
    assert_eq!(responses(), ["a"; 4]);
    a.stop();
    assert_eq!(responses(), ["b"; 4]);
    b.stop();
    assert_eq!(responses(), ["c"; 4]);
    a.restart();
    assert_eq!(responses(), ["a"; 4]);
    proxy.admin.edit_target("app", &c, &EditTarget { priority: Some(0), ..EditTarget::default() });
    assert_eq!(responses(), ["c"; 4]);
}

/// Priorities apply to every algorithm: targets with a higher number are used only if none of the
/// preferred ones is available.
#[test]
fn a_higher_priority_number_waits_for_all_lower_ones_to_fail() {
    for algorithm in ALGORITHMS {
        let [mut a, b] = ["a", "b"].map(Origin::start);
        let config = with_algorithm(algorithm)
            .target_with(&b, "priority = 5")
            .target_with(&a, "priority = 0");
        let proxy = start(config.pool("passive = false"));
        let web = proxy.web();
        let responses = || (0..6).map(|_| get(web).origin().to_owned()).collect::<Vec<_>>();
        assert_eq!(responses(), ["a"; 6], "{algorithm}");
        a.stop();
        assert_eq!(responses(), ["b"; 6], "{algorithm}");
    }
}

#[test]
fn every_algorithm_serves_through_a_dead_target() {
    for algorithm in ALGORITHMS {
        let mut origins = ["a", "b", "c"].map(Origin::start);
        let proxy = start(with_algorithm(algorithm).targets(&origins));
        let web = proxy.web();
        let load =
            Load::start(web, LoadPlan { connections: 4, keep_alive: false, ..LoadPlan::default() });
        load.wait_responses(40);
        origins[0].kill();
        load.wait_responses(60);
        let journals = origins.each_ref().map(Origin::journal);
        reconcile(&load.stop(), &journals)
            .assert_all_succeeded(&format!("a dead target, {algorithm}"));
    }
}

#[test]
fn algorithm_can_be_changed_under_load() {
    let origins = ["a", "b", "c"].map(Origin::start);
    let proxy = start(Config::http().targets(&origins));
    let load = Load::start(proxy.web(), LoadPlan { connections: 6, ..LoadPlan::default() });
    for algorithm in ALGORITHMS {
        load.wait_responses(60);
        proxy.reload(with_algorithm(algorithm).targets(&origins));
        assert_eq!(proxy.admin.pool("app").algorithm, algorithm);
    }
    let changed = Instant::now();
    load.wait_responses(100);
    let mut client = load.stop();
    reconcile(&client, &origins.each_ref().map(Origin::journal))
        .assert_all_succeeded("algorithms, live");
    // Requests from before the last change may reach their targets at any later time.
    client.records.retain(|record| record.at > changed);
    assert_eq!(client.responses_from("a"), client.records.len(), "the last one was `first`");
}

#[test]
fn auto_is_suggested_for_uneven_targets_and_explains_its_choice() {
    let origins = ["slow", "b"].map(Origin::start);
    origins[0].set(|o| o.delay_head = ms(400));
    let proxy = start(Config::http().targets(&origins));
    first_share(&proxy, &origins, 20, 120);
    let file = proxy.config_path().display().to_string();
    let suggestions = || {
        let printed = [
            run_cli_on(&proxy, &["status"]).stdout,
            run_cli_on(&proxy, &["check", "--live", &file]).stderr,
        ];
        printed.map(|text| text.contains("\"auto\""))
    };
    assert_eq!(suggestions(), [true, true]);
    proxy.reload(with_algorithm("auto").targets(&origins));
    assert_eq!(suggestions(), [false, false]);
    first_share(&proxy, &origins, 4, 60);
    let url = format!("http://{}/", proxy.web());
    // Now and then, a request tests the slow target.
    let explain = || run_cli_on(&proxy, &["explain", "--live", "--json", &url]).expect_success();
    assert!(
        (0..3).any(|_| explain().contains(&format!("; {} takes ", origins[0]))),
        "{}",
        explain()
    );
}

#[test]
fn auto_is_not_attracted_by_fast_failures_even_without_ejection() {
    let origins = ["failing", "b"].map(Origin::start);
    origins[0].set(|o| o.status = 500);
    origins[1].set(|o| o.delay_head = ms(10));
    let proxy = start(with_algorithm("auto").targets(&origins).pool("passive = false"));
    Load::run(proxy.web(), LoadPlan { connections: 8, requests: Some(600), ..LoadPlan::default() });
    let failed = origins[0].journal().take().len();
    assert!((1..60).contains(&failed), "{failed}");
}

#[test]
fn slow_start_gives_a_new_target_some_sequential_requests() {
    for algorithm in ["least-connections", "p2c", "first"] {
        let origins = ["new", "old"].map(Origin::start);
        let config = || with_algorithm(algorithm).pool("slow_start = '1h'");
        let proxy = start(config().target(&origins[1]));
        proxy.reload(config().targets(&origins));
        let share = first_share(&proxy, &origins, 1, 400);
        assert!((2..=20).contains(&share), "{algorithm}: {share} %");
    }
}
