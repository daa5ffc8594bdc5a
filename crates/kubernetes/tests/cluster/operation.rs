//! Installation, rolling updates, and failures of the API server and of replicas.

use std::collections::HashMap;
use std::time::Instant;

use evenkeel_testkit::{
    AdminClient, Evenkeel, Load, LoadPlan, NewProcess, Origin, RequestOutcome, reconcile, signal,
    wait_until,
};
use serde_json::{Value as Json, json};

use crate::control_plane::{ADDRESS, Cluster, TIMEOUT, with_cluster};
use crate::ingress::{self, ingress};
use crate::requests::{expect, http, local, outcome};

const VALUES: &str = r#"
config:
  extra: |
    [pool.discovered]
    discover.kubernetes = "default/web:main"
"#;

const WEB: &str = "
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{name: main, port: 80, targetPort: 8080}]}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {nodeName: node, containers: [{name: web, image: 'web:1'}]}
";

#[test]
#[ignore = "needs etcd"]
fn ingresses_are_served_through_updates_and_failures() {
    with_cluster(|cluster| {
        cluster.apply("{apiVersion: v1, kind: Node, metadata: {name: node, labels: {topology.kubernetes.io/zone: a}}}");
        cluster.install(VALUES);
        let first = cluster.replica(0).start();
        ingress::steps(cluster, &first);
        crate::ingress_nginx::steps(cluster);
        crate::owners::steps(cluster, &first);
        let _pods = rolling_update(cluster, &first);
        let second = cluster.replica(1).start();
        // Ready means that its routes are loaded.
        assert!(outcome(&http(81, "web.test/")).starts_with("web-"));
        api_server_outage(cluster, &first, &second);
        change_of_leader(cluster, &first);
        crate::keys::reload_each(cluster, &second);
        upgrade(&second);
    });
}

fn load(port: u16) -> Load {
    Load::start(
        local(port),
        LoadPlan {
            host: "web.test".to_owned(),
            methods: vec!["GET", "POST"],
            connections: 4,
            rate: 200,
            ..LoadPlan::default()
        },
    )
}

#[track_caller]
fn assert_all_served(load: Load) {
    let is_served =
        |outcome: &RequestOutcome| matches!(outcome, RequestOutcome::Responded { status: 200, .. });
    assert_eq!(load.stop().count(|outcome| !is_served(outcome)), 0);
}

/// Starts and stops pods as a kubelet would.
#[derive(Default)]
struct Kubelet {
    pods: HashMap<String, Origin>,
    stopped: Vec<Origin>,
}

impl Kubelet {
    fn settle(&mut self, cluster: &Cluster, admin: &AdminClient, image: &str) {
        let deadline = Instant::now() + TIMEOUT;
        while !self.step(cluster, admin, image) {
            assert!(Instant::now() < deadline, "{}", cluster.kubectl("get pods"));
        }
    }

    /// Returns whether there are only three running pods of this image.
    fn step(&mut self, cluster: &Cluster, admin: &AdminClient, image: &str) -> bool {
        let list = cluster.get("pods");
        let pods = list["items"].as_array().unwrap();
        let mut is_settled = pods.len() == 3;
        for pod in pods {
            let name = pod["metadata"]["name"].as_str().unwrap();
            let is_terminating = !pod["metadata"]["deletionTimestamp"].is_null();
            is_settled &= self.pods.contains_key(name)
                && !is_terminating
                && pod["spec"]["containers"][0]["image"] == image;
            if is_terminating {
                // Like a preStop hook, it waits until the pod is no longer preferred.
                let targets = admin.targets("default_web_80");
                if targets.iter().all(|target| {
                    target.name.as_deref() != Some(name)
                        || target.priority > 0 && target.in_flight == 0
                }) {
                    if let Some(mut origin) = self.pods.remove(name) {
                        origin.stop_listening();
                        origin.set(|behaviour| behaviour.status = 500);
                        self.stopped.push(origin);
                    }
                    cluster.kubectl(&format!("delete pod/{name} --force --grace-period=0"));
                }
            } else if !self.pods.contains_key(name) {
                let address = cluster.pod_address();
                self.pods.insert(name.to_owned(), Origin::start_on(name, address, 128));
                let ready = json!([{ "type": "Ready", "status": "True" }]);
                let status = json!({ "phase": "Running", "podIP": address.ip(), "podIPs": [{ "ip": address.ip() }], "conditions": ready });
                cluster.patch_status(&format!("pod/{name}"), &status);
            }
        }
        is_settled
    }
}

