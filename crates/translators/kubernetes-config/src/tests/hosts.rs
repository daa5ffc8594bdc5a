//! The namespace `b` cannot take a host of the namespace `a`.

use evenkeel_config::contribution::{Contributions, Merged};
use serde_json::{Value as Json, json};

use super::requests::{certificates, outcome};
use super::{Cluster, problems};
use crate::{Kind, Owners, OwnersError, Translation, translate};

const SHOP: &str = "shop.a.test";

/// Where a namespace names a host.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Way {
    Ingress,
    Listener,
    ListenerSet,
    Route,
}

const WAYS: [Way; 4] = [Way::Ingress, Way::Listener, Way::ListenerSet, Way::Route];

/// Serves a path on the ports 80 and 443. A Gateway of `b` also has port 81.
fn serve(cluster: &mut Cluster, namespace: &str, way: Way, host: &str, path: &str) {
    let name = format!("{namespace}/main");
    if way == Way::Ingress {
        cluster.ingress(&name, host, path)["spec"]["tls"] = json!([{ "secretName": "tls" }]);
        return;
    }

    let (of_listener, of_route) = if way == Way::Route { ("", host) } else { (host, "") };
    let ports = [(80, "HTTP"), (443, "HTTPS")]
        .into_iter()
        .chain((namespace == "b").then_some((81, "HTTP")));
    let listeners = ports.map(|(port, protocol)| {
        format!("{{name: l{port}, port: {port}, protocol: {protocol}, hostname: '{of_listener}', tls: {{certificateRefs: [{{name: tls}}]}}}}")
    });
    let listeners = Vec::from_iter(listeners).join(", ");

    if way == Way::ListenerSet {
        let spec = format!("spec: {{parentRef: {{name: main}}, listeners: [{listeners}]}}");
        cluster.gateway(&name, "").add(&format!("ListenerSet {name}"), &spec);
        http_route(cluster, &name, "kind: ListenerSet", of_route, path);
    } else {
        http_route(cluster.gateway(&name, &listeners), &name, "", of_route, path);
    }
}

/// Its parent is called `main`, and has the further members `parent`.
fn http_route(cluster: &mut Cluster, name: &str, parent: &str, host: &str, path: &str) {
    let hostnames = Json::from_iter((!host.is_empty()).then_some(host));
    let rule = format!(
        "{{matches: [{{path: {{value: {path}}}}}], backendRefs: [{{name: web, port: 80}}]}}"
    );
    let spec = format!(
        "spec: {{parentRefs: [{{name: main, {parent}}}], hostnames: {hostnames}, rules: [{rule}]}}"
    );
    cluster.add(&format!("HTTPRoute {name}"), &spec);
}

fn merge(cluster: &Cluster, translation: &Translation) -> Merged {
    let mut contributions = Contributions::default();
    contributions.set("kubernetes", translation.contribution.clone());
    contributions.merge(&cluster.config)
}

/// Adds objects as edits of older ones. Returns the results of a running and a restarted process.
fn after_edit(cluster: &mut Cluster, add: impl FnOnce(&mut Cluster)) -> [Merged; 2] {
    let mut objects = cluster.objects();
    let mut before = translate(&cluster.config, &objects, None);

    let count = cluster.all.len();
    add(cluster);
    for object in &mut cluster.all[count..] {
        object["metadata"]["creationTimestamp"] = "2020-01-01T00:00:00Z".into();
        objects.insert(Kind::named(object["kind"].as_str().unwrap()).unwrap(), object.clone());
    }
    let running = before.next(&cluster.config, &objects, None);

    objects.owners = Some(Owners::from_json(&running.owners.to_json()).unwrap().into());
    let restarted = translate(&cluster.config, &objects, None);
    [running, restarted].map(|translation| merge(cluster, &translation))
}

#[test]
fn no_object_of_another_namespace_gets_requests_or_handshakes() {
    let mut cluster = Cluster::with_ingresses("");
    let fixed = cluster.all.len();
    let of_name = [SHOP, "Shop.a.test.", "*.a.test", "*.test", ""].map(|host| (SHOP, host));
    let of_wildcard = [SHOP, "*.a.test", "*.test", ""].map(|host| ("*.a.test", host));

    for (owned, wanted) in of_name.into_iter().chain(of_wildcard) {
        for ways in WAYS.into_iter().flat_map(|first| WAYS.map(|second| [first, second])) {
            // `wildcards_leave_room_for_others` has this case.
            if (owned, wanted, ways) == ("*.a.test", SHOP, [Way::Ingress; 2]) {
                continue;
            }

            for path in ["/", "/app/login"] {
                let case = format!("{ways:?}: {wanted}{path} beside {owned}");
                cluster.all.truncate(fixed);
                serve(&mut cluster, "a", ways[0], owned, "/app");
                for merged in after_edit(&mut cluster, |one| serve(one, "b", ways[1], wanted, path))
                {
                    assert_only_a_serves(&merged, &case);
                }
            }
        }
    }
}

