//! Finds the installations of ingress-nginx among the objects: their ConfigMaps, arguments and
//! Services, or the values of their Helm chart.

use std::collections::HashMap;

use evenkeel_kubernetes_config::{Kind, Note};
use serde_json::{Map, Value as Json, json};

use super::chart_values::{ChartValues, UNKNOWN_PROXIES};
use super::difference;
use super::input::{entries, kind_of, namespace, title};
use super::nginx_settings::{self, Settings};

/// Parts of the names and labels that distributions give its objects.
const NAMES: [&str; 4] =
    ["ingress-nginx", "nginx-configuration", "nginx-ingress", "nginx-load-balancer"];
/// The fields of its Service that decide who can reach it.
const EXPOSURE: [&str; 2] = ["loadBalancerClass", "loadBalancerSourceRanges"];
/// Annotations that tools put on every object.
const BOOKKEEPING: [&str; 5] = [
    "argocd.argoproj.io/",
    "cloud.google.com/neg",
    "kubectl.kubernetes.io/",
    "meta.helm.sh/",
    "prometheus.io/",
];

/// Parts of the names of annotations that ask for a certain address or name.
const ADDRESSES: [&str; 6] =
    ["eip-allocations", "ips", "ipv4", "ipv6", "load-balancer-name", "pip-name"];
/// Left out, the address could come from a public pool.
const NEW_ADDRESS: &str = "ANOTHER-ONE-IN-THE-SAME-NETWORK";
const ELSEWHERE: &str =
    "it takes further values from other objects or files, which are not checked; use --cluster";

/// What an object of ingress-nginx configures.
enum Part {
    Settings(Settings),
    /// With `TCP` or `UDP`.
    Streams(&'static str, Settings),
    Arguments(Settings),
    /// The annotations and the spec of its load balancer.
    Service(Settings, Json),
    /// Values that are kept in other objects or files.
    Elsewhere,
}

#[derive(Default)]
pub(super) struct Installation {
    pub(super) name: String,
    /// Its IngressClass, if that is known.
    class: Option<String>,
    /// Each with the title of its object.
    parts: Vec<(String, Part)>,
    /// Whether its main ConfigMap is among them.
    pub(super) has_settings: bool,
}

/// With `class`, those that are known to serve another class are left out.
pub(super) fn find(documents: &[Json], class: Option<&str>) -> Vec<Installation> {
    // The arguments of a controller are the surest sign, whatever its ConfigMaps are called.
    let mut flags = HashMap::new();
    for workload in documents {
        for (flag, value) in arguments(workload) {
            let name = value.replace("$(POD_NAMESPACE)", namespace(workload));
            flags.insert(format!("ConfigMap {name}"), flag);
        }
    }

    let mut found: Vec<Installation> = Vec::new();
    for object in documents {
        let part = match kind_of(object) {
            Some(Kind::ConfigMap) => of_config_map(object, flags.get(&title(object))),
            Some(Kind::Service) => of_service(object),
            Some(_) => None,
            None => Some(arguments(object)).filter(|all| !all.is_empty()).map(Part::Arguments),
        };

        match part {
            Some(part) => add_part(&mut found, object, part),
            None if kind_of(object).is_none() => found.extend(of_chart_values(object)),
            None => {}
        }
    }

    found.retain(|one| one.class.as_deref().zip(class).is_none_or(|(own, wanted)| own == wanted));
    found
}

/// Objects belong together if they have the same namespace and release.
fn add_part(found: &mut Vec<Installation>, object: &Json, part: Part) {
    let release = object["metadata"]["labels"]["app.kubernetes.io/instance"].as_str();
    let name = format!("{}/{}", namespace(object), release.unwrap_or("ingress-nginx"));

    // A second main ConfigMap is that of another controller.
    let is_settings = matches!(part, Part::Settings(_));
    let known = found.iter().position(|one| one.name == name && !(is_settings && one.has_settings));
    let index = known.unwrap_or_else(|| {
        found.push(Installation { name, ..Installation::default() });
        found.len() - 1
    });

    let installation = &mut found[index];
    if let Part::Arguments(arguments) = &part {
        installation.class = arguments.get("ingress-class").cloned();
    }
    installation.has_settings |= is_settings;
    installation.parts.push((title(object), part));
}

impl Installation {
    /// What would differ, and the values of our chart that replace it.
    pub(super) fn review(&self) -> (Vec<Note>, ChartValues) {
        let mut values = ChartValues::default();
        let mut differences = Vec::new();
        for (source, part) in &self.parts {
            let messages = match part {
                Part::Settings(settings) => nginx_settings::review(settings, &mut values),
                Part::Streams(protocol, ports) => review_streams(protocol, ports, &mut values),
                Part::Elsewhere => vec![ELSEWHERE.to_owned()],
                Part::Arguments(arguments) => review_arguments(arguments, &mut values),
                Part::Service(annotations, spec) => review_service(annotations, spec, &mut values),
            };
            differences.extend(messages.iter().map(|message| difference(source, message)));
        }

        (differences, values)
    }
}

fn is_named_like_nginx(object: &Json) -> bool {
    let metadata = &object["metadata"];
    let names = [
        &metadata["name"],
        &metadata["labels"]["app.kubernetes.io/name"],
        &metadata["labels"]["app"],
    ];
    names
        .into_iter()
        .filter_map(Json::as_str)
        .any(|name| NAMES.iter().any(|part| name.contains(part)))
}

/// YAML that people write may have numbers and flags where the API server has text.
fn settings(map: &Json) -> Settings {
    let text = |value: &Json| {
        value.as_str().map_or_else(|| value.to_string(), |text| text.trim().to_owned())
    };
    let set = map.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null());
    set.map(|(key, value)| (key.clone(), text(value))).collect()
}

