//! Every kind of route of Gateway API, with real traffic.

use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use evenkeel_testkit::{
    Addr, Origin, ScriptedServer, TestCa, TlsClient, TlsTerminator, WAIT_TIMEOUT, wait_until,
};
use serde_json::{Value as Json, json};

use crate::control_plane::{
    ADDRESS, Cluster, TIMEOUT, assert_permitted, service, tls_secret, with_cluster,
};
use crate::requests::{expect, http, https, local, outcome};

const GROUP: &str = "gateway.networking.k8s.io";

const LISTENERS: &str = "
{name: http, port: 80, protocol: HTTP},
{name: isolated, port: 80, protocol: HTTP, hostname: '*.isolated.test'},
{name: a, port: 443, protocol: HTTPS, hostname: a.test, tls: {certificateRefs: [{name: sites}]}},
{name: b, port: 443, protocol: HTTPS, hostname: b.test, tls: {certificateRefs: [{name: sites}]}},
{name: mutual, port: 444, protocol: HTTPS, tls: {certificateRefs: [{name: sites}]}},
{name: passthrough, port: 8443, protocol: TLS, tls: {mode: Passthrough}},
{name: terminate, port: 8444, protocol: TLS, tls: {certificateRefs: [{name: sites}]}},
{name: tcp, port: 9000, protocol: TCP},
{name: udp, port: 9000, protocol: UDP},
{name: taken, port: 9001, protocol: TCP}";

/// `spec` is the inside of a YAML map.
pub(crate) fn object(kind: &str, name: &str, spec: &str) -> String {
    format!(
        "---\n{{apiVersion: {GROUP}/v1, kind: {kind}, metadata: {{name: {name}}}, spec: {{{spec}}}}}\n"
    )
}

fn route(kind: &str, name: &str, listener: &str, rest: &str) -> String {
    object(kind, name, &format!("parentRefs: [{{name: public, sectionName: {listener}}}], {rest}"))
}

