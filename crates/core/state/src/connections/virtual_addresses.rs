//! The connections to virtual addresses (VRRP), which must end before their address moves.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use evenkeel_types::IdMap;

use super::{
    ConnectionGuard, ConnectionState, Connections, IDLE, IS_CLOSED, IS_LEAVING, IS_VIRTUAL, lock,
};

/// The connections of one worker.
#[derive(Debug, Default)]
pub(super) struct AddressTable {
    entries: IdMap<u64, Entry>,
    leaving: Vec<IpAddr>,
    /// How many connections each address has had.
    opened: BTreeMap<IpAddr, u64>,
}

#[derive(Debug)]
struct Entry {
    address: IpAddr,
    state: Arc<ConnectionState>,
    /// Its number of requests when the address began to leave, if it was open then.
    earlier_requests: Option<u64>,
}

impl AddressTable {
    pub(super) fn remove(&mut self, count: u64) {
        self.entries.remove(&count);
    }

    fn entries_at(&mut self, addresses: &[IpAddr]) -> impl Iterator<Item = &mut Entry> {
        self.entries.values_mut().filter(|entry| addresses.contains(&entry.address))
    }
}

impl ConnectionGuard {
    pub(crate) fn set_virtual_address(&self, address: IpAddr) {
        let Some(all) = &self.all else { return };
        let mut table = lock(&all.by_address[usize::from(self.worker)]);

        *table.opened.entry(address).or_default() += 1;
        let leaving = if table.leaving.contains(&address) { IS_LEAVING } else { 0 };
        self.flags.fetch_or(IS_VIRTUAL | leaving, Relaxed);
        table
            .entries
            .insert(self.count, Entry { address, state: self.state(), earlier_requests: None });
    }
}

impl Connections {
    /// Makes the HTTP connections to these virtual addresses end after their next request. This also
    /// applies to those that open before [`Connections::end_leaving`].
    pub fn begin_leaving(&self, addresses: &[IpAddr]) {
        for table in &self.by_address {
            let mut table = lock(table);
            table.leaving.extend(addresses);

            for entry in table.entries_at(addresses) {
                entry.state.flags.fetch_or(IS_LEAVING, Relaxed);
                entry.earlier_requests = Some(entry.state.requests.read());
            }
        }
    }

    /// Lets new connections to these addresses be kept alive again.
    pub fn end_leaving(&self, addresses: &[IpAddr]) {
        for table in &self.by_address {
            lock(table).leaving.retain(|address| !addresses.contains(address));
        }
    }

    /// Whether a connection to one of these virtual addresses is open.
    pub fn has_any_at(&self, addresses: &[IpAddr]) -> bool {
        self.any_at(addresses, |_| true)
    }

    /// How many connections these virtual addresses have had so far.
    pub fn opened_at(&self, addresses: &[IpAddr]) -> u64 {
        let count = |table: &AddressTable| -> u64 {
            addresses.iter().filter_map(|address| table.opened.get(address)).sum()
        };
        self.by_address.iter().map(|table| count(&lock(table))).sum()
    }

    /// Whether a connection to them has opened, or begun a request, since [`Connections::begin_leaving`].
    pub fn has_recent_at(&self, addresses: &[IpAddr]) -> bool {
        self.any_at(addresses, |entry| entry.earlier_requests != Some(entry.state.requests.read()))
    }

    /// Closes the connections to these virtual addresses.
    pub fn close_at(&self, addresses: &[IpAddr]) {
        self.close_matching(addresses, |_| true);
    }

    /// Closes the HTTP connections to these virtual addresses that no target serves at the moment.
    pub fn close_idle_at(&self, addresses: &[IpAddr]) {
        self.close_matching(addresses, |state| {
            let target = state.target.load(Relaxed);
            state.requests.read() > 0 && (target == 0 || target & IDLE != 0)
        });
    }

    fn close_matching(&self, addresses: &[IpAddr], matches: fn(&ConnectionState) -> bool) {
        for table in &self.by_address {
            let states: Vec<_> =
                lock(table).entries_at(addresses).map(|entry| Arc::clone(&entry.state)).collect();

            for state in states.iter().filter(|state| matches(state)) {
                state.flags.fetch_or(IS_LEAVING | IS_CLOSED, Relaxed);
                state.end_task();
            }
        }
    }

    fn any_at(&self, addresses: &[IpAddr], matches: fn(&Entry) -> bool) -> bool {
        self.by_address
            .iter()
            .any(|table| lock(table).entries_at(addresses).any(|entry| matches(entry)))
    }
}
