//! Flows that continue in a new process with their existing sockets.

use std::time::Duration;

use super::{FlowId, FlowTable, nanos};
use crate::mappings::TargetPeer;

impl<T> FlowTable<T> {
    /// Whether a flow is established.
    pub fn is_established(&self, flow: FlowId) -> bool {
        self.records.at(flow.0).is_established
    }

    /// How many replies a flow is waiting for, if they are counted.
    pub fn replies_due(&self, flow: FlowId) -> u32 {
        self.records.at(flow.0).replies_due
    }

    /// The next flow with this target gets this socket. For a new table, with the sockets of each
    /// target in ascending order.
    pub fn reserve(&mut self, to: TargetPeer, socket: u32, now: Duration) {
        self.mappings.skip_to(to, socket, nanos(now));
    }

    /// Gives a flow that has just begun the state that it had elsewhere.
    pub fn resume(&mut self, flow: FlowId, is_established: bool, replies_due: u32) {
        let record = self.records.at_mut(flow.0);
        record.replies_due = replies_due;
        if is_established && !std::mem::replace(&mut record.is_established, true) {
            self.new.remove(&mut self.records, flow.0);
            self.established.push(&mut self.records, flow.0);
        }
    }
}
