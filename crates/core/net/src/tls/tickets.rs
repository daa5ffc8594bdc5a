//! TLS session tickets.

use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use evenkeel_tls::{TicketKeys, TokenKey};
use parking_lot::Mutex;
use rustls::crypto::SecureRandom;
use rustls::server::ProducesTickets;

/// Cryptographically secure random bytes; `None` if the system provides none.
pub fn random_bytes<const N: usize>() -> Option<[u8; N]> {
    static SOURCE: std::sync::LazyLock<&dyn SecureRandom> =
        std::sync::LazyLock::new(|| rustls::crypto::aws_lc_rs::default_provider().secure_random);
    let mut bytes = [0; N];
    SOURCE.fill(&mut bytes).ok().map(|()| bytes)
}

/// The keys for session tickets, shared by all workers and kept across reloads and upgrades.
///
/// A ticket is valid only for its listener, and only while that requires the same of clients:
/// rustls checks a client's certificate only in a full handshake, so an old ticket would otherwise
/// give access that it was not issued for (CVE-2025-23419).
#[derive(Debug, Clone, Default)]
pub struct SessionTickets(Arc<Mutex<Option<TicketKeys>>>);

impl From<TicketKeys> for SessionTickets {
    fn from(keys: TicketKeys) -> Self {
        Self(Arc::new(Mutex::new(Some(keys))))
    }
}

impl SessionTickets {
    /// The current keys; `None` if the system provides no random numbers.
    pub fn keys(&self) -> Option<TicketKeys> {
        let mut keys = self.0.lock();
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        *keys = TicketKeys::at(now, keys.take(), || Some(TokenKey::of(&random_bytes::<32>()?)));
        keys.clone()
    }

    /// The ticket producer of a listener. `client_auth` describes its client authentication
    /// requirements.
    pub(crate) fn for_listener(
        &self,
        listener: &str,
        client_auth: &str,
    ) -> Arc<dyn ProducesTickets> {
        Arc::new(ScopedTicketer {
            tickets: self.clone(),
            scope: format!("{listener}\n{client_auth}"),
        })
    }
}

#[derive(Debug)]
struct ScopedTicketer {
    tickets: SessionTickets,
    scope: String,
}

impl ProducesTickets for ScopedTicketer {
    fn enabled(&self) -> bool {
        true
    }

    fn lifetime(&self) -> u32 {
        2 * TicketKeys::PERIOD.as_secs() as u32
    }

    fn encrypt(&self, session: &[u8]) -> Option<Vec<u8>> {
        self.tickets.keys()?.encrypt(&self.scope, random_bytes()?, session)
    }

    fn decrypt(&self, ticket: &[u8]) -> Option<Vec<u8>> {
        self.tickets.keys()?.decrypt(&self.scope, ticket)
    }
}
