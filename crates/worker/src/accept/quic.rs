//! The accept path for HTTP/3. A client is admitted only after its handshake has proved its address,
//! so a forged one uses up no permit and appears in no log.

use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use evenkeel_config::{QuicRetry, Tls};
use evenkeel_net::DrainSignal;
use evenkeel_net::quic::{QuicConnection, QuicEndpoint, QuicIncoming, QuicSettings, QuicShare};
use evenkeel_net::rt::{self, Either, mpsc};
use evenkeel_state::{CachedView, ListenerCertificates};
use evenkeel_types::{ClientAddr, Reason};
use tracing::{debug, error, warn};

use super::{WorkerContext, complete_handshake};
use crate::certificate_choice;
use crate::listener::{QuicSocket, WorkerListener};

const PROTOCOL: &str = "h3";
/// `H3_EXCESSIVE_LOAD`.
const REJECTED: u32 = 0x107;
/// It must exceed the interval of the pings during a request.
const MIN_IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const CLAIM_INTERVAL: Duration = Duration::from_millis(20);
/// How long an old process serves new clients, until the new one has steered them to itself.
const HANDOVER_OVERLAP: Duration = Duration::from_millis(500);

/// What an endpoint was configured from.
type Configured = (CachedView, Arc<ListenerCertificates>);

impl WorkerContext {
    /// Serves until stopped, and until its connections have ended. `open` is dropped after that.
    pub(crate) fn serve_quic(
        self: &Rc<Self>,
        socket: Rc<QuicSocket>,
        share: QuicShare,
        open: mpsc::Sender<()>,
    ) {
        let shared = Rc::clone(self);
        self.track(async move {
            if let Err(error) = shared.run_endpoint(&socket, share).await {
                error!(target: crate::LOG_TARGET,
                    "listener {}: worker cannot serve HTTP/3: {error}",
                    socket.listener.borrow().name
                );
            }
            drop(open);
        });
    }

    async fn run_endpoint(
        self: &Rc<Self>,
        socket: &QuicSocket,
        share: QuicShare,
    ) -> io::Result<()> {
        let stop = socket.stop.signal();
        match rt::either(self.claim(socket, &share), stop.started()).await {
            Either::Left(claimed) => claimed?,
            Either::Right(()) => return Ok(()),
        }
        let has_banks = share.has_banks();
        let mut endpoint = QuicEndpoint::open(share)?;
        let mut configured = None;
        self.configure(&mut endpoint, &socket.listener.borrow(), &mut configured);
        let mut closing = pin!(async {
            stop.started().await;
            let is_replaced = socket.listener.borrow().connections.signal().is_handing_over();
            if has_banks && is_replaced {
                rt::sleep(HANDOVER_OVERLAP).await;
            }
        });
        let mut is_closing = false;
        loop {
            let next = poll_fn(|cx| {
                is_closing = is_closing || closing.as_mut().poll(cx).is_ready();
                if is_closing && endpoint.poll_unused(cx).is_ready() {
                    return Poll::Ready(None);
                }
                endpoint.poll_incoming(cx).map(Some)
            });
            let Some(incoming) = next.await.transpose()? else { return Ok(()) };
            let listener = Rc::clone(&socket.listener.borrow());
            match self.configure(&mut endpoint, &listener, &mut configured).filter(|_| !is_closing)
            {
                Some(view) => self.decide(
                    &mut endpoint,
                    incoming,
                    view,
                    [listener.connections.signal(), stop.clone()],
                ),
                None => endpoint.refuse(incoming),
            }
            // A handshake takes as long as many requests.
            rt::yield_now().await;
        }
    }

    /// Waits for a bank of sockets. In an upgrade, it takes none before the old process has agreed.
    async fn claim(&self, socket: &QuicSocket, share: &QuicShare) -> io::Result<()> {
        self.receive_gate.signal().started().await;
        let mut is_reported = self.worker.id.0 != 0;
        while !share.try_claim()? {
            if !std::mem::replace(&mut is_reported, true) {
                let name = socket.listener.borrow().name.clone();
                warn!(target: crate::LOG_TARGET,
                    "listener {name}: HTTP/3 waits until an old process has finished its connections; clients use TCP meanwhile"
                );
            }
            rt::sleep(CLAIM_INTERVAL).await;
        }
        Ok(())
    }