/// The official ones if `GATEWAY_API_CRDS` names their folder, and else ones without a schema.
pub(crate) fn install_definitions(cluster: &Cluster) {
    if let Ok(folder) = std::env::var("GATEWAY_API_CRDS") {
        cluster.kubectl(&format!("apply --server-side -f {folder}"));
    } else {
        let definition = |kind: &str| {
            let lower = kind.to_lowercase();
            let plural = lower.strip_suffix("cy").map_or_else(
                || format!("{lower}{}", if lower.ends_with('s') { "es" } else { "s" }),
                |stem| format!("{stem}cies"),
            );
            let schema = json!({ "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } });
            let definition = json!({
                "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
                "metadata": { "name": format!("{plural}.{GROUP}"), "annotations": { "api-approved.kubernetes.io": "unapproved" } },
                "spec": {
                    "group": GROUP, "scope": if kind == "GatewayClass" { "Cluster" } else { "Namespaced" }, "names": { "kind": kind, "plural": plural },
                    "versions": [{ "name": "v1", "served": true, "storage": true, "schema": schema, "subresources": { "status": {} } }],
                },
            });
            format!("---\n{definition}\n")
        };
        // Without ListenerSet, as in older releases.
        let kinds = "GatewayClass Gateway HTTPRoute GRPCRoute TLSRoute TCPRoute UDPRoute ReferenceGrant BackendTLSPolicy";
        cluster.apply(&kinds.split(' ').map(definition).collect::<String>());
    }
    wait_until("the definitions", TIMEOUT, || {
        cluster.try_run("kubectl", &["wait", "--for=condition=Established", "crd", "--all"]).is_ok()
    });
}

pub(crate) fn condition(parent: &Json, kind: &str) -> String {
    let found =
        parent["conditions"].as_array().into_iter().flatten().find(|one| one["type"] == kind);
    found
        .map(|one| {
            format!("{} {}", one["status"].as_str().unwrap(), one["reason"].as_str().unwrap())
        })
        .unwrap_or_default()
}

#[test]
#[ignore = "needs etcd"]
fn every_kind_of_route_is_served() {
    with_cluster(|cluster| {
        install_definitions(cluster);
        cluster.install(
            "{ingress: {enabled: false}, gateway: {enabled: true}, namespaces: [default, edge]}",
        );
        let replica = cluster.replica(0).start();
        // The name of the Gateway's CA, which must never be read from the disk.
        std::fs::write(replica.dir().join("ca.crt"), evenkeel_testkit::TestCa::new("Other").pem())
            .unwrap();
        let _occupied = TcpListener::bind("0.0.0.0:9001").unwrap();
        let [a, b] = ["a", "b"].map(|name| cluster.backend("default", name));
        let authority = json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": "ca" }, "data": { "ca.crt": cluster.authority.pem() } });
        let tls = "tls: {backend: {clientCertificateRef: {name: sites}}, frontend: {default: {}, perPort: [{port: 444, tls: {validation: {caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]}}}]}}";
        cluster.apply(&format!(
            "---\n{authority}\n{}{}",
            tls_secret("sites", &cluster.authority.issue(&["a.test", "b.test"])),
            object(
                "Gateway",
                "public",
                &format!("gatewayClassName: evenkeel, {tls}, listeners: [{LISTENERS}]")
            ),
        ));
        matches(cluster);
        filters(cluster, &a, &b);
        invalid_backends(cluster);
        secure_routes(cluster, &a);
        grpc(cluster);
        streams(cluster);
        status(cluster);
        cluster.kubectl("delete gateway/public");
        wait_until("the ports to close", TIMEOUT, || TcpStream::connect(local(9000)).is_err());
        cluster.wait_for("httproute/matches", |route| {
            route["status"]["parents"].as_array().unwrap().len() == 1
        });
        assert_permitted(&replica);
        assert!(!replica.stderr().contains("is invalid"), "{}", replica.stderr());
    });
}

fn matches(cluster: &Cluster) {
    let rules = "rules: [
        {matches: [{path: {value: /p}}], backendRefs: [{name: a, port: 80}]},
        {matches: [{path: {type: Exact, value: /p}}, {path: {value: /p}, method: PUT}], backendRefs: [{name: b, port: 80}]},
        {matches: [{path: {value: /p}, headers: [{name: X-A, value: '1'}, {name: x-b, value: '~'}]}], backendRefs: [{name: a, port: 80}]},
        {matches: [{path: {value: /p}, queryParams: [{name: q, value: 'x+', type: RegularExpression}]}], backendRefs: [{name: b, port: 80}]},
        {matches: [{path: {type: RegularExpression, value: '/(broken'}}], backendRefs: [{name: b, port: 80}]}]";
    cluster.apply(&route("HTTPRoute", "matches", "http", rules));
    expect(
        80,
        &[
            ("x.test/p/1", "a"),
            ("x.test/p", "b"),
            ("x.test/pp", "404 no-route"),
            ("x.test/p/1?q=xx", "b"),
            ("x.test/p/1?q=xx | x-a: 1 | x-b: ~", "a"),
            ("PUT x.test/p/1 | x-a: 1 | x-b: ~ | content-length: 0", "b"),
            ("x.y.isolated.test/p", "404 no-route"),
        ],
    );
}

fn filters(cluster: &Cluster, a: &Origin, b: &Origin) {
    let rules = "hostnames: [f.test], rules: [
        {matches: [{path: {value: /old}}], filters: [{type: RequestRedirect, requestRedirect: {path: {type: ReplacePrefixMatch, replacePrefixMatch: /new}}}]},
        {matches: [{path: {value: /away}}], filters: [{type: RequestRedirect, requestRedirect: {scheme: https, hostname: g.test, port: 8443, statusCode: 308}}]},
        {matches: [{path: {value: /in/v1}}], backendRefs: [{name: a, port: 80}], filters: [
            {type: URLRewrite, urlRewrite: {hostname: inner, path: {type: ReplacePrefixMatch, replacePrefixMatch: /out}}},
            {type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: X-Set, value: '{host} $1'}], remove: [x-gone]}},
            {type: ResponseHeaderModifier, responseHeaderModifier: {add: [{name: x-added, value: added}]}},
            {type: RequestMirror, requestMirror: {backendRef: {name: b, port: 80}}},
            {type: CORS, cors: {allowOrigins: ['*'], allowMethods: [PUT], exposeHeaders: [x-added], allowCredentials: true}}]},
        {matches: [{path: {value: /slow}}], backendRefs: [{name: a, port: 80}], timeouts: {request: 1s500ms}},
        {matches: [{path: {value: /each}}], backendRefs: [
            {name: a, port: 80, filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: x-to, value: a}]}}]},
            {name: b, port: 80, filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {set: [{name: x-to, value: b}]}}]}]}]";
    cluster.apply(&route("HTTPRoute", "filters", "http", rules));
    expect(
        80,
        &[
            ("f.test/old", "302 http://f.test/new"),
            ("f.test/old/x?y", "302 http://f.test/new/x?y"),
            ("f.test/away/x", "308 https://g.test:8443/away/x"),
            ("f.test/each", "a"),
            ("f.test/each", "b"),
        ],
    );
    for (path, rewritten) in [("/in/v1", "/out"), ("/in/v1/x?y", "/out/x?y")] {
        assert_eq!(http(80, &format!("f.test{path} | x-gone: 1")).header("x-added"), Some("added"));
        let seen = a.journal().last().unwrap();
        assert_eq!(
            (seen.path.as_str(), ["host", "x-set", "x-gone"].map(|name| seen.header(name))),
            (rewritten, [Some("inner"), Some("{host} $1"), None])
        );
        wait_until("the copy", WAIT_TIMEOUT, || {
            b.journal().last().is_some_and(|copy| copy.path == rewritten)
        });
    }
    let preflight = http(
        80,
        "OPTIONS f.test/in/v1 | origin: https://x.test | access-control-request-method: PUT",
    );
    let allowed = ["allow-origin", "allow-credentials", "max-age"]
        .map(|name| preflight.header(&format!("access-control-{name}")).map(str::to_owned));
    assert_eq!(allowed.map(Option::unwrap), ["https://x.test", "true", "5"]);
    for response in (0..20).map(|_| http(80, "f.test/each")) {
        assert_eq!(response.header("x-to"), Some(response.origin()));
    }
    a.once(|origin| origin.delay_head = Duration::from_secs(8));
    assert_eq!(http(80, "f.test/slow").status, 504);
}

