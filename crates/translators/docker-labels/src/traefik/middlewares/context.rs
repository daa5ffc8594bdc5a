//! What middlewares read and produce besides the keys of routes.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_config::contribution::ContributedPool;
use evenkeel_config::{Docker, Listener, Value};
use evenkeel_translation::Status;
use serde_json::Value as Json;

use super::super::settings::{Settings, is_behind_balancer};
use super::super::unsupported::Unsupported;
use crate::containers::ContainerReader;
use crate::sleep::SablierSelector;

/// The same for all routers.
pub(crate) struct Environment<'c> {
    pub(crate) docker: &'c Docker,
    pub(crate) settings: &'c Settings<'c>,
    pub(crate) reader: &'c ContainerReader<'c>,
    /// The containers that are running and healthy.
    pub(crate) ready: Vec<&'c Json>,
    /// Whether the configuration declares Traefik's entry points, and so stands in for Traefik.
    pub(crate) is_strict: bool,
}

/// Collected over all routes of one router.
#[derive(Default)]
pub(crate) struct Effects {
    /// Keys of the router's pool.
    pub(crate) pool_keys: BTreeMap<String, Value>,
    /// The pools of authentication services, by name.
    pub(crate) pools: BTreeMap<String, ContributedPool>,
    /// The containers that sleep with the router's pool.
    pub(crate) sablier: Option<SablierSelector>,
    /// How the result differs from Traefik.
    pub(crate) differences: BTreeSet<(Status, String)>,
}

/// One router on one listener.
pub(crate) struct Context<'c> {
    pub(crate) environment: &'c Environment<'c>,
    pub(crate) listener: &'c Listener,
    pub(crate) effects: &'c mut Effects,
}

impl Effects {
    pub(crate) fn set(&mut self, pool_key: &str, value: impl Into<Value>) {
        self.pool_keys.insert(pool_key.to_owned(), value.into());
    }

    /// For a difference only in rare cases, or in how a request is rejected.
    pub(crate) fn differs(&mut self, how: &str) {
        self.differences.insert((Status::Changed, how.to_owned()));
    }

    /// For a difference that ordinary requests show.
    pub(crate) fn needs_decision(&mut self, how: &str) {
        self.differences.insert((Status::Required, how.to_owned()));
    }
}

impl Context<'_> {
    /// Traefik tests the address of the connection. Behind a trusted proxy, we test that of the
    /// proxy's client, and could admit a request that Traefik rejects. An agent's balancer takes the
    /// place of Traefik's entry point, so its client is the one that Traefik would test.
    pub(in crate::traefik) fn tests_forwarded_address(
        &mut self,
        how: &str,
    ) -> Result<(), Unsupported> {
        if self.environment.is_strict {
            if is_behind_balancer(self.listener) {
                return Ok(());
            }
            return Err(Unsupported::ForwardedAddress);
        }

        self.effects.needs_decision(how);
        Ok(())
    }

    pub(super) fn scheme(&self) -> &'static str {
        if self.environment.settings.serves_tls(self.listener) { "https" } else { "http" }
    }

    /// Whether the routers are for TLS requests, while the listener may also get plain ones from its
    /// balancer.
    pub(in crate::traefik) fn needs_tls_at_balancer(&self) -> bool {
        self.listener.tls.is_none() && self.environment.settings.serves_tls(self.listener)
    }
}
