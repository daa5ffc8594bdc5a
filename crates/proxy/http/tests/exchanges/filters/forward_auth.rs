//! Forward authentication: a service decides whether requests may pass.

use crate::h2_upstream::requests;
use evenkeel_test_harness::http_proxy::{
    GET, OK_RESPONSE, Peer, accept, config, connect, pattern, run_scenario, secs,
};
use evenkeel_test_support::memory::{ConnectBehaviour, Simulation, settle};

/// A route that calls the service at port 9. `more` holds further settings of `forward_auth`.
fn with_forward_auth(more: &str, run: impl AsyncFnOnce(&Simulation)) {
    run_scenario(&with_service(more), run);
}

fn with_service(more: &str) -> String {
    let auth = format!(
        "forward_auth = {{ pool = 'auth', path = '/verify?x=1', copy_headers = ['x-user', 'x-groups']{more} }}"
    );
    let route = format!(
        "[[listener.front.route]]\npool = 'app'\n{auth}\n[pool.auth]\ntargets = ['10.0.0.1:9']"
    );
    format!("targets = ['10.0.0.1:1']\n{route}")
}

const ALLOW_RESPONSE: &str =
    "HTTP/1.1 200 OK\r\nX-User: anna\r\nx-other: 1\r\ncontent-length: 2\r\n\r\nok";
const DENY_RESPONSE: &str = "HTTP/1.1 401 Who are you?\r\ncontent-length: 0\r\n\r\n";

#[test]
fn a_renamed_header_has_only_the_value_of_the_service() {
    let headers = ", headers = { x-name = 'X-Other', x-user = 'x-other', x-mail = 'x-absent' }";
    with_forward_auth(headers, async |world| {
        let client = connect(world);
        let forged = "x-name: root\r\nx_name: root\r\nx-mail: root\r\n";
        client.send(&format!("GET / HTTP/1.1\r\nhost: a\r\n{forged}\r\n")).await;

        let mut service = accept(world).await;
        service.read_request().await;
        service.send(ALLOW_RESPONSE).await;

        let head = accept(world).await.read_request().await.head.to_lowercase();
        for expected in ["x-name: 1", "x-user: 1"] {
            assert!(head.lines().any(|line| line == expected), "{expected}: {head}");
        }
        for absent in ["root", "anna", "x-other", "x-mail"] {
            assert!(!head.contains(absent), "{absent}: {head}");
        }
    });
}

