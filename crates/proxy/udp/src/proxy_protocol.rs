//! PROXY headers in front of datagrams: strips those of trusted proxies, and adds ours.

use std::io::Write;
use std::net::SocketAddr;
use std::rc::Rc;

use evenkeel_config::ProxyHeaderMode;
use evenkeel_flow::{FlowId, FlowKey};
use evenkeel_net::datagram::{Batch, RecvMeta};
use evenkeel_proxy_protocol::{ProxyHeader, read_datagram_header, write_proxy_header};
use evenkeel_state::generate_unique_id;
use evenkeel_types::{ProxyVersion, Reason};

use crate::handler::SocketHandler;
use crate::proxied_clients::ProxiedClient;

/// Room for three numbers of 64 bits.
const ID_BYTES: usize = 64;

impl SocketHandler {
    /// Strips the header from a datagram, and returns the client that a trusted proxy sent it for.
    /// `None` if the sender itself is the client.
    pub(crate) fn take_header(
        &mut self,
        batch: &mut Batch,
        slot: usize,
    ) -> Result<Option<Rc<ProxiedClient>>, Reason> {
        let Some(proxies) = self.view.as_ref().and_then(|view| view.config.proxies.as_ref()) else {
            return Ok(None);
        };
        let RecvMeta { from, to, .. } = batch.meta(slot);
        if !proxies.trusts(Some(from.ip())) {
            return if proxies.is_required { Err(Reason::ProxyNotTrusted) } else { Ok(None) };
        }
        let port = FlowKey::new(from, to);
        let on = self.view.as_ref().and_then(|view| view.config.udp()?.trusted_header);
        let owner =
            if on == Some(ProxyHeaderMode::First) { self.proxied.latest(&port) } else { None };
        let Some((header, len)) = read_datagram_header(batch.bytes(slot))? else {
            return match owner {
                None if proxies.is_required => Err(Reason::ProxyHeaderMissing),
                owner => Ok(owner),
            };
        };
        // The proxy has named its client already, so the client wrote this.
        if owner.is_some() {
            return Err(Reason::ProxyHeaderBad);
        }
        let client = self.proxied.read(&port, &header);
        batch.replace(slot, len, &[]);
        Ok(Some(client))
    }

    /// The client of a flow, even if its datagrams come through a proxy.
    pub(crate) fn client(&self, flow: FlowId) -> SocketAddr {
        let key = self.flows.key(flow);
        self.proxied.of(&key).map_or(key.client(), |proxied| proxied.client)
    }

    /// Puts our header in front of a datagram, if the target needs it there. `false` if there is no
    /// room for it.
    pub(crate) fn add_header(&mut self, batch: &mut Batch, flow: FlowId, slot: usize) -> bool {
        let is_needed = self.settings.proxy_header == Some(ProxyHeaderMode::Every)
            || !self.flows.payload(flow).has_sent_header
            // The target would take the client's own header for ours, and believe it.
            || read_datagram_header(batch.bytes(slot)) != Ok(None);
        if !is_needed {
            return true;
        }
        let is_added = batch.replace(slot, 0, self.header(flow));
        self.flows.payload_mut(flow).has_sent_header |= is_added;
        is_added
    }

    /// Restores an undelivered datagram to what its client sent. `false` if it belongs to another
    /// flow.
    pub(crate) fn remove_header(&mut self, batch: &mut Batch, flow: FlowId, slot: usize) -> bool {
        if self.settings.proxy_header.is_none()
            || read_datagram_header(batch.bytes(slot)) == Ok(None)
        {
            return true;
        }
        self.flows.payload_mut(flow).has_sent_header = false;
        let header = self.header(flow);
        batch.bytes(slot).starts_with(header) && batch.replace(slot, header.len(), &[])
    }

    fn header(&mut self, flow: FlowId) -> &[u8] {
        let key = self.flows.key(flow);
        let mut local = self.listener.socket.local_addr();
        if !key.local().is_unspecified() {
            local.set_ip(key.local());
        }
        let mut id = std::io::Cursor::new([0; ID_BYTES]);
        let _ = write!(id, "{}", generate_unique_id(self.id(flow)));
        let id = &id.get_ref()[..id.position() as usize];
        let proxied = self.proxied.of(&key);
        let info = proxied.map(|proxied| &proxied.proxy_header_info);
        let header = ProxyHeader {
            addresses: Some((self.client(flow), info.and_then(|info| info.to).unwrap_or(local))),
            is_datagram: true,
            authority: proxied.and_then(|proxied| proxied.authority.as_deref()),
            unique_id: info.and_then(|info| info.unique_id.as_deref()).or(Some(id)),
            tlvs: info.map_or(&[], |info| info.tlvs.as_slice()),
            ..ProxyHeader::default()
        };
        self.header.clear();
        write_proxy_header(&mut self.header, ProxyVersion::V2, &header);
        &self.header
    }
}
