//! Reads the destination connection IDs in a client's QUIC datagrams (RFC 8999), as keys for an
//! affinity table.
//!
//! Many clients change the ID right after the handshake, to one that the server has sent encrypted.
//! IDs are therefore learned from short headers, and only their length from long ones.

use std::net::IpAddr;

use xxhash_rust::xxh3::xxh3_64;

const LONG_HEADER: u8 = 0x80;
/// Where a long header has the length of the destination ID.
const LENGTH_OFFSET: usize = 5;
/// Shorter IDs are not unique among many connections.
const MIN_LENGTH: u8 = 4;
const MAX_LENGTH: u8 = 20;
/// How many IDs a flow may enter per second, so that one client cannot fill the table.
const MAX_CHANGES: u8 = 4;

/// What is known about the IDs of one flow.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct QuicIds {
    /// 0 if it is not known.
    length: u8,
    changes: u8,
    /// Of the last ID that was entered. As bytes, so that a flow's state needs no padding.
    fingerprint: [u8; 2],
}

impl QuicIds {
    /// Whether only [`quic_keys`] can tell the length of its IDs.
    pub fn lacks_length(&self) -> bool {
        self.length == 0
    }

    /// Sets the length; `None` if it cannot be found.
    pub fn set_length(&mut self, length: Option<u8>) {
        self.length = length.unwrap_or(u8::MAX);
    }

    /// A new second has begun. With `repeats`, the present ID is entered again, before it expires.
    pub fn handle_second(&mut self, repeats: bool) {
        self.changes = 0;
        if repeats {
            self.fingerprint = self.fingerprint.map(|byte| !byte);
        }
    }

    /// Returns the key of the datagram's ID if that is to be entered into the table.
    pub fn handle_datagram(&mut self, datagram: &[u8]) -> Option<IpAddr> {
        let id_offset = if datagram.first()? & LONG_HEADER == 0 {
            1
        } else {
            self.length = *datagram.get(LENGTH_OFFSET)?;
            LENGTH_OFFSET + 1
        };
        let id = datagram.get(id_offset..)?.get(..self.length.into())?;
        let hash = (MIN_LENGTH..=MAX_LENGTH).contains(&self.length).then(|| xxh3_64(id))?;
        let fingerprint = (hash as u16).to_be_bytes();
        if fingerprint == self.fingerprint || self.changes == MAX_CHANGES {
            return None;
        }
        (self.fingerprint, self.changes) = (fingerprint, self.changes + 1);
        Some(key(hash))
    }
}

/// The lengths and keys that a datagram's ID may have. A short header does not tell its length.
pub fn quic_keys(datagram: &[u8]) -> impl Iterator<Item = (u8, IpAddr)> {
    let is_long = datagram.first().is_some_and(|first| first & LONG_HEADER != 0);
    let rest = datagram.get(if is_long { LENGTH_OFFSET + 1 } else { 1 }..).unwrap_or_default();
    let lengths = (MIN_LENGTH..=MAX_LENGTH)
        .rev()
        .filter(move |length| !is_long || datagram.get(LENGTH_OFFSET) == Some(length));
    lengths.filter_map(|length| Some((length, key(xxh3_64(rest.get(..length.into())?)))))
}

/// A unique local address (RFC 4193) that no other kind of key uses.
fn key(hash: u64) -> IpAddr {
    IpAddr::V6(((0xfc01_u128 << 112) | u128::from(hash)).into())
}

#[cfg(test)]
mod tests {
    use evenkeel_types::SplitMix64;

    use super::*;

    #[test]
    fn an_id_is_entered_once_and_found_without_its_length() {
        let mut random = SplitMix64::new(8_999);
        for length in 0..=25 {
            let mut bytes = |count: u8| Vec::from_iter((0..count).map(|_| random.next_u64() as u8));
            let long = [vec![0xc0, 0, 0, 0, 1, length], bytes(length + 30)].concat();
            let id = bytes(length);
            let [short, later] = [(); 2].map(|()| [vec![0x40], id.clone(), bytes(30)].concat());
            let mut ids = QuicIds::default();
            let entered = [&long, &short, &later].map(|datagram| ids.handle_datagram(datagram));
            let is_usable = (4..=20).contains(&length);
            assert_eq!(entered.map(|key| key.is_some()), [is_usable, is_usable, false], "{length}");
            for (datagram, key) in [(&long, entered[0]), (&later, entered[1])] {
                assert_eq!(
                    quic_keys(datagram).find(|found| Some(found.1) == key).map(|found| found.0),
                    is_usable.then_some(length)
                );
            }
            ids.handle_second(true);
            assert_eq!(ids.handle_datagram(&later), entered[1]);
            for end in 0..long.len() {
                assert_eq!(
                    QuicIds::default().handle_datagram(&long[..end]),
                    quic_keys(&long[..end]).next().map(|found| found.1)
                );
            }
        }
    }

    #[test]
    fn a_flow_enters_few_ids_per_second() {
        let mut ids = QuicIds::default();
        ids.set_length(Some(4));
        for _ in 0..2 {
            assert_eq!(
                (0..100).filter_map(|byte| ids.handle_datagram(&[0x40, 1, 2, 3, byte])).count(),
                4
            );
            ids.handle_second(false);
        }
    }
}
