//! What `check-ingress` says about the settings of ingress-nginx itself.

use evenkeel_testkit::need;
use serde_json::{Value as Json, json};

use crate::chart::{check_configuration, render};
use crate::check_ingress::check;

const SETTINGS: &str = "use-forwarded-headers: true, proxy-real-ip-cidr: '10.0.0.0/24, 10.1.0.0/24', block-cidrs: 192.0.2.0/24, \
    whitelist-source-range: 10.0.0.0/8, global-auth-url: 'https://auth.test/', force-ssl-redirect: 'true', \
    proxy-read-timeout: 3600, hsts-max-age: 600, hide-headers: 'Server, X-Powered-By'";
const INTERNAL: &str = "service.beta.kubernetes.io/azure-load-balancer-internal";

fn config_map(name: &str, data: &str) -> String {
    format!("---\n{{kind: ConfigMap, metadata: {{name: {name}}}, data: {{{data}}}}}\n")
}

/// The values that it prints.
fn values(report: &str) -> &str {
    report.split_once("\n---\n").unwrap().1.split_once("...\n").unwrap().0
}

#[test]
fn every_key_that_is_not_known_to_be_harmless_is_named() {
    for (data, expected) in [
        (
            "use-forwarded-headers: 'true'",
            "use-forwarded-headers does not apply; without the values below, every client",
        ),
        (
            "use-forwarded-headers: 'true', proxy-real-ip-cidr: 0.0.0.0/0",
            "THE-NETWORK-OF-THE-PROXY-IN-FRONT",
        ),
        ("use-proxy-protocol: 'true'", "required: true"),
        ("a-key-of-tomorrow: x", "a-key-of-tomorrow does not apply; no value"),
        ("ssl-protocols: TLSv1.3", "ssl-protocols does not apply"),
        ("custom-http-errors: '404,503'", "ingress.errorPages"),
        ("global-auth-url: 'http://auth/'", "correct its value below"),
        (
            "use-forwarded-headers: 'false', worker-processes: '4', log-format-upstream: x, hsts: 'false'",
            "",
        ),
    ] {
        let (code, text) = check(config_map("ingress-nginx-controller", data).as_bytes());
        assert!(
            code == Some(i32::from(!expected.is_empty())) && text.contains(expected),
            "{data}: {text}"
        );
    }
}

#[test]
fn the_settings_are_found_wherever_they_are_kept() {
    let args = "args: [/nginx-ingress-controller, '--configmap=$(POD_NAMESPACE)/edge']";
    let deployment = format!(
        "---\n{{kind: Deployment, spec: {{template: {{spec: {{containers: [{{{args}}}]}}}}}}}}\n"
    );
    let chart = "{controller: {config: {ssl-ciphers: x}}}";

    for input in [
        config_map("edge", "ssl-ciphers: x") + &deployment,
        config_map("edge", "ssl-ciphers: x, allow-snippet-annotations: 'true'"),
        config_map("nginx-configuration", "ssl-ciphers: x"),
        chart.to_owned(),
        format!("{{kind: HelmRelease, spec: {{chart: ingress-nginx, values: {chart}}}}}"),
        format!(
            "{{kind: Application, spec: {{source: {{chart: ingress-nginx, helm: {{values: '{chart}'}}}}}}}}"
        ),
    ] {
        let (code, text) = check(input.as_bytes());
        assert!(code == Some(1) && text.contains("ssl-ciphers does not apply"), "{input}: {text}");
    }

    let ingress = crate::ingress::ingress("a/b", "a.test", "Prefix / web", "");
    let (code, text) = check((config_map("shop", "ssl-ciphers: x") + &ingress).as_bytes());
    assert!(
        code == Some(0) && text.contains("The ConfigMap of ingress-nginx was not found"),
        "{text}"
    );
}