fn rolling_update(cluster: &Cluster, replica: &Evenkeel) -> Kubelet {
    let _manager = cluster.start_controller_manager();
    cluster.apply(&format!("{WEB}{}", ingress("default/web", "web.test", "Prefix / web", "")));
    let mut kubelet = Kubelet::default();
    let has_pods = |kubelet: &Kubelet| {
        ["default_web_80", "discovered"].iter().all(|pool| {
            let targets = replica.admin.targets(pool);
            targets.len() == 3
                && targets.iter().all(|target| {
                    target.name.as_ref().is_some_and(|name| kubelet.pods.contains_key(name))
                })
        })
    };
    kubelet.settle(cluster, &replica.admin, "web:1");
    wait_until("the pool", TIMEOUT, || http(80, "web.test/").status == 200 && has_pods(&kubelet));
    let load = load(80);
    cluster.kubectl("set image deployment/web web=web:2");
    kubelet.settle(cluster, &replica.admin, "web:2");
    wait_until("the new targets", TIMEOUT, || has_pods(&kubelet));
    load.wait_responses(50);
    let origins = kubelet.pods.values().chain(&kubelet.stopped);
    let ours = load.stop();
    reconcile(&ours, &origins.map(Origin::journal).collect::<Vec<_>>())
        .assert_all_succeeded("a rolling update");
    assert_eq!(kubelet.stopped.len(), 3);
    // The namespace would not admit pods that are not restricted.
    cluster.wait_for("-n edge pods", |pods| pods["items"].as_array().unwrap().len() == 2);
    kubelet
}

fn api_server_outage(cluster: &mut Cluster, first: &Evenkeel, second: &Evenkeel) {
    let load = load(80);
    second.signal(signal::SIGSTOP);
    cluster.kubectl("delete ingress/moved");
    cluster.kill_api_server();
    assert!(first.wait_stderr("cannot watch ingresses", TIMEOUT).is_some());
    assert_eq!(first.admin.request("GET", "/ready", "").status, 200);
    cluster.start_api_server();
    cluster.kubectl("delete ingress/forced");
    cluster.apply(&ingress(
        "default/later",
        "later.test",
        "Prefix / web",
        "permanent-redirect: 'https://new.test/'",
    ));
    second.signal(signal::SIGCONT);
    for port in [80, 81] {
        expect(
            port,
            &[
                ("moved.test/", "404 no-route"),
                ("forced.test/", "404 no-route"),
                ("later.test/", "301 https://new.test/"),
            ],
        );
    }
    // The new server does not know the versions from before its start.
    assert!(second.wait_stderr("the watch has expired", TIMEOUT).is_some());
    load.wait_responses(50);
    assert_all_served(load);
}

fn change_of_leader(cluster: &Cluster, first: &Evenkeel) {
    let holder =
        |lease: &Json| lease["spec"]["holderIdentity"].as_str().unwrap_or_default().to_owned();
    let addresses = |ingress: &Json| ingress["status"]["loadBalancer"]["ingress"].clone();
    cluster.wait_for("ingress/later", |ingress| addresses(ingress) == json!([{ "ip": ADDRESS }]));
    cluster.patch_status("ingress/later", &json!({ "loadBalancer": { "ingress": [{ "hostname": "foreign.test" }, { "ip": ADDRESS }] } }));
    let unchanged = cluster.wait_for("ingress/web", |ingress| !addresses(ingress).is_null())["metadata"]["resourceVersion"].clone();
    first.signal(signal::SIGTERM);
    assert!(first.wait_exit(TIMEOUT).success());
    cluster.wait_for("-n edge lease/evenkeel", |lease| holder(lease).starts_with("replica-1"));
    cluster.apply(&ingress("default/newest", "newest.test", "Prefix / web", ""));
    cluster.wait_for("ingress/newest", |ingress| !addresses(ingress).is_null());
    assert_eq!(cluster.get("ingress/web")["metadata"]["resourceVersion"], unchanged);

    cluster.patch_status(
        "-n edge service/evenkeel",
        &json!({ "loadBalancer": { "ingress": [{ "ip": "192.0.2.11" }] } }),
    );
    cluster.wait_for("ingress/later", |ingress| {
        addresses(ingress) == json!([{ "hostname": "foreign.test" }, { "ip": "192.0.2.11" }])
    });
}

/// The new process must have its routes before it accepts.
fn upgrade(replica: &Evenkeel) {
    let load = Load::start(
        local(81),
        LoadPlan {
            host: "web.test".to_owned(),
            keep_alive: false,
            rate: 200,
            ..LoadPlan::default()
        },
    );
    replica.signal(signal::SIGUSR2);
    let _new = NewProcess::wait(&replica.admin, replica.pid());
    load.wait_responses(100);
    assert_all_served(load);
}
