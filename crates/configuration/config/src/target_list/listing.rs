//! Makes targets of the entries that a discovery source lists.

use evenkeel_types::{TargetAddr, Weight};

use super::TargetList;
pub use super::labels_of_json;
use crate::Target;

/// Separates targets from the errors of unusable entries. The order depends only on the targets,
/// and each address occurs once.
pub fn collect(entries: impl Iterator<Item = Result<Target, String>>) -> TargetList {
    let mut list = TargetList::default();
    for entry in entries {
        match entry {
            Ok(target) => list.targets.push(target),
            Err(why) => list.skipped.push(why),
        }
    }
    list.targets.sort_by(|a, b| a.address.cmp(&b.address));
    list.targets.dedup_by(|a, b| a.address == b.address);
    list
}

/// The address of a name, an IPv4 address, or an IPv6 address without brackets.
pub fn at(host: &str, port: u64) -> Option<TargetAddr> {
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    format!("{host}:{port}").parse().ok()
}

/// The listed weight, limited to our highest. The default is 1.
pub fn weight_of(weight: Option<u64>) -> Weight {
    let weight = weight.unwrap_or(1).min(u64::from(Weight::MAX));
    u16::try_from(weight).ok().and_then(Weight::new).unwrap_or(Weight::ONE)
}
