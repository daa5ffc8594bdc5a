//! Scenarios in which choosing by latency can be worse than least connections.

use std::time::Duration;

use evenkeel_testkit::{
    Client, Config, Evenkeel, HangPoint, Origin, ScriptedServer, WAIT_TIMEOUT, WebSocket, get,
    wait_until,
};

use crate::support::start;

const ALGORITHMS: [&str; 2] = ["algorithm = 'auto'", "algorithm = 'peak-ewma'"];

fn counts<const N: usize>(origins: &[Origin; N]) -> [usize; N] {
    origins.each_ref().map(|origin| origin.journal().len())
}

/// Sends requests that stay in flight, and returns how many each origin has got.
fn open_requests<const N: usize>(
    proxy: &Evenkeel,
    origins: &[Origin; N],
    count: usize,
) -> [usize; N] {
    let before = counts(origins);
    let added = || std::array::from_fn(|index| counts(origins)[index] - before[index]);
    let mut clients = Vec::new();
    for sent in 1..=count {
        let mut client = Client::connect(proxy.web());
        client.send(get("/"));
        clients.push(client);
        wait_until("the request", WAIT_TIMEOUT, || added().iter().sum::<usize>() == sent);
    }
    added()
}

#[test]
#[ignore = "takes long"]
fn a_failure_is_no_fast_response_wherever_it_shows() {
    let call = "POST /a.B/C HTTP/1.1\r\nhost: a\r\ncontent-type: application/grpc\r\nte: trailers\r\ncontent-length: 0\r\n\r\n";
    for rest in [
        "grpc-status: 8\r\ncontent-length: 0\r\n\r\n",
        "grpc-status: 12\r\ncontent-length: 0\r\n\r\n",
        "transfer-encoding: chunked\r\n\r\n0\r\ngrpc-status: 8\r\n\r\n",
        "transfer-encoding: chunked\r\n\r\n1\r\na\r\nbroken\r\n",
    ] {
        for algorithm in ALGORITHMS {
            let origins = ["a", "b", "c"].map(Origin::start);
            for origin in &origins {
                origin.set(|origin| origin.delay_head = Duration::from_millis(5));
            }
            let failing = ScriptedServer::responding_with(format!(
                "HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-type: application/grpc\r\n{rest}"
            ));
            let config = Config::http().targets(&origins).target(failing.addr());
            let proxy = start(config.pool(algorithm).pool("passive = false"));

            for _ in 0..200 {
                let mut client = Client::connect(proxy.web());
                client.send(call);
                let _ = client.try_response("POST");
            }
            // Least connections gives it 50.
            assert!(failing.accepted() < 45, "{algorithm}, {rest:?}: {}", failing.accepted());
        }
    }
}

#[test]
fn mixed_requests_do_not_queue_beside_idle_servers() {
    let origins = ["a", "b", "c", "d", "e", "f"].map(Origin::start);
    let proxy = start(Config::http().targets(&origins).pool(ALGORITHMS[0]).workers(1));
    for origin in &origins {
        for turn in 0..60 {
            let is_long = (turn + usize::from(origin.name().as_bytes()[0])) % 3 == 0;
            origin.once(|origin| {
                origin.delay_head = Duration::from_millis(if is_long { 200 } else { 2 });
            });
        }
    }
    let mut client = Client::connect(proxy.web());
    (0..90).for_each(|_| assert_eq!(client.get("/").status, 200));

    for origin in &origins {
        origin.reset_behaviour();
        origin.set(|origin| origin.hang = Some(HangPoint::Respond));
    }
    assert_eq!(open_requests(&proxy, &origins, 6), [1; 6]);
}

#[test]
fn streams_are_not_drawn_to_the_nearest_server() {
    for algorithm in ALGORITHMS {
        let origins = ["near", "b", "c"].map(Origin::start);
        for (origin, distance) in origins.iter().zip([0, 18, 18]) {
            origin.set(|origin| {
                origin.delay_head = Duration::from_millis(distance);
                origin.delay_body = 6 * WAIT_TIMEOUT;
            });
        }
        let proxy = start(Config::http().targets(&origins).pool(algorithm));

        let streams = open_requests(&proxy, &origins, 150);
        assert!(streams.iter().all(|count| (45..=55).contains(count)), "{algorithm}: {streams:?}");
    }
}

#[test]
fn idle_websockets_count_only_for_further_ones() {
    for algorithm in ALGORITHMS {
        let origins = ["a", "b", "new"].map(Origin::start);
        let proxy = start(Config::http().targets(&origins[..2]).pool(algorithm));
        let connect = |_| WebSocket::connect(proxy.web(), "/", WAIT_TIMEOUT).unwrap();
        let _old: Vec<_> = (0..100).map(connect).collect();
        proxy.admin.add_target("app", &origins[2]);

        let _new: Vec<_> = (0..30).map(connect).collect();
        if algorithm == ALGORITHMS[0] {
            assert_eq!(counts(&origins), [50, 50, 30]);
        }

        origins
            .iter()
            .for_each(|origin| origin.set(|origin| origin.hang = Some(HangPoint::Respond)));
        let requests = open_requests(&proxy, &origins, 30);
        assert!(requests.iter().all(|count| (5..=14).contains(count)), "{algorithm}: {requests:?}");
    }
}
