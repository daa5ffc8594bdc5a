//! F42: negative, missing, oversized and spoofed DNS responses.

use std::net::{Ipv4Addr, UdpSocket};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use std::time::{Duration, Instant};

use evenkeel_state::TargetStatus;

use super::harness::{Harness, target_status, wait_for};
use evenkeel_testkit::dns::{A, AAAA, CNAME, NameServer, Query, Record, a, aaaa};

/// Waits until each name has been queried twice more (at least A and AAAA), and so has seen the
/// server's new behaviour.
async fn wait_for_two_more_queries(server: &NameServer, hosts: &[&str]) {
    let before: Vec<usize> = hosts.iter().map(|host| server.count(host)).collect();
    for (host, before) in hosts.iter().zip(before) {
        wait_for("the name is asked for again", || server.count(host) >= before + 4).await;
    }
}

#[tokio::test]
async fn f42_both_families_are_found_and_sorted() {
    let server = NameServer::with_records(|| {
        vec![a(60, "10.0.0.2"), aaaa(60, "2001:db8::1"), a(60, "10.0.0.1"), a(60, "10.0.0.2")]
    });
    let harness = Harness::new(server.addr, "", &["app.test"]);
    harness.until("app.test", &["10.0.0.1", "10.0.0.2", "2001:db8::1"]).await;
    assert_eq!(
        target_status(&harness.registry, "app.test"),
        TargetStatus::Unknown,
        "nobody was served there yet"
    );
}

#[tokio::test]
async fn f42_aliases_lead_to_addresses() {
    // app.test is an alias of x.app.test, whose address is in the same response.
    let server = NameServer::new(|query| {
        let mut packet = query.response(&[Record {
            record_type: CNAME,
            ttl: 60,
            value: b"\x01x\xc0\x0c".to_vec(),
        }]);
        if query.record_type == 1 {
            packet[7] = 2;
            packet.extend(b"\x01x\xc0\x0c\0\x01\0\x01\0\0\0\x3c\0\x04\x0a\0\0\x09");
        }
        vec![packet]
    });
    let harness = Harness::new(server.addr, "timeout = \"2s\"", &["app.test"]);
    harness.until("app.test", &["10.0.0.9"]).await;
}

/// Every kind of failure, each under its own name.
fn failure_by_name(query: &Query) -> Vec<Vec<u8>> {
    match query.name.as_str() {
        "nxdomain.test" => vec![query.empty_response(3)],
        "servfail.test" => vec![query.empty_response(2)],
        "refused.test" => vec![query.empty_response(5)],
        "empty.test" => vec![query.response(&[])],
        "blocked.test" => vec![query.response(&[a(60, "0.0.0.0"), aaaa(60, "::")])],
        _ => vec![],
    }
}

#[tokio::test]
#[ignore = "takes long"]
async fn f42_bad_response_never_replaces_a_good_one() {
    // A negative response that came too late would count as a timeout, which is a different reason
    // and so a change.
    tokio::join!(
        assert_kept(
            ["nxdomain.test", "empty.test", "blocked.test"],
            "timeout = '10s'\non_nxdomain = 'keep'"
        ),
        assert_kept(["servfail.test", "refused.test", "silent.test"], "timeout = \"100ms\""),
    );
}

async fn assert_kept(hosts: [&str; 3], settings: &str) {
    let server = NameServer::with_records(|| vec![a(1, "10.0.0.1"), aaaa(1, "2001:db8::1")]);
    let harness = Harness::new(server.addr, settings, &hosts);
    for host in hosts {
        harness.until(host, &["10.0.0.1", "2001:db8::1"]).await;
    }
    server.set_responder(failure_by_name);
    let stale = |host: &str| harness.registry.snapshot().pools[host].targets[0].stale;
    wait_for("that to be told", || hosts.iter().all(|host| stale(host).is_some())).await;
    let generation = harness.registry.snapshot().generation;
    wait_for_two_more_queries(&server, &hosts).await;
    for host in hosts {
        assert_eq!(harness.addresses(host), ["10.0.0.1", "2001:db8::1"], "{host}");
    }
    assert_eq!(
        harness.registry.snapshot().generation,
        generation,
        "nothing changed, nothing was published"
    );
    server.set_responder(|query| vec![query.response(&[a(1, "10.0.0.2")])]);
    for host in hosts {
        harness.until(host, &["10.0.0.2"]).await;
    }
}