#[test]
#[ignore = "needs helm"]
fn the_printed_values_make_a_valid_installation() {
    need!("helm");
    let service = json!({
        "kind": "Service", "metadata": { "name": "ingress-nginx-controller", "annotations": { INTERNAL: "true" } },
        "spec": { "type": "LoadBalancer", "loadBalancerSourceRanges": ["10.0.0.0/8"] },
    });
    let input = [
        config_map("ingress-nginx-controller", SETTINGS),
        config_map("tcp-services", "5432: 'db/postgres:5432::PROXY'"),
        config_map("udp-services", "53: 'kube-system/dns:dns'"),
        format!("---\n{service}\n"),
    ];
    let (code, report) = check(input.concat().as_bytes());
    assert_eq!(code, Some(1), "{report}");

    let objects = render(values(&report)).unwrap();
    assert_eq!(check_configuration(&objects), Ok(()), "{report}");

    let rendered = Json::from(objects).to_string().replace("\\\"", "'");
    for expected in [
        "http.trust_forwarded = ['10.0.0.0/24','10.1.0.0/24']",
        "deny = ['192.0.2.0/24']",
        "default_annotations.auth-url = 'https://auth.test/'",
        "default_annotations.whitelist-source-range = '10.0.0.0/8'",
        "max-age=600; includeSubDomains",
        "discover.kubernetes = 'db/postgres:5432'\\nsend_proxy_protocol",
        r#""name":"udp-53","port":53,"protocol":"UDP""#,
        r#""loadBalancerSourceRanges":["10.0.0.0/8"]"#,
        INTERNAL,
    ] {
        assert!(rendered.contains(expected), "{expected}: {report}");
    }

    // Evenkeel does not start before somebody has said which proxies to trust.
    let report =
        check(config_map("ingress-nginx-controller", "use-forwarded-headers: 'true'").as_bytes()).1;
    assert!(check_configuration(&render(values(&report)).unwrap()).is_err(), "{report}");
}

#[test]
fn an_installation_that_is_private_is_named() {
    let internal = format!("{{enabled: true, annotations: {{{INTERNAL}: 'true'}}}}");
    let node_port =
        "{kind: Service, metadata: {name: ingress-nginx-controller}, spec: {type: NodePort}}";

    for (input, expected) in [
        (&*format!("controller: {{service: {{internal: {internal}}}}}"), INTERNAL),
        ("controller: {service: {type: ClusterIP}}", r#"type: "ClusterIP""#),
        (
            "controller: {config: {}, scope: {enabled: true, namespace: shop}}",
            r#"namespaces: ["shop"]"#,
        ),
        (node_port, r#"type: "NodePort""#),
    ] {
        let (code, text) = check(input.as_bytes());
        assert!(code == Some(1) && values(&text).contains(expected), "{input}: {text}");
    }
}

#[test]
fn ingresses_are_checked_with_the_printed_defaults() {
    let input = [
        config_map("ingress-nginx-controller", "global-auth-url: 'http://auth.test/'"),
        crate::ingress::ingress("a/raw", "raw.test", "Prefix / web", "ssl-passthrough: 'true'"),
        crate::ingress::ingress("a/global", "a.test", "Prefix / web", "enable-global-auth: 'true'"),
    ];
    let text = check(input.concat().as_bytes()).1;
    assert!(
        text.contains("Ingress a/raw: ssl-passthrough") && !text.contains("Ingress a/global"),
        "{text}"
    );
}

#[test]
fn each_installation_gets_its_own_values_without_its_address() {
    let release = |class: &str| {
        let annotations =
            "{lbipam.cilium.io/ips: 192.0.2.7, external-dns.alpha.kubernetes.io/hostname: a.test}";
        let controller = format!(
            "ingressClassResource: {{name: {class}}}, config: {{proxy-body-size: {class}}}, \
             service: {{annotations: {annotations}, targetPorts: {{https: http}}}}"
        );
        format!(
            "---\n{{kind: HelmRelease, spec: {{chart: ingress-nginx, values: {{controller: {{{controller}}}}}}}}}\n"
        )
    };

    let text = check((release("1m") + &release("2m")).as_bytes()).1;
    assert_eq!(text.matches("These values of the chart").count(), 2, "{text}");

    let first = values(&text);
    assert!(
        first.contains("1m") && !first.contains("2m") && first.contains(r#"https: "http""#),
        "{text}"
    );
    assert!(
        first.contains("lbipam.cilium.io/ips")
            && !first.contains("192.0.2.7")
            && !first.contains("a.test"),
        "{text}"
    );

    let (code, text) =
        check(b"{kind: HelmRelease, spec: {chart: ingress-nginx, valuesFrom: [{name: office}]}}");
    assert!(code == Some(1) && text.contains("further values from other objects"), "{text}");
}
