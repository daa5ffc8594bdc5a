//! `check = "dns"` and `check = "udp"` in `[pool.NAME.health]`.

use std::net::IpAddr;
use std::sync::Arc;

use super::checks::{Check, CheckKind};
use super::dns_types::{DnsCode, DnsRecord};
use super::settings::{EXPECT, ExpectKeys, HEALTH, HealthKeys};
use crate::schema::definition::quoted;
use crate::schema::prelude::*;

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

/// The bytes from either the text key or the hex key. The outer `None` means that a problem was
/// reported.
pub(super) fn bytes<T: Table>(
    reader: &Reader<'_, T>,
    text: Key<T, Text>,
    hex: Key<T, Text>,
) -> Option<Option<Arc<[u8]>>> {
    if reader.has(text) && reader.has(hex) {
        let message = format!("`{}` and `{}` exclude each other", text.name(), hex.name());
        reader.conflict(hex, message, "remove one of them");
        return None;
    }
    if let Some(text) = reader.text(text) {
        return Some(Some(text.as_bytes().into()));
    }
    let Some(digits) = reader.text(hex) else { return Some(None) };
    let read = from_hex(digits);
    if read.is_none() {
        let message = format!("{digits:?} does not consist of bytes in hexadecimal form");
        reader.conflict(hex, message, "write two digits for each byte, such as \"0a ff\"");
    }
    read.map(|bytes| Some(bytes.into()))
}

/// Two digits per byte; spaces are ignored.
fn from_hex(text: &str) -> Option<Vec<u8>> {
    let digits: Option<Vec<u8>> = text
        .chars()
        .filter(|c| *c != ' ')
        .map(|c| c.to_digit(16).map(|digit| digit as u8))
        .collect();
    let pairs = digits?;
    let (pairs, rest) = pairs.as_chunks::<2>();
    rest.is_empty().then(|| pairs.iter().map(|[high, low]| high << 4 | low).collect())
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
    fn bytes_have_two_digits() {
        assert_eq!(from_hex("0a FF 7f"), Some(vec![10, 255, 127]));
        assert_eq!(from_hex(""), Some(vec![]));
        assert!(["0", "0a f", "0x0a", "zz", "é"].iter().all(|text| from_hex(text).is_none()));
    }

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