#[tokio::test]
async fn f42_unresolved_name_does_not_block_others() {
    let server = NameServer::new(|query| match query.name.as_str() {
        "good.test" => vec![query.response(&[a(60, "10.0.0.1")])],
        _ => failure_by_name(query),
    });
    let hosts = ["silent.test", "nxdomain.test", "blocked.test", "good.test"];
    let harness = Harness::new(server.addr, "timeout = \"60s\"", &hosts);
    harness.until("good.test", &["10.0.0.1"]).await;
    wait_for("a name that does not exist is unresolved", || {
        target_status(&harness.registry, "nxdomain.test") == TargetStatus::Unresolved
    })
    .await;
    assert!(
        harness
            .registry
            .discovery()
            .addresses("nxdomain.test")
            .is_some_and(|known| known.is_empty())
    );
    wait_for("a blocked name is unresolved", || {
        target_status(&harness.registry, "blocked.test") == TargetStatus::Unresolved
    })
    .await;
    // This name has no response yet, not even a negative one.
    assert_eq!(target_status(&harness.registry, "silent.test"), TargetStatus::Unknown);
}

#[tokio::test]
async fn f42_a_family_that_fails_keeps_its_addresses_and_does_not_hold_back_the_other() {
    let server = NameServer::with_records(|| vec![a(1, "10.0.0.1"), aaaa(1, "2001:db8::1")]);
    let harness = Harness::new(server.addr, "timeout = \"100ms\"", &["app.test"]);
    harness.until("app.test", &["10.0.0.1", "2001:db8::1"]).await;
    server.set_responder(|query| match query.record_type {
        1 => vec![query.response(&[a(1, "10.0.0.2")])],
        _ => vec![],
    });
    harness.until("app.test", &["10.0.0.2", "2001:db8::1"]).await;
    server.set_responder(|query| vec![query.response(&[a(1, "10.0.0.2")])]);
    harness.until("app.test", &["10.0.0.2"]).await;
}

#[tokio::test]
async fn f42_a_family_that_is_silent_costs_no_time() {
    for silent in [A, AAAA] {
        let server = NameServer::new(move |query| match query.record_type {
            lookup_result if lookup_result == silent => vec![],
            _ => vec![query.response(&[a(0, "10.0.0.1"), aaaa(0, "2001:db8::1")])],
        });
        // Waiting for the silent family would take a minute.
        let harness = Harness::new(server.addr, "timeout = \"60s\"", &["app.test"]);
        harness.until("app.test", &[if silent == A { "2001:db8::1" } else { "10.0.0.1" }]).await;
        // It does not delay a change either.
        server.set_responder(move |query| match query.record_type {
            lookup_result if lookup_result == silent => vec![],
            _ => vec![query.response(&[a(0, "10.0.0.2"), aaaa(0, "2001:db8::2")])],
        });
        harness.until("app.test", &[if silent == A { "2001:db8::2" } else { "10.0.0.2" }]).await;
    }
}

#[tokio::test]
async fn f42_late_response_is_added() {
    let is_time = Arc::new(AtomicBool::new(false));
    let late = Arc::clone(&is_time);
    let server = NameServer::new(move |query| match (query.record_type, query.over_tcp) {
        (A, _) => vec![query.response(&[a(3600, "10.0.0.1")])],
        // Over TCP, where one response does not delay the others.
        (_, false) => vec![query.truncated()],
        (_, true) => {
            while !late.load(SeqCst) {
                std::thread::sleep(Duration::from_millis(5));
            }
            vec![query.response(&[aaaa(3600, "2001:db8::1")])]
        }
    });
    let settings = "timeout = \"60s\"\nmin_ttl = \"1h\"\nmax_ttl = \"1h\"";
    let harness = Harness::new(server.addr, settings, &["app.test"]);
    harness.until("app.test", &["10.0.0.1"]).await;
    is_time.store(true, SeqCst);
    harness.until("app.test", &["10.0.0.1", "2001:db8::1"]).await;
}

