//! `udp.flow = "quic"`: remembers the target of each connection ID, so that a client whose address
//! has changed gets a new flow to the same target.

use std::time::Duration;

use evenkeel_flow::{FlowId, quic_keys};
use evenkeel_types::TargetId;

use crate::handler::{AFFINITY_REFRESH_INTERVAL, SocketHandler};

/// A connection ID that is in the table.
pub(crate) struct KnownId {
    length: u8,
    pub(crate) target: TargetId,
}

impl SocketHandler {
    pub(crate) fn find_quic_id(&self, datagram: &[u8], now: Duration) -> Option<KnownId> {
        let table = self.view.as_ref()?.live.flow_affinity(|| self.worker.random());
        quic_keys(datagram).find_map(|(length, key)| {
            Some(KnownId { length, target: table.lookup(key, now)?.target })
        })
    }

    /// Returns `flow`.
    #[inline(never)]
    pub(crate) fn learn_quic_id(&mut self, flow: FlowId, datagram: &[u8], now: Duration) -> FlowId {
        let sender = self.flows.key(flow);
        let mut ids = self.quic_ids.get(&sender).copied().unwrap_or_default();
        if ids.lacks_length() {
            ids.set_length(self.find_quic_id(datagram, now).map(|known| known.length));
        }
        let [before, second] = [self.flows.last_seen(flow), now].map(|time| time.as_secs());
        if before != second {
            let interval = AFFINITY_REFRESH_INTERVAL.as_secs();
            ids.handle_second(before / interval != second / interval);
        }
        if let (Some(key), Some(view)) = (ids.handle_datagram(datagram), &self.view) {
            let table = view.live.flow_affinity(|| self.worker.random());
            table.remember(key, self.flows.payload(flow).lease.id(), now);
        }
        self.quic_ids.insert(sender, ids);
        flow
    }
}
