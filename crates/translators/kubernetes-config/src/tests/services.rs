//! The Service of each Gateway, and the classes that nobody serves.

use evenkeel_config::{EmptySource, load};
use serde_json::{Value as Json, json};

use super::{Cluster, problems};
use crate::ServiceChange;

const SETTINGS: &str = "[kubernetes]\ngateway_class = 'ours'\ngateway_services = {}\n";
const HTTP: &str = "{name: l, port: 80, protocol: HTTP}";

fn cluster() -> Cluster {
    let config =
        load(&format!("{SETTINGS}address_from = 'edge/ek'"), "test", &EmptySource).unwrap();
    let mut cluster = Cluster { config, ..Cluster::new() };
    cluster.add("Service edge/ek", "spec: {selector: {app: ek}}");
    cluster
}

fn changes(cluster: &Cluster) -> Vec<ServiceChange> {
    cluster.evaluate("").0.service_changes().to_vec()
}

/// Applies all changes, and checks that no further one follows.
fn apply(cluster: &mut Cluster) -> Vec<Json> {
    let manifests: Vec<_> =
        changes(cluster).into_iter().map(|change| change.manifest.unwrap()).collect();
    for manifest in &manifests {
        cluster.all.retain(|old| old["metadata"]["name"] != manifest["metadata"]["name"]);
        cluster.all.push(manifest.clone());
    }
    assert_eq!(changes(cluster), []);
    manifests
}

fn listeners(cluster: &Cluster) -> Vec<(String, u16)> {
    let merged = cluster.evaluate("").1;
    assert_eq!(merged.rejected, []);
    let mut all: Vec<_> = merged
        .config
        .listeners
        .iter()
        .map(|one| (one.name.to_string(), one.bind[0].port().unwrap()))
        .collect();
    all.sort();
    all
}

#[test]
fn the_services_need_one_to_copy_the_selector_from() {
    let error = load(SETTINGS, "test", &EmptySource).unwrap_err().to_string();
    assert!(error.contains("`gateway_services` needs `address_from`"), "{error}");
    let mut cluster = cluster();
    cluster.all.pop();
    let status = cluster.gateway("a/g", HTTP).status("Gateway a/g");
    assert_eq!((problems(&status).as_str(), changes(&cluster)), ("Programmed:Pending", vec![]));
}

#[test]
fn gateways_may_use_one_port_in_different_ways() {
    let mut cluster = cluster();
    cluster.gateway("a/g", &format!("{HTTP}, {{name: u, port: 80, protocol: UDP}}"));
    cluster.gateway("b/g", "{name: l, port: 80, protocol: TCP}");
    cluster.add(
        "ListenerSet b/set",
        "spec: {parentRef: {name: g}, listeners: [{name: m, port: 81, protocol: TCP}]}",
    );
    let before = listeners(&cluster);
    let manifests = apply(&mut cluster);
    assert_eq!(listeners(&cluster), before);
    let ports = manifests.iter().flat_map(|one| one["spec"]["ports"].as_array().unwrap());
    let expected = ["a_g_80", "a_g_80-udp", "b_g_80", "b_g_81"].into_iter().zip(ports);
    let expected: Vec<_> = expected
        .map(|(name, port)| (name.to_owned(), port["targetPort"].as_u64().unwrap() as u16))
        .collect();
    assert_eq!(before, expected);
    assert_eq!(manifests[0]["metadata"]["name"], "ek-g-fcfdd2992b07a901");
    assert_eq!(problems(&cluster.status("Gateway b/g")), "Programmed:AddressNotAssigned");
}

#[test]
fn the_older_service_keeps_a_port_that_two_have() {
    let mut cluster = cluster();
    cluster.gateway("a/g", HTTP).gateway("b/g", HTTP);
    apply(&mut cluster);
    for (service, day) in cluster.all.iter_mut().rev().zip([1, 2]) {
        service["spec"]["ports"][0]["targetPort"] = 20_000.into();
        service["metadata"]["creationTimestamp"] = format!("2026-01-0{day}T00:00:00Z").into();
    }
    apply(&mut cluster);
    let [(_, a), (_, b)] = listeners(&cluster)[..] else { panic!("not two listeners") };
    assert!(a != 20_000 && b == 20_000, "{a}, {b}");
}

