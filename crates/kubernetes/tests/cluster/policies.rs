//! Guards for Gateways and for all Ingresses, with real requests.

use std::io::Read;
use std::net::TcpStream;

use evenkeel_testkit::{Evenkeel, Origin, WAIT_TIMEOUT, wait_until};
use serde_json::{Value as Json, json};

use crate::BINARY;
use crate::control_plane::{Cluster, TIMEOUT, assert_permitted, with_cluster};
use crate::gateway::{condition, install_definitions, object};
use crate::ingress::ingress;
use crate::requests::{expect, http, local, outcome};

const VALUES: &str = "
gateway: {enabled: true}
ingress:
  defaultAnnotations: {allowlist-source-range: 192.0.2.0/24, auth-url: 'http://auth.default.svc/global'}";
const PASSWORD: &str = "authorization: Basic YW5uYTpzZWNyZXQ=";

fn policy(name: &str, kind: &str, target: &str, keys: &str) -> String {
    let target = format!("{{group: gateway.networking.k8s.io, kind: {kind}, name: {target}}}");
    format!(
        "---\n{{apiVersion: gateway.evenkeel/v1alpha1, kind: RoutePolicy, metadata: {{name: {name}}}, spec: {{targetRefs: [{target}], {keys}}}}}\n"
    )
}

/// A route for the host `NAME.test`. `rule` has further fields of its rule.
fn route(name: &str, gateway: &str, rule: &str) -> String {
    let rules = format!("rules: [{{backendRefs: [{{name: app, port: 80}}], {rule}}}]");
    object(
        "HTTPRoute",
        name,
        &format!("parentRefs: [{{name: {gateway}}}], hostnames: [{name}.test], {rules}"),
    )
}

#[track_caller]
fn wait_accepted(cluster: &Cluster, name: &str, expected: &str) {
    let holds =
        |policy: &Json| condition(&policy["status"]["ancestors"][0], "Accepted") == expected;
    cluster.wait_for(&format!("routepolicy/{name}"), holds);
}

#[test]
#[ignore = "needs etcd"]
fn nothing_internal_becomes_public() {
    with_cluster(|cluster| {
        install_definitions(cluster);
        cluster.install_without_definitions(VALUES);
        let replica = cluster.replica(0).start();
        let [app, auth] = ["app", "auth"].map(|name| cluster.backend("default", name));

        let listeners =
            "{name: http, port: 80, protocol: HTTP}, {name: tcp, port: 9000, protocol: TCP}";
        cluster.apply(&object(
            "Gateway",
            "public",
            &format!("gatewayClassName: evenkeel, listeners: [{listeners}]"),
        ));
        cluster.apply(&route("open", "public", ""));
        expect(80, &[("open.test/", "app")]);

        internal_gateway(cluster);
        external_auth(cluster, &app, &auth);
        session_persistence(cluster);
        ingress_defaults(cluster, &auth);

        let replica = definition_is_added(cluster, replica);
        route_policies(cluster, &app, &auth);
        damaged_policies(cluster, &replica);
        gateway_policies(cluster);
        foreign_policies(cluster);
        assert_permitted(&replica);
        crate::chart::rendered_secret_is_filled_once(cluster);
    });
}

fn internal_gateway(cluster: &Cluster) {
    let internal = "infrastructure: {annotations: {service.beta.kubernetes.io/aws-load-balancer-scheme: internal}}";
    for (name, request) in
        [("annotated", internal), ("addressed", "addresses: [{value: 10.0.0.9}]")]
    {
        let spec = format!(
            "gatewayClassName: evenkeel, listeners: [{{name: l, port: 80, protocol: HTTP}}], {request}"
        );
        cluster.apply(&(route(name, name, "") + &object("Gateway", name, &spec)));

        let is_reported = |gateway: &Json| {
            condition(&gateway["status"], "Programmed") == "False AddressNotUsable"
        };
        cluster.wait_for(&format!("gateway/{name}"), is_reported);
        cluster.wait_for(&format!("httproute/{name}"), |route| {
            route["status"]["parents"][0].is_object()
        });
        assert_eq!(outcome(&http(80, &format!("{name}.test/"))), "404 no-route");
    }
}

