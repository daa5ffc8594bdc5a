//! Finds the route that decides about the TLS handshake for a server name.

use std::collections::HashMap;

use evenkeel_config::{Handshake, Listener};

/// The indexes of routes by host. That for `*.example.com` is stored under `.example.com`.
#[derive(Debug)]
pub struct HandshakeRoutes(HashMap<String, usize>);

impl HandshakeRoutes {
    pub(crate) fn new(listener: &Listener) -> Self {
        let verifies_clients = listener.tls.as_ref().is_some_and(|tls| tls.clients.is_some());
        let mut indexes = HashMap::new();
        for (index, route) in listener.routes().iter().enumerate() {
            let Some(own) = &route.policies.handshake else { continue };

            // No route may lift a guard of the listener.
            let skips_tokens = own.handshake == Handshake::Passthrough && listener.jwt().is_some();
            if !verifies_clients && !skips_tokens {
                indexes.entry(own.host.trim_start_matches('*').to_owned()).or_insert(index);
            }
        }
        Self(indexes)
    }

    /// The number of hosts.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub(crate) fn find(&self, server_name: &str) -> Option<usize> {
        let host = server_name.trim_end_matches('.').to_ascii_lowercase();
        self.0.get(&host).or_else(|| self.0.get(&host[host.find('.')?..])).copied()
    }
}