#[test]
fn a_service_is_deleted_only_when_its_gateway_is_gone_or_has_another_class() {
    let ours = |rest: &str| format!("spec: {{gatewayClassName: ours, {rest}}}");
    for (members, is_deleted) in [
        (None, true),
        (Some("spec: {gatewayClassName: other}".to_owned()), true),
        (Some(ours("listeners: []")), false),
        (Some(ours("listeners: unreadable")), false),
        (
            Some(ours(&format!("listeners: [{HTTP}], infrastructure: {{parametersRef: {{}}}}"))),
            false,
        ),
    ] {
        let mut cluster = cluster();
        let mut copy = apply(cluster.gateway("a/g", HTTP)).remove(0);
        copy["metadata"]["namespace"] = "a".into();
        cluster.all.push(copy);
        cluster.all.retain(|object| object["kind"] != "Gateway");
        if let Some(members) = &members {
            cluster.add("Gateway a/g", members);
        }
        let found = changes(&cluster).into_iter().map(|one| (one.service.namespace, one.manifest));
        assert_eq!(
            Vec::from_iter(found),
            Vec::from_iter(is_deleted.then(|| ("edge".to_owned(), None))),
            "{members:?}"
        );
    }
    let mut cluster = cluster();
    apply(cluster.gateway("a/g", HTTP));
    cluster.all.retain(|object| object["kind"] != "GatewayClass");
    assert_eq!(changes(&cluster), []);
}

#[test]
fn a_requested_address_and_a_long_name_give_a_valid_service() {
    let mut cluster = cluster();
    let spec = format!(
        "spec: {{gatewayClassName: ours, listeners: [{HTTP}], addresses: [{{value: 192.0.2.9}}]}}"
    );
    let id = format!("Gateway a/{}", "long.".repeat(40) + "name");
    let service = apply(cluster.add(&id, &spec)).remove(0);
    let name = service["metadata"]["name"].as_str().unwrap();
    assert!(name.len() == 63 && !name.contains('.'), "{name}");
    assert_eq!(
        service["metadata"]["labels"],
        json!({ "app.kubernetes.io/managed-by": "evenkeel" })
    );
    assert_eq!(
        (&service["spec"]["loadBalancerIP"], &service["spec"]["externalIPs"]),
        (&json!("192.0.2.9"), &Json::Null)
    );
    assert_eq!(problems(&cluster.status(&id)), "Programmed:AddressNotUsable");
    cluster.all.last_mut().unwrap()["status"] =
        json!({ "loadBalancer": { "ingress": [{ "ip": "192.0.2.9" }] } });
    assert_eq!(problems(&cluster.status(&id)), "");
}

#[test]
fn a_class_that_no_installation_serves_is_pending() {
    let ours = "spec: {controllerName: evenkeel/gateway-controller}";
    let status = Cluster::new().add("GatewayClass /other", ours).status("GatewayClass other");
    assert_eq!(
        (problems(&status).as_str(), &status["conditions"][0]["status"]),
        ("Accepted:Pending", &json!("Unknown"))
    );
    let accepted = json!({ "conditions": [{ "type": "Accepted", "status": "True" }] });
    let members = format!("{ours}, status: {accepted}");
    assert_eq!(
        Cluster::new().add("GatewayClass /other", &members).status("GatewayClass other"),
        accepted
    );
    let foreign = "spec: {controllerName: a.test/b}";
    assert!(
        Cluster::new().add("GatewayClass /other", foreign).status("GatewayClass other").is_null()
    );
}

#[test]
fn a_service_is_exposed_like_that_of_the_installation() {
    let mut cluster = cluster();
    let exposure = json!({ "ipFamilyPolicy": "RequireDualStack", "loadBalancerClass": "a.test/lb", "loadBalancerSourceRanges": ["10.0.0.0/8"] });
    cluster.all.last_mut().unwrap()["spec"] = exposure.clone();
    let annotated = "addresses: [{value: 192.0.2.9}], infrastructure: {annotations: {metallb.io/loadBalancerIPs: '192.0.2.9, ::9'}}";
    cluster.add(
        "Gateway a/g",
        &format!("spec: {{gatewayClassName: ours, listeners: [{HTTP}], {annotated}}}"),
    );
    let spec = apply(&mut cluster).remove(0)["spec"].take();
    for (key, value) in exposure.as_object().unwrap() {
        assert_eq!(spec[key], *value, "{key}");
    }
    assert_eq!(spec.get("loadBalancerIP"), None, "the annotation requests it");
}

