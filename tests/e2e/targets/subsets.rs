//! Routes and scripts that select targets by their labels.

use std::collections::BTreeSet;
use std::fs;

use evenkeel_testkit::{Client, Config, Evenkeel, Origin, TempDir, WAIT_TIMEOUT, wait_until};

use crate::process::helpers::run_cli_on;
use crate::support::{binary, start};

const V1: &str = "labels.version = '1'";
const V2: &str = "labels.version = '2'";

/// Paths such as `/v2` lead to that version.
fn with_routes(config: Config) -> Config {
    let route = |config: Config, version| {
        config.route(
            format!("path = '/v{version}'"),
            format!("pool = 'app'\nsubset.version = '{version}'"),
        )
    };
    (1..=3).fold(config, route)
}

/// The origins that serve several requests for a path, or the reason for their failure.
fn servers(proxy: &Evenkeel, path: &str) -> String {
    let server = |_| {
        let response = Client::connect(proxy.web()).get(path);
        let (status, reason) = response.status_and_reason();
        if status == 200 { response.origin() } else { reason }.to_owned()
    };
    Vec::from_iter((0..12).map(server).collect::<BTreeSet<_>>()).join(" ")
}

#[test]
fn a_route_reaches_only_its_subset_and_follows_changes_of_labels() {
    let [a, b, c] = ["a", "b", "c"].map(Origin::start);
    let base = || with_routes(Config::http().pool("algorithm = 'round-robin'"));
    let proxy = start(base().target_with(&a, V1).target_with(&b, V2));
    let all = |proxy: &Evenkeel| ["/", "/v1", "/v2", "/v3"].map(|path| servers(proxy, path));
    assert_eq!(all(&proxy), ["a b", "a", "b", "no-matching-target"]);

    let explained =
        run_cli_on(&proxy, &["explain", "--live", "GET", &format!("http://{}/v2", proxy.web())])
            .expect_success();
    assert!(explained.contains("only the targets with version=2"), "{explained}");
    assert!(
        explained.contains(&b.to_string()) && !explained.contains(&a.to_string()),
        "{explained}"
    );

    let plan = proxy.reload(base().target_with(&a, V2).target_with(&b, V2));
    assert!(format!("{plan:?}").contains("labels (version=1) → (version=2)"), "{plan:?}");
    assert_eq!(all(&proxy), ["a b", "no-matching-target", "a b", "no-matching-target"]);

    let add = [
        "target",
        "add",
        "app",
        &c.to_string(),
        "--label",
        "version=3",
        "--label",
        "a.b=c=d",
        "--save",
    ];
    run_cli_on(&proxy, &add).expect_success();
    proxy.admin.reload();
    assert_eq!(servers(&proxy, "/v3"), "c");
    let listed = run_cli_on(&proxy, &["status", "targets"]).expect_success();
    assert!(listed.contains(&format!("{c} a.b=c=d version=3")), "{listed}");
}

#[test]
fn probes_and_priorities_apply_within_a_subset_and_a_next_route_is_its_fallback() {
    let [a, b, c] = ["a", "b", "c"].map(Origin::start);
    let config = Config::http().target_with(&a, V1).target_with(&b, V2);
    let config = config.target_with(&c, format!("{V2}, priority = 1"));
    let proxy =
        start(
            with_routes(config.pool(
                "health = { check = 'http', path = '/healthz', interval = '50ms', fall = 1 }\nfail_open = false",
            ))
            .route("path = '/any'", "pool = 'app'\nsubset.version = '2'\nnext_route.503 = 'all'")
            .route("handed_over = true", "name = 'all'\npool = 'app'"),
        );
    wait_until("the first target", WAIT_TIMEOUT, || servers(&proxy, "/v2") == "b");

    b.set(|origin| origin.health = 500);
    wait_until("the backup", WAIT_TIMEOUT, || servers(&proxy, "/v2") == "c");
    c.set(|origin| origin.health = 500);
    wait_until("no target", WAIT_TIMEOUT, || servers(&proxy, "/v2") == "no-target");
    assert_eq!(a.journal().len(), 0);
    assert_eq!(servers(&proxy, "/any"), "a");
}

#[test]
fn a_script_selects_by_label_or_by_name() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let dir = TempDir::new();
    let code = "function envoy_on_request(handle)
          local how, what = handle:headers():get(':path'):match('/(%a+)/(%w+)')
          if how == 'label' then handle:setLabel('version', what) else handle:setTarget(what) end
        end";
    let script = format!("[script.choose]\nfile = '{}'", dir.write("choose.lua", code).display());
    let config =
        Config::http().target_with(&a, format!("{V1}, name = 'first'")).target_with(&b, V2);
    let proxy = start(config.listener("scripts = 'choose'").append(script));

    let paths = ["/label/2", "/name/first", "/label/3", "/name/other"];
    assert_eq!(
        paths.map(|path| servers(&proxy, path)),
        ["b", "a", "no-matching-target", "no-matching-target"]
    );
}

