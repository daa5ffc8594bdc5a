//! Bans and limits hit only offenders.

use data_encoding::BASE64;
use evenkeel_testkit::{Client, Config, Origin, TempDir, WAIT_TIMEOUT, wait_until};

use super::helpers::get;
use crate::support::start;

/// The bcrypt hash of `secret`.
const HASH: &str = "$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW";

#[test]
fn right_passwords_are_never_rate_limited() {
    let files = TempDir::new();
    let users: String = (0..100).map(|user| format!("{user}:{HASH}\n")).collect();
    let keys =
        format!("respond.status = 200\nbasic_auth.users = {:?}", files.write("users", &users));

    for users in [1, 100] {
        let proxy = start(Config::http().route("path = '/'", &keys));
        let mut clients: Vec<_> = (0..100).map(|_| Client::connect(proxy.web())).collect();
        for (number, client) in clients.iter_mut().enumerate() {
            let credentials = BASE64.encode(format!("{}:secret", number % users).as_bytes());
            client.send(format!(
                "GET / HTTP/1.1\r\nhost: a\r\nauthorization: Basic {credentials}\r\n\r\n"
            ));
        }

        let statuses: Vec<_> =
            clients.iter_mut().map(|client| client.response("GET").status).collect();
        assert_eq!(statuses, [200; 100], "{users} users");
    }
}

#[test]
fn a_client_without_a_budget_cannot_recognize_a_cached_password() {
    let files = TempDir::new();
    let users = files.write("users", &format!("anna:{HASH}\n"));
    let config = Config::http()
        .listener("http.trust_forwarded = ['127.0.0.0/8']")
        .route("path = '/'", format!("respond.status = 200\nbasic_auth.users = {users:?}"));
    let proxy = start(config);
    let status = |client: &str, password: &str| {
        let credentials = BASE64.encode(format!("anna:{password}").as_bytes());
        let headers =
            [format!("x-forwarded-for: {client}"), format!("authorization: Basic {credentials}")];
        get(&proxy, "/", &[&headers[0], &headers[1]]).status
    };
    assert_eq!(status("192.0.2.1", "secret"), 200);

    // The budget may grow between the two requests.
    let is_limited = |password| status("192.0.2.2", password) == 429;
    assert!((0..1_000).any(|_| is_limited("guess") && is_limited("secret")));
    assert_eq!(status("192.0.2.1", "secret"), 200);
}

#[test]
fn a_ban_spares_exceptions_and_other_clients_of_a_translator() {
    let config = Config::http()
        .listener("http.trust_forwarded = ['127.0.0.0/8']")
        .listener("ban = { after = '1/h', on = 'address-denied', except = '2001:db8::7' }")
        .route("path = '/'", "respond.status = 200")
        .route("path = '/secret'", "pool = 'app'\nallow = []");
    let proxy = start(config);
    let status = |client, path| get(&proxy, path, &[&format!("x-forwarded-for: {client}")]).status;

    for (offender, same, other) in [
        ("2001:db8::1", "2001:db8::2", "2001:db8::7"),
        ("64:ff9b::192.0.2.1", "192.0.2.1", "64:ff9b::192.0.2.2"),
        ("64:ff9b:1::192.0.2.3", "64:ff9b:1::192.0.2.3", "64:ff9b:1::192.0.2.4"),
    ] {
        assert_eq!(status(offender, "/secret"), 403);
        wait_until("the ban", WAIT_TIMEOUT, || status(offender, "/") == 403);
        assert_eq!([status(same, "/"), status(other, "/")], [403, 200], "{offender}");
    }
}

/// A ban from a node that does not trust the proxy yet is in the same state as this one after the
/// reload: automatic, and for an address that is exempt here.
#[test]
fn an_automatic_ban_does_not_lock_out_a_proxy_that_is_trusted() {
    let config = || {
        Config::http()
            .listener("ban = { after = '1/h', on = 'address-denied' }")
            .route("path = '/'", "respond.status = 200")
            .route("path = '/secret'", "pool = 'app'\nallow = []")
    };
    let proxy = start(config());
    let status = |path| get(&proxy, path, &["x-forwarded-for: 192.0.2.1"]).status;
    assert_eq!(status("/secret"), 403);
    wait_until("the ban", WAIT_TIMEOUT, || status("/") == 403);

    proxy.reload(config().listener("http.trust_forwarded = ['127.0.0.0/8']"));
    assert_eq!(status("/"), 200);
}

#[test]
fn failed_logins_at_a_target_lead_to_a_ban() {
    let origin = Origin::start("a");
    origin.set(|origin| origin.status = 401);
    let config = |keys: &str| {
        Config::http()
            .target(&origin)
            .listener("http.trust_forwarded = ['127.0.0.0/8']\nban.after = '3/h'")
            .route("path = '/login'", format!("pool = 'app'\n{keys}"))
    };
    let proxy = start(config(""));
    let status = |client, path| get(&proxy, path, &[&format!("x-forwarded-for: {client}")]).status;
    assert_eq!([(); 5].map(|()| status("192.0.2.1", "/login")), [401; 5]);

    proxy.reload(config("ban_on = 401"));
    assert_eq!([(); 5].map(|()| status("192.0.2.1", "/api")), [401; 5]);
    assert_eq!([(); 3].map(|()| status("192.0.2.2", "/login")), [401; 3]);

    let is_banned = || status("192.0.2.2", "/") == 403;
    wait_until("listener.NAME.route.ban_on", WAIT_TIMEOUT, is_banned);
    assert_eq!(status("192.0.2.1", "/"), 401);
}
