//! Encodes and decodes the entries of one affinity table. No I/O.
//!
//! ```text
//! batch = length of name (2) · name of the table · entry …
//! entry = client (16) · target (8) · first target (8) · age in milliseconds (4)
//! ```
//!
//! If the first target has issued the session, its hash is inverted.

use std::net::{IpAddr, Ipv6Addr};
use std::time::Duration;

/// The most entries in a batch: 36 KiB, and well under a millisecond of work.
pub(crate) const MAX_ENTRIES: usize = 1024;

/// A client. Targets are known by the hashes of their addresses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct SyncEntry {
    pub(crate) client: IpAddr,
    pub(crate) target: u64,
    pub(crate) first: u64,
    pub(crate) age: Duration,
}

pub(crate) fn encode(table: &str, entries: impl Iterator<Item = SyncEntry>) -> Vec<u8> {
    let mut out = [&(table.len() as u16).to_be_bytes(), table.as_bytes()].concat();
    for entry in entries {
        out.extend(match entry.client {
            IpAddr::V4(client) => client.to_ipv6_mapped().octets(),
            IpAddr::V6(client) => client.octets(),
        });
        out.extend(entry.target.to_be_bytes());
        out.extend(entry.first.to_be_bytes());
        out.extend(u32::try_from(entry.age.as_millis()).unwrap_or(u32::MAX).to_be_bytes());
    }
    out
}

/// The name of the table, and the entries; `None` if this is no batch.
pub(crate) fn decode(mut bytes: &[u8]) -> Option<(&str, Vec<SyncEntry>)> {
    let len = u16::from_be_bytes(take(&mut bytes)?);
    let (table, mut rest) = bytes.split_at_checked(len.into())?;
    let mut entries = Vec::new();
    while !rest.is_empty() {
        entries.push(SyncEntry {
            client: Ipv6Addr::from(take::<16>(&mut rest)?).to_canonical(),
            target: u64::from_be_bytes(take(&mut rest)?),
            first: u64::from_be_bytes(take(&mut rest)?),
            age: Duration::from_millis(u32::from_be_bytes(take(&mut rest)?).into()),
        });
    }
    Some((str::from_utf8(table).ok()?, entries))
}

fn take<const N: usize>(bytes: &mut &[u8]) -> Option<[u8; N]> {
    bytes.split_off(..N)?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_batch_is_read_as_it_was_written_and_only_whole(table: String, client: IpAddr, target: u64, first: u64, ms: u32) {
            let entry = SyncEntry { client: client.to_canonical(), target, first, age: Duration::from_millis(ms.into()) };
            let bytes = encode(&table, [entry; 2].into_iter());
            prop_assert_eq!(decode(&bytes), Some((&*table, vec![entry; 2])));
            prop_assert_eq!(decode(&bytes[..bytes.len() - 1]), None);
        }

        #[test]
        fn any_accepted_input_is_a_valid_batch(len in 0..3u8, rest: Vec<u8>) {
            let bytes = [&[0, len], &rest[..]].concat();
            if let Some((table, entries)) = decode(&bytes) {
                prop_assert_eq!(&encode(table, entries.into_iter()), &bytes);
            }
        }
    }
}