/// The flags of the controller in a Deployment or DaemonSet, without their dashes.
fn arguments(workload: &Json) -> Settings {
    let containers = entries(&workload["spec"]["template"]["spec"]["containers"]).iter();
    let words = containers.flat_map(|one| [&one["command"], &one["args"]]).flat_map(entries);
    let words: Vec<_> = words.filter_map(Json::as_str).collect();
    if !words.iter().any(|word| word.ends_with("nginx-ingress-controller")) {
        return Settings::new();
    }

    let flags = words.iter().filter_map(|word| word.strip_prefix("--")?.split_once('='));
    flags.map(|(flag, value)| (flag.to_owned(), value.to_owned())).collect()
}

/// `flag` is the argument of a controller that names it.
fn of_config_map(object: &Json, flag: Option<&String>) -> Option<Part> {
    let data = settings(&object["data"]);
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let is_port = |(port, to): (&String, &String)| {
        port.parse::<u16>().is_ok() && to.contains('/') && to.contains(':')
    };
    let has_only_ports = !data.is_empty() && data.iter().all(is_port);

    match flag.map(String::as_str) {
        Some("configmap") => Some(Part::Settings(data)),
        Some("tcp-services-configmap") => Some(Part::Streams("TCP", data)),
        Some("udp-services-configmap") => Some(Part::Streams("UDP", data)),
        _ if has_only_ports => {
            Some(Part::Streams(if name.contains("udp") { "UDP" } else { "TCP" }, data))
        }
        _ if nginx_settings::are_recognized(&data) => Some(Part::Settings(data)),
        // Its other ConfigMaps have headers, files or pages.
        _ if is_named_like_nginx(object)
            && ["conf", "configuration", "controller"].iter().any(|end| name.ends_with(end)) =>
        {
            Some(Part::Settings(data))
        }
        _ => None,
    }
}

fn of_service(object: &Json) -> Option<Part> {
    // Its Services for the webhook, for metrics and for the default backend have other names.
    let name = object["metadata"]["name"].as_str().unwrap_or_default();
    let gets_traffic = object["spec"]["type"] == "LoadBalancer" || name.ends_with("-controller");

    (is_named_like_nginx(object) && gets_traffic).then(|| {
        Part::Service(settings(&object["metadata"]["annotations"]), object["spec"].clone())
    })
}

