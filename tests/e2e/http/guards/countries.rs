//! `[geo]`: rules on countries and on the owners of networks.

use std::fs;

use evenkeel_testkit::GeoValue::{Map, Number, Text};
use evenkeel_testkit::{Config, Evenkeel, Origin, TempDir, WAIT_TIMEOUT, geo_database, wait_until};

use super::helpers::{get, received};
use crate::support::{run_in, start};

/// One record has MaxMind's layout, and the others that of ip-location-db.
fn countries(first: &str) -> Vec<u8> {
    geo_database(&[
        ("192.0.2.0/24", Map(&[("country", Map(&[("iso_code", Text(first))]))])),
        ("198.51.100.0/24", Map(&[("country_code", Text("FR"))])),
        ("2001:db8::/32", Map(&[("country_code", Text("DE"))])),
    ])
}

fn owners() -> Vec<u8> {
    geo_database(&[("192.0.2.128/25", Map(&[("autonomous_system_number", Number(64496))]))])
}

fn databases() -> TempDir {
    let dir = TempDir::new();
    fs::write(dir.path().join("countries.mmdb"), countries("DE")).unwrap();
    fs::write(dir.path().join("owners.mmdb"), owners()).unwrap();
    dir
}

fn config(dir: &TempDir, keys: &str) -> Config {
    Config::http()
        .top_level(dir.expand("geo.files = ['{dir}/countries.mmdb', '{dir}/owners.mmdb']"))
        .listener("http.trust_forwarded = ['127.0.0.0/8']")
        .route("path = '/'", keys)
}

fn admits(proxy: &Evenkeel, client: &str) -> bool {
    let response = get(proxy, "/", &[&format!("x-forwarded-for: {client}")]);
    assert!(response.status == 200 || response.status_and_reason() == (403, "address-denied"));
    response.status == 200
}

#[test]
fn rules_name_countries_and_owners() {
    let dir = databases();
    let keys = "respond.status = 200\nallow = ['country:de', '10.0.0.0/8']\ndeny = 'asn:64496'";
    let proxy = start(config(&dir, keys));

    for client in ["192.0.2.1", "::ffff:192.0.2.1", "64:ff9b::192.0.2.1", "2001:db8::1", "10.0.0.1"]
    {
        assert!(admits(&proxy, client), "{client}");
    }
    for client in ["192.0.2.200", "198.51.100.1", "203.0.113.1", "192.168.0.1"] {
        assert!(!admits(&proxy, client), "{client}");
    }
}

#[test]
fn a_database_is_followed_and_keeps_its_last_valid_content() {
    let dir = databases();
    let file = dir.path().join("countries.mmdb");
    let config = || config(&dir, "respond.status = 200\ndeny = 'country:DE'");
    let proxy = start(config());
    assert!(!admits(&proxy, "192.0.2.1"));

    let with_gap = [&countries("FR")[..60], &[0; 1_024], &countries("FR")[60..]].concat();
    for (content, warning) in [
        (&countries("FR")[..200], "not a complete"),
        (&with_gap, "only zeros"),
        (&owners(), "no countries"),
    ] {
        fs::write(&file, content).unwrap();
        assert!(proxy.wait_stderr(warning, WAIT_TIMEOUT).is_some(), "{warning}");
        assert!(!admits(&proxy, "192.0.2.1"));
    }

    fs::write(&file, "").unwrap();
    let plan = proxy.reload(config().listener("max_connections = 99"));
    assert!(plan.file_faults.unwrap().list_or_database);
    assert!(!admits(&proxy, "192.0.2.1"));

    fs::write(&file, countries("FR")).unwrap();
    wait_until("geo.files", WAIT_TIMEOUT, || admits(&proxy, "192.0.2.1"));
}

#[test]
fn a_start_with_a_damaged_database_closes_only_the_routes_that_need_it() {
    let dir = databases();
    let file = dir.write("countries.mmdb", "<html>");
    let config = config(&dir, "respond.status = 200\ndeny = 'country:DE'");
    let proxy = start(config.route("path = '/open'", "respond.status = 200"));
    assert_eq!(get(&proxy, "/open", &[]).status, 200);
    assert!(!admits(&proxy, "198.51.100.1"));

    fs::write(file, countries("DE")).unwrap();
    wait_until("the database", WAIT_TIMEOUT, || admits(&proxy, "198.51.100.1"));
    assert!(!admits(&proxy, "192.0.2.1"));
}

#[test]
fn targets_and_the_log_get_the_country_and_the_owner() {
    let (dir, origin) = (databases(), Origin::start("a"));
    let keys = "pool = 'app'\nheaders.request.set.x-place = '{country}/{asn}'";
    let config = config(&dir, keys).target(&origin).access_log();
    let fields = "[access_log]\nfields = ['country', 'asn']";
    let proxy = start(config.to_string().replace("[access_log]", fields));

    for (client, place) in [("192.0.2.200", "DE/64496"), ("10.0.0.1", "/")] {
        get(&proxy, "/", &[&format!("x-forwarded-for: {client}"), "x-place: US/1"]);
        assert_eq!(received(&origin, "x-place"), [place]);
    }

    let requests = || proxy.access_log().into_iter().filter(|line| line["status"] == 200);
    wait_until("both lines", WAIT_TIMEOUT, || requests().count() == 2);
    let placed: Vec<_> = requests().filter(|line| !line["country"].is_null()).collect();
    assert_eq!(placed.len(), 1);
    assert_eq!((&placed[0]["country"], &placed[0]["asn"]), (&"DE".into(), &64496.into()));
}

#[test]
fn check_explains_mistakes() {
    let dir = databases();
    let with = |keys: &str| config(&dir, &format!("respond.status = 200\n{keys}")).to_string();

    for (config, is_valid, message) in [
        (with("deny = 'country:UK'"), false, "country:GB"),
        (with("deny = 'asn:Hetzner'"), false, "autonomous system"),
        (with("allow = 'country:DE'"), true, "local network"),
        (
            with("deny = 'asn:1'").replace("owners.mmdb", "countries.mmdb"),
            false,
            "no database with",
        ),
        (with("").replace("owners.mmdb", "evenkeel.toml"), false, "MaxMind's format"),
        (with("").replace("127.0.0.0/8", "country:DE"), false, "cannot be trusted"),
    ] {
        dir.write("evenkeel.toml", &config);
        let (is_ok, text) = run_in(dir.path(), &["check", "evenkeel.toml"]);
        assert!(is_ok == is_valid && text.contains(message), "{message}: {text}");
    }
}
