//! Clients behind a proxy, as its PROXY headers describe them.
//!
//! Some proxies use one port for many clients, and name the client in each datagram. Others use a
//! port for one client at a time, and name it once. So each client has flows of its own, and with
//! the latter, a datagram without a header belongs to the one that was named last.
//!
//! All this is kept beside the flows, which need no room for it on other listeners.

use std::cell::Cell;
use std::collections::HashMap;
use std::hash::BuildHasher;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use evenkeel_flow::FlowKey;
use evenkeel_proxy_protocol::ProxyHeader;
use evenkeel_state::ProxyHeaderInfo;
use evenkeel_types::ClientAddr;

/// A client that a proxy has named.
#[derive(Debug)]
pub(crate) struct ProxiedClient {
    pub(crate) client: SocketAddr,
    /// Distinguishes its flows from those of the proxy's other clients; see [`FlowKey::subflow`].
    pub(crate) branch: u32,
    pub(crate) authority: Option<String>,
    pub(crate) proxy_header_info: Arc<ProxyHeaderInfo>,
    /// How many flows it has.
    flows: Cell<u32>,
}

/// Neither map has more entries than there are flows.
#[derive(Debug, Default)]
pub(crate) struct ProxiedClients {
    by_flow: HashMap<FlowKey, Rc<ProxiedClient>>,
    /// By the proxy's port: keys without a branch.
    latest: HashMap<FlowKey, Rc<ProxiedClient>>,
}

impl ProxiedClients {
    /// The client of a flow.
    pub(crate) fn of(&self, flow: &FlowKey) -> Option<&Rc<ProxiedClient>> {
        self.by_flow.get(flow)
    }

    /// The client that was last named from this port, while it has a flow.
    pub(crate) fn latest(&self, port: &FlowKey) -> Option<Rc<ProxiedClient>> {
        self.latest.get(port).cloned()
    }

    /// The client that a header names. Without addresses in it, that is the proxy itself.
    pub(crate) fn read(&mut self, port: &FlowKey, header: &ProxyHeader<'_>) -> Rc<ProxiedClient> {
        let plain = |client: SocketAddr| SocketAddr::new(client.ip().to_canonical(), client.port());
        let client = header.addresses.map_or(port.client(), |(client, _)| plain(client));
        let is_same = |known: &Rc<ProxiedClient>| {
            known.client == client && known.proxy_header_info.tlvs == header.tlvs
        };
        if let Some(known) = self.latest(port).filter(is_same) {
            return known;
        }
        // If the new client is rejected, its next datagrams must not pass as those of the previous
        // one.
        self.latest.remove(port);
        let proxy_header_info = Arc::new(ProxyHeaderInfo {
            proxy: ClientAddr::Ip(port.client()),
            to: header.addresses.map(|(_, to)| to),
            unique_id: header.unique_id.map(<[u8]>::to_vec),
            tlvs: header.tlvs.to_vec(),
        });
        let branch = self.by_flow.hasher().hash_one(client) as u32;
        Rc::new(ProxiedClient {
            client,
            branch,
            authority: header.authority.map(str::to_ascii_lowercase),
            proxy_header_info,
            flows: Cell::new(0),
        })
    }

    /// This flow serves the client's datagram.
    pub(crate) fn attach(&mut self, flow: FlowKey, client: Rc<ProxiedClient>) {
        self.latest.insert(flow.subflow(0), Rc::clone(&client));
        client.flows.update(|flows| flows + 1);
        if let Some(before) = self.by_flow.insert(flow, client) {
            before.flows.update(|flows| flows - 1);
        }
    }

    /// A flow has ended.
    pub(crate) fn detach(&mut self, flow: &FlowKey) {
        let port = flow.subflow(0);
        let Some(client) = self.by_flow.remove(flow) else { return };
        client.flows.update(|flows| flows - 1);
        if self.latest.get(&port).is_some_and(|latest| latest.flows.get() == 0) {
            self.latest.remove(&port);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_remembered_until_its_last_flow_ends() {
        let at = |text: &str| text.parse::<SocketAddr>().unwrap();
        let port = FlowKey::new(at("10.0.0.1:1"), [0; 4].into());
        let header = ProxyHeader {
            addresses: Some((at("192.0.2.1:9"), at("10.0.0.1:53"))),
            ..Default::default()
        };
        let mut all = ProxiedClients::default();
        for branch in [1, 2, 1] {
            let client = all.read(&port, &header);
            all.attach(port.subflow(branch), client);
        }
        all.detach(&port.subflow(1));
        assert_eq!(all.latest(&port).unwrap().client, at("192.0.2.1:9"));
        all.detach(&port.subflow(2));
        assert!(all.latest.is_empty() && all.by_flow.is_empty());
    }
}
