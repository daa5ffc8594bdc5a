//! External filters: a service allows requests, edits them or responds to them.

use evenkeel_test_harness::http_proxy::{
    GET, OK_RESPONSE, Peer, accept, connect, pattern, run_scenario, secs,
};
use evenkeel_test_support::memory::{Simulation, settle};

/// A route whose requests go through the external filter at port 9.
fn filtered(settings: &str, run: impl AsyncFnOnce(&Simulation)) {
    let route = format!(
        "[[listener.front.route]]\npool = 'app'\nexternal = {{ pool = 'filter'{settings} }}"
    );
    run_scenario(
        &format!("targets = ['10.0.0.1:1']\n{route}\n[pool.filter]\ntargets = ['10.0.0.1:9']"),
        run,
    );
}

#[test]
fn filter_sees_and_edits_the_head() {
    filtered(", path = '/f?x'", async |world| {
        let mut client = connect(world);
        let head = "PUT /a?b HTTP/1.1\r\nhost: a.example\r\nx_user: root\r\ncookie: a\r\nx-forwarded-method: GET\r\n";
        client.send(format!("{head}content-length: 5\r\n\r\nhello")).await;
        let mut filter = accept(world).await;
        let received = filter.read_request().await;
        assert!(
            received.head.starts_with("POST /f?x HTTP/1.1\r\n") && received.body.is_empty(),
            "{received:?}"
        );
        for (name, value) in [
            ("x-forwarded-method", "PUT"),
            ("x-forwarded-uri", "/a?b"),
            ("x-evenkeel-body", "part"),
            ("cookie", "a"),
        ] {
            assert_eq!(received.field(name), Some(value), "{name}");
        }
        let edits = "x-evenkeel-set-x-user: anna\r\nx-evenkeel-remove: cookie\r\nset-cookie: b";
        filter.send(format!("HTTP/1.1 204 Go on\r\n{edits}\r\n\r\n")).await;
        let mut target = accept(world).await;
        let received = target.read_request().await;
        assert_eq!(
            (received.field("x-user"), received.field("x_user"), received.field("cookie")),
            (Some("anna"), None, None)
        );
        assert_eq!(received.body, b"hello");
        target.send(OK_RESPONSE).await;
        let response = client.read_response().await;
        assert_eq!((response.status(), response.field("set-cookie")), (200, Some("b")));

        // The filter may also respond itself.
        for (response, status) in [
            ("HTTP/1.1 403 No\r\ncontent-length: 2\r\n\r\nno", 403),
            ("HTTP/1.1 200 OK\r\nx-evenkeel-answer: 1\r\ncontent-length: 2\r\n\r\nno", 200),
            ("HTTP/1.1 500 No\r\nx-evenkeel-answer: 1\r\ncontent-length: 2\r\n\r\nno", 500),
        ] {
            client.send(GET).await;
            filter.read_request().await;
            filter.send(response).await;
            let response = client.read_response().await;
            assert_eq!((response.status(), &response.body[..]), (status, &b"no"[..]));
        }
        assert_eq!(world.network.dialled(), [9, 1]);
    });
}

#[test]
fn filter_gets_a_body_prefix_and_the_target_the_whole_body() {
    filtered(", body_bytes = 1000", async |world| {
        let mut client = connect(world);
        let mut filter = None;
        let mut target = None;
        for (length, is_chunked) in [
            (0, false),
            (5, false),
            (5, true),
            (1000, true),
            (1001, true),
            (50_000, false),
            (50_000, true),
        ] {
            let body = pattern(length);
            let (framing, sent) = if is_chunked {
                (
                    "transfer-encoding: chunked".to_owned(),
                    evenkeel_test_harness::http_proxy::chunked(&body, &[100, 700]),
                )
            } else {
                (format!("content-length: {length}"), body.clone())
            };
            client
                .send(format!(
                    "PUT / HTTP/1.1\r\nhost: a\r\nexpect: 100-continue\r\n{framing}\r\n\r\n"
                ))
                .await;
            let send = async {
                if length > 0 {
                    assert_eq!(client.read_response().await.status(), 100);
                }
                client.send(&sent).await;
            };
            let receive = async {
                if filter.is_none() {
                    filter = Some(accept(world).await);
                }
                let filter = filter.as_mut().unwrap();
                let received = filter.read_request().await;
                assert!(
                    received.body == body[..length.min(1000)],
                    "{length}: {}",
                    received.body.len()
                );
                let is_complete = received.field("x-evenkeel-body") == Some("whole");
                assert_eq!(is_complete, length <= 1000, "{length}");
                filter.send("HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n").await;
                if target.is_none() {
                    target = Some(accept(world).await);
                }
                let target = target.as_mut().unwrap();
                assert!(target.read_request().await.body == body, "{length}");
                target.send(OK_RESPONSE).await;
            };
            tokio::join!(send, receive);
            assert_eq!(client.read_response().await.status(), 200, "{length}");
        }
    });
}

