//! The lines of a list in plain text.

use std::net::IpAddr;

use ipnet::{IpNet, IpSubnets, Ipv4Subnets, Ipv6Subnets};

/// Why a line is no entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum EntryError {
    /// The line has another syntax.
    #[error("is neither an address nor a network")]
    Syntax,
    /// The prefix length looks cut off.
    #[error("has a very large network with host bits set")]
    HostBits,
}

/// The networks of a line without its comment.
pub(super) fn networks_of(line: &str) -> Result<Vec<IpNet>, EntryError> {
    let words = line.split(|own: char| own.is_whitespace() || own == ',');
    let error = match words.filter(|word| !word.is_empty()).map(network).collect() {
        Ok(networks) => return Ok(networks),
        Err(error) => error,
    };

    let dashed = line.split_once('-').and_then(|(first, last)| range(first, last));
    dashed.or_else(|| table_row(line)).ok_or(error)
}

/// An address or a network. Host bits are ignored, as CrowdSec and nginx do.
pub(super) fn network(word: &str) -> Result<IpNet, EntryError> {
    let single = || word.parse::<IpAddr>().map(IpNet::from);
    let mut net: IpNet = word.parse().or_else(|_| single()).map_err(|_| EntryError::Syntax)?;

    // IPv4 clients always have an IPv4 address.
    if let (ip @ IpAddr::V4(_), IpNet::V6(mapped)) = (net.addr().to_canonical(), net) {
        let length = mapped.prefix_len().checked_sub(96).ok_or(EntryError::HostBits)?;
        net = IpNet::new(ip, length).unwrap_or(net);
    }

    // `192.0.2.0/24` without its last digit would be a quarter of the internet.
    let min_length = if net.addr().is_ipv4() { 8 } else { 16 };
    if net.trunc() != net && net.prefix_len() < min_length {
        return Err(EntryError::HostBits);
    }
    Ok(net.trunc())
}

/// A row whose first column is the entry, as in a geofeed, or whose first two are a range, as at DShield.
fn table_row(line: &str) -> Option<Vec<IpNet>> {
    let columns = line.split(['\t', ',']).map(|column| column.trim().trim_matches('"'));
    let columns: Vec<_> = columns.collect();

    if let [first, last, length, ..] = columns[..]
        && let Ok(net) = network(&format!("{first}/{length}"))
        && last.parse() == Ok(net.broadcast())
    {
        return Some(vec![net]);
    }

    // The feeds of F5 have the prefix length in a column of its own.
    if let [address, length, "bl" | "wl", ..] = columns[..]
        && !length.is_empty()
    {
        return Some(vec![network(&format!("{address}/{length}")).ok()?]);
    }

    // A line with several entries, of which one is mistyped, must not pass for a row.
    let (first, others) = columns.split_first()?;
    if others.iter().any(|column| resembles_entry(column)) {
        return None;
    }
    Some(vec![network(first).ok()?])
}

fn resembles_entry(column: &str) -> bool {
    let has_octets = column.starts_with(char::is_numeric) && column.matches('.').count() >= 2;
    has_octets || column.contains("::") || network(column).is_ok()
}

pub(super) fn range(first: &str, last: &str) -> Option<Vec<IpNet>> {
    let networks: IpSubnets = match (first.trim().parse().ok()?, last.trim().parse().ok()?) {
        (IpAddr::V4(first), IpAddr::V4(last)) if first <= last => {
            Ipv4Subnets::new(first, last, 0).into()
        }
        (IpAddr::V6(first), IpAddr::V6(last)) if first <= last => {
            Ipv6Subnets::new(first, last, 0).into()
        }
        _ => return None,
    };
    Some(networks.collect())
}