fn external_auth(cluster: &Cluster, app: &Origin, auth: &Origin) {
    let settings = "protocol: HTTP, backendRef: {name: auth, port: 80}, http: {path: /ext, allowedResponseHeaders: [x-user]}";
    cluster.apply(&route(
        "filtered",
        "public",
        &format!("filters: [{{type: ExternalAuth, externalAuth: {{{settings}}}}}]"),
    ));
    expect(80, &[("filtered.test/", "app")]);

    auth.once(|origin| origin.headers = vec![("x-user".into(), "anna".into())]);
    http(80, "DELETE filtered.test/a?b | x-user: root | cookie: a=1");
    let asked = auth.journal().last().unwrap();
    assert_eq!(
        (asked.method.as_str(), asked.path.as_str(), asked.header("cookie")),
        ("DELETE", "/ext/a?b", None)
    );
    assert_eq!(app.journal().last().unwrap().header("x-user"), Some("anna"));

    auth.once(|origin| origin.status = 403);
    assert_eq!(http(80, "filtered.test/").status, 403);
}

/// A client stays with its backend, although each request would otherwise choose anew.
fn session_persistence(cluster: &Cluster) {
    let rule = "backendRefs: [{name: app, port: 80}, {name: auth, port: 80}], sessionPersistence: {sessionName: sid}";
    cluster.apply(&object(
        "HTTPRoute",
        "sticky",
        &format!("parentRefs: [{{name: public}}], hostnames: [sticky.test], rules: [{{{rule}}}]"),
    ));
    wait_until("the route", TIMEOUT, || http(80, "sticky.test/").status == 200);

    let first = http(80, "sticky.test/");
    let cookie = first.header("set-cookie").unwrap().split(';').next().unwrap();
    for _ in 0..20 {
        assert_eq!(http(80, &format!("sticky.test/ | cookie: {cookie}")).origin(), first.origin());
    }
}

fn ingress_defaults(cluster: &Cluster, auth: &Origin) {
    let everybody = "whitelist-source-range: 0.0.0.0/0";
    cluster.apply(&ingress("default/office", "office.test", "Prefix / app", ""));
    cluster.apply(&ingress("default/login", "login.test", "Prefix / app", everybody));
    expect(80, &[("office.test/", "403 address-denied"), ("login.test:30080/a?b", "app")]);

    // A login on a node port must return to that port.
    let asked = auth.journal().last().unwrap();
    assert_eq!(
        (asked.path.as_str(), asked.header("x-original-url")),
        ("/global", Some("http://login.test:30080/a?b"))
    );
    assert_eq!(http(80, "192.0.2.10/healthz").status, 200);
}

/// `helm upgrade` installs no definitions, and a role that someone has written lacks the new kind.
fn definition_is_added(cluster: &Cluster, replica: Evenkeel) -> Evenkeel {
    let role = cluster.get("clusterrole/edge-evenkeel");
    let mut older = role["rules"].as_array().unwrap().clone();
    older.retain(|rule| rule["apiGroups"][0] != "gateway.evenkeel");
    let set_rules = |rules: Json| {
        cluster.kubectl(&format!(
            "patch clusterrole/edge-evenkeel --type=merge -p {}",
            json!({ "rules": rules })
        ));
    };

    set_rules(older.into());
    drop(replica);
    let replica = cluster.replica(0).start();
    expect(80, &[("open.test/", "app")]);

    // Its policies may exist once the kind does, so the missing permission is no longer ignored.
    cluster.kubectl(&format!("apply -f {}/crds", crate::CHART));
    replica.wait_stderr("cannot watch routepolicies", TIMEOUT).unwrap();

    set_rules(role["rules"].clone());
    let can_watch =
        ["auth", "can-i", "watch", "routepolicies", "--as=system:serviceaccount:edge:evenkeel"];
    wait_until("the permission", TIMEOUT, || cluster.try_run("kubectl", &can_watch).is_ok());
    drop(replica);
    cluster.replica(0).start()
}

fn route_policies(cluster: &Cluster, app: &Origin, auth: &Origin) {
    cluster.apply("{apiVersion: v1, kind: Secret, metadata: {name: users}, stringData: {auth: 'anna:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ='}}");
    let token = format!("jwt: {{jwks: 'http://{}/keys'}}", auth.addr());
    for (name, keys) in [
        ("lan", "allow: 192.0.2.0/24"),
        ("password", "basic_auth: {secretRef: {name: users}, user_header: x-user}"),
        ("forward", "forward_auth: {backendRef: {name: auth, port: 80}, path: /verify}"),
        ("token", &token),
        ("limited", "rate_limit: {rate: 1/h}, security_headers: true"),
    ] {
        cluster.apply(&(policy(name, "HTTPRoute", name, keys) + &route(name, "public", "")));
        wait_accepted(cluster, name, "True Accepted");
    }

    expect(
        80,
        &[
            ("lan.test/", "403 address-denied"),
            ("token.test/", "401 credentials-missing"),
            ("limited.test/", "429 rate-limited"),
            ("password.test/", "401 credentials-missing"),
            (&format!("password.test/ | {PASSWORD}"), "app"),
        ],
    );
    assert_eq!(app.journal().last().unwrap().header("x-user"), Some("anna"));

    let was_asked = |path: &str| auth.journal().entries().iter().any(|entry| entry.path == path);
    expect(80, &[("forward.test/", "app")]);
    wait_until("both services", TIMEOUT, || was_asked("/verify") && was_asked("/keys"));
}