#[tokio::test]
async fn f42_zero_ttl_is_raised_to_the_minimum() {
    let server = NameServer::with_records(|| vec![a(0, "10.0.0.1")]);
    let settings = "min_ttl = \"100ms\"\nmax_ttl = \"5m\"";
    let harness = Harness::new(server.addr, settings, &["app.test"]);
    harness.until("app.test", &["10.0.0.1"]).await;
    let began = Instant::now();
    let before = server.count("app.test");
    tokio::time::sleep(Duration::from_secs(1)).await;
    wait_for("it is asked for again", || server.count("app.test") >= before + 2).await;
    let count = server.count("app.test") - before;
    // A and AAAA every 100 ms; allow twice that, in case a busy machine causes retransmissions.
    let max = 4 * (began.elapsed().as_millis() as usize / 100 + 1);
    assert!(count <= max, "{count} of {max}");
}

#[tokio::test]
async fn f42_long_ttl_is_capped() {
    let server = NameServer::with_records(|| vec![a(86_400, "10.0.0.1")]);
    let harness = Harness::new(server.addr, "max_ttl = \"100ms\"", &["app.test"]);
    harness.until("app.test", &["10.0.0.1"]).await;
    server.set_responder(|query| vec![query.response(&[a(86_400, "10.0.0.2")])]);
    harness.until("app.test", &["10.0.0.2"]).await;
}

#[tokio::test]
async fn f42_a_rotation_is_no_change() {
    let turn = std::sync::atomic::AtomicUsize::new(0);
    let server = NameServer::new(move |query| {
        let mut records = vec![a(0, "10.0.0.1"), a(0, "10.0.0.2"), a(0, "10.0.0.3")];
        records.rotate_left(turn.fetch_add(1, std::sync::atomic::Ordering::SeqCst) % 3);
        vec![query.response(&records)]
    });
    let harness = Harness::new(server.addr, "", &["app.test"]);
    harness.until("app.test", &["10.0.0.1", "10.0.0.2", "10.0.0.3"]).await;
    let generation = harness.registry.snapshot().generation;
    wait_for_two_more_queries(&server, &["app.test"]).await;
    wait_for_two_more_queries(&server, &["app.test"]).await;
    assert_eq!(harness.registry.snapshot().generation, generation);
}

/// `10.0.0.0`, `10.0.0.1`, … in reverse order.
fn thousand(query: &Query) -> Vec<u8> {
    let record = |n: u32| a(60, &Ipv4Addr::from_bits(0x0a00_0000 + n).to_string());
    query.response(&(0..1000).rev().map(record).collect::<Vec<_>>())
}

#[tokio::test]
async fn f42_thousand_records_come_over_tcp_and_are_bounded() {
    let server = NameServer::new(|query| match query.over_tcp {
        true => vec![thousand(query)],
        false => vec![query.truncated()],
    });
    let harness = Harness::new(server.addr, "timeout = \"5s\"\nmax_addresses = 3", &["app.test"]);
    harness.until("app.test", &["10.0.0.0", "10.0.0.1", "10.0.0.2"]).await;
    assert!(server.queries().iter().any(|query| query.over_tcp));
}

#[tokio::test]
async fn f42_thousand_records_in_one_packet_do_no_harm() {
    // Larger than any receive buffer, so it arrives truncated and must not count as a response.
    let server = NameServer::new(|query| match query.name.as_str() {
        "huge.test" => vec![thousand(query)],
        _ => vec![query.response(&[a(60, "10.0.0.1")])],
    });
    let harness = Harness::new(server.addr, "timeout = \"200ms\"", &["huge.test", "app.test"]);
    wait_for_two_more_queries(&server, &["huge.test"]).await;
    harness.until("app.test", &["10.0.0.1"]).await;
    wait_for("it is no address", || {
        target_status(&harness.registry, "huge.test") == TargetStatus::Unresolved
    })
    .await;
}

#[tokio::test]
async fn f42_responses_with_wrong_id_or_question_are_ignored() {
    let server = NameServer::new(|query| {
        let spoofed = || query.response(&[a(60, "10.6.6.6"), aaaa(60, "2001:db8::666")]);
        let mut id = spoofed();
        let mut question = spoofed();
        id[1] ^= 1;
        question[13] ^= 1;
        vec![id, question, query.response(&[a(60, "10.0.0.1")])]
    });
    let harness = Harness::new(server.addr, "timeout = \"5s\"", &["app.test"]);
    harness.until("app.test", &["10.0.0.1"]).await;
    wait_for_two_more_queries(&server, &["app.test"]).await;
    assert_eq!(harness.addresses("app.test"), ["10.0.0.1"]);
}

