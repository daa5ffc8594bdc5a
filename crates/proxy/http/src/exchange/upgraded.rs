//! The rest of an exchange whose target has switched protocols.

use evenkeel_net::{Probing, Relay, RelayDirection, RelayTimeouts};
use evenkeel_types::{HandoverRecord, Reason};

use super::{ConnectionNext, Exchange};
use crate::filters::{SessionWatch, throttle};
use crate::message::response::Response;
use crate::sources::pool::PoolSource;
use crate::upgraded_relay::{self, UpgradedRelay};

impl Exchange<'_> {
    /// Relays bytes both ways until both sides have ended. The request's deadlines no longer apply,
    /// only the idle timeout.
    pub(super) async fn relay_upgraded(
        &mut self,
        response: &Response,
        source: &mut PoolSource<'_>,
    ) -> ConnectionNext {
        self.stats.body_offset = self.client.sent_after(&response.head);
        let timeouts = self.timeouts();
        let lease = source.lease;
        let buffers = &self.shared.buffers;
        lease.set_awaits_head(false);
        lease.set_finite(false);
        if let Err(reason) = self.client.send_head(&response.head, buffers, timeouts.write()).await
        {
            return self.close_with(reason);
        }
        let up = RelayDirection::new(buffers, self.client.buffer.take(), None, true);
        let down = RelayDirection::new(buffers, source.recv_buffer.take(), None, true);
        let target = &*source.target;
        target.probe(lease, Probing::Regular);
        let idle = timeouts.upgraded_idle(self.view.http.idle_timeout);
        let timeout = RelayTimeouts { idle, ..RelayTimeouts::default() };
        let [mut client_stream, mut target_stream] = [None, None];
        let client_stream = self.client.transport.upgraded(&mut client_stream);
        let target_stream = target.transport.upgraded(&mut target_stream);
        let mut relay = Relay::new(client_stream, target_stream, up, down, timeout);
        relay.limit(|direction| throttle(self.chain(), direction, || self.client_addr()));
        if response.head.get_all("upgrade").any(|name| name.eq_ignore_ascii_case(b"websocket")) {
            relay.expect_websocket();
        }
        let upgraded = UpgradedRelay {
            shared: self.shared,
            admitted: self.admitted,
            lease: Some(lease),
            drain: self.drain,
            is_stream: self.client.is_stream(),
            client_socket: self.client.socket(),
            session: SessionWatch::new(self.request.watched(self.view), self.admitted),
        };
        let describe = || {
            let mut record = HandoverRecord::default();
            self.with_log_line(|line| line.describe(&mut record));
            upgraded_relay::set_start_offsets(&mut record, self.start_offsets);
            record
        };
        let reason = upgraded.run(relay, || target.count_bytes(lease), describe).await;

        // The upgrade was counted as a success. A close by our timeout is an outcome of its own.
        if reason == Reason::IdleTimeout {
            self.begin_outcome();
        }
        self.close_with(reason)
    }
}
