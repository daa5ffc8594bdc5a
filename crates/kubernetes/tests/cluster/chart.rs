//! What the chart renders, without a cluster.

use evenkeel_testkit::{TempDir, command, need};
use serde_json::Value as Json;

use crate::{BINARY, CHART};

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

#[test]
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
    ] {
        let objects = render(values).unwrap();
        assert!(find(&objects, workload).is_some(), "{values}");
        assert_eq!(find(&objects, "ServiceMonitor").is_some(), values.contains("serviceMonitor"));
        let dir = TempDir::new();
        let file = dir.write(
            "evenkeel.toml",
            find(&objects, "ConfigMap").unwrap()["data"]["evenkeel.toml"].as_str().unwrap(),
        );
        let secrets = ["EVENKEEL_ADMIN_TOKEN", "EVENKEEL_CLUSTER_KEY"]
            .map(|name| (name, "Zq3vL8xN2mK7pR4tY9wB5cD1fG6hJ0sA"));
        let output = command(BINARY).arg("check").arg(file).envs(secrets).output().unwrap();
        assert!(output.status.success(), "{values}: {}", String::from_utf8_lossy(&output.stderr));
        assert_eq!(
            find(&objects, "ClusterRole").unwrap().to_string().contains("secrets"),
            !values.contains("namespaces")
        );
    }
}

#[test]
fn wrong_values_are_rejected() {
    need!("helm");
    for (values, named) in [
        ("replica: 3", "replica"),
        ("ingress: {annotations: traefik}", "annotations"),
        ("cluster: {enabled: true}", "agentTokenHashes"),
    ] {
        assert!(render(values).unwrap_err().contains(named), "{values}");
    }
}

#[test]
fn chart_has_the_version_of_the_program() {
    let chart: Json =
        serde_saphyr::from_str(&std::fs::read_to_string(format!("{CHART}/Chart.yaml")).unwrap())
            .unwrap();
    assert_eq!(chart["appVersion"], env!("CARGO_PKG_VERSION"));
}
