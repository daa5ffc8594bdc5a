//! What the chart renders, and whether the API server admits it.

use evenkeel_testkit::{TempDir, command, need, wait_until};
use serde_json::{Value as Json, json};

use crate::control_plane::{Cluster, TIMEOUT};
use crate::{BINARY, CHART};

const CLOUD: &str = "
podLabels: {team: edge, app.kubernetes.io/name: other}
gateway: {enabled: true, separateAddresses: true}
ingress: {enabled: false}
service:
  labels: {team: edge}
  loadBalancerClass: a.test/lb
  loadBalancerSourceRanges: [10.0.0.0/8]
  loadBalancerIP: 192.0.2.7
  allocateLoadBalancerNodePorts: false
  healthCheckNodePort: 30001
  ipFamilyPolicy: PreferDualStack
  ipFamilies: [IPv4]";
/// The API server allocates no port at the start of the range, while it has others.
const NODE_PORTS: &str = "service: {type: NodePort, nodePorts: {http: 30080, https: '30043'}, targetPorts: {https: http}, externalIPs: [192.0.2.7]}";
const HOST_NETWORK: &str =
    "{hostNetwork: true, daemonSet: true, addresses: [192.0.2.7], service: {type: ClusterIP}}";
const HOST_PORTS: &str = "{hostPorts: true, service: {type: ClusterIP, extraPorts: [{name: dns, port: 53, protocol: UDP}]}}";

const EXTRAS: &str = "
autoscaling: {enabled: true, maxReplicas: 5}
podSecurityContext: {runAsUser: unset, fsGroup: 7}
securityContext: {readOnlyRootFilesystem: false}
extraVolumes: [{name: pages, configMap: {name: pages}}]
extraVolumeMounts: [{name: pages, mountPath: /pages}]
extraEnv: [{name: EVENKEEL_LOG, value: debug}]
extraEnvFrom: [{secretRef: {name: more}}]";

pub(crate) fn render(values: &str) -> Result<Vec<Json>, String> {
    let dir = TempDir::new();
    let output = command("helm")
        .args(["template", "evenkeel", CHART, "-n", "edge", "--kube-version=1.34.0", "-f"])
        .arg(dir.write("values.yaml", values))
        .env("HOME", dir.path())
        .output()
        .unwrap();
    if !output.status.success() {
        return Err(String::from_utf8_lossy(&output.stderr).into_owned());
    }
    Ok(serde_saphyr::from_multiple(&String::from_utf8_lossy(&output.stdout)).unwrap())
}

fn find<'o>(objects: &'o [Json], kind: &str) -> Option<&'o Json> {
    objects.iter().find(|object| object["kind"] == kind)
}

/// Runs `check` on the files of the ConfigMap.
pub(crate) fn check_configuration(objects: &[Json]) -> Result<(), String> {
    let dir = TempDir::new();
    for (name, text) in find(objects, "ConfigMap").unwrap()["data"].as_object().unwrap() {
        dir.write(name, text.as_str().unwrap());
    }

    let secrets = ["EVENKEEL_ADMIN_TOKEN", "EVENKEEL_CLUSTER_KEY"]
        .map(|name| (name, "Zq3vL8xN2mK7pR4tY9wB5cD1fG6hJ0sA"));
    let output = command(BINARY)
        .arg("check")
        .arg(dir.path().join("evenkeel.toml"))
        .envs(secrets)
        .output()
        .unwrap();
    if output.status.success() {
        Ok(())
    } else {
        Err(String::from_utf8_lossy(&output.stderr).into_owned())
    }
}

#[test]
#[ignore = "needs helm"]
fn every_mode_has_a_valid_configuration() {
    need!("helm");
    let cluster = format!(
        "cluster: {{enabled: true, agentTokenHashes: ['{}']}}\nconfig: {{extra: \"[pool.shop]\\ndiscover.agents = 'shop'\", http: \"pool = 'shop'\"}}",
        "a".repeat(64)
    );
    for (values, workload) in [
        ("", "Deployment"),
        ("{ingress: {enabled: false}, gateway: {enabled: true, only: edge/public}}", "Deployment"),
        (
            "{namespaces: [a, b], ingress: {sharedHosts: ['*'], defaultCertificate: c/tls}, serviceMonitor: {enabled: true}}",
            "Deployment",
        ),
        (
            "{gateway: {enabled: true, separateAddresses: true}, service: {annotations: {a.test/b: c}}}",
            "Deployment",
        ),
        (&cluster, "StatefulSet"),
        (
            &format!(
                "{cluster}\nproxyProtocol: {{trusted: [10.0.0.0/8]}}\ngateway: {{enabled: true}}"
            ),
            "StatefulSet",
        ),
        (HOST_NETWORK, "DaemonSet"),
        (EXTRAS, "Deployment"),
        (
            "ingress: {defaultAnnotations: {force-ssl-redirect: true, proxy-body-size: 10485760}, errorPages: {replace: true, pages: {404: \"<p>\\n\", 5xx: a}}}",
            "Deployment",
        ),
        // `helm upgrade --reuse-values` has no defaults for values that are new.
        (
            "{proxyProtocol: null, podLabels: null, daemonSet: null, hostNetwork: null, hostPorts: null, addresses: null, autoscaling: null, podSecurityContext: null, securityContext: null, extraEnv: null, serviceAccount: null, ingress: {status: null, errorPages: null, defaultAnnotations: null}, service: {labels: null, nodePorts: null}}",
            "Deployment",
        ),
    ] {
        let objects = render(values).unwrap();
        assert!(find(&objects, workload).is_some(), "{values}");
        assert_eq!(find(&objects, "ServiceMonitor").is_some(), values.contains("serviceMonitor"));
        assert_eq!(check_configuration(&objects), Ok(()), "{values}");
        assert_eq!(
            find(&objects, "ClusterRole").unwrap().to_string().contains("secrets"),
            !values.contains("namespaces")
        );
    }
}