#[tokio::test]
async fn f42_garbage_is_survived() {
    let server = NameServer::new(|query| {
        let good = query.response(&[a(60, "10.0.0.1"), aaaa(60, "2001:db8::1")]);
        let id = &good[..2];
        let with_id = |rest: &[u8]| [id, rest].concat();
        match query.name.as_str() {
            "short.test" => vec![vec![], vec![7], id.to_vec(), with_id(&[0x81])],
            "noise.test" => vec![with_id(&[0xa5; 400]), vec![0xff; 512]],
            // A name that is a pointer to itself.
            "loop.test" => {
                vec![with_id(
                    b"\x81\x80\0\x01\0\x01\0\0\0\0\xc0\x0c\0\x01\0\x01\xc0\x0c\0\x01\0\x01",
                )]
            }
            // More records than there are bytes, and a record longer than the packet.
            "counts.test" => vec![{
                let mut packet = good.clone();
                packet[6..8].copy_from_slice(&[0xff, 0xff]);
                packet
            }],
            "length.test" => vec![good[..good.len() - 2].to_vec()],
            // A query instead of a response, and a response without a question section.
            "query.test" => {
                vec![
                    query
                        .response(&[])
                        .iter()
                        .enumerate()
                        .map(|(n, b)| if n == 2 { 1 } else { *b })
                        .collect(),
                ]
            }
            "bare.test" => vec![with_id(b"\x81\x80\0\0\0\0\0\0\0\0")],
            _ => vec![good],
        }
    });
    let hosts = [
        "short.test",
        "noise.test",
        "loop.test",
        "counts.test",
        "length.test",
        "query.test",
        "bare.test",
        "good.test",
    ];
    let harness = Harness::new(server.addr, "timeout = \"200ms\"", &hosts);
    wait_for_two_more_queries(&server, &hosts[..7]).await;
    for host in &hosts[..7] {
        wait_for("garbage is no address", || {
            target_status(&harness.registry, host) == TargetStatus::Unresolved
        })
        .await;
    }
    harness.until("good.test", &["10.0.0.1", "2001:db8::1"]).await;
    server.set_responder(|query| vec![query.response(&[a(60, "10.0.0.2")])]);
    for host in hosts {
        harness.until(host, &["10.0.0.2"]).await;
    }
}

#[tokio::test]
async fn f42_garbage_over_tcp_is_survived() {
    let server = NameServer::new(|query| match (query.over_tcp, query.name.as_str()) {
        (false, _) => vec![query.truncated()],
        (true, "noise.test") => vec![vec![0xa5; 300], vec![], vec![1]],
        (true, "bare.test") => {
            vec![[&query.response(&[])[..2], b"\x81\x80\0\0\0\0\0\0\0\0"].concat()]
        }
        (true, "again.test") => vec![query.truncated()],
        (true, _) => vec![query.response(&[a(60, "10.0.0.1")])],
    });
    let hosts = ["noise.test", "bare.test", "again.test", "good.test"];
    let harness = Harness::new(server.addr, "timeout = \"300ms\"", &hosts);
    harness.until("good.test", &["10.0.0.1"]).await;
    wait_for_two_more_queries(&server, &hosts[..3]).await;
    for host in &hosts[..3] {
        wait_for("garbage is no address", || {
            target_status(&harness.registry, host) == TargetStatus::Unresolved
        })
        .await;
    }
    server.set_responder(|query| vec![query.response(&[a(60, "10.0.0.2")])]);
    for host in hosts {
        harness.until(host, &["10.0.0.2"]).await;
    }
}

#[tokio::test]
async fn f42_recovers_from_an_unreachable_name_server() {
    let gone = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).unwrap().local_addr().unwrap();
    let server = NameServer::with_records(|| vec![a(60, "10.0.0.1")]);
    let harness = Harness::new(gone, "timeout = \"200ms\"", &["app.test"]);
    wait_for("the failure is known", || {
        harness.registry.discovery().addresses("app.test").is_some()
    })
    .await;
    assert_eq!(target_status(&harness.registry, "app.test"), TargetStatus::Unresolved);
    // With a second name server, the dead one costs only time.
    let both = format!("timeout = \"2s\"\n# {gone}");
    let mut config = super::harness::config(server.addr, &both, &["app.test"]);
    config.resolver.nameservers.insert(0, gone);
    harness.registry.apply(config);
    harness.until("app.test", &["10.0.0.1"]).await;
}
