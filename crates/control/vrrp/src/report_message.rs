//! The wire format of a [`PeerReport`], which travels like an advertisement. Pure.
//!
//! ```text
//! report = 0x3f · 0 · format version · router ID · flags · faults · checksum (2)
//!          · number of addresses · addresses · pools
//! pool   = ID (8) · state, plus 0x80 if it has flapped · age in tenths of a second (2)
//! ```
//!
//! Numbers are big-endian, and have one byte unless another length is given. To other programs, the
//! second byte is the router ID 0. No virtual router has that ID, so they ignore the message.

use std::net::IpAddr;
use std::time::Duration;

use crate::advertisement::{address, push_address};
use crate::checksum::InternetChecksum;
use crate::peers::{MachineState, PeerReport};
use crate::standing::{PoolId, PoolState, Standing};

const PREFIX: [u8; 2] = [0x3f, 0];
const FORMAT_VERSION: u8 = 1;
const IS_AVAILABLE: u8 = 1;
const HAS_GIVEN_UP: u8 = 2;
const HAS_FLAPPED: u8 = 0x80;
const POOL_BYTES: usize = 11;
/// So many fit into an IP packet. The kernel fragments one with more than about 130.
const MAX_POOLS: usize = 5000;
const AGE_UNIT: Duration = Duration::from_millis(100);

/// A report, with the virtual router that it is about.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ReportMessage {
    pub(crate) router: u8,
    pub(crate) addresses: Vec<IpAddr>,
    pub(crate) report: PeerReport,
}

impl ReportMessage {
    /// With IPv6, the kernel adds the checksum.
    pub(crate) fn encode(&self, is_ipv4: bool) -> Vec<u8> {
        let MachineState { faults, is_available, has_given_up } = self.report.machine;
        let flags = u8::from(is_available) * IS_AVAILABLE + u8::from(has_given_up) * HAS_GIVEN_UP;
        let count = u8::try_from(self.addresses.len()).unwrap_or(u8::MAX);

        let mut out = PREFIX.to_vec();
        out.extend([FORMAT_VERSION, self.router, flags, faults, 0, 0, count]);
        for address in self.addresses.iter().take(count.into()) {
            push_address(&mut out, *address);
        }
        for (pool, standing) in self.report.pools.iter().take(MAX_POOLS) {
            let age = standing.age.as_millis() / AGE_UNIT.as_millis();
            out.extend(pool.0.to_be_bytes());
            out.push(standing.state as u8 + u8::from(standing.has_flapped) * HAS_FLAPPED);
            out.extend(u16::try_from(age).unwrap_or(u16::MAX).to_be_bytes());
        }

        if is_ipv4 {
            let sum = checksum(&out).to_be_bytes();
            out[6..8].copy_from_slice(&sum);
        }
        out
    }

    /// `None` if the bytes are no valid report of this format version.
    pub(crate) fn decode(bytes: &[u8], is_ipv4: bool) -> Option<Self> {
        let [FORMAT_VERSION, router, flags, faults, _, _, count, rest @ ..] =
            bytes.strip_prefix(&PREFIX)?
        else {
            return None;
        };
        if is_ipv4 && checksum(bytes) != 0 {
            return None;
        }

        let width = if is_ipv4 { 4 } else { 16 };
        let (addresses, pools) = rest.split_at_checked(usize::from(*count) * width)?;
        let (pools, []) = pools.as_chunks::<POOL_BYTES>() else { return None };

        let machine = MachineState {
            faults: *faults,
            is_available: flags & IS_AVAILABLE != 0,
            has_given_up: flags & HAS_GIVEN_UP != 0,
        };
        let pools = pools.iter().map(decode_pool).collect::<Option<_>>()?;
        let addresses = addresses.chunks_exact(width).filter_map(address).collect();
        Some(Self { router: *router, addresses, report: PeerReport { machine, pools } })
    }
}

fn decode_pool(bytes: &[u8; POOL_BYTES]) -> Option<(PoolId, Standing)> {
    let [id @ .., state, age_high, age_low] = *bytes;
    let standing = Standing {
        state: *PoolState::ALL.get(usize::from(state & !HAS_FLAPPED))?,
        age: AGE_UNIT * u16::from_be_bytes([age_high, age_low]).into(),
        has_flapped: state & HAS_FLAPPED != 0,
    };
    Some((PoolId(u64::from_be_bytes(id)), standing))
}

fn checksum(bytes: &[u8]) -> u16 {
    let mut sum = InternetChecksum::default();
    sum.add(bytes);
    sum.finish()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn message(
        pools: impl IntoIterator<Item = (PoolId, Standing)>,
        address: &str,
    ) -> ReportMessage {
        let machine = MachineState { faults: 2, is_available: true, has_given_up: false };
        let report = PeerReport { machine, pools: pools.into_iter().collect() };
        ReportMessage { router: 51, addresses: vec![address.parse().unwrap()], report }
    }

    #[test]
    fn version_1_has_these_bytes() {
        // The XXH3 hash of "shop", as `xxhsum -H3` prints it.
        let shop = PoolId::of(&evenkeel_types::PoolName::new("shop").unwrap());
        assert_eq!(shop, PoolId(0xf3fb_bc38_4d51_8cd9));

        let age = Duration::from_secs(30);
        let lost = Standing { state: PoolState::Lost, age, has_flapped: true };
        let mut bytes = message([(PoolId(7), lost)], "10.0.0.10").encode(true);
        let head = [0x3f, 0, 1, 51, 1, 2, 0xab, 0x10, 1, 10, 0, 0, 10];
        assert_eq!(bytes, [&head[..], &[0, 0, 0, 0, 0, 0, 0, 7, 0x84, 1, 44]].concat());

        bytes[5] = 3;
        assert_eq!(ReportMessage::decode(&bytes, true), None);
    }

    proptest! {
        #[test]
        fn encode_and_decode_round_trip(pools: Vec<(u64, u8, u16, bool)>, is_ipv4: bool) {
            let pools = pools.into_iter().map(|(id, state, age, has_flapped)| {
                let state = PoolState::ALL[usize::from(state) % PoolState::ALL.len()];
                (PoolId(id), Standing { state, age: AGE_UNIT * age.into(), has_flapped })
            });
            let message = message(pools, if is_ipv4 { "10.0.0.10" } else { "fd00::10" });
            prop_assert_eq!(ReportMessage::decode(&message.encode(is_ipv4), is_ipv4), Some(message));
        }

        #[test]
        fn no_bytes_make_it_panic(rest: Vec<u8>) {
            let _ = ReportMessage::decode(&[&[0x3f, 0, 1], &rest[..]].concat(), false);
        }
    }
}
