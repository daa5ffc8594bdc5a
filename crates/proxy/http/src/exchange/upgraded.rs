//! The rest of an exchange whose target has switched protocols.

use evenkeel_net::{Relay, RelayDirection, RelayTimeouts};
use evenkeel_state::Lease;
use evenkeel_types::HandoverRecord;

use super::{ConnectionNext, Exchange, UpstreamIo};
use crate::message::response::Response;
use crate::upgraded_relay::{self, UpgradedRelay};

impl Exchange<'_> {
    /// Relays bytes both ways until both sides have ended. The request's deadlines no longer apply,
    /// only the idle timeout.
    pub(super) async fn relay_upgraded(
        &mut self,
        lease: &Lease,
        response: Response,
        io: UpstreamIo<'_>,
    ) -> ConnectionNext {
        let timeouts = self.timeouts();
        lease.set_awaits_head(false);
        if let Err(reason) = self.client.send(response.head.as_bytes(), timeouts.write()).await {
            return self.close_with(reason);
        }
        let buffers = &self.shared.buffers;
        let up = RelayDirection::new(buffers, self.client.buffer.take(), None, true);
        let down = RelayDirection::new(buffers, io.recv_buffer.take(), None, true);
        let target = &*io.target;
        let idle = timeouts.upgraded_idle(self.view.http.idle_timeout);
        let timeout = RelayTimeouts { idle, abort_on_close: false };
        let mut relay = Relay::new(self.client.stream(), target.stream(), up, down, timeout);
        if response.head.get_all("upgrade").any(|name| name.eq_ignore_ascii_case(b"websocket")) {
            relay.expect_websocket();
        }
        let upgraded = UpgradedRelay {
            shared: self.shared,
            admitted: self.admitted,
            lease: Some(lease),
            drain: self.drain,
            is_stream: self.client.stream_number > 0,
        };
        let describe = || {
            let mut record = HandoverRecord::default();
            self.with_log_line(|line| line.describe(&mut record));
            upgraded_relay::set_start_offsets(&mut record, self.start_offsets);
            record
        };
        let reason = upgraded.run(relay, || target.count_bytes(lease), describe).await;
        self.close_with(reason)
    }
}
