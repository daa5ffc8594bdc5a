//! `challenge` as a policy.

use crate::model::description::{Comparison, Policy, Role, Secret, fill};
use crate::policies::limit::tables::challenge::ChallengeTime;
use crate::route_keys::Policies;

/// A pass buys a share of the capacity and no access, so a challenge is a limit and not a guard.
pub(crate) struct ChallengePolicy;

impl Policy for ChallengePolicy {
    fn role(&self) -> Role {
        Role::Limit
    }

    fn is_set(&self, policies: &Policies) -> bool {
        policies.challenge.is_some()
    }

    fn is_weaker(&self, Comparison { taken, other, .. }: Comparison<'_>) -> bool {
        // With `busy`, a client gains nothing by avoiding the challenge, since it then waits as a stranger.
        is_always(other) && !is_always(taken)
    }

    fn inherit(&self, route: &mut Policies, site: &Policies) {
        fill(&mut route.challenge, site.challenge.as_ref());
    }

    fn remover(&self) -> Option<fn(&mut Policies)> {
        Some(|site| site.challenge = None)
    }

    fn secret<'p>(&self, policies: &'p Policies) -> Option<Secret<'p>> {
        policies.challenge.as_ref()?.key.as_ref().map(Secret::PassKey)
    }
}

fn is_always(policies: &Policies) -> bool {
    policies.challenge.as_ref().is_some_and(|challenge| challenge.when == ChallengeTime::Always)
}
