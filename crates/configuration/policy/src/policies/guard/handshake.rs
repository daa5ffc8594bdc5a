//! The TLS handshake of a contributed route as a policy.

use crate::model::description::{Comparison, Policy, Role, fill, lacks};
use crate::route_keys::Policies;
use evenkeel_schema::definition::KeyDefinition;

/// It may require a client certificate.
pub(crate) struct HandshakePolicy;

impl Policy for HandshakePolicy {
    fn role(&self) -> Role {
        Role::Guard
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.handshake.is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        lacks(taken.handshake.as_ref(), other.handshake.as_ref())
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        fill(&mut route.handshake, site.handshake.as_ref());
    }
}

/// What messages call it.
pub(crate) const KEY: KeyDefinition = KeyDefinition::later("tls", "");
