//! Ingresses and RoutePolicies can name a firewall that the operator has defined.

use evenkeel_config::{Action, Route};

use super::requests::{nginx_annotations, route};
use super::{Cluster, policies};

const FIREWALL: &str = "[firewall.main]\npool = 'waf'\n[pool.waf]\ntargets = ['192.0.2.1:80']";

/// The firewall of a route with its mode, or the reason for which the route rejects.
fn firewall_of(route: &Route) -> String {
    if let Action::Reject(reason) = route.action {
        return reason.to_string();
    }

    let firewall = route.policies.subrequests.firewall.as_ref();
    firewall.map(|own| format!("{} {}", own.service.name, own.mode.as_str())).unwrap_or_default()
}

#[test]
fn enable_modsecurity_uses_the_firewall_for_ingresses() {
    const NAMED: &str = "ingress.firewall = 'main'";

    for (keys, annotations, expected) in [
        (NAMED, "enable-modsecurity=true", "main enforce"),
        (NAMED, "enable-owasp-core-rules=true", "main enforce"),
        (NAMED, "enable-modsecurity=false", ""),
        (NAMED, "enable-modsecurity=maybe", "route-invalid"),
        (NAMED, "modsecurity-snippet=SecRuleRemoveById", "route-invalid"),
        ("", "enable-modsecurity=true", "route-invalid"),
    ] {
        let mut cluster = Cluster::with_ingresses(&format!("{keys}\n{FIREWALL}"));
        cluster.ingress("a/app", "a.test", "/")["metadata"]["annotations"] =
            nginx_annotations(annotations);

        let merged = cluster.evaluate("").1;
        let route = route(&merged, "http", "a.test/").unwrap();
        assert_eq!(firewall_of(route), expected, "{keys} {annotations}");
    }
}

#[test]
fn ssl_passthrough_does_not_skip_the_firewall() {
    let mut cluster = Cluster::with_ingresses(&format!("ingress.firewall = 'main'\n{FIREWALL}"));
    let annotations = &mut cluster.ingress("a/app", "a.test", "/")["metadata"]["annotations"];
    *annotations = nginx_annotations("enable-modsecurity=true");
    annotations["nginx.ingress.kubernetes.io/ssl-passthrough"] = "true".into();

    let merged = cluster.evaluate("").1;
    assert_eq!(firewall_of(route(&merged, "https", "a.test/").unwrap()), "route-invalid");
}

#[test]
fn a_policy_can_name_a_firewall_but_not_define_one() {
    for (keys, expected) in [
        ("firewall: {name: main}", "main enforce"),
        ("firewall: {name: main, mode: observe}", "main observe"),
        ("firewall: {name: other}", "route-invalid"),
        ("firewall: {name: main, pool: web}", "route-invalid"),
    ] {
        let mut cluster = policies::cluster("");
        cluster.config = Cluster::with_ingresses(FIREWALL).config;
        cluster.policy("a/p", "HTTPRoute r", keys);

        let merged = cluster.evaluate("").1;
        assert_eq!(firewall_of(route(&merged, "http", "a.test/app").unwrap()), expected, "{keys}");
    }
}
