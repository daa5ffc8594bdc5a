//! The cache on a route with `buffer`.

use super::*;

const KEYS: &str = "buffer = true\ncache.ttl = '1h'";

fn begin_chunked(target: &ManualTarget) -> Fetch {
    let mut fetch = target.next();
    fetch.begin("transfer-encoding: chunked");
    fetch
}

#[test]
fn a_client_that_does_not_read_an_oversized_body_does_not_occupy_the_target() {
    let target = ManualTarget::start();
    let proxy = start(config(&target.server, KEYS));
    let piece = digits(1 << 20);

    // The second request finds the marker of the first, and bypasses the store.
    for _ in 0..2 {
        let mut client = send(&proxy, "GET /", &[]);
        let mut fetch = begin_chunked(&target);
        let chunks = format!("100000\r\n{piece}\r\n").repeat(60) + "0\r\n\r\n";
        std::thread::spawn(move || fetch.write(&chunks));

        wait_until("the target to be free", 2 * WAIT_TIMEOUT, || {
            proxy.admin.target("app", &target.server).in_flight == 0
        });
        let is_intact = client.response("GET").text() == piece.repeat(60);
        assert!(is_intact);
    }
}

#[test]
fn a_buffered_body_is_stored_if_it_ends_and_fails_if_it_is_cut() {
    let target = ManualTarget::start();
    let proxy = start(config(&target.server, KEYS));

    for (end, expected) in [("", None), ("0\r\n\r\n", Some("ab"))] {
        let mut client = send(&proxy, "GET /", &[]);
        let mut fetch = begin_chunked(&target);
        fetch.write("1\r\na\r\n");
        wait_until("the response to begin", WAIT_TIMEOUT, || client.is_readable());
        fetch.write(&format!("1\r\nb\r\n{end}"));
        drop(fetch);

        let body = client.try_response("GET").ok().map(|response| response.text());
        assert_eq!(body.as_deref(), expected);
    }
    assert!(is_hit(&proxy, "/", &[]));
}