/// In a file of values, a HelmRelease of Flux, or an Application of Argo CD.
fn of_chart_values(document: &Json) -> Option<Installation> {
    let is_file = document["kind"].is_null();
    let text = document.to_string();
    if !is_file && !text.contains("ingress-nginx") {
        return None;
    }

    let has_further_values =
        ["\"valuesFrom\"", "\"valueFiles\""].iter().any(|key| text.contains(key));
    let values = chart_values(document).or_else(|| has_further_values.then_some(Json::Null))?;
    let mut parts = parts_of_values(&values, namespace(document));
    parts.extend(has_further_values.then_some(Part::Elsewhere));

    let source = if is_file { "The values of ingress-nginx".to_owned() } else { title(document) };
    let class = values["controller"]["ingressClassResource"]["name"].as_str();
    Some(Installation {
        name: format!("the class {}", class.unwrap_or("nginx")),
        class: class.map(str::to_owned),
        parts: parts.into_iter().map(|part| (source.clone(), part)).collect(),
        has_settings: true,
    })
}

fn parts_of_values(values: &Json, own_namespace: &str) -> Vec<Part> {
    let controller = &values["controller"];
    let mut arguments = settings(&controller["extraArgs"]);
    if values["defaultBackend"]["enabled"] == true {
        arguments.insert("default-backend-service".to_owned(), "defaultBackend".to_owned());
    }

    if controller["scope"]["enabled"] == true {
        let own = controller["scope"]["namespace"].as_str().filter(|name| !name.is_empty());
        arguments.insert("watch-namespace".to_owned(), own.unwrap_or(own_namespace).to_owned());
    }

    // The chart turns these into keys of the ConfigMap.
    let mut config = settings(&controller["config"]);
    for (value, key) in [("addHeaders", "add-headers"), ("proxySetHeaders", "proxy-set-headers")] {
        if controller[value].as_object().is_some_and(|headers| !headers.is_empty()) {
            config.insert(key.to_owned(), value.to_owned());
        }
    }

    // Evenkeel's chart has one Service, so it gets the settings of the more private one.
    let internal = &controller["service"]["internal"];
    let service = if internal["enabled"] == true { internal } else { &controller["service"] };
    vec![
        Part::Settings(config),
        Part::Streams("TCP", settings(&values["tcp"])),
        Part::Streams("UDP", settings(&values["udp"])),
        Part::Arguments(arguments),
        Part::Service(settings(&service["annotations"]), service.clone()),
    ]
}

/// The table that has `controller`, at any depth. Argo CD and k3s also have it as text.
fn chart_values(value: &Json) -> Option<Json> {
    let is_controller = |keys: &Map<String, Json>| {
        ["config", "extraArgs", "ingressClassResource", "service"]
            .iter()
            .any(|key| keys.contains_key(*key))
    };
    if value["controller"].as_object().is_some_and(is_controller) {
        return Some(value.clone());
    }

    match value {
        Json::Object(members) => members.values().find_map(chart_values),
        Json::Array(entries) => entries.iter().find_map(chart_values),
        Json::String(text) if text.contains("controller:") => {
            chart_values(&serde_saphyr::from_str::<Json>(text).ok().filter(Json::is_object)?)
        }
        _ => None,
    }
}

