//! Tells a stranger from a client that may stand for all of a site's users, such as a CDN.

use std::net::{IpAddr, Ipv6Addr};

use evenkeel_types::is_private_ip;

/// A client from the Internet is a stranger until it has sent requests in this many minutes.
const MIN_MINUTES: u8 = 5;
const MAX_VISITORS: usize = 16;

/// The last clients from the Internet, whatever they got. The most recent one is last.
#[derive(Debug, Default)]
pub(crate) struct Visits(Vec<Visitor>);

#[derive(Debug)]
struct Visitor {
    address: IpAddr,
    minutes: u8,
    last_minute: u64,
}

impl Visits {
    pub(crate) fn add(&mut self, address: IpAddr, now: u64) {
        if is_private(address) {
            return;
        }

        let minute = now / 60;
        let mut visitor = match self.0.iter().position(|known| known.address == address) {
            Some(index) => self.0.remove(index),
            None => Visitor { address, minutes: 1, last_minute: minute },
        };
        if visitor.last_minute < minute {
            visitor.last_minute = minute;
            visitor.minutes = visitor.minutes.saturating_add(1);
        }
        self.push(visitor);
    }

    /// Adds a client that the previous process has known.
    pub(crate) fn inherit(&mut self, address: IpAddr) {
        self.push(Visitor { address, minutes: MIN_MINUTES, last_minute: 0 });
    }

    /// The clients from the Internet that are no strangers.
    pub(crate) fn known(&self) -> impl Iterator<Item = IpAddr> {
        let known = self.0.iter().filter(|visitor| visitor.minutes >= MIN_MINUTES);
        known.map(|visitor| visitor.address)
    }

    /// A client without an address is no stranger.
    pub(crate) fn is_stranger(&self, client: Option<IpAddr>) -> bool {
        let Some(address) = client else { return false };
        !is_private(address) && self.known().all(|known| known != address)
    }

    fn push(&mut self, visitor: Visitor) {
        if self.0.len() == MAX_VISITORS {
            self.0.remove(0);
        }
        self.0.push(visitor);
    }
}

/// Such a client is the operator's own proxy, service or user.
fn is_private(address: IpAddr) -> bool {
    // A client is known by its /64, which is all zeros for loopback.
    address == Ipv6Addr::UNSPECIFIED || is_private_ip(address)
}
