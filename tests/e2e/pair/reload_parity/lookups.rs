//! Results from other servers, while these fail.

use std::fs;

use evenkeel_testkit::dns::{NameServer, a};
use evenkeel_testkit::{Client, Config, Evenkeel, Origin, TempDir, WAIT_TIMEOUT, need, wait_until};

use super::{Apply, get};
use crate::real::http::jwks::{Issuer, token_of_key};
use crate::support::start;

#[track_caller]
fn wait_targets(proxy: &Evenkeel, count: usize) {
    wait_until("the targets", WAIT_TIMEOUT, || proxy.admin.targets("app").len() == count);
}

/// A list of targets that no test connects to.
fn target_list(ports: std::ops::RangeInclusive<u16>) -> String {
    format!("targets = {:?}", ports.map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>())
}

pub(super) fn names_keep_their_addresses_while_name_servers_fail(apply: Apply) {
    const SERVFAIL: u8 = 2;
    let origin = Origin::start("a");
    let server = NameServer::with_records(|| vec![a(1, "127.0.0.1")]);
    let name = origin.to_string().replace("127.0.0.1", "app.evenkeel.internal.");
    let resolver = format!("[resolver]\nnameservers = '{}'\nmin_ttl = '100ms'", server.addr);
    let proxy = start(Config::http().target(&name).append(resolver));
    let resolved = || proxy.admin.targets("app").remove(0).resolved;
    wait_until("an address", WAIT_TIMEOUT, || !resolved().is_empty());
    server.set_responder(|query| vec![query.empty_response(SERVFAIL)]);
    let _new = apply.to(&proxy);
    assert_eq!(get(proxy.web()).status, 200);

    // The inherited address is replaced like any other.
    server.set_responder(|query| vec![query.response(&[a(1, "127.0.0.2")])]);
    wait_until(
        "the new address",
        3 * WAIT_TIMEOUT,
        || matches!(&resolved()[..], [only] if only.starts_with("127.0.0.2:")),
    );
}

pub(super) fn discovered_targets_stay_while_their_source_fails(apply: Apply) {
    let origin = Origin::start("a");
    let files = TempDir::new();
    let list = format!("targets = [{{ address = '{origin}', name = 'one', weight = 3 }}]");
    let path = files.write("targets.toml", &list);
    let discover = files.expand("discover = { file = '{dir}/targets.toml', interval = '20ms' }");
    let proxy = start(Config::http().pool(&discover));
    wait_targets(&proxy, 1);
    assert_eq!(get(proxy.web()).status, 200);
    fs::remove_file(path).unwrap();
    proxy.write_config(Config::http().pool(&discover).top_level("state_dir = '{dir}/state'"));
    let _new = apply.to(&proxy);
    assert_eq!(get(proxy.web()).status, 200);
    let target = proxy.admin.target("app", &origin);
    assert_eq!((target.name.as_deref(), target.weight, target.requests), (Some("one"), 3, 2));

    files.write("targets.toml", &list);
    let stored = proxy.dir().join("state/app.targets.json");
    wait_until("the targets to be stored", 3 * WAIT_TIMEOUT, || stored.exists());
}

pub(super) fn the_removal_limit_holds_only_for_the_same_source(apply: Apply) {
    let files = TempDir::new();
    files.write("same.toml", &target_list(1..=4));
    files.write("before.toml", &target_list(1..=4));
    files.write("after.toml", &target_list(5..=5));
    let discover = |file| {
        files.expand(&format!("discover = {{ file = '{{dir}}/{file}', interval = '20ms' }}"))
    };
    let config = |file| {
        Config::http().pool(discover(file)).add_pool("same", [""; 0], &discover("same.toml"))
    };
    let proxy = start(config("before.toml"));
    wait_targets(&proxy, 4);
    wait_until("the targets", WAIT_TIMEOUT, || proxy.admin.targets("same").len() == 4);
    files.write("same.toml", &target_list(1..=1));
    proxy.write_config(config("after.toml"));
    let _new = apply.to(&proxy);
    wait_targets(&proxy, 1);
    assert_eq!(proxy.admin.targets("same").len(), 4);
}

pub(super) fn key_sets_stay_while_their_issuer_fails(apply: Apply) {
    need!("python3");
    let origin = Origin::start("a");
    let issuer = Issuer::start();
    let jwt = format!("jwt.jwks = '{}'", issuer.url("/keys"));
    let proxy = start(Config::http().target(&origin).listener(jwt));
    let token = token_of_key(0);
    let status = |token: &str| {
        let mut client = Client::connect(proxy.web());
        client.send(format!("GET / HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {token}\r\n\r\n"));
        client.response("GET").status
    };
    wait_until("the keys", WAIT_TIMEOUT, || status(token.trim()) == 200);
    issuer.serve("maintenance");
    let _new = apply.to(&proxy);
    assert_eq!([status(token.trim()), status("forged")], [200, 401]);
}