#[test]
#[ignore = "needs helm"]
fn wrong_values_are_rejected() {
    need!("helm");
    for (values, named) in [
        ("replica: 3", "replica"),
        ("service: {nodePorts: {htp: 30080}}", "htp"),
        ("service: {type: NodePort, loadBalancerSourceRanges: [10.0.0.0/8]}", "needs the type"),
        ("proxyProtocol: {required: true}", "proxyProtocol.trusted"),
        ("{proxyProtocol: {trusted: ['::1']}, config: {https: 'trusted = []'}}", "remove them"),
        ("ingress: {annotations: traefik}", "annotations"),
        ("cluster: {enabled: true}", "agentTokenHashes"),
        ("{daemonSet: true, autoscaling: {enabled: true}}", "autoscaling"),
        ("ingress: {enabled: false, defaultAnnotations: {auth-url: x}}", "RoutePolicy"),
    ] {
        assert!(render(values).unwrap_err().contains(named), "{values}");
    }

    let misspelt =
        render("ingress: {defaultAnnotations: {alowlist-source-range: 10.0.0.0/8}}").unwrap();
    assert!(check_configuration(&misspelt).unwrap_err().contains("alowlist-source-range"));
}

#[test]
#[ignore = "needs helm"]
fn rendering_twice_gives_the_same_result() {
    need!("helm");
    assert_eq!(render(EXTRAS).unwrap(), render(EXTRAS).unwrap());
}

#[test]
fn chart_has_the_version_of_the_program() {
    let chart: Json =
        serde_saphyr::from_str(&std::fs::read_to_string(format!("{CHART}/Chart.yaml")).unwrap())
            .unwrap();
    assert_eq!(chart["appVersion"], env!("CARGO_PKG_VERSION"));
}

#[test]
#[ignore = "needs helm"]
fn a_parent_chart_can_switch_it_on_and_off() {
    need!("helm");
    let dir = TempDir::new();
    dir.write("Chart.yaml", "{apiVersion: v2, name: parent, version: 1.0.0, dependencies: [{name: evenkeel, version: '*', condition: evenkeel.enabled}]}");
    std::fs::create_dir(dir.path().join("charts")).unwrap();
    std::os::unix::fs::symlink(CHART, dir.path().join("charts/evenkeel")).unwrap();

    for is_enabled in [true, false] {
        let mut helm = command("helm");
        helm.args(["template", "--kube-version=1.34.0"]).arg(dir.path()).env("HOME", dir.path());

        let output = helm.arg(format!("--set=evenkeel.enabled={is_enabled}")).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        assert_eq!(String::from_utf8_lossy(&output.stdout).contains("Deployment"), is_enabled);
    }
}

/// The first object of a kind, as the API server would store it.
fn admitted(cluster: &Cluster, values: &str, kind: &str) -> Json {
    let objects = render(values).unwrap();
    let file = cluster.dir.write("object.json", &find(&objects, kind).unwrap().to_string());
    let stored = cluster.kubectl(&format!("create --dry-run=server -o json -f {}", file.display()));
    serde_json::from_str(&stored).unwrap()
}

