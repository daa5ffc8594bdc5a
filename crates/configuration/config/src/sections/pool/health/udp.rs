//! `check = "dns"` and `check = "udp"` in `[pool.NAME.health]`.

use std::net::IpAddr;

use super::checks::{Check, CheckKind};
use super::dns_types::{DnsCode, DnsRecord};
use super::payload::bytes;
use super::settings::{EXPECT, ExpectKeys, HEALTH, HealthKeys};
use evenkeel_schema::definition::quoted;
use evenkeel_schema::prelude::*;

type HealthReader<'a> = Reader<'a, HealthKeys>;

pub(crate) fn dns(reader: &HealthReader<'_>) -> Check {
    let query = reader.plain(HEALTH.query).unwrap_or_default().trim_end_matches('.');
    if !is_domain(query) {
        let advice = "write one such as \"example.com\"";
        reader.conflict(HEALTH.query, format!("{query:?} is not a domain name"), advice);
    }
    let expect = reader.table_or_defaults(HEALTH.expect);
    expects_only(&expect, CheckKind::Dns, &[EXPECT.code.untyped(), EXPECT.address.untyped()]);
    let address = expect.item(EXPECT.address).and_then(|item| {
        let text = item.text()?;
        let address = text.parse::<IpAddr>().ok();
        if address.is_none() {
            item.problem(
                format!("{text:?} is not an IP address"),
                Some("write one such as \"192.0.2.1\"".into()),
            );
        }
        address
    });
    let record = reader.try_get(HEALTH.record).unwrap_or(DnsRecord::A);
    let fitting = if address.is_some_and(|address| address.is_ipv6()) {
        DnsRecord::Aaaa
    } else {
        DnsRecord::A
    };
    if address.is_some() && record != fitting {
        let message =
            format!("an answer with `{}` records cannot contain this address", record.as_str());
        expect.conflict(
            EXPECT.address,
            message,
            format!("write record = \"{}\"", fitting.as_str()),
        );
    }
    let codes: Vec<DnsCode> = expect.entries(EXPECT.code).iter().filter_map(Item::word).collect();
    let codes = if codes.is_empty() && address.is_some() { vec![DnsCode::NoError] } else { codes };
    Check::Dns { query: query.into(), record, codes, address }
}

pub(crate) fn udp(reader: &HealthReader<'_>) -> Option<Check> {
    let expect = reader.table_or_defaults(HEALTH.expect);
    expects_only(&expect, CheckKind::Udp, &[EXPECT.body.untyped(), EXPECT.hex.untyped()]);
    // Read both before returning, to report all problems.
    let send = bytes(reader, HEALTH.send, HEALTH.send_hex);
    let expect = bytes(&expect, EXPECT.body, EXPECT.hex);
    Some(Check::Udp { send: send?.unwrap_or_default(), expect: expect? })
}

/// Rejects `expect` keys that this kind of check does not support.
pub(crate) fn expects_only(
    expect: &Reader<'_, ExpectKeys>,
    check_kind: CheckKind,
    known: &[Key<ExpectKeys, ()>],
) {
    let all = [
        EXPECT.status.untyped(),
        EXPECT.body.untyped(),
        EXPECT.regex.untyped(),
        EXPECT.hex.untyped(),
        EXPECT.code.untyped(),
        EXPECT.address.untyped(),
    ];
    let is_known = |key: &Key<ExpectKeys, ()>| known.iter().any(|known| known.name() == key.name());
    for key in all.into_iter().filter(|key| expect.has(*key) && !is_known(key)) {
        let message = format!("`{}` is not for check = {:?}", key.name(), check_kind.as_str());
        let names: Vec<&str> = known.iter().map(|known| known.name()).collect();
        expect.conflict(key, message, format!("this check knows {}", quoted(&names)));
    }
}

/// A name as resolvers accept it; empty for the root.
pub(crate) fn is_domain(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && label.bytes().all(|b| b.is_ascii_alphanumeric() || b"-_*".contains(&b))
    };
    name.is_empty() || name.split('.').all(is_label)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_domains() {
        assert!(
            ["", "a", "_sip._udp.example.com", "xn--bcher-kva.example"]
                .iter()
                .all(|name| is_domain(name))
        );
        assert!(["a..b", "a b", "é", ".a"].iter().all(|name| !is_domain(name)));
    }
}