/// The API server must neither remove a damaged field, nor reject the policy because of it.
fn damaged_policies(cluster: &Cluster, replica: &Evenkeel) {
    let rejected = || replica.admin.metric("evenkeel_rejected_objects", &[]);
    assert_eq!(rejected(), 0.0);

    for keys in [
        "alow: 192.0.2.0/24",
        "allow: 7",
        "allow: null, max_requests: 9",
        "rate_limit: {rate: 9/s, brust: 1}",
        "basic_auth: {users: /etc/passwd}",
    ] {
        cluster.kubectl("delete routepolicy/lan");
        expect(80, &[("lan.test/", "app")]);

        let file = cluster.dir.write("policy.yaml", &policy("lan", "HTTPRoute", "lan", keys));
        cluster.kubectl(&format!("create --validate=false -f {}", file.display()));
        expect(80, &[("lan.test/", "503 route-invalid"), ("open.test/", "app")]);
        wait_accepted(cluster, "lan", "False Invalid");
    }

    assert_eq!(rejected(), 1.0);
    let labels = ["namespace=\"default\"", "kind=\"HTTPRoute\"", "object=\"open\""];
    assert!(replica.admin.metric("evenkeel_route_requests_total", &labels) > 0.0);
}

fn gateway_policies(cluster: &Cluster) {
    let rules = "rules: [{backendRefs: [{name: app, port: 80}]}]";
    cluster.apply(&object("TCPRoute", "raw", &format!("parentRefs: [{{name: public}}], {rules}")));
    cluster.apply(&policy("everybody", "HTTPRoute", "open", "allow: 0.0.0.0/0"));

    cluster.apply(&policy("gateway", "Gateway", "public", "allow: 127.0.0.0/8"));
    wait_accepted(cluster, "gateway", "True Accepted");
    expect(80, &[("open.test/", "app")]);
    expect(9000, &[("any.test/", "app")]);

    for keys in ["allow: 192.0.2.0/24", "allow: 127.0.0.0/8, deny: 127.0.0.1"] {
        cluster.kubectl("delete routepolicy/gateway");
        expect(80, &[("open.test/", "app")]);
        cluster.apply(&policy("gateway", "Gateway", "public", keys));
        expect(80, &[("open.test/", "403 address-denied")]);

        // The backend would wait for a request.
        let mut connection = TcpStream::connect(local(9000)).unwrap();
        connection.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
        let read = connection.read(&mut [0]).map_err(|error| error.kind());
        assert!(
            matches!(read, Ok(0) | Err(std::io::ErrorKind::ConnectionReset)),
            "{keys}: {read:?}"
        );
    }
}

fn foreign_policies(cluster: &Cluster) {
    let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
    let definition = json!({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
        "metadata": { "name": "securitypolicies.gateway.envoyproxy.io" },
        "spec": {
            "group": "gateway.envoyproxy.io", "scope": "Namespaced", "names": { "kind": "SecurityPolicy", "plural": "securitypolicies" },
            "versions": [{ "name": "v1alpha1", "served": true, "storage": true, "schema": schema }],
        },
    });
    cluster.apply(&definition.to_string());
    cluster.kubectl("wait --for=condition=Established crd --all");
    cluster.apply(
        &policy("oidc", "HTTPRoute", "open", "oidc: {}")
            .replace("gateway.evenkeel", "gateway.envoyproxy.io")
            .replace("RoutePolicy", "SecurityPolicy"),
    );

    let report = cluster.try_run(BINARY, &["check-ingress", "--cluster"]).unwrap_err();
    for expected in [
        "SecurityPolicy default/oidc: this policy for HTTPRoute default/open does not apply",
        "Gateway default/annotated: it is not served",
    ] {
        assert!(report.contains(expected), "{expected}: {report}");
    }
}