fn invalid_backends(cluster: &Cluster) {
    let _remote = cluster.backend("edge", "remote");
    let rules = "hostnames: [i.test], rules: [
        {matches: [{path: {value: /remote}}], backendRefs: [{name: remote, namespace: edge, port: 80}]},
        {matches: [{path: {value: /half}}], backendRefs: [{name: a, port: 80}, {name: missing, port: 80}, {name: b, port: 80, weight: 0}]},
        {matches: [{path: {value: /none}}]},
        {matches: [{path: {value: /guarded}}], backendRefs: [{name: a, port: 80}], filters: [{type: ExtensionRef, extensionRef: {group: x.test, kind: Login, name: x}}]}]";
    cluster.apply(&route("HTTPRoute", "invalid", "http", rules));
    let invalid = "500 backend-invalid";
    expect(
        80,
        &[("i.test/remote", invalid), ("i.test/none", invalid), ("i.test/guarded", invalid)],
    );
    let outcomes: Vec<_> = (0..400).map(|_| outcome(&http(80, "i.test/half"))).collect();
    let served = outcomes.iter().filter(|one| *one == "a").count();
    // Eight standard deviations.
    assert!(
        (120..=280).contains(&served) && outcomes.iter().all(|one| one == "a" || one == invalid),
        "{outcomes:?}"
    );
    let grant = format!(
        "from: [{{group: {GROUP}, kind: HTTPRoute, namespace: default}}], to: [{{group: '', kind: Service}}]"
    );
    cluster.apply(&object("ReferenceGrant", "routes, namespace: edge", &grant));
    expect(80, &[("i.test/remote", "remote")]);
    cluster.kubectl("-n edge delete referencegrant/routes");
    expect(80, &[("i.test/remote", invalid)]);
}

