//! Translates `sessionPersistence`, which gives the backends of a rule pools of their own.

use evenkeel_config::contribution::ContributedPool;
use evenkeel_config::key;
use evenkeel_translation::syntax::milliseconds;

use crate::endpoints::Backend;
use crate::kind::ObjectId;
use crate::pools::with_cookie_secret;
use crate::spec::routes::{Rule, SessionPersistence};

const MAX_COOKIE_NAME_BYTES: usize = 64;
const MAX_AGE_SECONDS: u64 = 400 * 24 * 60 * 60;

pub(super) struct Session<'r> {
    spec: &'r SessionPersistence,
    /// What tells its pools from the others of their Services.
    pub(super) variant: String,
}

impl<'r> Session<'r> {
    /// `index` is the place of the rule in its route.
    pub(super) fn of(route: &ObjectId, rule: &'r Rule, index: usize) -> Option<Self> {
        let spec = rule.session_persistence.as_deref()?;
        let part = rule.name.clone().unwrap_or_else(|| index.to_string());
        let variant = format!("session_{}_{}_{part}", route.name.namespace, route.name.name);
        Some(Self { spec, variant })
    }

    pub(super) fn configure(
        &self,
        mut pool: ContributedPool,
        backend: Backend<'_>,
    ) -> ContributedPool {
        if self.is_by_header() {
            // Unlike a table of clients, a hash gives the same pod on every replica.
            let name = self.spec.header.name.as_ref().or(self.spec.session_name.as_ref());
            let input = format!("header:{}", name.map_or("", String::as_str));
            return pool
                .set(key!("algorithm"), "rendezvous")
                .set(key!("hash_by"), input)
                .set(key!("affinity"), false);
        }

        pool = pool
            .set(key!("affinity.by"), "cookie")
            .set(key!("affinity.cookie"), self.cookie_name());
        if let Some(path) = &self.spec.cookie.path {
            pool = pool.set(key!("affinity.path"), path);
        }
        if self.is_permanent()
            && let Some(time) =
                self.spec.absolute_timeout.as_deref().and_then(|time| milliseconds(time, &[]))
        {
            pool = pool.set(
                key!("affinity.max_age"),
                format!("{}s", (time / 1_000).clamp(1, MAX_AGE_SECONDS)),
            );
        }
        with_cookie_secret(pool, backend)
    }

    /// A sentence for each part that does not work as the specification says. `is_one_route`: whether
    /// all backends of the rule are in one `split`.
    pub(super) fn differences(&self, rule: &Rule, is_one_route: bool) -> Vec<String> {
        let has_several = rule.backend_refs.len() > 1;
        let ignores_lifetime = self.spec.absolute_timeout.is_some() && !self.is_permanent();

        let all = [
            (self.is_by_header(), "clients must choose the value of the header themselves"),
            (self.spec.idle_timeout.is_some(), "idleTimeout is ignored"),
            (ignores_lifetime, "absoluteTimeout is ignored unless the lifetimeType is Permanent"),
            (
                has_several && (!is_one_route || self.is_by_header()),
                "a client keeps its pod within each backend, but may change between the backends",
            ),
        ];
        let found = all.into_iter().filter(|(applies, _)| *applies);
        found.map(|(_, difference)| format!("sessionPersistence: {difference}")).collect()
    }

    fn is_by_header(&self) -> bool {
        self.spec.kind.as_deref() == Some("Header")
    }

    fn is_permanent(&self) -> bool {
        self.spec.cookie.lifetime_type.as_deref() == Some("Permanent")
    }

    /// All backends of the rule have the same cookie, so that a client also stays with its backend.
    fn cookie_name(&self) -> String {
        let written = self.spec.cookie.name.as_ref().or(self.spec.session_name.as_ref());
        written.cloned().unwrap_or_else(|| {
            // The end tells the rules apart. Names of objects are ASCII.
            let excess = self.variant.len().saturating_sub(MAX_COOKIE_NAME_BYTES);
            self.variant.chars().skip(excess).collect()
        })
    }
}
