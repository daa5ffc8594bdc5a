//! Configuration keys, chart values and the examples of each release.

use std::collections::HashSet;
use std::fs;

use evenkeel_testkit::{GeoValue, TempDir, TestCa, geo_database};

use crate::release::Release;
use crate::surface::{Direction, Surface, elements, plain};
use crate::{command, stdout};

/// Longer than any duration key allows.
const TOO_LONG: &str = "99999d";

fn schema() -> Surface {
    let schema = serde_json::from_str(&stdout(&mut command(&["check", "--schema"]))).unwrap();
    let mut surface = Surface::default();
    surface.add_schema("", &schema, Direction::Input);
    surface
}

#[test]
fn keys_keep_their_types_values_ranges_and_defaults() {
    schema().assert_compatible("config-keys.txt");
}

/// The schema has no ranges for durations, so they are read from the error for a value that is out of range.
#[test]
fn durations_keep_their_ranges() {
    let mut keys = Surface::parse(&Release::ALL.map(|one| one.read("config-keys.txt")).concat());
    keys.retain(|_, attributes| attributes.contains("type=duration"));
    let dir = TempDir::new();
    let mut surface = Surface::default();
    for key in keys.names() {
        let file = dir.write("evenkeel.toml", &config_with_long_duration(key));
        let output = command(&["check"]).arg(file).output().unwrap();
        let errors = String::from_utf8(output.stderr).unwrap();
        let lines = errors.lines().skip_while(|line| !line.contains(TOO_LONG));
        let range = lines.filter(|line| line.contains("help:")).find_map(|line| {
            let words = line.split([' ', ',', '"']);
            Some(words.filter_map(milliseconds).collect::<Vec<_>>())
                .filter(|range| range.len() >= 2 && range[0] < range[1])
        });
        let range = range.unwrap_or_else(|| panic!("no range for {key} in:\n{errors}"));
        surface.add(key, format!("minimum={}", range[0]));
        surface.add(key, format!("maximum={}", range[1]));
        if range.contains(&0) {
            surface.add(key, "value=0");
        }
    }
    surface.assert_compatible("config-durations-ms.txt");
}

/// Sets one key to `TOO_LONG`, along with the keys without which it would not be read.
fn config_with_long_duration(key: &str) -> String {
    let mut text = format!("'{TOO_LONG}'");
    let mut parent = key;
    for segment in key.rsplit('.') {
        parent = parent.rsplit_once('.').map_or("", |(rest, _)| rest);
        let name = segment.trim_end_matches("[]");
        let value = if name == segment { text } else { format!("[{text}]") };
        let sibling = match name {
            "dns" => ", protocol = 'dns'",
            "tunnel" => ", protocol = 'tunnel'",
            "refresh" => ", jwks = 'https://id.example/jwks.json'",
            "max_age" if parent.ends_with("affinity") => ", by = 'cookie'",
            "timeout" if key.contains("forward_auth") => ", pool = 'x'",
            // A site has the keys of a pool only if it has targets.
            _ if matches!(parent, "site.*" | "site.*.route[]") => ", targets = ['192.0.2.1:80']",
            _ => "",
        };
        text = format!("{{ {} = {value}{sibling} }}", name.replace('*', "x"));
    }

    // A snippet is read only where it is used.
    let site = "site.'a.test' = { snippets = ['x'], targets = ['192.0.2.1:80'] }";
    let user = if key.starts_with("snippet.") { site } else { "" };
    format!("{}\n{user}", &text[2..text.len() - 2])
}

fn milliseconds(word: &str) -> Option<u64> {
    let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];
    let with_unit = |(unit, factor)| Some(word.strip_suffix(unit)?.parse::<u64>().ok()? * factor);
    if word == "0" { Some(0) } else { units.into_iter().find_map(with_unit) }
}

#[test]
fn durations_and_sizes_keep_their_units() {
    let dir = TempDir::new();
    let durations =
        ["500ms", "2s", "5m", "1h", "1d", "1h30m", "0"].map(|time| format!("grace = '{time}'"));
    let sizes = ["16384", "'16384'", "'16384B'", "'16KiB'", "'1MiB'"]
        .map(|size| format!("listener.web.http.max_body_bytes = {size}"));
    for line in durations
        .into_iter()
        .chain(sizes)
        .chain(["listener.web.http.max_body_bytes = '1GiB'".to_owned()])
    {
        let config = format!(
            "{line}\nlistener.web.bind = '127.0.0.1:0'\nlistener.web.protocol = 'http'\n\
             listener.web.pool = 'app'\npool.app.targets = ['192.0.2.1:80']"
        );
        stdout(command(&["check"]).arg(dir.write("evenkeel.toml", &config)));
    }
}