#[test]
fn missing_body_times_out() {
    filtered(", body_bytes = 1000", async |world| {
        let mut client = connect(world);
        client.send("PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: 9\r\n\r\n1234").await;
        assert_eq!(client.read_response().await.status_and_reason(), (408, "body-timeout"));
        let mut client = connect(world);
        client.send("PUT / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\nx\r\n").await;
        assert_eq!(client.read_response().await.status_and_reason(), (400, "bad-chunk"));
        assert!(world.network.dialled().is_empty());
    });
}

#[test]
fn on_error_decides_without_a_valid_response() {
    for (settings, passes) in [("", false), (", on_error = 'pass'", true)] {
        filtered(settings, async |world| {
            let mut client = connect(world);
            client.send(GET).await;
            let mut filter = accept(world).await;
            filter.read_request().await;
            if passes {
                let mut target = accept(world).await;
                target.read_request().await;
                target.send(OK_RESPONSE).await;
                assert_eq!(client.read_response().await.status(), 200);
            } else {
                assert_eq!(
                    client.read_response().await.status_and_reason(),
                    (503, "filter-failed")
                );
            }
            assert_eq!(world.now(), secs(1));
        });
    }
    filtered("", async |world| {
        let mut client = connect(world);
        for response in [
            "HTTP/1.1 500 Oops\r\ncontent-length: 0\r\n\r\n",
            "HTTP/1.1 204 OK\r\nx-evenkeel-set-host: b\r\n\r\n",
            "HTTP/1.1 204 OK\r\nx-evenkeel-remove: content-length\r\n\r\n",
        ] {
            client.send(GET).await;
            let mut filter = accept(world).await;
            filter.read_request().await;
            filter.send(response).await;
            assert_eq!(
                client.read_response().await.status_and_reason(),
                (503, "filter-failed"),
                "{response}"
            );
            drop(filter);
            settle().await;
        }
    });
}

#[test]
fn filter_gets_the_forward_auth_headers() {
    let auth = "forward_auth = { pool = 'login', copy_headers = 'x-user' }";
    let filter = "external = { pool = 'filter' }";
    let route = format!("[[listener.front.route]]\npool = 'app'\n{auth}\n{filter}");
    let pools = "[pool.login]\ntargets = ['10.0.0.1:8']\n[pool.filter]\ntargets = ['10.0.0.1:9']";
    run_scenario(&format!("targets = ['10.0.0.1:1']\n{route}\n{pools}"), async |world| {
        let mut client = connect(world);
        client.send(GET.replace("\r\n\r\n", "\r\nx-user: root\r\n\r\n")).await;
        let mut login = accept(world).await;
        login.read_request().await;
        login.send("HTTP/1.1 200 OK\r\nx-user: anna\r\ncontent-length: 0\r\n\r\n").await;
        let mut filter = accept(world).await;
        assert_eq!(filter.read_request().await.field("x-user"), Some("anna"));
        filter.send("HTTP/1.1 204 OK\r\n\r\n").await;
        let mut target = accept(world).await;
        assert_eq!(target.read_request().await.field("x-user"), Some("anna"));
        target.send(OK_RESPONSE).await;
        assert_eq!(client.read_response().await.status(), 200);
        assert_eq!(world.network.dialled(), [8, 9, 1]);
    });
}

/// The status of a request with this key, in which the filter makes these edits.
async fn status_with_edits(world: &Simulation, key: &str, edits: &str) -> u16 {
    const CLOSING: &str = "connection: close\r\ncontent-length: 0\r\n\r\n";

    let mut client = connect(world);
    let fields = format!("host: a\r\nx-forwarded-for: 192.0.2.1\r\nx-key: {key}");
    client.send(format!("GET / HTTP/1.1\r\n{fields}\r\n\r\n")).await;

    for response in [format!("{edits}\r\n{CLOSING}"), CLOSING.to_owned()] {
        settle().await;
        let Some((_, end)) = world.network.accepted() else { break };
        let mut server = Peer::new(end);
        server.read_request().await;
        server.send(format!("HTTP/1.1 200 OK\r\n{response}")).await;
    }
    client.read_response().await.status()
}

#[test]
fn a_limit_by_a_header_that_is_removed_also_counts_by_address() {
    for (rule, edits) in [
        ("", "x-evenkeel-remove: x-key"),
        ("", "x-evenkeel-set-x-key: "),
        ("headers.request.remove = 'x-key'", "x-evenkeel-set-x-other: 1"),
    ] {
        let tables = format!(
            "targets = ['10.0.0.1:1']\n[pool.filter]\ntargets = ['10.0.0.1:9']\n\
             [listener.front.http]\ntrust_forwarded = true\n\
             [[listener.front.route]]\npool = 'app'\nexternal.pool = 'filter'\n\
             rate_limit = {{ rate = '2/h', key = 'header:x-key' }}\n{rule}"
        );
        run_scenario(&tables, async |world| {
            let mut statuses = Vec::new();
            for key in ["a", "b", "c", "a", "a", "", "", ""] {
                statuses.push(status_with_edits(world, key, edits).await);
            }
            assert_eq!(statuses, [200, 200, 429, 429, 429, 429, 429, 429], "{edits}");
        });
    }
}
