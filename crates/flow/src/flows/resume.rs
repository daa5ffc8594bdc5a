//! Flows that go on in another process, with the sockets that they have.

use std::time::Duration;

use super::{FlowId, Flows, nanos};
use crate::mappings::Peer;

impl<T> Flows<T> {
    /// Any flow, and whether it is proven.
    pub fn any(&self) -> Option<(FlowId, bool)> {
        let last = self.len().checked_sub(1)? as u32;
        Some((FlowId(last), self.records.at(last).is_proven))
    }

    /// How many answers a flow waits for, if they are counted.
    pub fn answers_due(&self, flow: FlowId) -> u32 {
        self.records.at(flow.0).due
    }

    /// The next flow with this target gets this socket. For a new table, with the sockets of each target in ascending order.
    pub fn reserve(&mut self, to: Peer, socket: u32, now: Duration) {
        self.mappings.skip_to(to, socket, nanos(now));
    }

    /// Gives a flow that has just begun the state that it had elsewhere.
    pub fn resume(&mut self, flow: FlowId, is_proven: bool, answers_due: u32) {
        let record = self.records.at_mut(flow.0);
        record.due = answers_due;
        if is_proven && !std::mem::replace(&mut record.is_proven, true) {
            self.new.remove(&mut self.records, flow.0);
            self.proven.push(&mut self.records, flow.0);
        }
    }
}
