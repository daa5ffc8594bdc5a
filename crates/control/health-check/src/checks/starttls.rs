//! TLS that is negotiated within the protocol of a check, as by PostgreSQL and MySQL.

use std::time::Duration;

use evenkeel_config::HealthTls;
use evenkeel_net::connect_tls;
use evenkeel_tls::{TlsClient, TlsConnector};
use evenkeel_types::{Backoff, Reason, TargetAddr};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::error::ProbeError;
use crate::transport::Transport;

/// How long to do without optional TLS after it has failed. This doubles with each failure, since
/// servers log them, and MySQL counts them against our address.
const BACKOFF: Backoff = Backoff::doubling(Duration::from_secs(5), Duration::from_secs(60 * 60));

/// The TLS settings of one check of one target, and whether TLS has worked there.
#[derive(Debug)]
pub(crate) struct StartTls {
    /// Whether a server without TLS fails the check.
    pub(crate) is_required: bool,
    client: TlsClient,
    connector: TlsConnector,
    fallback: Mutex<Fallback>,
}

/// A finished handshake.
pub(crate) struct Secured {
    pub(crate) transport: Transport,
    /// Why the server's certificate is not accepted. It must then get no credentials.
    pub(crate) untrusted: Option<ProbeError>,
}

#[derive(Debug, Default)]
struct Fallback {
    backoff: Duration,
    plain_until: Option<Instant>,
    has_switched: bool,
}

impl StartTls {
    pub(crate) fn new(settings: &HealthTls, address: &TargetAddr) -> Self {
        Self {
            is_required: settings.is_required(),
            client: settings.client.clone(),
            connector: settings.tls_connector(address),
            fallback: Mutex::default(),
        }
    }

    /// See [`TlsConnector::config_id`].
    pub(crate) fn config_id(&self) -> u64 {
        self.connector.config_id()
    }

    /// Whether this probe should ask for TLS.
    pub(crate) fn is_wanted(&self) -> bool {
        self.fallback().plain_until.is_none_or(|until| until <= Instant::now())
    }

    /// Performs the handshake to its end, even with a server that is not trusted.
    pub(crate) async fn connect(&self, plain: Transport) -> Result<Secured, ProbeError> {
        let (connector, verifier) = self.client.deferring(&self.connector);
        let transport = connect_tls(plain, &connector).await.map_err(|error| {
            ProbeError::Target { reason: Reason::TlsHandshakeFailed, detail: error.detail() }
        })?;
        let untrusted =
            verifier.failure().map(|(reason, what)| ProbeError::with_detail(reason, what));
        Ok(Secured { transport: Box::new(transport), untrusted })
    }

    /// Records the result of a probe that asked for TLS. If optional TLS may be why it failed, the
    /// next probes do without.
    pub(crate) fn record(&self, result: &Result<(), ProbeError>) {
        match result {
            Err(ProbeError::Target {
                reason: Reason::TlsHandshakeFailed | Reason::ProbeFailed,
                ..
            }) => self.avoid(),
            _ => self.fallback().backoff = Duration::ZERO,
        }
    }

    /// Does without TLS for a while, unless it is required.
    pub(crate) fn avoid(&self) {
        if !self.is_required {
            let mut fallback = self.fallback();
            fallback.backoff = BACKOFF.after(fallback.backoff);
            fallback.plain_until = Some(Instant::now() + fallback.backoff);
            fallback.has_switched = true;
        }
    }

    /// Returns to TLS, because the server rejects connections without it.
    pub(crate) fn resume(&self) {
        let mut fallback = self.fallback();
        fallback.has_switched = fallback.plain_until.take().is_some();
    }

    /// Whether the choice of TLS has changed since the last call, so that a failed probe is worth
    /// repeating.
    pub(crate) fn take_switched(&self) -> bool {
        std::mem::take(&mut self.fallback().has_switched)
    }

    fn fallback(&self) -> MutexGuard<'_, Fallback> {
        self.fallback.lock()
    }
}

/// The error for a server without TLS where it is required.
pub(crate) fn not_offered() -> ProbeError {
    ProbeError::with_detail(Reason::TlsHandshakeFailed, "it does not offer TLS")
}

#[cfg(test)]
mod tests {
    use evenkeel_tls::ClientTlsConfig;

    use super::*;

    fn optional() -> StartTls {
        let settings = ClientTlsConfig {
            authorities: None,
            certificate: None,
            allow_tls12: true,
            protocols: Vec::new(),
        };
        let client = TlsClient::new(settings).unwrap();
        let settings = HealthTls { host: None, ca: Vec::new(), certificate: None, client };
        StartTls::new(&settings, &"192.0.2.1:3306".parse().unwrap())
    }

    #[tokio::test(start_paused = true)]
    async fn optional_tls_that_fails_is_tried_ever_more_rarely() {
        let tls = optional();
        let mut handshakes = 0;
        for _ in 0..24 * 60 * 6 {
            if tls.is_wanted() {
                handshakes += 1;
                tls.record(&Err(Reason::TlsHandshakeFailed.into()));
                assert!(tls.take_switched());
            }
            tokio::time::advance(Duration::from_secs(10)).await;
        }
        assert_eq!(handshakes, 33, "in a day");
        tls.resume();
        assert!(tls.is_wanted() && tls.take_switched() && !tls.take_switched());
        tls.record(&Err(Reason::ProbeLogin.into()));
        assert!(tls.is_wanted());
    }

    #[tokio::test(start_paused = true)]
    async fn required_tls_is_never_given_up() {
        let tls = StartTls { is_required: true, ..optional() };
        tls.record(&Err(Reason::TlsHandshakeFailed.into()));
        assert!(tls.is_wanted() && !tls.take_switched());
    }
}
