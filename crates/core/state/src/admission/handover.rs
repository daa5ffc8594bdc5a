//! An admitted connection that moves to the new process in an upgrade. It is counted once: as
//! accepted by the first process, and as ended by the last.

use std::rc::Rc;
use std::sync::Arc;

use evenkeel_types::{HandoverRecord, ListenerName};

use super::{Accounting, AdmittedConnection, ListenerPermit, TlsInfo};
use crate::connections::proxy_header::ProxyHeaderInfo;
use crate::worker::Worker;

impl AdmittedConnection {
    /// Records what is known about the client, for [`Worker::resume`].
    pub fn describe(&self, record: &mut HandoverRecord) {
        self.live.describe(record);
        if let Some(info) = &self.live.proxy_header_info {
            record.set("proxy", info.proxy);
            record.set_optional("proxy.to", info.to);
            record.set_bytes("proxy.unique_id", info.unique_id.as_deref());
        }
        if let Some(tls_info) = &self.tls_info {
            tls_info.describe(record);
        }
    }

    /// Records that the new process has accepted the connection.
    pub fn set_moved(&mut self) {
        if let Accounting::Connection(permit) = &mut self.accounting {
            permit.has_moved = true;
        }
    }
}

impl TlsInfo {
    /// Records the parameters of a TLS session that is passed through, or that a proxy in front has
    /// terminated.
    pub fn describe(&self, record: &mut HandoverRecord) {
        record.set_optional("tls.version", self.version);
        record.set_optional("tls.sni", self.server_name.as_ref());
        record.set_optional("tls.alpn", self.protocol.as_ref());
        record.set_optional("tls.ja4", self.ja4.as_ref());
    }

    fn resume(record: &HandoverRecord) -> Option<Self> {
        let versions = ["1.3", "1.2", "1.1", "1.0", "unknown"];
        let tls_info = Self {
            version: versions.into_iter().find(|known| record.text("tls.version") == Some(known)),
            server_name: record.get("tls.sni"),
            protocol: record.get("tls.alpn"),
            ja4: record.get("tls.ja4"),
            identity: None,
            route_client: None,
        };
        (tls_info != Self::default()).then_some(tls_info)
    }
}

impl Worker {
    /// Admits a connection of the old process. As after a reload, limits and access rules apply only
    /// to new connections. `None` if there is no such listener.
    pub fn resume(
        self: &Rc<Self>,
        listener: &ListenerName,
        record: &HandoverRecord,
    ) -> Option<AdmittedConnection> {
        let view = self.view(listener)?;
        let mut permit =
            view.live.try_acquire(u32::MAX).then(|| ListenerPermit::new(self.id, &view))?;
        let proxy_header_info = record.get("proxy").map(|proxy| {
            let unique_id = record.bytes("proxy.unique_id").map(<[u8]>::to_vec);
            // The target has already received the TLVs.
            let tlvs = Vec::new();
            Arc::new(ProxyHeaderInfo { proxy, to: record.get("proxy.to"), unique_id, tlvs })
        });
        let live = self.connections.resume(self.id, proxy_header_info, listener, record)?;
        if view.config.max_connections_per_client.is_some() {
            permit.count_client(live.client, u32::MAX);
        }
        Some(AdmittedConnection {
            worker: Rc::clone(self),
            live,
            view,
            tls_info: TlsInfo::resume(record).map(Rc::new),
            accounting: Accounting::Connection(permit),
        })
    }
}
