//! Clients and targets that stop sending packets, without a FIN or a reset.

use std::io::Write;
use std::thread::sleep;
use std::time::Duration;

use evenkeel_admin_api::TargetState;
use evenkeel_testkit::{
    Addr, Client, Config, Evenkeel, HangPoint, Netns, Origin, ScriptedServer, WAIT_TIMEOUT, get,
    need, skip, wait_until,
};

use crate::support::start;

/// Runs a test on the loopback device of a new namespace. `test` gets a function that drops the
/// packets that match an expression of nftables, in place of those that were dropped before.
fn in_namespace(test: impl FnOnce(&dyn Fn(&str)) + Send) {
    need!("ip", "nft");
    let netns = match Netns::new() {
        Ok(netns) => netns,
        Err(error) => skip!("no network namespace can be made: {error}"),
    };

    let drop_packets = |matching: &str| {
        let chain =
            format!("chain input {{ type filter hook input priority 0; {matching} drop; }}");
        let rules = format!("flush ruleset; table ip line {{ {chain}; }}");
        assert!(netns.command("nft").arg(&rules).status().unwrap().success(), "{rules}");
    };
    netns.enter(|| test(&drop_packets));
}

/// The reasons of the first `count` requests that end.
fn ends(proxy: &Evenkeel, count: usize) -> Vec<String> {
    wait_until("the log", 2 * WAIT_TIMEOUT, || proxy.access_log().len() >= count);
    proxy.access_log().iter().map(|line| line["end"].as_str().unwrap().to_owned()).collect()
}

#[test]
#[ignore = "needs nft"]
fn a_vanished_client_frees_its_target_but_one_that_does_not_read_stays() {
    in_namespace(|drop_packets| {
        // The first stream is quiet, the second has heartbeats, and the third fills every buffer.
        let streams = ScriptedServer::start(|mut connection| {
            let event = vec![b'\n'; [0, 1, 1 << 20][connection.number as usize]];
            let head = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n";
            connection.stream.is_readable_within(WAIT_TIMEOUT);
            connection.stream.write_all(head.as_bytes()).unwrap();
            if event.is_empty() {
                let _ = std::io::copy(&mut connection.stream, &mut std::io::sink());
            }
            while !event.is_empty() && connection.stream.write_all(&event).is_ok() {
                sleep(Duration::from_millis(100));
            }
        });
        let upgrading = Origin::start("chat");
        upgrading.set(|origin| origin.upgrade = true);

        let config = Config::http().target(&streams).access_log();
        let config = config.route("path = '/chat'", "pool = 'chat'");
        let config = config.append(format!("[pool.chat]\ntargets = ['{upgrading}']"));
        let proxy = start(config.listener("timeouts.client_ack = '3s'"));

        let upgrade =
            "GET /chat HTTP/1.1\r\nhost: a\r\nconnection: upgrade\r\nupgrade: chat\r\n\r\n";
        let _clients = [(2, get("/")), (2, get("/")), (3, get("/")), (2, upgrade.to_owned())].map(
            |(host, request)| {
                let mut client = Client::connect_from([127, 0, 0, host].into(), proxy.web());
                client.send(request);
                wait_until("the head", WAIT_TIMEOUT, || client.is_readable());
                client
            },
        );

        sleep(Duration::from_secs(4));
        assert!(proxy.access_log().is_empty());

        drop_packets("ip daddr 127.0.0.2");
        assert_eq!(ends(&proxy, 3), ["client-vanished"; 3]);
        assert_eq!(proxy.admin.target("app", &streams).in_flight, 1);
    });
}

#[test]
#[ignore = "needs nft"]
fn a_client_that_returns_within_its_limit_goes_on() {
    in_namespace(|drop_packets| {
        let stream = ScriptedServer::start(|mut connection| {
            let head = "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n";
            connection.stream.is_readable_within(WAIT_TIMEOUT);
            connection.stream.write_all(head.as_bytes()).unwrap();
            while connection.stream.write_all(b"\n").is_ok() {
                sleep(Duration::from_millis(100));
            }
        });
        let config = Config::http().target(&stream).access_log();
        let proxy = start(config.listener("timeouts.client_ack = '11s'"));

        let mut client = Client::connect_from([127, 0, 0, 2].into(), proxy.web());
        client.send(get("/"));
        wait_until("the head", WAIT_TIMEOUT, || client.is_readable());

        // By itself, the kernel retransmits after about 6 and 13 s.
        drop_packets("ip daddr 127.0.0.2");
        sleep(Duration::from_secs(8));
        drop_packets(NOTHING);

        sleep(Duration::from_secs(7));
        assert!(proxy.access_log().is_empty(), "{:?}", proxy.access_log());
    });
}

const NOTHING: &str = "tcp dport 1";

fn port_of(origin: &Origin) -> u16 {
    let Addr::Tcp(address) = origin.addr() else { unreachable!() };
    address.port()
}

