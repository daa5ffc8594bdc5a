//! Converts the responses of each kind of discovery source into targets.

use std::cmp::Reverse;
use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};

use evenkeel_config::limits::{MAX_RESPONSE_VALUES, MAX_TARGETS};
use evenkeel_config::listing::{at, collect, weight_of};
use evenkeel_config::parse_json;
use evenkeel_config::{Target, TargetList, is_shell_safe};
use evenkeel_types::{TargetAddr, Weight};
use hickory_proto::rr::rdata::SRV;
use serde_json::Value as Json;

/// The registration of a Consul instance.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct InstanceId {
    pub(super) node: String,
    pub(super) service: String,
}

/// The instances of a Consul service.
#[derive(Debug)]
pub(super) struct ConsulListing {
    pub(super) list: TargetList,
    pub(super) ids: HashMap<TargetAddr, InstanceId>,
}

/// Applies the rules that hold for every source.
///
/// # Errors
/// The list is too long, or has only unsafe entries.
pub(super) fn validate(mut list: TargetList) -> Result<TargetList, String> {
    let count = list.targets.len();
    if count > MAX_TARGETS {
        return Err(format!("it lists {count} targets; a pool can have at most {MAX_TARGETS}"));
    }
    // Host names are restricted by their syntax, but a path can reach a probe's command unchanged.
    list.targets.retain(|target| match &target.address {
        TargetAddr::Unix(path) if !path.to_str().is_some_and(is_shell_safe) => {
            list.skipped.push(format!(
                "the socket path {path:?} has characters other than letters, digits and /._-+@:,=%"
            ));
            false
        }
        _ => true,
    });
    match list.skipped.last() {
        Some(why) if count > 0 && list.targets.is_empty() => Err(why.clone()),
        _ => Ok(list),
    }
}

/// Each address with this port.
pub(super) fn of_addresses(ips: &[IpAddr], port: u16) -> TargetList {
    collect(ips.iter().map(|ip| Ok(Target::new(TargetAddr::Ip(SocketAddr::new(*ip, port))))))
}

/// The targets of SRV records. Their names are resolved like any other target's.
///
/// Weights have 16 bits there. If one is larger than ours can be, all are scaled down. A weight of
/// 0 means "hardly ever" (RFC 2782), but ours means "never", so it becomes the smallest one.
pub(super) fn of_services(records: &[SRV]) -> TargetList {
    let largest = records.iter().map(|record| u32::from(record.weight)).max().unwrap_or(0);
    let max = u32::from(Weight::MAX);
    let weight = |weight: u16| {
        let weight = u32::from(weight);
        let scaled = if largest > max { weight * max / largest } else { weight };
        u16::try_from(scaled.max(1)).ok().and_then(Weight::new).unwrap_or(Weight::ONE)
    };
    let target = |record: &SRV| {
        let text = format!("{}:{}", record.target.to_ascii(), record.port);
        let address =
            text.parse().map_err(|_| format!("the SRV record for {text:?} is not usable"))?;
        Ok(Target {
            weight: weight(record.weight),
            priority: record.priority,
            ..Target::new(address)
        })
    };
    // The name "." means that there is no such service.
    let mut records: Vec<&SRV> = records.iter().filter(|record| !record.target.is_root()).collect();
    // Name servers shuffle their records, which should change nothing, even among duplicates.
    records.sort_by_key(|record| (record.priority, Reverse(record.weight)));
    let mut list = collect(records.into_iter().map(target));
    list.targets.sort_by_key(|target| target.priority);
    list
}

pub(super) fn json_list(body: &[u8]) -> Result<Vec<Json>, String> {
    match parse_json(body, MAX_RESPONSE_VALUES)? {
        Json::Array(entries) => Ok(entries),
        _ => Err("it is not JSON: expected a list".to_owned()),
    }
}

/// The instances in a response from Consul's `/v1/health/service/…`.
pub(super) fn of_consul(body: &[u8]) -> Result<ConsulListing, String> {
    let mut ids = HashMap::new();
    let mut entries = json_list(body)?;
    // Like Consul's DNS, this keeps the instances whose checks only warn.
    entries.retain(|entry| !has_check(entry, "critical") && !has_check(entry, "maintenance"));

    let list = collect(entries.iter().map(|entry| {
        let target = of_instance(entry)?;
        if let Some(node) = entry["Node"]["Node"].as_str()
            && let Some(service) = entry["Service"]["ID"].as_str()
        {
            let id = InstanceId { node: node.to_owned(), service: service.to_owned() };
            ids.insert(target.address.clone(), id);
        }
        Ok(target)
    }));
    Ok(ConsulListing { list, ids })
}

fn has_check(entry: &Json, status: &str) -> bool {
    let checks = entry["Checks"].as_array();
    checks.is_some_and(|checks| checks.iter().any(|check| check["Status"] == status))
}

fn of_instance(entry: &Json) -> Result<Target, String> {
    let service = &entry["Service"];
    let node = &entry["Node"];
    let text = |json: &Json| json.as_str().filter(|text| !text.is_empty()).map(str::to_owned);
    // An instance without an address of its own has its node's.
    let host = text(&service["Address"]).or_else(|| text(&node["Address"]));
    let port = service["Port"].as_u64().unwrap_or(0);
    let address = host.and_then(|host| at(&host, port));
    let address =
        address.ok_or_else(|| format!("the instance {} has no usable address", service["ID"]))?;
    let state = if has_check(entry, "warning") { "Warning" } else { "Passing" };
    let weight = service["Weights"][state].as_u64();
    let name = text(&service["ID"]).and_then(|id| id.parse().ok());
    let labels = evenkeel_config::listing::labels_of_json(service.get("Meta"));
    Ok(Target { name, labels, weight: weight_of(weight), ..Target::new(address) })
}

#[cfg(test)]
mod tests;