pub(crate) fn fits_a_cloud_and_bare_metal(cluster: &Cluster) {
    let service = admitted(cluster, CLOUD, "Service");
    let values: Json = serde_saphyr::from_str(CLOUD).unwrap();
    for (field, value) in values["service"].as_object().unwrap() {
        assert!(field == "labels" || service["spec"][field] == *value, "{field}: {service}");
    }
    assert_eq!(service["metadata"]["labels"]["team"], "edge");
    let deployment = admitted(cluster, CLOUD, "Deployment");
    assert_eq!(deployment["spec"]["template"]["metadata"]["labels"]["team"], "edge");

    let spec = &admitted(cluster, NODE_PORTS, "Service")["spec"];
    assert_eq!(spec["ports"][0]["nodePort"], 30080);
    assert_eq!(spec["ports"][1]["nodePort"], 30043);
    assert_eq!(spec["ports"][1]["targetPort"], "http");
    assert_eq!(spec["externalIPs"][0], "192.0.2.7");

    let spec = &admitted(cluster, HOST_NETWORK, "DaemonSet")["spec"];
    let pod = &spec["template"]["spec"];
    let container = &pod["containers"][0];
    assert_eq!(spec["updateStrategy"]["rollingUpdate"]["maxSurge"], 0);
    assert_eq!(pod["hostNetwork"], true);
    assert_eq!(pod["dnsPolicy"], "ClusterFirstWithHostNet");
    assert!(pod["securityContext"]["sysctls"].is_null());
    assert_eq!(container["securityContext"]["capabilities"]["add"], json!(["NET_BIND_SERVICE"]));
    assert_eq!(container["readinessProbe"]["httpGet"]["host"], "127.0.0.1");
    assert!(admitted(cluster, HOST_NETWORK, "ConfigMap").to_string().contains("127.0.0.1:9900"));

    let spec = &admitted(cluster, HOST_PORTS, "Deployment")["spec"];
    let ports = spec["template"]["spec"]["containers"][0]["ports"].as_array().unwrap();
    let on_host: Json = ports.iter().map(|port| port["hostPort"].clone()).collect();
    assert_eq!(on_host, json!([80, 443, null, 53]));
    assert_eq!(spec["strategy"]["rollingUpdate"]["maxSurge"], 0);

    takes_the_usual_extras(cluster);
}

fn takes_the_usual_extras(cluster: &Cluster) {
    let autoscaler = &admitted(cluster, EXTRAS, "HorizontalPodAutoscaler")["spec"];
    assert_eq!(
        (&autoscaler["maxReplicas"], &autoscaler["scaleTargetRef"]["kind"]),
        (&json!(5), &json!("Deployment"))
    );
    assert!(find(&render(EXTRAS).unwrap(), "Deployment").unwrap()["spec"]["replicas"].is_null());

    let pod = &admitted(cluster, EXTRAS, "Deployment")["spec"]["template"]["spec"];
    for (pointer, expected) in [
        ("/securityContext/runAsUser", None),
        ("/securityContext/runAsNonRoot", Some(json!(true))),
        ("/securityContext/fsGroup", Some(json!(7))),
        ("/volumes/3/configMap/name", Some(json!("pages"))),
        ("/containers/0/securityContext/readOnlyRootFilesystem", Some(json!(false))),
        ("/containers/0/securityContext/capabilities/drop/0", Some(json!("ALL"))),
        ("/containers/0/volumeMounts/3/mountPath", Some(json!("/pages"))),
        ("/containers/0/env/2/value", Some(json!("debug"))),
        ("/containers/0/envFrom/0/secretRef/name", Some(json!("more"))),
    ] {
        assert_eq!(pod.pointer(pointer), expected.as_ref(), "{pointer}");
    }
}

/// Applies the Secret and the roles as Argo CD would, and runs the command of the init container.
pub(crate) fn rendered_secret_is_filled_once(cluster: &Cluster) {
    let data = || cluster.get("-n edge secret/evenkeel")["data"].clone();
    let installed = data();
    cluster.upgrade("replicas=3");
    assert!(installed["admin-token"].is_string() && data() == installed);

    let objects = render("").unwrap();
    let apply = || {
        for kind in ["Secret", "Role"] {
            let mut object = find(&objects, kind).unwrap().clone();
            object["metadata"]["namespace"] = "edge".into();
            cluster.apply(&object.to_string());
        }
    };
    cluster.kubectl("-n edge delete secret/evenkeel");
    apply();

    // In a pod, the namespace is that of its service account.
    let kubeconfig = cluster.dir.expand("{dir}/pod.kubeconfig");
    cluster.kubectl(&format!("config --kubeconfig={kubeconfig} set-context test --namespace=edge"));
    let words = &find(&objects, "Deployment").unwrap()["spec"]["template"]["spec"]["initContainers"]
        [0]["command"];
    let start = || {
        let args = words.as_array().unwrap()[1..].iter().map(|word| word.as_str().unwrap());
        command(BINARY).args(args).env("KUBECONFIG", &kubeconfig).spawn().unwrap()
    };
    wait_until("the permission", TIMEOUT, || {
        let pods = [start(), start(), start()];
        pods.map(|mut pod| pod.wait().unwrap().success()) == [true; 3]
    });

    let filled = data();
    assert!(filled["admin-token"].is_string() && filled["admin-token"] != filled["cluster-key"]);
    apply();
    assert!(start().wait().unwrap().success());
    assert_eq!(data(), filled);
}
