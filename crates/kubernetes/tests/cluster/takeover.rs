//! The manual's recipe for taking over from ingress-nginx, whose writes the test makes.

use serde_json::{Value as Json, json};

use crate::control_plane::{ADDRESS, Cluster, assert_permitted, with_cluster};
use crate::ingress::ingress;
use crate::requests::expect;

const CLASS: &str = "{apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: nginx}, spec: {controller: k8s.io/ingress-nginx}}";
const OLD_ADDRESS: &str = "192.0.2.1";

fn status(addresses: &[&str]) -> Json {
    let entries: Json = addresses.iter().map(|address| json!({ "ip": address })).collect();
    json!({ "loadBalancer": { "ingress": entries } })
}

fn add_ingress(cluster: &Cluster, name: &str, service: &str) {
    let paths = format!("Prefix / {service}");
    let manifest = ingress(&format!("default/{name}"), &format!("{name}.test"), &paths, "");
    cluster.apply(&manifest.replace("evenkeel", "nginx"));
}

fn wait_event(cluster: &Cluster, selector: &str) {
    let events = format!("events --field-selector={selector}");
    cluster.wait_for(&events, |list| list["items"][0].is_object());
}

#[test]
#[ignore = "needs etcd"]
fn the_status_changes_when_the_operator_says_so() {
    with_cluster(|cluster| {
        let wait_status = |addresses: &[&str]| {
            cluster.wait_for("ingress/shop", |ingress| ingress["status"] == status(addresses));
        };
        let _app = cluster.backend("default", "app");
        cluster.apply(CLASS);
        add_ingress(cluster, "shop", "app");
        cluster.patch_status("ingress/shop", &status(&[OLD_ADDRESS]));

        cluster.install("ingress: {className: nginx, createClass: false, status: keep}");
        let replica = cluster.replica(0).start();
        expect(80, &[("shop.test/", "app")]);

        // The second Event shows that a whole batch of writes has ended.
        for name in ["first", "second"] {
            add_ingress(cluster, name, "missing");
            wait_event(cluster, &format!("involvedObject.name={name}"));
        }
        assert_eq!(cluster.get("ingress/shop")["status"], status(&[OLD_ADDRESS]));

        cluster.upgrade("ingress.status=add");
        replica.reload(cluster.config(0));
        wait_status(&[OLD_ADDRESS, ADDRESS]);
        wait_event(cluster, "involvedObject.name=shop,reason=ForeignAddress");

        cluster.upgrade("ingress.status=replace");
        replica.reload(cluster.config(0));
        wait_status(&[ADDRESS]);

        // The last pod of ingress-nginx may clear the status as it ends.
        cluster.kubectl("delete ingressclass/nginx");
        cluster.patch_status("ingress/shop", &status(&[]));
        wait_status(&[ADDRESS]);
        expect(80, &[("shop.test/", "app")]);

        cluster.upgrade("ingress.createClass=true");
        assert_permitted(&replica);
    });
}
