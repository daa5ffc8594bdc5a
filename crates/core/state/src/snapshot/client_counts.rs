//! Counts the connections of each client, for a listener's `max_connections_per_client`.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::net::IpAddr;

use evenkeel_balance::hash_ip;
use evenkeel_bans::client_network;
use parking_lot::{Mutex, MutexGuard};

const SHARDS: usize = 32;

/// Only clients with an open connection have an entry, so `max_connections` bounds the table.
#[derive(Debug, Default)]
pub(crate) struct ClientCounts([Mutex<HashMap<IpAddr, u32>>; SHARDS]);

impl ClientCounts {
    /// Counts a connection, and returns false instead if the client has `max` of them.
    pub(crate) fn try_acquire(&self, ip: IpAddr, max: u32) -> bool {
        let client = client_network(ip).addr();
        let mut shard = self.shard(client);
        let count = shard.entry(client).or_default();
        if *count >= max {
            return false;
        }

        *count += 1;
        true
    }

    pub(crate) fn release(&self, ip: IpAddr) {
        let client = client_network(ip).addr();
        if let Entry::Occupied(mut count) = self.shard(client).entry(client) {
            *count.get_mut() -= 1;
            if *count.get() == 0 {
                count.remove();
            }
        }
    }

    fn shard(&self, client: IpAddr) -> MutexGuard<'_, HashMap<IpAddr, u32>> {
        self.0[hash_ip(client) as usize % SHARDS].lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_ipv6_network_is_one_client_and_leaves_no_entry() {
        let counts = ClientCounts::default();
        let ips = ["2001:db8::1", "2001:db8::2", "2001:db8:1::1"].map(|ip| ip.parse().unwrap());
        assert_eq!(ips.map(|ip| counts.try_acquire(ip, 1)), [true, false, true]);

        counts.release(ips[0]);
        counts.release(ips[2]);
        assert!(counts.0.iter().all(|shard| shard.lock().is_empty()));
    }
}
