//! The owners of hosts and ports that releases have stored; see `tests/compat/README.md`.

use evenkeel_config::contribution::Contributions;
use serde_json::Value as Json;

use super::Cluster;
use super::requests::outcome;
use crate::{Owners, OwnersError, translate};

/// The objects that each release has read, and as the last one the ConfigMap that it has written.
const RELEASED: [&str; 6] = [
    include_str!("../../../../../tests/compat/stored-data/v0.4.0/kubernetes/owners.json"),
    include_str!("../../../../../tests/compat/stored-data/v0.5.0/kubernetes/owners.json"),
    include_str!("../../../../../tests/compat/stored-data/v0.6.0/kubernetes/owners.json"),
    include_str!("../../../../../tests/compat/stored-data/v0.7.0/kubernetes/owners.json"),
    include_str!("../../../../../tests/compat/stored-data/v0.8.0/kubernetes/owners.json"),
    include_str!("../../../../../tests/compat/stored-data/v0.9.0/kubernetes/owners.json"),
];

/// The objects, and the record in the ConfigMap.
fn released(recording: &str) -> (Cluster, String) {
    let mut all: Vec<Json> = serde_json::from_str(recording).unwrap();
    let record = all.pop().unwrap()["data"]["owners.json"].as_str().unwrap().to_owned();
    (Cluster { all, ..Cluster::with_ingresses("") }, record)
}

#[test]
fn the_record_is_read_whole_and_needs_no_write() {
    for (cluster, record) in RELEASED.map(released) {
        let stored = Owners::from_json(&record).unwrap();
        assert_eq!(stored.to_json(), record);

        // The usage of a port is compared as text, so the same objects must give the same record.
        assert_eq!(*translate(&cluster.config, &cluster.objects(), None).owners, stored);
    }
}

#[test]
fn the_owners_keep_their_hosts_and_ports_against_older_objects() {
    for (mut cluster, record) in RELEASED.map(released) {
        let stored = Owners::from_json(&record).unwrap();
        for (index, host) in stored.hosts.keys().enumerate() {
            cluster.ingress(&format!("rival/host-{index}"), host, "/");
        }

        // Ports 80 and 443 are in the configuration, so no Gateway can change their use.
        let ports = ["53/UDP", "5432/TCP", "8443/TCP", "8444/TCP", "8445/TCP"].map(|port| {
            let (number, protocol) = port.split_once('/').unwrap();
            format!("{{name: l{number}, port: {number}, protocol: {protocol}}}")
        });
        cluster.gateway("rival/ports", &ports.join(", "));

        // The rival's objects are older, so they win without the record.
        let mut objects = cluster.objects();
        let unrecorded = translate(&cluster.config, &objects, None).owners;
        assert!(unrecorded.hosts.values().all(|owner| owner.namespace == "rival"));
        let taken = unrecorded.ports.values().filter(|owner| owner.namespace == "rival");
        assert_eq!(taken.count(), ports.len());

        objects.owners = Some(stored.clone().into());
        let translation = translate(&cluster.config, &objects, None);
        assert_eq!(*translation.owners, stored);

        let mut contributions = Contributions::default();
        contributions.set("kubernetes", translation.contribution);
        let merged = contributions.merge(&cluster.config);
        for (url, owner) in [
            ("shop.test/", "Ingress a/shop"),
            ("www.shop.test/", "Ingress a/shop"),
            ("route.test/", "HTTPRoute b/route"),
        ] {
            assert_eq!(outcome(&merged, "http", url), owner);
        }
    }
}

#[test]
fn a_record_of_an_unknown_version_is_rejected() {
    for (_, record) in RELEASED.map(released) {
        let later = record.replace(r#""version":1"#, r#""version":2"#);
        assert!(matches!(Owners::from_json(&later), Err(OwnersError::Version(2))));
    }
}
