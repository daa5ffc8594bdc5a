//! Builds the destination for a target that must see the original client.

use std::borrow::Cow;
use std::net::{Ipv4Addr, SocketAddr};

use evenkeel_types::{ClientAddr, Destination, OriginalClient};

use crate::admission::AdmittedConnection;
use crate::attempt::lease::Lease;
use crate::connections::proxy_header::generate_unique_id;

impl AdmittedConnection {
    /// How to reach the lease's target for this client: if the target is to see the client, that
    /// takes a connection made for it. `local`: the address that the client's connection came in
    /// at.
    #[inline]
    pub fn destination_for<'l>(
        &self,
        lease: &'l Lease,
        local: impl FnOnce() -> Option<SocketAddr>,
    ) -> Cow<'l, Destination> {
        let destination = lease.destination();
        if destination.forwards_client_addr() {
            Cow::Owned(destination.for_client(self.original_client(local())))
        } else {
            Cow::Borrowed(destination)
        }
    }

    /// The address that the client has connected to, if a proxy has passed it on to `local`.
    pub fn original_destination(&self, local: Option<SocketAddr>) -> Option<SocketAddr> {
        self.live.proxy_header_info.as_ref().and_then(|header| header.to).or(local)
    }

    fn original_client(&self, local: Option<SocketAddr>) -> OriginalClient {
        let proxy_header_info = self.live.proxy_header_info.as_deref();
        let to = self.original_destination(local);
        let addrs = match self.live.client {
            ClientAddr::Ip(client) => {
                Some((client, to.unwrap_or((Ipv4Addr::UNSPECIFIED, 0).into())))
            }
            ClientAddr::Unix => None,
        };
        let authority = self.tls_info.as_ref().and_then(|tls_info| tls_info.server_name.clone());
        let from_proxy =
            proxy_header_info.and_then(|proxy_header_info| proxy_header_info.unique_id.clone());
        let unique_id = from_proxy
            .unwrap_or_else(|| generate_unique_id(self.live.id()).to_string().into_bytes());
        let tlvs = proxy_header_info.map(|info| info.tlvs.clone()).unwrap_or_default();
        OriginalClient { addrs, authority, unique_id, tlvs }
    }
}
