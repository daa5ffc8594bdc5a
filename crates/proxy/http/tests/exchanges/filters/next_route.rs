//! What the next route gets of a request.

use evenkeel_test_harness::http_proxy::{OK_RESPONSE, accept, connect, run_scenario};

const NOT_FOUND: &str = "HTTP/1.1 404 Not Found\r\ncontent-length: 2\r\n\r\nno";
const TARGET: &str = "targets = ['10.0.0.1:1']";

fn config(pool_keys: &str, first_keys: &str) -> String {
    format!(
        "{pool_keys}
        [[listener.front.route]]
        pool = 'app'
        next_route = {{ 404 = 'next', 503 = 'next' }}
        headers.request.set = {{ x-first = '1', x-id = '{{request_id}}' }}
        {first_keys}
        [[listener.front.route]]
        name = 'next'
        when.handed_over = true
        headers.request.set.x-id = '{{request_id}}'
        pool = 'other'
        [pool.other]
        targets = ['10.0.0.1:9']"
    )
}

#[test]
fn the_next_route_gets_the_clients_request_and_both_connections_are_reused() {
    run_scenario(&config(TARGET, "rewrite.add_prefix = '/old'"), async |world| {
        let request = "GET /a?b HTTP/1.1\r\nhost: a\r\n\r\n";
        let mut client = connect(world);
        client.send(request).await;

        let mut first = accept(world).await;
        let edited = first.read_request().await.head;
        assert!(edited.starts_with("GET /old/a?b "), "{edited}");
        first.send(NOT_FOUND).await;

        let mut next = accept(world).await;
        let head = next.read_request().await.head;
        assert!(head.starts_with("GET /a?b ") && !head.contains("x-first"), "{head}");
        assert!(head.contains(edited.lines().find(|line| line.starts_with("x-id")).unwrap()));
        next.send(OK_RESPONSE).await;
        assert!(client.read_response().await.head.starts_with("HTTP/1.1 200"));

        client.send(request).await;
        first.read_request().await;
        first.send(NOT_FOUND).await;
        next.read_request().await;
        next.send(NOT_FOUND).await;
        assert!(client.read_response().await.head.starts_with("HTTP/1.1 404"));
    });
}

#[test]
fn a_body_is_sent_twice_only_if_it_may_be_retried() {
    for (method, keys, is_handed_over) in
        [("POST", "", false), ("PUT", "", true), ("POST", "retry.non_idempotent = true", true)]
    {
        run_scenario(&config(&format!("{TARGET}\n{keys}"), ""), async |world| {
            let mut client = connect(world);
            client
                .send(&format!("{method} / HTTP/1.1\r\nhost: a\r\ncontent-length: 4\r\n\r\nbody"))
                .await;

            let mut first = accept(world).await;
            first.read_request().await;
            first.send(NOT_FOUND).await;

            if is_handed_over {
                assert_eq!(accept(world).await.read_request().await.body, b"body");
            } else {
                assert!(client.read_response().await.head.starts_with("HTTP/1.1 404"));
            }
        });
    }
}

#[test]
fn an_upload_that_no_target_has_read_is_handed_over_whole() {
    for keys in ["", "buffer.request = true"] {
        run_scenario(&config("targets = []", keys), async |world| {
            let client = connect(world);
            client
                .send("POST / HTTP/1.1\r\nhost: a\r\ntransfer-encoding: chunked\r\n\r\n2\r\nbo\r\n")
                .await;
            client.send("2\r\ndy\r\n0\r\n\r\n").await;

            assert_eq!(accept(world).await.read_request().await.body, b"body", "{keys}");
        });
    }
}

#[test]
fn the_next_pool_gets_no_forged_identity_header_of_the_first_route() {
    let guard = "forward_auth = { pool = 'other', copy_headers = ['x-user'] }";
    run_scenario(&config("targets = []", guard), async |world| {
        let client = connect(world);
        client.send("GET / HTTP/1.1\r\nhost: a\r\nx-user: root\r\n\r\n").await;

        let mut other = accept(world).await;
        other.read_request().await;
        other.send(OK_RESPONSE).await;

        let head = other.read_request().await.head;
        assert!(!head.contains("root"), "{head}");
    });
}

#[test]
fn a_body_that_follows_its_head_is_handed_over_if_retries_keep_it() {
    for (keys, is_handed_over) in [("", true), ("retry.body_bytes = 2", false)] {
        run_scenario(&config(&format!("{TARGET}\n{keys}"), ""), async |world| {
            let mut client = connect(world);
            client.send("PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: 4\r\n\r\n").await;

            let mut first = accept(world).await;
            client.send("body").await;
            first.read_request().await;
            first.send(NOT_FOUND).await;

            if is_handed_over {
                assert_eq!(accept(world).await.read_request().await.body, b"body");
            } else {
                assert!(client.read_response().await.head.starts_with("HTTP/1.1 404"));
            }
        });
    }
}