#[test]
fn the_rule_for_a_restored_header_applies_only_to_the_service() {
    let keys = ", restore_headers = ['x-key', 'x-url', 'x-user'] }
                headers.request.set = { x-key = 'secret', x-url = '{path}'";
    with_forward_auth(keys, async |world| {
        let client = connect(world);
        client.send("GET /a HTTP/1.1\r\nhost: a\r\nx-url: own\r\nx-user: root\r\n\r\n").await;

        let mut service = accept(world).await;
        let head = service.read_request().await.head;
        assert!(head.contains("x-key: secret") && head.contains("x-url: /a"), "{head}");
        service.send(ALLOW_RESPONSE).await;

        let head = accept(world).await.read_request().await.head;
        assert!(head.contains("x-url: own") && head.contains("anna"), "{head}");
        for absent in ["secret", "x-url: /a", "root"] {
            assert!(!head.contains(absent), "{absent}: {head}");
        }
    });
}

#[test]
fn service_sees_the_request_and_target_gets_the_user_headers() {
    with_forward_auth("", async |world| {
        let mut client = connect(world);
        let head = "POST /a/%62?c=d HTTP/1.1\r\nhost: a.example\r\ncookie: sid=1\r\nX-User: root\r\nx_user: root\r\n\
                    x-groups: admins\r\nx-forwarded-uri: /harmless\r\nif-none-match: \"1\"\r\ncontent-length: 5\r\n\r\nhello";
        client.send(head).await;
        let mut service = accept(world).await;
        let received = service.read_request().await;
        assert!(received.head.starts_with("GET /verify?x=1 HTTP/1.1\r\n"), "{}", received.head);
        for (name, value) in [
            ("host", Some("a.example")),
            ("cookie", Some("sid=1")),
            ("x-forwarded-method", Some("POST")),
            ("x-forwarded-uri", Some("/a/b?c=d")),
            ("x-forwarded-host", Some("a.example")),
            ("x-forwarded-proto", Some("http")),
            ("x-forwarded-for", Some("10.9.9.1")),
            ("content-length", None),
            ("if-none-match", None),
        ] {
            assert_eq!(received.field(name), value, "{name}");
        }
        assert_eq!(received.head.to_lowercase().matches("x-forwarded-uri").count(), 1);
        service.send(ALLOW_RESPONSE.replace("x-other: 1", "set-cookie: sid=2")).await;
        let mut target = accept(world).await;
        let received = target.read_request().await;
        assert_eq!((received.field("x-user"), received.field("x_user")), (Some("anna"), None));
        assert_eq!((received.field("x-groups"), &received.body[..]), (None, &b"hello"[..]));
        target.send(OK_RESPONSE).await;
        let response = client.read_response().await;
        assert_eq!((response.status(), response.field("set-cookie")), (200, Some("sid=2")));
        // Both connections are used again.
        client.send(GET).await;
        service.read_request().await;
        service.send(ALLOW_RESPONSE).await;
        assert_eq!(target.read_request().await.field("x-user"), Some("anna"));
        target.send(OK_RESPONSE).await;
        assert_eq!(client.read_response().await.field("set-cookie"), None);
        assert_eq!(world.network.dialled(), [9, 1]);
    });
}

#[test]
fn reload_that_changes_the_cache_invalidates_decisions() {
    for changed in [", cache = { ttl = '1s', by = 'x-a' }", ", cache = { ttl = '1h', by = 'x-b' }"]
    {
        with_forward_auth(", cache = { ttl = '1h', by = 'x-a' }", async |world| {
            let get = "GET / HTTP/1.1\r\nhost: a\r\nx-a: 1\r\nx-b: 1\r\n\r\n";
            let mut client = connect(world);
            client.send(get).await;
            let mut service = accept(world).await;
            service.read_request().await;
            service.send(ALLOW_RESPONSE).await;
            let mut target = accept(world).await;
            target.read_request().await;
            target.send(OK_RESPONSE).await;
            assert_eq!(client.read_response().await.status(), 200);
            world.reload(&config(&with_service(changed)));
            client.send(get).await;
            service.read_request().await;
            service.send(DENY_RESPONSE).await;
            assert_eq!(client.read_response().await.status(), 401);
        });
    }
}

#[test]
fn denied_client_gets_the_service_response() {
    with_forward_auth("", async |world| {
        let mut client = connect(world);
        client.send(GET).await;
        let mut service = accept(world).await;
        service.read_request().await;
        let page = "HTTP/1.1 302 Found\r\nlocation: /login\r\nset-cookie: a=1\r\nset-cookie: b=2\r\nkeep-alive: 5\r\n\
                    transfer-encoding: chunked\r\n\r\n5\r\nhello\r\n0\r\n\r\n";
        service.send(page).await;
        let response = client.read_response().await;
        assert_eq!((response.status(), response.field("location")), (302, Some("/login")));
        assert_eq!(response.head.matches("set-cookie").count(), 2);
        assert_eq!(
            (response.field("content-length"), response.field("transfer-encoding")),
            (Some("5"), None)
        );
        assert_eq!((&response.body[..], response.field("keep-alive")), (&b"hello"[..], None));
        client.send("HEAD / HTTP/1.1\r\nhost: a\r\n\r\n").await;
        service.read_request().await;
        service
            .send(
                DENY_RESPONSE
                    .replace("content-length: 0", "www-authenticate: Bearer\r\ncontent-length: 2")
                    + "no",
            )
            .await;
        let response = client.head().await.unwrap();
        assert_eq!((response.status(), response.field("www-authenticate")), (401, Some("Bearer")));
        assert_eq!(world.network.dialled(), [9], "no target sees a request that is refused");
    });
}

#[test]
fn fails_closed_without_a_valid_response() {
    let rejected = async |world: &Simulation, client: &mut Peer| {
        assert_eq!(client.read_response().await.status_and_reason(), (503, "auth-failed"));
        assert!(!world.network.dialled().contains(&1));
    };
    with_forward_auth(", timeout = '3s'", async |world| {
        let mut client = connect(world);
        client.send(GET).await;
        let mut service = accept(world).await;
        service.read_request().await;
        rejected(world, &mut client).await;
        assert_eq!(world.now(), secs(3));
    });
    with_forward_auth("", async |world| {
        world.network.set_connect_behaviour(9, ConnectBehaviour::ConnectionRefused);
        let mut client = connect(world);
        client.send(GET).await;
        rejected(world, &mut client).await;
        world.network.set_connect_behaviour(9, ConnectBehaviour::AtOnce);
        let long =
            format!("HTTP/1.1 401 No\r\ncontent-length: 300000\r\n\r\n{}", "x".repeat(300_000));
        for response in
            ["HTTP/1.1 2000 OK\r\n\r\n", "HTTP/1.1 200 OK\r\ncontent-length: 5\r\n\r\nhi", &long]
        {
            client.send(GET).await;
            let mut service = accept(world).await;
            service.read_request().await;
            let send = async { service.send(response).await };
            send.await;
            drop(service);
            rejected(world, &mut client).await;
        }
    });
}

#[test]
fn body_waits_for_authorization() {
    with_forward_auth("", async |world| {
        let body = pattern(100_000);
        let mut client = connect(world);
        client
            .send(format!("PUT / HTTP/1.1\r\nhost: a\r\ncontent-length: {}\r\n\r\n", body.len()))
            .await;
        let mut service = accept(world).await;
        assert!(service.read_request().await.body.is_empty());
        let sent = client.send(&body);
        let responding = async {
            settle().await;
            service.send(ALLOW_RESPONSE).await;
            let mut target = accept(world).await;
            let received = target.read_request().await;
            assert!(received.body == body && received.field("x-user") == Some("anna"));
            target.send(OK_RESPONSE).await;
        };
        tokio::join!(sent, responding);
        assert_eq!(client.read_response().await.status(), 200);
    });
}

#[test]
fn client_disconnect_cancels_the_subrequest() {
    with_forward_auth("", async |world| {
        let client = connect(world);
        client.send(GET).await;
        let mut service = accept(world).await;
        service.read_request().await;
        client.end.reset();
        assert!(service.message(false).await.is_none());
    });
}

#[test]
fn caches_approvals_per_request_and_user() {
    with_forward_auth(", cache = { ttl = '10s', by = 'cookie' }", async |world| {
        let mut client = connect(world);
        let mut service = None;
        let mut target = None;
        let get = |path: &str, cookie: &str| {
            format!("GET {path} HTTP/1.1\r\nhost: a\r\n{cookie}x-user: root\r\n\r\n")
        };
        let anna = "cookie: sid=anna\r\n";
        let otto = "cookie: sid=otto\r\n";
        for (path, cookie, is_requested) in [
            ("/", anna, true),
            ("/", anna, false),
            ("/", otto, true),
            ("/", otto, false),
            ("/admin", anna, true),
            ("/?admin", anna, true),
            ("/", "", true),
            ("/", "", true),
            ("/", anna, false),
        ] {
            let name = cookie.trim_end().rsplit('=').next().unwrap();
            client.send(get(path, cookie)).await;
            if is_requested {
                if service.is_none() {
                    service = Some(accept(world).await);
                }
                let service = service.as_mut().unwrap();
                service.read_request().await;
                service.send(ALLOW_RESPONSE.replace("anna", name)).await;
            }
            if target.is_none() {
                target = Some(accept(world).await);
            }
            let target = target.as_mut().unwrap();
            let user = target.read_request().await.field("x-user").unwrap_or_default().to_owned();
            assert_eq!(user, name, "{path} {cookie}");
            target.send(OK_RESPONSE).await;
            assert_eq!(client.read_response().await.status(), 200);
        }
        // Denials are not cached, and cached approvals expire.
        let service = service.as_mut().unwrap();
        for _ in 0..2 {
            client.send(get("/secret", anna)).await;
            service.read_request().await;
            service.send(DENY_RESPONSE).await;
            assert_eq!(client.read_response().await.status(), 401);
        }
    });
}

#[test]
fn the_service_may_speak_http2() {
    let route = "[[listener.front.route]]\npool = 'app'\nforward_auth = { pool = 'auth' }";
    let auth = "[pool.auth]\nprotocol = 'http2'\ntargets = ['10.0.0.1:9']";
    run_scenario(&format!("targets = ['10.0.0.1:1']\n{route}\n{auth}"), async |world| {
        let mut client = connect(world);
        client.send(GET).await;
        let mut service = requests::accept(world).await;
        service.next().await.head(200);
        let mut target = accept(world).await;
        target.read_request().await;
        target.send(OK_RESPONSE).await;
        assert_eq!(client.read_response().await.status(), 200);
        client.send(GET).await;
        service.next().await.head(403);
        assert_eq!(client.read_response().await.status(), 403);
        assert_eq!(world.network.dialled(), [9, 1]);
    });
}

fn with_ext_authz(more: &str, run: impl AsyncFnOnce(&Simulation)) {
    let auth = format!(
        "forward_auth = {{ pool = 'auth', protocol = 'ext-authz', path = '/check/'{more} }}"
    );
    let route = format!("[[listener.front.route]]\npool = 'app'\n{auth}");
    run_scenario(
        &format!("targets = ['10.0.0.1:1']\n{route}\n[pool.auth]\ntargets = ['10.0.0.1:9']"),
        run,
    );
}

#[test]
fn ext_authz_sends_the_method_the_path_and_only_the_credentials() {
    with_ext_authz(", credentials = 'authorization'", async |world| {
        let client = connect(world);
        let head = "POST /a/%62?c=d HTTP/1.1\r\nhost: a.example\r\nauthorization: x\r\ncookie: sid=1\r\n\
                    x_user: root\r\ncontent-type: text/plain\r\ncontent-length: 5\r\n\r\nhello";
        client.send(head).await;

        let mut service = accept(world).await;
        let received = service.read_request().await;
        assert!(received.head.starts_with("POST /check/a/b?c=d HTTP/1.1\r\n"), "{}", received.head);
        assert_eq!(
            ["host", "authorization", "content-length", "cookie", "x_user"]
                .map(|name| received.field(name)),
            [Some("a.example"), Some("x"), Some("0"), None, None]
        );
        service.send(ALLOW_RESPONSE.replace("x-other: 1", "content-type: text/html")).await;

        let mut target = accept(world).await;
        let received = target.read_request().await;
        assert_eq!(
            ["x-user", "x_user", "cookie", "content-type"].map(|name| received.field(name)),
            [Some("anna"), None, Some("sid=1"), Some("text/plain")]
        );
        assert_eq!(received.body, b"hello");
    });
}

#[test]
fn ext_authz_needs_status_200_for_every_reading_of_the_path() {
    with_ext_authz("", async |world| {
        let mut client = connect(world);
        client.send("HEAD //private HTTP/1.1\r\nhost: a\r\n\r\n").await;

        let mut service = accept(world).await;
        for (line, status) in [("HEAD /check//private ", 200), ("HEAD /check/private ", 202)] {
            let received = service.read_request().await;
            assert!(received.head.starts_with(line), "{}", received.head);
            service.send(format!("HTTP/1.1 {status} OK\r\ncontent-length: 0\r\n\r\n")).await;
        }

        assert_eq!(client.read_response().await.status(), 202);
        assert_eq!(world.network.dialled(), [9]);
    });
}