#[test]
fn discovered_labels_are_followed_and_stored() {
    let [a, b] = ["a", "b"].map(Origin::start);
    let dir = TempDir::new();
    let list = |of_a: u8, of_b: u8| {
        let entry = format!(r#"{{"address": "{a}", "labels": {{"version": "{of_a}"}}}}"#);
        let group =
            format!(r#"{{"targets": ["{b}"], "labels": {{"version": "{of_b}", "": "invalid"}}}}"#);
        dir.write("list.json", &format!("[{entry}, {group}]"))
    };
    let file = list(1, 2);
    let config = with_routes(
        Config::http().pool("discover = { file = '{dir}/list.json', interval = '100ms' }"),
    );
    let config = dir.expand(&config.top_level("state_dir = '{dir}'").to_string());
    let proxy = Evenkeel::start(binary(), &config);
    assert_eq!(["/v1", "/v2"].map(|path| servers(&proxy, path)), ["a", "b"]);

    list(3, 1);
    wait_until("the new labels", WAIT_TIMEOUT, || servers(&proxy, "/v1") == "b");
    let stored = || fs::read_to_string(dir.path().join("app.targets.json")).unwrap_or_default();
    wait_until("the stored list", WAIT_TIMEOUT, || stored().contains(r#""version":"3""#));
    drop(proxy);

    fs::remove_file(file).unwrap();
    let proxy = Evenkeel::start(binary(), &config);
    assert_eq!(["/v1", "/v3"].map(|path| servers(&proxy, path)), ["b", "a"]);
}

#[test]
fn a_deployment_passes_on_labels_only_if_all_targets_have_the_same() {
    let [a, b, c] = ["a", "b", "c"].map(Origin::start);
    let proxy = start(with_routes(Config::http().target_with(&a, V1).target_with(&b, V2)));
    let deploy = || run_cli_on(&proxy, &["deploy", "app", &c.to_string()]);
    let message = deploy().expect_failure(1);
    assert!(message.contains("the pool's targets have different labels"), "{message}");

    proxy.reload(with_routes(Config::http().target_with(&a, V2).target_with(&b, V2)));
    deploy().expect_success();
    assert_eq!(servers(&proxy, "/v2"), "c");
}

#[test]
fn a_client_keeps_its_target_in_each_subset() {
    let origins = ["a", "b", "c", "d", "e"].map(Origin::start);
    for by in ["cookie", "client-ip"] {
        let mut config = with_routes(Config::http().pool(format!("affinity.by = '{by}'")));
        for (origin, labels) in origins.iter().zip([V1, V1, V1, V2, V2]) {
            config = config.target_with(origin, labels);
        }
        let proxy = start(config.pool("algorithm = 'round-robin'"));

        let mut jar = std::collections::BTreeMap::new();
        let mut visit = |path: &str| {
            let cookies: Vec<_> =
                jar.iter().map(|(name, value)| format!("{name}={value}")).collect();
            let mut client = Client::connect(proxy.web());
            client.send(format!(
                "GET {path} HTTP/1.1\r\nhost: a\r\ncookie: {}\r\n\r\n",
                cookies.join("; ")
            ));
            let response = client.response("GET");
            if let Some(cookie) = response.header("set-cookie") {
                let (name, value) = cookie.split(';').next().unwrap().split_once('=').unwrap();
                jar.insert(name.to_owned(), value.to_owned());
            }
            response.origin().to_owned()
        };

        let first = ["/v1", "/v2"].map(&mut visit);
        for _ in 0..4 {
            assert_eq!(["/v1", "/v2"].map(&mut visit), first, "{by}");
        }
        assert!(first.contains(&visit("/")), "{by}: the whole pool shares a session");
    }
}

#[test]
fn the_last_target_of_a_subset_is_not_drained_and_its_failure_is_a_problem() {
    let [a, b, mut c] = ["a", "b", "c"].map(Origin::start);
    let config =
        Config::http().pool("health = { check = 'tcp', interval = '50ms', timeout = '10s' }");
    let proxy =
        start(with_routes(config).target_with(&a, V1).target_with(&b, V1).target_with(&c, V2));
    wait_until("the probes", WAIT_TIMEOUT, || proxy.admin.status().targets_up == 3);
    let drain =
        |origin: &Origin| run_cli_on(&proxy, &["target", "drain", "app", &origin.to_string()]);

    drain(&a).expect_success();
    let refused = drain(&b);
    assert!(refused.stderr.contains("last available target with version=1"), "{}", refused.stderr);
    assert_eq!(servers(&proxy, "/v1"), "b");

    c.kill();
    wait_until("the problem", WAIT_TIMEOUT, || {
        let problems = proxy.admin.status().problems;
        problems.iter().any(|one| one.message.contains("no available target with version=2"))
    });
}