/// A balancer that prefers the first of two targets, and has a connection to it.
struct TwoTargets {
    proxy: Evenkeel,
    /// The targets, which speak both versions of HTTP and forward to `origins`.
    targets: [Evenkeel; 2],
    origins: [Origin; 2],
}

impl TwoTargets {
    fn start(protocol: &str) -> Self {
        Self::with_pool_keys(&format!("protocol = '{protocol}'"))
    }

    fn with_pool_keys(keys: &str) -> Self {
        let origins = ["a", "b"].map(Origin::start);
        let targets = origins.each_ref().map(|origin| {
            start(Config::http().workers(1).target(origin).listener("http.h2c = true").access_log())
        });

        let config = Config::http().workers(1).targets(targets.iter().map(Evenkeel::web));
        let config = config.pool(format!("algorithm = 'first'\n{keys}"));
        let proxy = start(config.listener("timeouts.response = '1h'"));

        assert_eq!(Client::connect(proxy.web()).get("/").status, 200);
        Self { proxy, targets, origins }
    }

    fn send(&self, method: &str) -> Client {
        let mut client = Client::connect(self.proxy.web()).with_timeout(2 * WAIT_TIMEOUT);
        client.send_request(method, method, b"");
        client
    }

    fn requests(&self) -> [usize; 2] {
        self.origins.each_ref().map(|origin| origin.journal().len())
    }
}

#[test]
#[ignore = "needs nft"]
fn gets_leave_a_target_without_power_but_a_post_is_not_repeated() {
    for protocol in ["http1", "http2"] {
        in_namespace(|drop_packets| {
            let pool = TwoTargets::start(protocol);
            pool.origins[0].set(|origin| origin.hang = Some(HangPoint::Respond));

            // These are more than the retry budget allows.
            let mut gets: Vec<_> = (0..40).map(|_| pool.send("GET")).collect();
            let mut post = pool.send("POST");
            pool.origins[0].wait_requests(42);

            drop_packets(&format!("tcp dport {}", pool.targets[0].web().port()));
            gets.push(pool.send("GET"));
            for client in &mut gets {
                assert_eq!(client.response("GET").status, 200, "{protocol}");
            }

            post.assert_silent(Duration::from_millis(500));
            assert_eq!(pool.requests(), [42, 41]);
            pool.origins[0].close_connections();
        });
    }
}

#[test]
#[ignore = "needs nft"]
fn a_pause_that_ends_just_before_the_timeout_repeats_no_put() {
    in_namespace(|drop_packets| {
        let origins = ["a", "b"].map(Origin::start);
        let config = Config::http().workers(1).targets(&origins).pool("algorithm = 'first'");
        let proxy = start(config.listener("timeouts.response = '5s'"));
        let mut client = Client::connect(proxy.web()).with_timeout(2 * WAIT_TIMEOUT);
        assert_eq!(client.get("/").origin(), "a");

        drop_packets(&format!("tcp dport {}", port_of(&origins[0])));
        client.send_request("PUT", "/", b"");
        sleep(Duration::from_millis(4_700));
        drop_packets(NOTHING);

        client.response("PUT");
        assert_eq!(origins[1].journal().len(), 0);
    });
}

#[test]
#[ignore = "needs nft"]
fn a_short_pause_repeats_no_delete() {
    for has_second_target in [false, true] {
        in_namespace(|drop_packets| {
            let [first, second] = ["a", "b"].map(Origin::start);
            let targets = if has_second_target { vec![&first, &second] } else { vec![&first] };
            let proxy =
                start(Config::http().workers(1).targets(targets).pool("algorithm = 'first'"));

            // The requests below get connections that have been used before.
            let send_all = |method: &str| {
                let send = |_| {
                    let mut client = Client::connect(proxy.web()).with_timeout(2 * WAIT_TIMEOUT);
                    client.send_request(method, "/", b"");
                    sleep(Duration::from_millis(100));
                    client
                };
                (0..10).map(send).collect::<Vec<_>>()
            };
            first.set(|origin| origin.delay_head = Duration::from_secs(2));
            send_all("GET").iter_mut().for_each(|client| drop(client.response("GET")));

            first.set(|origin| origin.delay_head = Duration::from_secs(8));
            let mut deletes = send_all("DELETE");
            first.wait_requests(20);
            drop_packets(&format!("tcp dport {}", port_of(&first)));
            sleep(Duration::from_millis(4_500));
            drop_packets(NOTHING);

            assert!(deletes.iter_mut().all(|client| client.response("DELETE").status == 200));
            assert_eq!([&first, &second].map(|origin| origin.journal().len()), [20, 0]);
        });
    }
}

