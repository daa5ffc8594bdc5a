//! A Service for each Gateway. There is no kube-proxy, so requests go to its target ports.

use std::net::TcpStream;

use evenkeel_testkit::wait_until;
use serde_json::Value as Json;

use crate::control_plane::{Cluster, TIMEOUT, assert_permitted, with_cluster};
use crate::gateway::{condition, install_definitions, object};
use crate::requests::{expect, local};

const HTTP: &str = "{name: http, port: 80, protocol: HTTP}";

fn gateway(name: &str, listeners: &str, rest: &str) -> String {
    object(
        "Gateway",
        name,
        &format!("gatewayClassName: evenkeel, listeners: [{listeners}], {rest}"),
    )
}

fn route(name: &str, parents: &str, path: &str, backend: &str) -> String {
    let rule = format!(
        "{{matches: [{{path: {{value: {path}}}}}], backendRefs: [{{name: {backend}, port: 80}}]}}"
    );
    object("HTTPRoute", name, &format!("parentRefs: [{parents}], rules: [{rule}]"))
}

fn selection(gateway: &str) -> String {
    format!("-n edge services -l gateway.networking.k8s.io/gateway-name={gateway}")
}

/// Waits until the Service of a Gateway exists and meets a condition.
#[track_caller]
pub(crate) fn service_of(cluster: &Cluster, gateway: &str, holds: impl Fn(&Json) -> bool) -> Json {
    let exists = |list: &Json| list["items"][0].is_object() && holds(&list["items"][0]);
    cluster.wait_for(&selection(gateway), exists)["items"][0].take()
}

fn http_port(service: &Json) -> &Json {
    let ports = service["spec"]["ports"].as_array().unwrap();
    ports.iter().find(|port| port["port"] == 80).unwrap()
}

fn target_port(service: &Json) -> u16 {
    http_port(service)["targetPort"].as_u64().unwrap().try_into().unwrap()
}

fn node_ports(service: &Json) -> [u64; 2] {
    [&http_port(service)["nodePort"], &service["spec"]["healthCheckNodePort"]]
        .map(|port| port.as_u64().unwrap())
}

#[track_caller]
fn wait_programmed(cluster: &Cluster, name: &str, expected: &str) -> Json {
    let holds = |gateway: &Json| condition(&gateway["status"], "Programmed") == expected;
    cluster.wait_for(&format!("gateway/{name}"), holds)
}

#[test]
#[ignore = "needs etcd"]
fn each_gateway_has_its_own_address_and_routes() {
    with_cluster(|cluster| {
        install_definitions(cluster);
        cluster.install("{gateway: {enabled: true, separateAddresses: true}, namespaces: [default], service: {loadBalancerClass: a.test/lb, loadBalancerSourceRanges: [10.0.0.0/8], annotations: {a.test/scheme: internal}}}");
        let replica = cluster.replica(0).start();
        let backends = ["a", "b", "c"].map(|name| cluster.backend("default", name));
        let tagged = "infrastructure: {labels: {team: one}, annotations: {a.test/scheme: public}}";
        cluster.apply(
            &[
                gateway("one", HTTP, tagged),
                gateway("two", HTTP, ""),
                route("shared", "{name: one}, {name: two}", "/shared", "a"),
                route("one", "{name: one}", "/", "b"),
                route("two", "{name: two}", "/", "c"),
            ]
            .concat(),
        );
        let mut ports = Vec::new();
        for (name, address, backend) in [("one", "192.0.2.21", "b"), ("two", "192.0.2.22", "c")] {
            let service = service_of(cluster, name, |_| true);
            ports.push(target_port(&service));
            expect(target_port(&service), &[("x.test/shared", "a"), ("x.test/", backend)]);
            assert_eq!(
                service["spec"]["selector"],
                cluster.get("-n edge service/evenkeel")["spec"]["selector"]
            );
            assert_eq!(service["metadata"]["annotations"]["a.test/scheme"], "internal");
            assert_eq!(service["spec"]["loadBalancerClass"], "a.test/lb");
            assert_eq!(service["spec"]["loadBalancerSourceRanges"][0], "10.0.0.0/8");
            wait_programmed(cluster, name, "False AddressNotAssigned");
            cluster.assign_address(service["metadata"]["name"].as_str().unwrap(), address);
            let gateway = wait_programmed(cluster, name, "True Programmed");
            assert_eq!(gateway["status"]["addresses"][0]["value"], address);
        }
        expect(80, &[("x.test/", "404 no-route")]);

        // A change keeps the Service, with its address and its ports.
        cluster.kubectl(&format!("annotate {} a.test/foreign=kept", selection("one")));
        let before =
            service_of(cluster, "one", |service| service["metadata"]["labels"]["team"] == "one");
        cluster.apply(&gateway(
            "one",
            &format!("{HTTP}, {{name: dns, port: 53, protocol: UDP}}"),
            "",
        ));
        let after = service_of(cluster, "one", |service| service["spec"]["ports"][1].is_object());
        assert_eq!((&after["status"], target_port(&after)), (&before["status"], ports[0]));
        assert!(after["metadata"]["labels"]["team"].is_null());
        assert_eq!(after["metadata"]["annotations"]["a.test/foreign"], "kept");
        assert_eq!(node_ports(&after), node_ports(&before));

        // So does a restart, which has nothing to write.
        assert_permitted(&replica);
        drop(replica);
        let replica = cluster.replica(0).start();
        expect(ports[0], &[("x.test/", "b")]);
        cluster.kubectl("delete gateway/two");
        cluster.wait_for(&selection("two"), |list| list["items"][0].is_null());
        wait_until("the port to close", TIMEOUT, || TcpStream::connect(local(ports[1])).is_err());
        let version = &service_of(cluster, "one", |_| true)["metadata"]["resourceVersion"];
        assert_eq!(*version, after["metadata"]["resourceVersion"]);

        cluster.kubectl(&format!("delete {}", selection("one")));
        assert_eq!(target_port(&service_of(cluster, "one", |_| true)), ports[0]);
        crate::keys::reload_gateway_services(cluster, &replica);
        assert_permitted(&replica);
        a_service_that_cannot_be_written_is_reported(cluster);
        crate::keys::reload_proxy_protocol(cluster, &replica, ports[0], &backends[1]);
        crate::chart::fits_a_cloud_and_bare_metal(cluster);
    });
}

fn a_service_that_cannot_be_written_is_reported(cluster: &Cluster) {
    // Only the validation of Services compares these two.
    let conflicting = "infrastructure: {annotations: {service.kubernetes.io/topology-mode: Auto, service.kubernetes.io/topology-aware-hints: Disabled}}";
    cluster.apply(&(gateway("bad", HTTP, conflicting) + &gateway("good", HTTP, "")));
    wait_programmed(cluster, "bad", "False Pending");
    let events = "events --field-selector=involvedObject.name=bad,reason=ServiceFailed";
    cluster.wait_for(events, |list| list["items"].to_string().contains("topology"));
    wait_programmed(cluster, "good", "True Programmed");
}
