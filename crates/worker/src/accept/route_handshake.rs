//! The handshakes that routes change for their hosts: TLS passthrough, and client certificates.

use std::rc::Rc;
use std::sync::Arc;

use evenkeel_config::{ClientAuth, Handshake};
use evenkeel_net::{Buffer, DrainSignal, Stream};
use evenkeel_state::{AdmittedConnection, ListenerView, Pool, RouteClient, TlsInfo};
use evenkeel_tcp::Routed;
use evenkeel_tls::{ClientHelloPeek, escaped_client_cert, peek_hello};
use evenkeel_types::{AgentKind, Reason};

use super::{WorkerContext, unexpired_identity};

impl WorkerContext {
    /// Relays a connection, beginning with its ClientHello.
    pub(super) fn pass_through(
        self: &Rc<Self>,
        mut admitted: AdmittedConnection,
        stream: Stream,
        hello: Buffer,
        drain: DrainSignal,
    ) {
        let server_name = server_name(hello.filled());
        let pool = passthrough_pool(&admitted, server_name.as_deref().unwrap_or_default());
        admitted.tls_info = Some(Rc::new(TlsInfo { server_name, ..TlsInfo::default() }));

        match pool {
            Ok(pool) => {
                let cell = admitted.live.state();
                let abort = self.track(self.tcp.serve_routed(
                    Routed { pool, ahead: hello, kind: AgentKind::Streams },
                    admitted,
                    stream,
                    drain,
                ));
                cell.on_close(move || abort.abort());
            }
            Err(reason) => {
                self.tcp.reject(&admitted.client_info(), &stream, reason);
                admitted.set_close_reason(reason);
            }
        }
    }
}

pub(super) fn find<'v>(view: &'v ListenerView, hello: &[u8]) -> Option<&'v Handshake> {
    if view.handshakes.count() == 0 {
        return None;
    }
    view.handshake(&server_name(hello)?).map(|(_, handshake)| handshake)
}

/// `certificate` was verified with the authority of `auth`.
pub(super) fn client(auth: &ClientAuth, certificate: Option<&[u8]>) -> Result<RouteClient, Reason> {
    Ok(RouteClient {
        authority: auth.fingerprint.clone(),
        identity: certificate.map(unexpired_identity).transpose()?,
        escaped_certificate: certificate.map(escaped_client_cert).unwrap_or_default(),
    })
}

fn passthrough_pool(admitted: &AdmittedConnection, server_name: &str) -> Result<Arc<Pool>, Reason> {
    let view = &admitted.view;
    let (index, _) = view.handshake(server_name).ok_or(Reason::NoRoute)?;
    let access = &view.config.routes()[index].policies.access_control.access;
    if !access.admits(admitted.live.client.ip()) {
        return Err(Reason::AddressDenied);
    }
    view.routes[index].action.pool(0).cloned().ok_or(Reason::NoRoute)
}

fn server_name(hello: &[u8]) -> Option<String> {
    match peek_hello(hello) {
        ClientHelloPeek::Tls { host, .. } => host,
        ClientHelloPeek::NotTls | ClientHelloPeek::Partial => None,
    }
}
