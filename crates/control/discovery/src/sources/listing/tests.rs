use hickory_proto::rr::Name;
use serde_json::json;

use super::*;

fn shown(list: &TargetList) -> Vec<String> {
    let one = |target: &Target| {
        format!("{} {}/{}", target.address, target.priority, target.weight.as_u16())
    };
    list.targets.iter().map(one).chain(list.skipped.iter().cloned()).collect()
}

fn instances(json: &str) -> TargetList {
    of_consul(json.as_bytes()).unwrap().list
}

fn services(records: &[(u16, u16, u16, &str)]) -> Vec<String> {
    let record = |(priority, weight, port, name): &(u16, u16, u16, &str)| {
        SRV::new(*priority, *weight, *port, Name::from_ascii(name).unwrap())
    };
    shown(&of_services(&records.iter().map(record).collect::<Vec<_>>()))
}

#[test]
fn addresses_get_the_configured_port() {
    let ips = ["10.0.0.1", "2001:db8::1"].map(|ip| ip.parse().unwrap());
    assert_eq!(shown(&of_addresses(&ips, 80)), ["10.0.0.1:80 0/1", "[2001:db8::1]:80 0/1"]);
}

#[test]
fn srv_records_have_ports_priorities_and_weights() {
    let records = [
        (10, 5, 81, "b.test."),
        (0, 0, 80, "b.test."),
        (0, 60, 80, "a.test."),
        (0, 60, 80, "a.test."),
    ];
    assert_eq!(services(&records), ["a.test.:80 0/60", "b.test.:80 0/1", "b.test.:81 10/5"]);
    let large = [(0, 60_000, 1, "a."), (0, 30_000, 1, "b."), (0, 1, 1, "c.")];
    assert_eq!(services(&large), ["a.:1 0/1000", "b.:1 0/500", "c.:1 0/1"]);
    assert!(services(&[(0, 0, 0, ".")]).is_empty(), "the service is not available here");
    let odd = [(5, 1, 1, "a."), (0, 2, 1, "a."), (0, 1, 0, "b.")];
    assert_eq!(services(&odd), ["a.:1 0/2", "the SRV record for \"b.:0\" is not usable"]);
}

/// Recorded from Consul 1.20, shortened.
const CONSUL: &str = r#"[
  {"Node": {"ID": "3a9f", "Node": "n1", "Address": "10.1.10.12", "Datacenter": "dc1"},
   "Service": {"ID": "web-1", "Service": "web", "Tags": ["v2"], "Address": "10.1.10.13", "Meta": null, "Port": 8000,
               "Weights": {"Passing": 10, "Warning": 1}, "EnableTagOverride": false},
   "Checks": [{"Node": "n1", "CheckID": "serfHealth", "Status": "passing"}]},
  {"Node": {"ID": "3a9f", "Node": "n1", "Address": "10.1.10.12", "Datacenter": "dc1"},
   "Service": {"ID": "web-0", "Service": "web", "Tags": [], "Address": "", "Port": 8001,
               "Weights": {"Passing": 1, "Warning": 1}}, "Checks": []},
  {"Node": {"Address": "n2"}, "Service": {"ID": "web-2", "Address": "2001:db8::7", "Port": 80}}]"#;

#[test]
fn consul_lists_instances_with_weights() {
    let expected = ["10.1.10.12:8001 0/1", "10.1.10.13:8000 0/10", "[2001:db8::7]:80 0/1"];
    assert_eq!(shown(&instances(CONSUL)), expected);
    assert_eq!(instances("[]"), TargetList::default());
    assert!(of_consul(b"{}").unwrap_err().starts_with("it is not JSON"));
}

#[test]
fn a_warning_lowers_the_weight_and_a_critical_check_removes_the_instance() {
    let instance = |port: u16, status: &str| {
        let weights = json!({ "Passing": 10, "Warning": 2 });
        json!({
            "Service": { "Address": "10.0.0.1", "Port": port, "Weights": weights },
            "Checks": [{ "Status": "passing" }, { "Status": status }],
        })
    };
    let all = json!([instance(1, "passing"), instance(2, "warning"), instance(3, "critical")]);
    assert_eq!(shown(&instances(&all.to_string())), ["10.0.0.1:1 0/10", "10.0.0.1:2 0/2"]);
}

#[test]
fn instances_give_their_names_to_targets() {
    for (id, expected) in [("web-1", Some("web-1")), ("not a name", None)] {
        let consul = json!([{ "Service": { "ID": id, "Address": "10.0.0.1", "Port": 80 } }]);
        let name = instances(&consul.to_string()).targets.remove(0).name;
        assert_eq!(name.map(|name| name.to_string()).as_deref(), expected);
    }
}

#[test]
fn the_metadata_of_an_instance_are_its_labels() {
    let meta = json!({ "shard": "a", "notes": "two\nlines" });
    let consul = json!([{ "Service": { "Address": "10.0.0.1", "Port": 80, "Meta": meta } }]);
    assert_eq!(instances(&consul.to_string()).targets[0].labels.to_string(), "shard=a");
}

#[test]
fn bad_instance_does_not_affect_the_others() {
    let instance =
        |host: &str, port: u16| json!({ "Service": { "ID": "x", "Address": host, "Port": port } });
    for (host, port) in [("10.0.0.2", 0), ("", 80), ("$(touch x)", 80), ("unix:/$(touch x)", 80)] {
        let list = instances(&json!([instance(host, port), instance("10.0.0.1", 80)]).to_string());
        assert_eq!(shown(&list), ["10.0.0.1:80 0/1", "the instance \"x\" has no usable address"]);
    }
}

#[test]
fn every_list_is_bounded_and_free_of_shell_syntax() {
    let ips: Vec<IpAddr> = (0..=MAX_TARGETS as u32).map(|n| n.to_be_bytes().into()).collect();
    assert!(validate(of_addresses(&ips[1..], 80)).is_ok());
    assert!(validate(of_addresses(&ips, 80)).unwrap_err().contains("at most 50000"));
    let of = |json: &str| validate(TargetList::of_json(json.as_bytes()).unwrap());
    let list = of(r#"["unix:/a.sock", "unix:/$(touch x)"]"#).unwrap();
    assert_eq!((list.targets.len(), list.skipped.len()), (1, 1));
    assert!(of(r#"["unix:/a;b"]"#).unwrap_err().starts_with("the socket path \"/a;b\""));
}