#[test]
#[ignore = "needs nft"]
fn a_get_leaves_a_vanished_target_for_any_other_that_the_configuration_names() {
    let pools = "pool.a.targets = ['FIRST']\npool.b.targets = ['SECOND']";
    let next = "{ name = 'b', when.path = '/b', pool = 'b' }";

    for (routes, more) in [
        ("{ pool = 'a' }".to_owned(), "pool.a.emergency = 'SECOND'"),
        ("{ split = { a = 99, b = 1 } }".to_owned(), ""),
        (format!("{next}, {{ pool = 'a', next_route.502 = 'b' }}"), ""),
    ] {
        in_namespace(|drop_packets| {
            let [first, second] = ["a", "b"].map(Origin::start);
            first.set(|origin| origin.hang = Some(HangPoint::Respond));
            let config = format!(
                "{pools}\n{more}\n[listener.web]\nbind = '127.0.0.1:0'\nprotocol = 'http'
                timeouts.response = '1h'\nroute = [{routes}]"
            );
            let proxy = start(
                config.replace("FIRST", &first.to_string()).replace("SECOND", &second.to_string()),
            );

            let mut client = Client::connect(proxy.web());
            while first.journal().is_empty() {
                client = Client::connect(proxy.web());
                client.send_request("GET", "/", b"");
                wait_until("a target", WAIT_TIMEOUT, || {
                    !first.journal().is_empty() || client.is_readable()
                });
            }

            drop_packets(&format!("tcp dport {}", port_of(&first)));
            assert_eq!(client.response("GET").origin(), "b", "{routes}");
            first.close_connections();
        });
    }
}

#[test]
#[ignore = "needs nft"]
fn a_sticky_client_waits_for_its_target_through_an_interruption() {
    in_namespace(|drop_packets| {
        let pool = TwoTargets::with_pool_keys("affinity.by = 'client-ip'");
        drop_packets(&format!("tcp dport {}", pool.targets[0].web().port()));
        let mut client = pool.send("GET");
        client.assert_silent(Duration::from_secs(5));

        drop_packets(NOTHING);
        assert_eq!(client.response("GET").status, 200);
        assert_eq!(pool.send("GET").response("GET").status, 200);
        assert_eq!(pool.requests()[1], 0);
    });
}

#[test]
#[ignore = "needs nft"]
fn a_forgotten_connection_is_replaced_without_blaming_its_target() {
    for protocol in ["http1", "http2"] {
        in_namespace(|drop_packets| {
            let pool = TwoTargets::start(protocol);
            ends(&pool.targets[0], 1);
            let line = &pool.targets[0].access_log()[0];
            let (_, port) = line["client"].as_str().unwrap().rsplit_once(':').unwrap();

            drop_packets(&format!("tcp sport {port}"));
            assert_eq!(pool.send("GET").response("GET").status, 200, "{protocol}");
            assert_eq!(pool.requests(), [2, 0]);
            assert_eq!(pool.proxy.admin.target("app", &pool.targets[0].web()).failures, 0);
        });
    }
}

#[test]
#[ignore = "needs nft"]
fn a_request_waits_while_no_target_can_be_reached() {
    in_namespace(|drop_packets| {
        let pool = TwoTargets::start("http1");
        let [a, b] = pool.targets.each_ref().map(|target| target.web().port());
        drop_packets(&format!("tcp dport {{ {a}, {b} }}"));

        let mut client = pool.send("GET");
        client.assert_silent(Duration::from_secs(6));
        drop_packets(NOTHING);
        assert_eq!(client.response("GET").status, 200);
    });
}

#[test]
#[ignore = "needs nft"]
fn a_target_starts_as_up_although_the_first_connection_attempt_is_lost() {
    in_namespace(|drop_packets| {
        let origin = Origin::start("a");
        drop_packets(&format!("tcp dport {} numgen inc mod 1000 0", port_of(&origin)));

        let health = "health = { check = 'tcp', timeout = '950ms', interval = '1h' }";
        let proxy = start(Config::http().target(&origin).pool(health));
        let state = || proxy.admin.target("app", &origin).state;
        wait_until("the first probe", WAIT_TIMEOUT, || state() != TargetState::Unknown);
        assert_eq!(state(), TargetState::Up);
    });
}

#[test]
#[ignore = "needs nft"]
fn the_only_target_is_dialled_again_unless_the_timeout_is_chosen() {
    for (config, keys, tries) in [
        (Config::http(), "", Some("3")),
        (Config::http(), "connect_timeout = '1s'", Some("1")),
        (Config::http(), "connect_timeout = '2s'", Some("1")),
        (Config::tcp(), "", None),
    ] {
        in_namespace(|drop_packets| {
            let origin = Origin::start("a");
            let proxy = start(config.target(&origin).pool(keys));
            drop_packets(&format!("tcp dport {}", port_of(&origin)));

            if let Some(tries) = tries {
                let response = Client::connect(proxy.web()).with_timeout(2 * WAIT_TIMEOUT).get("/");
                assert_eq!(
                    (response.status, response.header("x-evenkeel-tries")),
                    (504, Some(tries))
                );
            }

            if keys.is_empty() {
                let failures = proxy.admin.target("app", &origin).failures;
                let mut client = Client::connect(proxy.web());
                client.send_request("POST", "/", b"");
                wait_until("a timeout", WAIT_TIMEOUT, || {
                    proxy.admin.target("app", &origin).failures > failures
                });

                drop_packets(NOTHING);
                assert_eq!(client.response("POST").status, 200);
            }
        });
    }
}