/// The Gateway `a/g`, and as the last object the Service that each release has written for it.
const RELEASED: [&str; 7] = [
    include_str!("../../../../../tests/compat/stored-data/v0.3.0/kubernetes/gateway-service.json"),
    include_str!("../../../../../tests/compat/stored-data/v0.4.0/kubernetes/gateway-service.json"),
    include_str!("../../../../../tests/compat/stored-data/v0.5.0/kubernetes/gateway-service.json"),
    include_str!("../../../../../tests/compat/stored-data/v0.6.0/kubernetes/gateway-service.json"),
    include_str!("../../../../../tests/compat/stored-data/v0.7.0/kubernetes/gateway-service.json"),
    include_str!("../../../../../tests/compat/stored-data/v0.8.0/kubernetes/gateway-service.json"),
    include_str!("../../../../../tests/compat/stored-data/v0.9.0/kubernetes/gateway-service.json"),
];

fn released_cluster(objects: &str) -> Cluster {
    Cluster { all: serde_json::from_str(objects).unwrap(), ..cluster() }
}

#[test]
fn a_released_service_is_used_without_a_write() {
    for objects in RELEASED {
        assert_used_without_a_write(released_cluster(objects));
    }
}

fn assert_used_without_a_write(mut cluster: Cluster) {
    let ports = &cluster.all.last().unwrap()["spec"]["ports"];
    let bound: Json = listeners(&cluster).into_iter().map(|(_, port)| port).collect();
    assert_eq!(bound, json!([ports[0]["targetPort"], ports[1]["targetPort"]]));
    assert_eq!(changes(&cluster), []);

    cluster.all.retain(|object| object["kind"] != "Gateway");
    assert_eq!(changes(&cluster)[0].manifest, None);

    // A Gateway cannot choose the version.
    let annotated = "infrastructure: {annotations: {gateway.evenkeel/format: '2'}}";
    let spec = format!("spec: {{gatewayClassName: ours, listeners: [{HTTP}], {annotated}}}");
    let written = apply(cluster.add("Gateway a/g", &spec)).remove(0);
    assert_eq!(written["metadata"]["annotations"]["gateway.evenkeel/format"], "1");
}

#[test]
fn a_service_of_an_unknown_format_is_left_alone() {
    let mut cluster = released_cluster(RELEASED[0]);
    let before = listeners(&cluster);
    let annotations = &mut cluster.all.last_mut().unwrap()["metadata"]["annotations"];
    annotations["gateway.evenkeel/format"] = "2".into();
    annotations["gateway.evenkeel/hash"] = "other".into();

    assert_eq!(changes(&cluster), []);
    assert_eq!(listeners(&cluster), before);
    cluster.all[0]["metadata"]["namespace"] = "".into();
    assert!(cluster.status("Gateway a/g").to_string().contains("gateway.evenkeel/format is not 1"));

    cluster.all.retain(|object| object["kind"] != "Gateway");
    assert_eq!(changes(&cluster), []);

    // Its ports stay reserved even if its Gateway is not known.
    cluster.all.last_mut().unwrap()["metadata"]["annotations"]["gateway.evenkeel/name"].take();
    assert_ne!(listeners(cluster.gateway("a/g", HTTP))[0], before[1]);
}

#[test]
fn listed_addresses_replace_only_the_cluster_ip() {
    for (keys, external, expected) in [
        ("", "", "10.0.0.1"),
        ("addresses = 'lb.test'", "", "lb.test"),
        ("addresses = 'lb.test'", "192.0.2.1", "192.0.2.1 lb.test"),
        ("addresses = '192.0.2.1'", "192.0.2.1", "192.0.2.1"),
    ] {
        let mut cluster = Cluster::with_ingresses(&format!("address_from = 'edge/ek'\n{keys}"));
        let spec =
            format!("spec: {{type: NodePort, clusterIP: 10.0.0.1, externalIPs: [{external}]}}");
        cluster.add("Service edge/ek", &spec);

        let settings = cluster.config.kubernetes.as_ref().unwrap();
        assert_eq!(cluster.objects().own_addresses(settings).join(" "), expected);
    }
}