#[test]
fn released_free_form_values_pass_check() {
    for release in Release::since(Release::V0_4_0) {
        let dir = TempDir::new();
        let authority = dir.write("ca.pem", &TestCa::new("values").pem());
        let config = dir.write("evenkeel.toml", &release.read("config-values.toml"));
        dir.write("secret", &"s".repeat(32));
        dir.write("ranges.json", r#"{"hooks": ["192.0.2.0/24"]}"#);
        dir.write("blocked.txt", "192.0.2.0/24");
        let record = [("country_code", GeoValue::Text("DE")), ("asn", GeoValue::Text("AS64496"))];
        let database = geo_database(&[("192.0.2.0/24", GeoValue::Map(&record))]);
        fs::write(dir.path().join("geo.mmdb"), database).unwrap();

        stdout(command(&["check"]).arg(config).env("SSL_CERT_FILE", authority));
    }
}

#[test]
fn chart_values_keep_their_types() {
    let schema = include_str!("../../packaging/helm/evenkeel/values.schema.json");
    let mut surface = Surface::default();
    surface.add_schema("", &serde_json::from_str(schema).unwrap(), Direction::Input);
    surface.assert_compatible_since(Release::V0_3_0, "kubernetes/chart-values.txt");
}

#[test]
fn route_policies_keep_their_keys() {
    let text = include_str!("../../packaging/helm/evenkeel/crds/routepolicies.json");
    let definition: serde_json::Value = text.parse().unwrap();
    let name = plain(&definition["metadata"]["name"]);

    let mut surface = Surface::default();
    for version in elements(&definition["spec"]["versions"]) {
        let path = format!("{name}/{}", plain(&version["name"]));
        surface.add_schema(&path, &version["schema"]["openAPIV3Schema"], Direction::Input);
    }
    surface.assert_compatible_since(Release::V0_5_0, "kubernetes/policy-keys.txt");
}

#[test]
fn released_php_sites_pass_check() {
    for release in Release::since(Release::V0_5_0) {
        for file in fs::read_dir(release.fixture("examples/sites")).unwrap() {
            let dir = TempDir::new();
            for root in ["nextcloud", "shop/public", "wordpress"] {
                fs::create_dir_all(dir.path().join(root)).unwrap();
            }

            let site = fs::read_to_string(file.unwrap().path()).unwrap();
            let site = site.replace("/var/www", "{dir}").replace("example.com", "localhost");
            stdout(command(&["check"]).arg(dir.write("evenkeel.toml", &site)));
        }
    }
}

#[test]
fn released_examples_pass_check() {
    let mut checked = HashSet::new();
    for release in Release::ALL {
        check_examples(release, &mut checked);
    }
}

/// `checked` has the texts of earlier releases, since most examples do not change.
fn check_examples(release: Release, checked: &mut HashSet<String>) {
    let dir = TempDir::new();
    release.copy("examples", dir.path());
    // The files that the examples refer to. Certificates are generated because frozen ones would expire.
    let tls = dir.path().join("tls");
    let authority = TestCa::new("examples");
    fs::create_dir_all(tls.join("sites")).unwrap();
    authority.issue(&["a.example"]).write_separately(&tls, "a");
    authority.issue(&["b.example"]).write(&tls.join("sites/b.pem"));
    dir.write("tls/ca.pem", &authority.pem());
    dir.write("tls/ca.crl", &authority.revoke(&[]));
    dir.write("tls/b.pem", &authority.pem());
    dir.write("users", "anna:$2y$04$abcdefghijklmnopqrstuu2r9OfJnfCsdneAXAGHnS4UpFFP8WIrW\n");

    let secret = "0123456789abcdef".repeat(2);
    let files = fs::read_dir(release.fixture("examples")).unwrap().map(Result::unwrap);
    let examples: Vec<_> = files.filter(|file| file.path().is_file()).collect();
    let expected = match release {
        Release::V0_1_0 | Release::V0_2_0 | Release::V0_3_0 => 57,
        Release::V0_4_0 | Release::V0_5_0 => 60,
        Release::V0_6_0 | Release::V0_7_0 | Release::V0_8_0 => 61,
    };
    assert_eq!(examples.len(), expected);
    for example in examples {
        let text = fs::read_to_string(example.path()).unwrap();
        let includes_files = text.contains("conf.d");
        if !checked.insert(text) && !includes_files {
            continue;
        }

        let mut check = command(&["check"]);
        check
            .arg(example.file_name())
            .current_dir(dir.path())
            .env("SSL_CERT_FILE", tls.join("ca.pem"));
        stdout(check.env("EVENKEEL_CLUSTER_KEY", &secret).env("EVENKEEL_SYNC_SECRET", &secret));
    }
}
