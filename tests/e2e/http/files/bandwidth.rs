//! A bandwidth limit over real sockets, with `sendfile` and several workers.

use std::net::IpAddr;
use std::time::{Duration, Instant};

use evenkeel_testkit::{Client, Config, Evenkeel, Origin};

use super::helpers::Site;
use crate::support::start;

/// Downloads `path` from a loopback address, and returns its length and when it has ended.
fn download(proxy: &Evenkeel, client: u8, path: &str) -> (usize, Instant) {
    let mut client = Client::connect_from(IpAddr::from([127, 0, 0, client]), proxy.web());
    client.send(format!("GET {path} HTTP/1.1\r\nhost: a\r\n\r\n"));
    (client.response("GET").body.len(), Instant::now())
}

#[test]
fn workers_share_one_total_and_clients_share_it_whatever_their_connections() {
    const BYTES: usize = 512 << 10;
    let site = Site::with(&[]);
    site.write("file.bin", vec![7; BYTES]);
    let proxy = start(site.config("bandwidth.download = '1MiB'").workers(4));

    let begun = Instant::now();
    let downloads = std::thread::scope(|scope| {
        let proxy = &proxy;
        [2, 2, 2, 2, 2, 2, 2, 3]
            .map(|client| scope.spawn(move || download(proxy, client, "/file.bin")))
            .map(|thread| thread.join().unwrap())
    });
    assert_eq!(downloads.map(|(length, _)| length), [BYTES; 8]);

    // With a share for each connection, all would end together, after four seconds.
    let [of_greedy @ .., of_modest] = downloads.map(|(_, ended)| ended - begun);
    let last = of_greedy.into_iter().max().unwrap();
    assert!(last > Duration::from_millis(3_900), "{last:?}");
    assert!(of_modest + Duration::from_secs(1) < last, "{of_modest:?}, {last:?}");

    let labels = ["direction=\"download\""];
    assert!(proxy.admin.metric("evenkeel_bandwidth_wait_seconds_total", &labels) > 1.0);
}

#[test]
fn a_buffered_upload_is_limited_too() {
    const BYTES: usize = 1 << 20;
    let origin = Origin::start("a");
    let keys = "pool = 'app'\nbuffer = true\nbandwidth.upload = '1MiB'";
    let proxy = start(Config::http().target(&origin).route("path = '/**'", keys));

    let begun = Instant::now();
    let mut client = Client::connect(proxy.web());
    client.send(format!("POST / HTTP/1.1\r\nhost: a\r\ncontent-length: {BYTES}\r\n\r\n"));
    client.send(vec![7; BYTES]);

    assert_eq!(client.response("POST").status, 200);
    assert!(begun.elapsed() > Duration::from_millis(900), "{:?}", begun.elapsed());
}
