//! What a reload does to each key, and to the sessions that exist.

use super::*;

/// A key, a line with it, and the status that a session from before gets afterwards.
#[rustfmt::skip]
const OF_ROUTE: [(&str, &str, u16); 8] = [
    ("listener.NAME.route.login.require", "require.groups = '~edit.*'", 200),
    ("listener.NAME.route.login.require", "require.groups = 'admins'", 403),
    ("listener.NAME.route.login.require", "require.sub = '7'", 401),
    ("listener.NAME.route.login.emails", "emails = 'anna@a.test'", 200),
    ("listener.NAME.route.login.emails", "emails = 'ben@a.test'", 403),
    ("listener.NAME.route.login.everyone", "everyone = true", 200),
    ("listener.NAME.route.login.headers", "everyone = true, headers.x-id = 'sub'", 401),
    ("listener.NAME.route.login.skip_from", "emails = 'ben@a.test', skip_from = '127.0.0.1'", 200),
];

#[rustfmt::skip]
const OF_PROVIDER: [(&str, &str, u16); 9] = [
    ("login.NAME.issuer", "issuer = 'https://127.0.0.1:1'", 401),
    ("login.NAME.client_id", "client_id = 'other'", 401),
    ("login.NAME.client_secret.env", "client_secret.env = 'SECRET'", 401),
    ("login.NAME.client_secret.file", "client_secret.file = 'same'", 200),
    ("login.NAME.secret.env", "secret.env = 'SECRET'", 401),
    ("login.NAME.secret.file", "secret.file = 'other'", 401),
    ("login.NAME.scopes", "scopes = 'groups'", 200),
    ("login.NAME.ca", concat!("ca = '", env!("CARGO_MANIFEST_DIR"), "/../crates/configuration/config/tests/golden/tls/b.pem'"), 200),
    ("login.NAME.lifetime", "lifetime = '1h'", 200),
];

#[test]
fn a_reload_applies_every_key() {
    let world = World::new(EDITORS);
    std::fs::write(world.proxy.dir().join("same"), CLIENT_SECRET).unwrap();
    std::fs::write(world.proxy.dir().join("other"), "o".repeat(32)).unwrap();
    let mut browser = world.logged_in();

    for (key, line, status) in OF_ROUTE {
        world.reload("", &format!("login = {{ provider = 'staff', {line} }}"));
        assert_eq!(browser.fetch("/").status, status, "{key}: {line}");
    }
    for (key, line, status) in OF_PROVIDER {
        world.reload(line, EDITORS);
        assert_eq!(browser.fetch("/").status, status, "{key}");
    }

    let other = Provider::start();
    let table = format!("openid = '{}'", other.issuer());
    world.reload(&table, EDITORS);
    assert_eq!(browser.fetch("/").status, 401, "login.NAME.openid");

    let guests =
        format!("\n[login.guests]\n{table}\nclient_id = 'lb'\nclient_secret.file = 'same'");
    world.reload("", &(EDITORS.replace("staff", "guests") + &guests));
    assert!(browser.step("/").starts_with(&other.issuer()), "listener.NAME.route.login.provider");

    world.reload("lifetime = '2s'\nscopes = ['groups', 'openid']", EDITORS);
    wait_until("the end of the session", WAIT_TIMEOUT, || browser.clone().fetch("/").status == 401);
    browser.visit("/");
    assert_eq!(world.provider.state().asked["scope"], "openid groups");
}

#[test]
fn a_secret_is_replaced_without_ending_sessions() {
    let world = World::new(EDITORS);
    let seal_with = |letters: &[&str]| {
        let secrets: Vec<_> = letters.iter().map(|letter| letter.repeat(32)).collect();
        std::fs::write(world.proxy.dir().join("secret"), secrets.join("\n")).unwrap();
        world.reload("secret.file = 'secret'", EDITORS);
    };

    seal_with(&["a"]);
    let mut old = world.logged_in();
    seal_with(&["b", "a"]);
    let mut new = world.logged_in();
    assert_eq!(old.fetch("/").status, 200);

    seal_with(&["b"]);
    assert_eq!([old.fetch("/").status, new.fetch("/").status], [401, 200]);
}
