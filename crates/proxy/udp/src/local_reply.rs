//! Listeners that reply to datagrams themselves. Their sockets are served here too, since a socket
//! belongs to its address and stays open if a reload changes the protocol.

use std::rc::Rc;

use evenkeel_net::datagram::{Batch, RecvMeta, Transmit};
use evenkeel_state::ClientInfo;
use evenkeel_types::ClientAddr;

use crate::handler::SocketHandler;

impl SocketHandler {
    /// Replies to the datagrams in the first `count` slots.
    pub(crate) fn respond(&mut self, batch: &mut Batch, count: usize) {
        for slot in 0..count {
            if self.is_copy(batch, slot) {
                continue;
            }
            if batch.meta(slot).segment == 0 {
                self.respond_to(batch, slot);
                continue;
            }
            batch.for_each_segment(slot, |batch| {
                self.respond_to(batch, slot);
                self.send_to_clients(batch, &mut 0);
            });
        }
        self.send_to_clients(batch, &mut 0);
    }

    fn respond_to(&mut self, batch: &mut Batch, slot: usize) {
        let RecvMeta { from, to, len, .. } = batch.meta(slot);
        let Some(view) = self.view.clone() else { return };
        view.live.counters(self.worker.id).requests.add(1);
        let worker = Rc::clone(&self.worker);
        let client = ClientAddr::Ip(from);
        let client_info = ClientInfo {
            worker,
            view,
            client,
            connection: None,
            tls_info: None,
            proxy_header_info: None,
        };
        client_info.count_bytes(len as u64, 0);
        if let Err(reason) = self.check_source(from, from) {
            return self.drop_datagrams(reason, 1);
        }
        if let Some(reply) = (self.responder)(&client_info, batch.bytes(slot))
            && batch.replace(slot, len, &reply)
        {
            client_info.count_bytes(0, reply.len() as u64);
            self.transmits.push(Transmit { slot, to: from, from: to });
        }
    }
}