fn assert_only_a_serves(merged: &Merged, case: &str) {
    for listener in ["http", "https"] {
        let served = outcome(merged, listener, "shop.a.test/app/login");
        assert!(served.ends_with(" a/main"), "{case}: {served}");
        assert_eq!(outcome(merged, listener, "shop.a.test/other"), "no-route", "{case}");
    }
    assert_eq!(outcome(merged, "gateway-81", "shop.a.test/app/login"), "no-route", "{case}");
    assert_eq!(certificates(merged, SHOP), ["Secret a/tls"], "{case}");
    assert_eq!(merged.rejected, [], "{case}");
}

#[test]
fn a_wildcard_under_tls_covers_only_the_own_hosts() {
    let tls = json!([{ "hosts": ["*.a.test"], "secretName": "tls" }]);
    for (keys, has_wildcard, expected) in [
        ("", false, &[][..]),
        ("ingress.default_certificate = 'a/tls'", false, &["Secret a/tls"]),
        ("", true, &["Secret a/tls"]),
    ] {
        let mut cluster = Cluster::with_ingresses(keys);
        cluster.ingress("b/blog", "blog.a.test", "/")["spec"]["tls"] = tls.clone();
        cluster.ingress("b/wiki", "wiki.a.test", "/");
        cluster.ingress("a/shop", SHOP, "/");
        if has_wildcard {
            cluster.ingress("a/www", "www.a.test", "/")["spec"]["tls"] = tls.clone();
        }

        let merged = cluster.evaluate("").1;
        assert_eq!(certificates(&merged, SHOP), expected);
        assert_eq!(certificates(&merged, "wiki.a.test"), ["Secret b/tls"]);
        assert_eq!(outcome(&merged, "http", "shop.a.test/"), "Ingress a/shop");
    }
}

#[test]
fn only_the_installation_has_a_default_backend_for_the_hosts_of_others() {
    let spec = "spec: {ingressClassName: ours, defaultBackend: {service: {name: web, port: {number: 80}}}}";
    for (keys, expected) in [("", "no-route"), ("address_from = 'b/web'", "Ingress b/default")] {
        for way in WAYS {
            let mut cluster = Cluster::with_ingresses(keys);
            serve(cluster.add("Ingress b/default", spec), "a", way, SHOP, "/app");

            let merged = cluster.evaluate("").1;
            assert_eq!(outcome(&merged, "https", "shop.a.test/login"), expected, "{way:?}");
            assert_eq!(outcome(&merged, "https", "free.test/"), "Ingress b/default");
        }
    }
}

#[test]
fn an_older_gateway_cannot_take_a_port_that_is_in_use() {
    for (protocol, kind) in [("HTTP", "HTTPRoute"), ("TCP", "TCPRoute")] {
        let spec =
            "spec: {parentRefs: [{name: g}], rules: [{backendRefs: [{name: web, port: 80}]}]}";
        let mut cluster = Cluster::new();
        cluster.gateway("a/g", &format!("{{name: l, port: 80, protocol: {protocol}}}"));
        cluster.add(&format!("{kind} a/r"), spec);

        let results = after_edit(&mut cluster, |cluster| {
            cluster.gateway("b/g", "{name: l, port: 80, protocol: TCP}").add("TCPRoute b/r", spec);
        });
        for merged in results {
            assert_eq!(outcome(&merged, "gateway-80", "shop.a.test/"), format!("{kind} a/r"));
        }
    }
}

#[test]
fn admitted_routes_merge_and_fall_back_whatever_others_do() {
    let mut cluster = Cluster::with_ingresses("");
    cluster.gateway(
        "infra/main",
        "{name: l, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}",
    );
    for (name, host, path) in [
        ("a/app", SHOP, "/app"),
        ("b/login", SHOP, "/app/login"),
        ("b/wild", "*.a.test", "/docs"),
        ("b/shadowed", "", "/app/x"),
        ("b/any", "", "/"),
    ] {
        http_route(&mut cluster, name, "namespace: infra", host, path);
    }

    let alone = cluster.evaluate("").1;
    cluster.ingress("c/any", "", "/other");
    for merged in [alone, cluster.evaluate("").1] {
        for (path, name) in [
            ("/app/x", "a/app"),
            ("/app/login", "b/login"),
            ("/docs", "b/wild"),
            ("/other", "b/any"),
        ] {
            assert_eq!(
                outcome(&merged, "http", &format!("{SHOP}{path}")),
                format!("HTTPRoute {name}")
            );
        }
    }
}