/// Each entry is `NAMESPACE/SERVICE:PORT`, and then `:PROXY` to read a PROXY header and again to send one.
fn review_streams(protocol: &str, ports: &Settings, values: &mut ChartValues) -> Vec<String> {
    let mut messages = Vec::new();
    for (port, entry) in ports {
        let fields: Vec<_> = entry.split(':').collect();
        let (Ok(number), [service, target_port, proxy @ ..]) = (port.parse::<u16>(), &fields[..])
        else {
            messages.push(format!(
                "the {protocol} service {port} is not served, and {entry:?} is not understood"
            ));
            continue;
        };

        let lower = protocol.to_lowercase();
        let name = format!("{lower}-{number}");
        let mut lines = vec![
            format!("[listener.{name}]"),
            format!("bind = \":{number}\""),
            format!("protocol = \"{lower}\""),
            format!("pool = \"{name}\""),
        ];
        if proxy.first() == Some(&"PROXY") {
            lines.push(format!("proxy_protocol = \"require\"\ntrusted = [\"{UNKNOWN_PROXIES}\"]"));
        }

        lines.push(format!(
            "[pool.{name}]\ndiscover.kubernetes = {}",
            json!(format!("{service}:{target_port}"))
        ));
        if proxy.get(1) == Some(&"PROXY") {
            lines.push("send_proxy_protocol = \"v1\"".to_owned());
        }

        values.add_config("extra", &lines.join("\n"));
        values.push(
            &["service", "extraPorts"],
            json!({ "name": name, "port": number, "protocol": protocol }),
        );
        messages.push(format!(
            "the {protocol} service on port {number} is not served without the values below"
        ));
    }
    messages
}

fn review_arguments(arguments: &Settings, values: &mut ChartValues) -> Vec<String> {
    let mut messages = Vec::new();
    for (flag, value) in arguments {
        let advice = match flag.as_str() {
            "default-ssl-certificate" => {
                values.set(&["ingress", "defaultCertificate"], value.as_str());
                "the values below replace it"
            }
            "watch-namespace" => {
                values.set(&["namespaces"], json!([value]));
                "without the values below, the Ingresses of all namespaces are served"
            }
            "watch-namespace-selector" => {
                "list these namespaces in the value `namespaces`, or all are served"
            }
            "default-backend-service" => {
                "use the value ingress.errorPages, or an Ingress with only a defaultBackend"
            }
            "annotations-prefix" if value != "nginx.ingress.kubernetes.io" => {
                "rename the annotations, and their guards"
            }
            _ => continue,
        };
        messages.push(format!("--{flag} does not apply; {advice}"));
    }
    messages
}

/// An internal load balancer differs from a public one only in these settings.
fn review_service(annotations: &Settings, spec: &Json, values: &mut ChartValues) -> Vec<String> {
    const COPIED: &str =
        "configures its load balancer, which may be private; the values below have it too";
    const EXCLUSIVE: &str = "cannot be used while ingress-nginx has it; give Evenkeel another one";

    let mut messages = Vec::new();
    for (key, value) in annotations
        .iter()
        .filter(|(key, _)| !BOOKKEEPING.iter().any(|start| key.starts_with(start)))
    {
        let lower = key.to_ascii_lowercase();
        let advice = if key.starts_with("external-dns") {
            "would move the DNS record at once; add it when you switch"
        } else if ADDRESSES
            .iter()
            .any(|part| lower.ends_with(part) || lower.contains(&format!("{part}-")))
        {
            values.set(&["service", "annotations", key], NEW_ADDRESS);
            EXCLUSIVE
        } else {
            values.set(&["service", "annotations", key], value.as_str());
            COPIED
        };
        messages.push(format!("{key} {advice}"));
    }

    let is_set =
        |field: &&str| !(spec[*field].is_null() || spec[*field] == "" || spec[*field] == json!([]));
    for field in EXPOSURE.into_iter().filter(is_set) {
        values.set(&["service", field], spec[field].clone());
        messages.push(format!("{field} {COPIED}"));
    }
    for field in ["externalIPs", "loadBalancerIP"].into_iter().filter(is_set) {
        messages.push(format!("{field} {EXCLUSIVE}"));
    }

    if let Some(kind) = spec["type"].as_str().filter(|kind| *kind != "LoadBalancer") {
        values.set(&["service", "type"], kind);
        messages.push(format!(
            "its Service has the type {kind}, and Evenkeel's would be a public load balancer"
        ));
    }

    let of_443 = entries(&spec["ports"]).iter().find(|port| port["port"] == 443);
    let target = of_443.map_or(&spec["targetPorts"]["https"], |port| &port["targetPort"]);
    if *target == "http" || *target == 80 {
        values.set(&["service", "targetPorts", "https"], "http");
        messages.push(
            "its load balancer terminates TLS, and sends port 443 to the HTTP port".to_owned(),
        );
    }
    messages
}
