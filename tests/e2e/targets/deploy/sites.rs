//! Deployments to the pools of sites.

use super::*;

fn site(host: &str, keys: impl Display) -> String {
    format!("[site.'{host}']\nlistener = 'web'\n{keys}\n")
}

fn api_routes(state: &TempDir, target: &Origin, methods: &[&str]) -> Config {
    let route = |method| {
        format!("{{ when = {{ path = '/api', method = '{method}' }}, targets = ['{target}'] }}")
    };
    let routes: Vec<_> = methods.iter().map(route).collect();

    let config = Config::http().target(target).top_level(state.expand("state_dir = '{dir}'"));
    config.append(site("a.test", format!("route = [{}]", routes.join(", "))))
}

#[test]
fn a_deployment_stays_with_its_route_when_pools_are_renumbered() {
    let state = TempDir::new();
    let [old, new] = ["old", "new"].map(Origin::start);
    let routes = |methods| api_routes(&state, &old, methods);
    let serving = |proxy: &Evenkeel| {
        ["GET", "PUT"].map(|method| {
            let mut client = Client::connect(proxy.web());
            client.send(format!("{method} /api HTTP/1.1\r\nhost: a.test\r\n\r\n"));
            client.response(method).origin().to_owned()
        })
    };
    let proxy = start(routes(&["GET"]));
    run(&proxy, format!("deploy a.test_api {new}"));

    let plan = proxy.reload(routes(&["PUT", "GET"]));
    assert_eq!(serving(&proxy), ["new", "old"]);
    assert_eq!(
        plan.warnings,
        ["pool a.test_api becomes a.test_api_2, and keeps its deployed targets"]
    );
    drop(proxy);

    let proxy = start(routes(&["POST", "PUT", "GET"]));
    assert_eq!(serving(&proxy), ["new", "old"]);

    proxy.write_config(routes(&["GET", "PUT"]));
    let _new = upgrade(&proxy);
    assert_eq!(serving(&proxy), ["new", "old"]);

    assert!(proxy.reload(routes(&["PUT"])).warnings[0].contains("a.test_api ends"));
    assert!(!proxy.admin.pool("a.test_api").deployed);
    run(&proxy, "rollback");
    assert_eq!(serving(&proxy), ["new", "old"]);
}

#[test]
fn a_canary_is_cancelled_when_its_name_passes_to_another_route() {
    let state = TempDir::new();
    let [old, new] = ["old", "new"].map(Origin::start);
    let proxy = start(api_routes(&state, &old, &["GET"]));
    let deploy =
        spawn_until(&proxy, format!("deploy a.test_api {new} --canary 9 --for 1h"), "canary");

    proxy.reload(api_routes(&state, &old, &["PUT", "GET"]));
    assert!(deploy.wait_stderr("route was changed", WAIT_TIMEOUT).is_some(), "{}", deploy.stderr());
}

#[test]
fn a_site_is_found_by_its_name_or_any_of_its_addresses() {
    let [old, new] = ["old", "new"].map(Origin::start);
    let address = crate::udp::helpers::non_ephemeral_address();
    let port = address.rsplit(':').next().unwrap();
    let route = |path| format!("{{ when.path = '/{path}/**', targets = ['{old}'] }}");
    let sites = [
        site(
            "a.test",
            format!(
                "name = 'shop'\naliases = 'b.test'\ntargets = ['{old}']\nroute = [{}]",
                route("x")
            ),
        ),
        site("*.a.test", format!("targets = ['{old}']")),
        site("c.test", format!("name = 'docs'\nfiles.root = '.'\nroute = [{}]", route("api"))),
        site("d.test", "pool = 'app'"),
        site("two.test", format!("route = [{}, {}]", route("x"), route("y"))),
        site("none.test", "respond.status = 204"),
    ];
    let proxy = start(config(&old).bind([&address]).append(sites.concat()));

    for (text, pool) in [
        ("a.test", "shop"),
        ("B.test", "shop"),
        (&format!("a.test:{port}"), "shop"),
        (&format!("http://b.test:{port}"), "shop"),
        ("*.a.test", "_.a.test"),
        ("c.test", "docs_api"),
        ("docs", "docs_api"),
        ("d.test", "app"),
    ] {
        assert!(run(&proxy, format!("deploy {text} {new}")).contains(&format!("deployed {pool}")));
        assert!(proxy.admin.pool(pool).deployed);
        assert_eq!(run(&proxy, format!("pool pause {text}")), format!("pool {pool} is paused\n"));
        run(&proxy, format!("pool resume {text}"));
    }
    assert_eq!(run(&proxy, "maintenance on b.test"), "pool shop is in maintenance\n");
    assert_fails(&proxy, "deploy b.test --cancel", &["it has already switched"]);

    for (text, why) in [
        ("two.test", "name one of them: two.test_x, two.test_y"),
        ("none.test", "has no pool"),
        ("a.test:1", "there is no pool"),
        ("x.a.test", "there is no pool"),
    ] {
        assert_fails(&proxy, format!("deploy {text} {new}"), &[why]);
    }
}

#[test]
fn probes_request_the_host_of_the_site() {
    let [old, new] = ["old", "new"].map(Origin::start);
    let probing = |host, more| {
        let keys = format!(
            "name = 'shop'\ntargets = ['{old}']\nhealth.check = 'http'\nhealth.path = '/'\nhealth.interval = '1s'\n{more}"
        );
        config(&old).append(site(host, keys))
    };
    let has_seen = |origin: &Origin, host: &str| {
        origin.journal().last().is_some_and(|request| request.header("host") == Some(host))
    };
    let proxy = start(config(&old));

    for (host, more, expected) in [
        ("a.test", "", "a.test"),
        ("b.test", "", "b.test"),
        ("b.test", "health.host = 'c.test'", "c.test"),
        ("b.test", "rewrite.host = 'd.test'", &old.to_string()),
    ] {
        proxy.reload(probing(host, more));
        wait_until(expected, WAIT_TIMEOUT, || has_seen(&old, expected));
    }

    proxy.reload(config(&old).append(site("a.test", format!("targets = ['{old}']"))));
    run(&proxy, format!("deploy a.test {new}"));
    assert!(has_seen(&new, "a.test"));
}

#[test]
fn saving_a_site_with_the_targets_of_its_file_ends_the_deployment() {
    let state = TempDir::new();
    let [old, new] = ["old", "new"].map(Origin::start);
    let config = Config::http().target(&old).top_level(state.expand("state_dir = '{dir}'"));
    let proxy = start(config.append(site("a.test", format!("targets = ['{old}']"))));
    run(&proxy, format!("deploy a.test {new}"));
    let patch = |query: &str, keys: &str| {
        let response = proxy.admin.change("PATCH", &format!("/api/v1/sites/a.test{query}"), keys);
        assert_eq!(response.status, 200, "{}", response.text());
        (response.text().contains("replace the deployed ones"), proxy.admin.pool("a.test").deployed)
    };

    let targets = format!(r#"{{"targets": ["{old}"]}}"#);
    assert_eq!(patch("", r#"{"algorithm": "random"}"#), (false, true));
    assert_eq!(patch("?dry_run=1", &targets), (true, true));
    assert_eq!(patch("", &targets), (true, false));
}
