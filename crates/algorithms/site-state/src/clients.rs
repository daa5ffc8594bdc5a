//! The clients that a site has served last.

use std::net::{IpAddr, Ipv6Addr};

/// The most clients that a site remembers as served, and as not served.
pub(crate) const MAX_CLIENTS: usize = 32;
/// A client is forgotten once others have been served for this long without it.
const RETENTION_SECONDS: u64 = 3600;
const MAX_SCORE: i64 = 20;

/// The most recent client last.
#[derive(Debug, Default)]
pub(crate) struct ServedClients(Vec<Client>);

#[derive(Debug)]
struct Client {
    address: IpAddr,
    last_served: u64,
    /// The client's recent successes, less its recent errors.
    score: i64,
}

/// One machine can use all addresses of its IPv6 network.
pub(crate) fn identity(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Addr::from_bits(v6.to_bits() & (u128::MAX << 64)).into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

impl ServedClients {
    /// Returns true if the client is new.
    pub(crate) fn add_success(&mut self, address: IpAddr, now: u64) -> bool {
        let earlier = self.score(address);

        // Two clients stay, so that the first visitor after a pause does not pass for the only one.
        self.0.retain(|client| client.address != address);
        while self.0.len() >= MAX_CLIENTS
            || (self.0.len() > 2 && self.0[0].last_served + RETENTION_SECONDS < now)
        {
            self.0.remove(0);
        }

        let score = MAX_SCORE.min(earlier.unwrap_or(0) + 1);
        self.0.push(Client { address, last_served: now, score });
        earlier.is_none()
    }

    pub(crate) fn add_errors(&mut self, address: IpAddr, count: u64) {
        if let Some(client) = self.0.iter_mut().find(|client| client.address == address) {
            client.score = client.score.saturating_sub_unsigned(count).max(-MAX_SCORE);
        }
    }

    /// `None` if the client has not been served.
    pub(crate) fn score(&self, address: IpAddr) -> Option<i64> {
        self.0.iter().find(|client| client.address == address).map(|client| client.score)
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> {
        self.0.iter().map(|client| client.address)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns true if nine in ten of the clients match, or if there are none.
    pub(crate) fn nearly_all(&self, matches: &dyn Fn(IpAddr) -> bool) -> bool {
        self.addresses().filter(|address| matches(*address)).count() * 10 >= self.0.len() * 9
    }

    /// Returns true if the site has served only this client for minutes, as behind a CDN.
    pub(crate) fn is_only(&self, address: IpAddr) -> bool {
        const ALONE_SECONDS: u64 = 300;

        let Some(own) = self.0.iter().find(|client| client.address == address) else {
            return false;
        };

        // A scanner that bypasses the CDN gets the home page too, but mostly errors.
        let mut others =
            self.0.iter().filter(|client| client.address != address && client.score >= 0);
        let is_alone = others.all(|other| other.last_served + ALONE_SECONDS < own.last_served);
        self.0.len() == 1 || (is_alone && own.score >= MAX_SCORE / 2)
    }
}
