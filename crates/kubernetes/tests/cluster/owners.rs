//! The stored owners of hosts, across restarts.

use evenkeel_testkit::Evenkeel;

use crate::control_plane::{Cluster, TIMEOUT, assert_permitted};
use crate::ingress::ingress;
use crate::requests::{expect, http, outcome};

const RECORD: &str = "-n edge configmap/evenkeel-owners";

/// `leader` is replica 0, and replica 1 is not running.
pub(crate) fn steps(cluster: &Cluster, leader: &Evenkeel) {
    let claim = |name: &str, host: &str| {
        let redirect = format!("permanent-redirect: 'https://new.test/{name}'");
        cluster.apply(&ingress(name, host, "Prefix / a", &redirect));
    };
    let [of_owner, of_other] =
        ["edge/owner", "default/older"].map(|name| format!("301 https://new.test/{name}"));
    let first_response = |_replica: &Evenkeel| outcome(&http(81, "owned.test/"));

    // Both are edited, and the other one comes first by age and by name, so only the record helps.
    claim("default/older", "older.test");
    claim("edge/owner", "draft.test");
    claim("edge/owner", "owned.test");
    cluster.wait_for(RECORD, |map| map["data"].to_string().contains("owned.test"));
    claim("default/older", "owned.test");
    expect(80, &[("older.test/", "404 no-route"), ("owned.test/", &of_owner)]);

    let follower = cluster.replica(1).start();
    assert_eq!(first_response(&follower), of_owner);
    assert_permitted(&follower);

    // Without permission for its record, a replica goes on with the owners that it knows.
    follower.reload(cluster.config(1).replace("lease = \"edge/evenkeel", "lease = \"edge/other"));
    follower.wait_stderr("owners of hosts cannot be read", TIMEOUT).unwrap();
    claim("edge/late", "late.test");
    expect(81, &[("late.test/", "301 https://new.test/edge/late"), ("owned.test/", &of_owner)]);
    drop(follower);

    // The record of a later release is not overwritten, and a deleted one is restored.
    let later = r#"{"data":{"owners.json":"{\"version\":2}"}}"#;
    cluster.kubectl(&format!("patch {RECORD} --type=merge -p {later}"));
    leader.wait_stderr("it has format version 2", TIMEOUT).unwrap();
    assert_eq!(cluster.get(RECORD)["data"]["owners.json"], r#"{"version":2}"#);
    cluster.kubectl(&format!("delete {RECORD} --wait=false"));
    cluster.wait_for("-n edge configmaps", |list| list.to_string().contains("owned.test"));
    assert_eq!(first_response(&cluster.replica(1).start()), of_owner);

    cluster.kubectl("-n edge delete ingress/owner");
    expect(80, &[("owned.test/", &of_other)]);
}