    /// Applies a reload or a new certificate. `None` if the listener serves no HTTP/3 any more.
    fn configure(
        &self,
        endpoint: &mut QuicEndpoint,
        listener: &WorkerListener,
        configured: &mut Option<Configured>,
    ) -> Option<CachedView> {
        let view = self.worker.view(&listener.name).filter(|view| view.config.http3.is_some())?;
        let certificates = view.certificates.as_ref()?;
        let is_current = |(old, old_certificates): &Configured| {
            Arc::ptr_eq(&old.config, &view.config) && Arc::ptr_eq(old_certificates, certificates)
        };
        if !configured.as_ref().is_some_and(is_current) {
            let settings = &view.http.settings;
            endpoint.configure(QuicSettings {
                tls: &listener.tls_acceptor(&view, &self.tickets).ok()??.server,
                protocol: PROTOCOL,
                certificates: certificate_choice::without_waiting(&self.worker, &view),
                max_streams: settings.max_streams,
                idle_timeout: settings.keep_alive_timeout.max(MIN_IDLE_TIMEOUT),
            });
            *configured = Some((view.clone(), Arc::clone(certificates)));
        }
        Some(view)
    }

    fn decide(
        self: &Rc<Self>,
        endpoint: &mut QuicEndpoint,
        incoming: QuicIncoming,
        view: CachedView,
        drains: [DrainSignal; 2],
    ) {
        let (Some(tls), Some(http3)) = (view.config.tls.clone(), &view.config.http3) else {
            return endpoint.refuse(incoming);
        };
        let (client, is_validated) = (incoming.address(), incoming.is_validated());
        let rejection = if !view.config.access.admits(Some(client.ip())) {
            Some(Reason::AddressDenied)
        } else if self.worker.bans.contains(&view.config, Some(client.ip())) {
            Some(Reason::ClientBanned)
        } else if self.worker.is_short_of_memory() {
            Some(Reason::Overloaded)
        } else {
            (endpoint.handshakes() >= tls.max_handshakes).then_some(Reason::HandshakeFlood)
        };
        let needs_proof = rejection.is_some()
            || http3.retry == QuicRetry::Always
            || endpoint.handshakes() >= tls.max_handshakes / 2;
        if needs_proof && !is_validated {
            view.live.counters(self.worker.id).quic_retries.add(1);
            return endpoint.retry(incoming);
        }
        let accepted = match rejection {
            Some(reason) => {
                endpoint.refuse(incoming);
                Err(reason)
            }
            None => endpoint.accept_with(incoming, self.http.http3_stream_window()),
        };
        match accepted {
            Ok(connection) => {
                drop(self.track(Rc::clone(self).quic_handshake(
                    connection,
                    is_validated,
                    tls,
                    view,
                    drains,
                )));
            }
            Err(reason) => self.count_failure(&view, ClientAddr::Ip(client), is_validated, reason),
        }
    }

    async fn quic_handshake(
        self: Rc<Self>,
        connection: QuicConnection,
        is_validated: bool,
        tls: Arc<Tls>,
        view: CachedView,
        drains: [DrainSignal; 2],
    ) {
        let client = ClientAddr::Ip(connection.client());
        let negotiated = match rt::timeout(tls.timeout, connection.handshake())
            .await
            .unwrap_or(Err(Reason::TlsTimeout))
        {
            Ok(negotiated) => negotiated,
            Err(reason) => return self.count_failure(&view, client, is_validated, reason),
        };
        let Ok(mut admitted) =
            self.worker.accept(&view.config.name).and_then(|accepted| accepted.identify(client))
        else {
            return connection.close(REJECTED);
        };
        // A reload during the handshake may have changed what clients must present.
        let is_outdated =
            admitted.view.config.tls.as_ref().is_none_or(|now| now.clients != tls.clients);
        match complete_handshake(&tls, None, &admitted, Some(negotiated), None)
            .and_then(|info| if is_outdated { Err(Reason::Draining) } else { Ok(info) })
        {
            Ok(tls_info) => admitted.tls_info = tls_info,
            Err(reason) => {
                connection.close(REJECTED);
                return admitted.set_close_reason(reason);
            }
        }
        admitted.set_local_addr(&|| Some(connection.local_addr()));
        let state = admitted.live.state();
        let abort = self.track(self.http.serve_http3(admitted, connection, drains));
        state.on_close(move || abort.abort());
    }

    fn count_failure(
        &self,
        view: &CachedView,
        client: ClientAddr,
        is_validated: bool,
        reason: Reason,
    ) {
        // A client that gets as far as its certificate has received our packets, too.
        if is_validated
            || matches!(reason, Reason::ClientCertificateMissing | Reason::ClientCertificateRefused)
        {
            self.worker.count_offence(view, reason, client, None);
        }
        debug!(target: crate::LOG_TARGET, listener = %view.config.name, %client, %reason, "QUIC handshake failed");
        let counters = view.live.counters(self.worker.id);
        counters.accepted.add(1);
        counters.connection_ends.count(reason);
    }
}