#[test]
fn an_owner_can_move_from_an_ingress_to_a_shared_gateway() {
    let mut cluster = Cluster::with_ingresses("");
    cluster.gateway(
        "infra/main",
        "{name: l, port: 80, protocol: HTTP, allowedRoutes: {namespaces: {from: All}}}",
    );
    cluster.ingress("a/shop", SHOP, "/");
    http_route(&mut cluster, "a/new", "namespace: infra", SHOP, "/new");
    http_route(&mut cluster, "b/new", "namespace: infra", SHOP, "/new/login");

    let (translation, merged, _) = cluster.evaluate("");
    assert_eq!(outcome(&merged, "http", "shop.a.test/new/login"), "HTTPRoute a/new");
    assert_eq!(
        Vec::from_iter(translation.notices(&[]).iter().map(|one| one.reason)),
        ["HostTaken"]
    );
    assert_eq!(
        problems(&cluster.status("HTTPRoute b/new")["parents"][0]),
        "Accepted:HostnameConflict"
    );
}

#[test]
fn wildcards_leave_room_for_others() {
    // Among Ingresses, a wildcard reserves nothing.
    let mut cluster = Cluster::with_ingresses("");
    serve(&mut cluster, "b", Way::Ingress, "*.a.test", "/");
    serve(&mut cluster, "a", Way::Ingress, SHOP, "/app");
    assert_only_a_serves(&cluster.evaluate("").1, "Ingresses");

    // Nor does any wildcard for a domain in which others have hosts.
    let mut cluster = Cluster::with_ingresses("");
    cluster.ingress("c/old", "c.test", "/");
    serve(&mut cluster, "b", Way::Listener, "*.test", "/");
    serve(&mut cluster, "a", Way::Ingress, SHOP, "/app");
    assert_only_a_serves(&cluster.evaluate("").1, "a common domain");
}

#[test]
fn shared_hosts_and_separate_addresses_have_no_owner() {
    for (keys, listener) in [
        ("ingress.shared_hosts = '*.a.test'", "https"),
        ("gateway_services = {}\naddress_from = 'a/web'", "b_main_443"),
    ] {
        let mut cluster = Cluster::with_ingresses(keys);
        serve(&mut cluster, "a", Way::Ingress, SHOP, "/");
        serve(&mut cluster, "b", Way::Listener, SHOP, "/b");

        let merged = cluster.evaluate("").1;
        assert_eq!(outcome(&merged, listener, "shop.a.test/b"), "HTTPRoute b/main");
        assert!(certificates(&merged, SHOP).contains(&"Secret b/tls"));
    }
}

#[test]
fn the_stored_owner_wins_while_it_names_the_host() {
    let mut cluster = Cluster::with_ingresses("");
    cluster.ingress("b/edited", SHOP, "/");
    cluster.ingress("c/new", SHOP, "/")["metadata"]["generation"] = 1.into();
    cluster.ingress("a/shop", SHOP, "/");
    let served =
        |translation: &Translation| outcome(&merge(&cluster, translation), "http", "shop.a.test/");

    // Without a record, the rule of release 0.3.0 applies.
    let mut objects = cluster.objects();
    let mut translation = translate(&cluster.config, &objects, None);
    assert_eq!(served(&translation), "Ingress b/edited");

    let stored =
        r#"{"version":1,"hosts":[{"owner":{"namespace":"a"},"names":["shop.a.test"]}],"ports":{}}"#;
    objects.owners = Some(Owners::from_json(stored).unwrap().into());
    translation = translation.next(&cluster.config, &objects, None);
    assert_eq!(served(&translation), "Ingress a/shop");
    assert_eq!(translation.owners.to_json(), stored);

    // The age of an edited object says nothing about that of its claim.
    objects.remove(&"Ingress a/shop".parse().unwrap());
    assert_eq!(served(&translation.next(&cluster.config, &objects, None)), "Ingress c/new");

    assert!(matches!(Owners::from_json(r#"{"version":2}"#), Err(OwnersError::Version(2))));
    assert!(matches!(Owners::from_json(&stored[..30]), Err(OwnersError::Damaged(_))));
}
