//! The end of a drain on connections that several targets share.

use super::*;
use crate::http::http2_clients::{self as h2, HEADERS, RST_STREAM, STATUS_200};
use crate::http::http3::client::Failure;
use crate::http::http3::{self, Site};

fn hang(origin: &Origin) {
    origin.set(|o| o.hang = Some(HangPoint::Respond));
}

#[test]
fn only_the_http2_streams_of_the_old_target_are_reset() {
    for upgrades in [false, true] {
        let [old, new] = ["old", "new"].map(Origin::start);
        let proxy = start(config(&old).pool(HEALTH).listener("http.h2c = true"));
        let mut client = h2::connect(&proxy);
        wait_state(&proxy, &old, TargetState::Up);
        hang(&old);
        client.send(h2::get(1));
        old.wait_requests(1);

        drop(spawn_until(&proxy, format!("deploy app {new} --drain-timeout 1h"), "draining"));
        hang(&new);
        client.send(h2::get(3));
        new.wait_requests(1);
        let _new = upgrades.then(|| upgrade(&proxy));

        let closed = run(&proxy, format!("connection close --target {old}"));
        assert!(closed.starts_with("closed 1 connection"), "{closed}");
        assert_eq!(h2::expect_while_draining(&mut client, RST_STREAM).stream, 1);

        new.reset_behaviour();
        let response = h2::expect_while_draining(&mut client, HEADERS);
        assert_eq!((response.stream, response.payload[0]), (3, STATUS_200));
    }
}

#[test]
fn only_the_http3_streams_of_the_old_target_are_reset() {
    for paths in [["/", "/other"], ["/other", "/"]] {
        let site = Site::new();
        let [other, new] = ["other", "new"].map(Origin::start);
        let config = site.config().top_level("state_dir = 'state'").add_pool("other", [&other], "");
        let proxy = start(config.route("path = '/other'", "pool = 'other'"));

        http3::run(async {
            let client = site.connect().await;
            let mut streams = Vec::new();
            for path in paths {
                let origin = if path == "/" { &site.origin } else { &other };
                hang(origin);
                let mut stream = client.request("GET", path, &[]).await.unwrap();
                stream.finish();
                origin.wait_requests(1);
                streams.push((path, stream));
            }

            assert!(
                run(&proxy, format!("deploy app {new} --drain-timeout 0"))
                    .contains("may be stopped")
            );
            other.reset_behaviour();
            for (path, mut stream) in streams {
                let head = stream.head().await;
                assert!(
                    matches!(
                        (path, &head),
                        ("/", Err(Failure::Stream(_))) | ("/other", Ok((200, _)))
                    ),
                    "{path}: {head:?}"
                );
            }
            assert_eq!(client.get("/", &[]).await.unwrap().1["x-origin"], "new");
        });
        assert_eq!(proxy.admin.requests_ended("closed-by-admin"), 1);
    }
}

#[test]
fn a_websocket_ends_although_its_http2_connection_has_moved_on() {
    let [old, new] = ["old", "new"].map(Origin::start);
    let proxy = start(config(&old).listener("http.h2c = true"));
    let mut client = h2::connect(&proxy);
    client.send(h2::websocket(1, "/"));
    assert_eq!(h2::expect(&mut client, HEADERS).payload[0], STATUS_200);

    drop(spawn_until(&proxy, format!("deploy app {new} --drain-timeout 1h"), "draining"));
    client.send(h2::get(3));
    h2::expect(&mut client, HEADERS);

    run(&proxy, format!("deploy app {new} --drain-timeout 0"));
    assert_eq!(h2::expect(&mut client, RST_STREAM).stream, 1);
}

#[test]
fn a_download_after_a_request_to_the_old_target_is_not_cut() {
    const BYTES: usize = 32 << 20;
    let [old, new] = ["old", "new"].map(Origin::start);
    let files = TempDir::new();
    std::fs::File::create(files.path().join("large")).unwrap().set_len(BYTES as u64).unwrap();
    let action = format!("files.root = '{}'", files.path().display());
    let proxy = start(config(&old).pool(HEALTH).route("path = '/large'", action));

    let mut client = Client::connect(proxy.web());
    assert_eq!(client.get("/").origin(), "old");
    client.send(evenkeel_testkit::get("/large"));
    wait_until("the download to begin", WAIT_TIMEOUT, || client.is_readable());

    // This request makes the drain last until its timeout.
    hang(&old);
    let _pending = send_pending_gets(proxy.web(), 1);
    old.wait_requests(2);
    run(&proxy, format!("deploy app {new} --drain-timeout 0"));

    assert_eq!(client.response("GET").body.len(), BYTES);
}

#[test]
#[ignore = "takes long"]
fn a_download_outlasts_the_drain_and_streams_do_not() {
    let old = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let new = Origin::start("new");
    let address = &old.local_addr().unwrap();
    let proxy = start(Config::http().target(address).top_level("state_dir = 'state'"));
    let begin = |request: &str, response: &str| {
        let mut client = Client::connect(proxy.web());
        client.send(format!("GET / HTTP/1.1\r\nhost: a\r\n{request}\r\n"));
        let mut target = old.accept().unwrap().0;
        assert!(std::io::Read::read(&mut target, &mut [0; 4096]).unwrap() > 0);
        std::io::Write::write_all(&mut target, response.as_bytes()).unwrap();
        wait_until("the response to begin", WAIT_TIMEOUT, || client.is_readable());
        (client, target)
    };

    let upgrade = "connection: upgrade\r\nupgrade: websocket\r\n";
    let _websocket = begin(upgrade, &format!("HTTP/1.1 101 Switching\r\n{upgrade}\r\n"));
    let _events = begin("", "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n:\n\n");
    let (mut client, mut target) = begin("", "HTTP/1.1 200 OK\r\ncontent-length: 34\r\n\r\nx");
    let counts = proxy.admin.target("app", address);
    assert_eq!((counts.in_flight, counts.finite_requests), (3, 1));

    let deploy = spawn_until(&proxy, format!("deploy app {new}"), "draining: 3");
    for _ in 0..33 {
        std::thread::sleep(Duration::from_secs(1));
        std::io::Write::write_all(&mut target, b"x").unwrap();
    }
    assert_eq!(client.response("GET").body.len(), 34);
    assert_eq!(deploy.wait_exit(WAIT_TIMEOUT).code(), Some(0));
}
