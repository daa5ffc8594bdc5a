//! What a reload does to each key.

use super::*;
use crate::http::guards::helpers::{KEYS, bearer};
use crate::support::launch;

/// A key, the statements of the script, and its table's lines without and with the key. Only with the
/// key does the script let a request pass.
type Case = (&'static str, &'static str, [&'static str; 2]);

const SECRET: &str = "assert(evenkeel.secret == 'right')";

#[rustfmt::skip]
const CASES: [Case; 11] = [
    ("script.NAME.pools", "h:setPool('app')", ["", "pools = 'app'"]),
    ("script.NAME.clusters", "h:setPool('a|b')", ["pools = 'app'", "clusters.'a|b' = 'app'"]),
    ("script.NAME.metadata", "assert(h:metadata():get('a'))", ["", r#"metadata = '{"a": 1}'"#]),
    ("script.NAME.env", "os.getenv('RIGHT')", ["", "env = 'RIGHT'"]),
    ("script.NAME.secret.env", SECRET, ["", "secret.env = 'RIGHT'"]),
    ("script.NAME.secret.file", SECRET, ["", "secret.file = '{dir}/secret'"]),
    ("script.NAME.cpu_time", "local start = os.clock() repeat until os.clock() > start + 0.1", ["", "cpu_time = '1s'"]),
    ("script.NAME.memory", "local text = ('x'):rep(2 << 20)", ["memory = '1MiB'", "cpu_time = '1s'"]),
    ("script.NAME.max_body_bytes", "h:body()", ["max_body_bytes = '1KiB'", ""]),
    ("script.NAME.on_error", "error('no')", ["", "on_error = 'pass'"]),
    ("script.NAME.path_variants", "assert(h:headers():get(':path') ~= '/a/b')", ["", "path_variants = false"]),
];

#[test]
fn a_reload_applies_every_key() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let plain = || Config::http().workers(1).target(&origin);
    let proxy = launch(plain()).env("RIGHT", "right").start();
    scripts.0.write("secret", "right");

    let passes = |config: Config| {
        proxy.reload(config);
        send(&proxy, "PUT /a%2Fb", "content-length: 2000", &"x".repeat(2_000)).status == 200
    };
    for (key, statements, settings) in CASES {
        let table = scripts.table("own", statements, "");
        let with = |lines| through(&origin, &(table.clone() + &scripts.0.expand(lines)));
        assert_eq!(settings.map(|lines| passes(with(lines))), [false, true], "{key}");
    }

    let failing = scripts.table("own", "error('no')", "");
    let passing = scripts.table("other", "return", "").replace("script.other", "script.own");
    let on_route = plain().route("path = '/**'", "pool = 'app'\nscripts = 'own'");
    assert!(passes(plain().append(&failing)));
    assert!(!passes(on_route.append(&failing)), "listener.NAME.route.scripts");
    assert!(!passes(through(&origin, &failing)), "listener.NAME.scripts");
    assert!(passes(through(&origin, &passing)), "script.NAME.file");
}

#[test]
fn the_claims_of_a_token_are_under_the_configured_key() {
    let (origin, scripts) = (Origin::start("a"), Scripts::new());
    let show = "local all = h:streamInfo():dynamicMetadata():get('envoy.filters.http.jwt_authn')
        local key, claims = next(all or {})
        h:respond({ [':status'] = 200 }, key and key .. ' ' .. claims.sub)";
    let jwt = format!("jwt = {{ public_key = '{KEYS}', audience = 'shop', optional = true }}");
    let table = scripts.table("own", show, "");

    let proxy = start(through(&origin, &table).listener(&jwt));
    assert_eq!(get(&proxy, "/", &bearer("anna")).text(), "jwt_payload anna");
    assert_eq!(get(&proxy, "/", "").text(), "");

    proxy.reload(through(&origin, &(table + "payload_in_metadata = 'own'")).listener(&jwt));
    assert_eq!(
        get(&proxy, "/", &bearer("anna")).text(),
        "own anna",
        "script.NAME.payload_in_metadata"
    );
}