fn secure_routes(cluster: &Cluster, a: &Origin) {
    let issued = cluster.authority.issue(&["inner.test"]);
    let backend = TlsTerminator::with_client_auth(a.addr(), &issued, &cluster.authority);
    let address = cluster.pod_address();
    let _link = forward(address, backend.addr());
    let to = |name: &str| format!("rules: [{{backendRefs: [{{name: {name}, port: 80}}]}}]");
    let validation = "validation: {hostname: inner.test, caCertificateRefs: [{group: '', kind: ConfigMap, name: ca}]}";
    cluster.apply(
        &[
            service("default", "secure", address, "TCP"),
            object(
                "BackendTLSPolicy",
                "secure",
                &format!("targetRefs: [{{group: '', kind: Service, name: secure}}], {validation}"),
            ),
            route("HTTPRoute", "a", "a", &to("secure")),
            route("HTTPRoute", "b", "b", &to("b")),
            route("HTTPRoute", "mutual", "mutual", &to("b")),
            route(
                "TLSRoute",
                "terminate",
                "terminate",
                &format!("hostnames: [b.test], {}", to("b")),
            ),
            route(
                "TLSRoute",
                "passthrough",
                "passthrough",
                &format!("hostnames: [inner.test], {}", to("secure")),
            ),
        ]
        .concat(),
    );
    let anonymous = TlsClient::trusting(&cluster.authority);
    let known = TlsClient::trusting(&cluster.authority).with_certificate(&issued);
    let stranger = TlsClient::trusting(&cluster.authority)
        .with_certificate(&TestCa::new("other").issue(&["inner.test"]));
    for (client, port, name, host, expected) in [
        (&known, 8443, "inner.test", "x", Some("a")),
        (&known, 8443, "a.test", "x", None),
        (&anonymous, 8444, "b.test", "x", Some("b")),
        (&anonymous, 443, "a.test", "a.test", Some("a")),
        (&anonymous, 443, "b.test", "b.test", Some("b")),
        (&anonymous, 443, "a.test", "b.test", Some("421 misdirected")),
        (&known, 444, "a.test", "a.test", Some("b")),
        (&anonymous, 444, "a.test", "a.test", None),
        (&stranger, 444, "a.test", "a.test", None),
    ] {
        let what = format!("{expected:?} from {name}:{port}");
        wait_until(&what, TIMEOUT, || {
            https(client, port, name, &format!("{host}/"))
                .map(|response| outcome(&response))
                .as_deref()
                == expected
        });
    }
}

/// Makes a server on a loopback address reachable at that of a pod.
pub(crate) fn forward(pod: std::net::SocketAddr, server: &Addr) -> ScriptedServer {
    let server = server.to_string();
    ScriptedServer::start_on(&pod.into(), move |mut call| {
        let mut other = TcpStream::connect(&server).unwrap();
        let (mut from, mut to) = (other.try_clone().unwrap(), call.stream.try_clone().unwrap());
        std::thread::spawn(move || std::io::copy(&mut from, &mut to));
        let _ = std::io::copy(&mut call.stream, &mut other);
        let _ = other.shutdown(std::net::Shutdown::Both);
    })
}

/// The backend must get HTTP/2, and its trailers must reach the client.
#[allow(clippy::disallowed_types, reason = "the test uses no socket code of the product")]
fn grpc(cluster: &Cluster) {
    let address = cluster.pod_address();
    let rules = "hostnames: [grpc.test], rules: [{matches: [{method: {service: shop.Orders, method: List}}], backendRefs: [{name: orders, port: 80}]}]";
    cluster.apply(
        &(service("default", "orders", address, "TCP")
            + &route("GRPCRoute", "orders", "http", rules)),
    );
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let listener = runtime.block_on(tokio::net::TcpListener::bind(address)).unwrap();
    runtime.spawn(async move {
        let mut connection =
            h2::server::handshake(listener.accept().await.unwrap().0).await.unwrap();
        while let Some(Ok((_, mut respond))) = connection.accept().await {
            let head = http::Response::builder()
                .header("content-type", "application/grpc")
                .body(())
                .unwrap();
            let trailers = [("grpc-status".parse().unwrap(), 0.into())].into_iter().collect();
            respond.send_response(head, false).unwrap().send_trailers(trailers).unwrap();
        }
    });
    let call = async |method: &str| {
        let (mut client, connection) =
            h2::client::handshake(tokio::net::TcpStream::connect(local(80)).await.unwrap())
                .await
                .unwrap();
        tokio::spawn(connection);
        let request = http::Request::post(format!("http://grpc.test/shop.Orders/{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers");
        let (head, mut body) = client
            .send_request(request.body(()).unwrap(), true)
            .unwrap()
            .0
            .await
            .unwrap()
            .into_parts();
        while body.data().await.is_some() {}
        body.trailers().await.unwrap().unwrap_or(head.headers)["grpc-status"].clone()
    };
    wait_until("the call to succeed", TIMEOUT, || runtime.block_on(call("List")) == "0");
    assert_eq!(runtime.block_on(call("Delete")), "12");
}

fn streams(cluster: &Cluster) {
    let mut manifests = String::new();
    let mut servers = Vec::new();
    for name in ["one", "two"] {
        let address = cluster.pod_address();
        manifests += &(service("default", &format!("tcp-{name}"), address, "TCP")
            + &service("default", &format!("udp-{name}"), address, "UDP"));
        // The server speaks first, so routing must not wait for the client.
        servers.push(ScriptedServer::start_on(&address.into(), move |mut call| {
            drop(writeln!(call.stream, "{name}"));
        }));
        let socket = UdpSocket::bind(address).unwrap();
        socket.set_read_timeout(Some(TIMEOUT)).unwrap();
        std::thread::spawn(move || {
            while let Ok((_, client)) = socket.recv_from(&mut [0; 8]) {
                socket.send_to(name.as_bytes(), client).unwrap();
            }
        });
    }
    for (kind, name) in [("TCPRoute", "tcp"), ("UDPRoute", "udp")] {
        let backends =
            format!("{{name: {name}-one, port: 80, weight: 2}}, {{name: {name}-two, port: 80}}");
        manifests += &route(kind, name, name, &format!("rules: [{{backendRefs: [{backends}]}}]"));
    }
    cluster.apply(&manifests);
    for name in ["one", "two"] {
        wait_until("the greeting", TIMEOUT, || {
            let client = TcpStream::connect(local(9000)).unwrap();
            client.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
            BufReader::new(client)
                .lines()
                .next()
                .is_some_and(|line| line.is_ok_and(|line| line == name))
        });
        wait_until("the reply", TIMEOUT, || {
            let client = UdpSocket::bind(local(0)).unwrap();
            client.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
            client.send_to(b"?", local(9000)).unwrap();
            let mut reply = [0; 3];
            client.recv(&mut reply).is_ok() && reply == name.as_bytes()
        });
    }
}

fn status(cluster: &Cluster) {
    cluster.wait_for("gatewayclass/evenkeel", |class| {
        condition(&class["status"], "Accepted") == "True Accepted"
    });
    let gateway = cluster.wait_for("gateway/public", |gateway| {
        gateway["status"]["listeners"][8]["attachedRoutes"] == 1
    });
    assert_eq!(gateway["status"]["addresses"], json!([{ "type": "IPAddress", "value": ADDRESS }]));
    assert_eq!(condition(&gateway["status"], "Programmed"), "True Programmed");
    assert_eq!(condition(&gateway["status"]["listeners"][9], "Accepted"), "False PortUnavailable");
    cluster.wait_for("backendtlspolicy/secure", |policy| {
        condition(&policy["status"]["ancestors"][0], "Accepted") == "True Accepted"
    });
    cluster.wait_for("httproute/invalid", |route| {
        condition(&route["status"]["parents"][0], "ResolvedRefs") == "False RefNotPermitted"
    });

    let accepted = json!({ "type": "Accepted", "status": "True", "reason": "Accepted", "message": "", "lastTransitionTime": "2020-01-01T00:00:00Z" });
    let foreign = json!({ "controllerName": "other.test/controller", "parentRef": { "name": "other" }, "conditions": [accepted] });
    cluster.patch_status("httproute/matches", &json!({ "parents": [foreign] }));
    let route = cluster.wait_for("httproute/matches", |route| {
        condition(&route["status"]["parents"][1], "PartiallyInvalid") == "True UnsupportedValue"
    });
    assert_eq!(route["status"]["parents"][0]["controllerName"], "other.test/controller");
}
