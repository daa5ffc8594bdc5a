//! Merges the base configuration with what sources contribute. Whichever of the two changes, the
//! routes, pools and certificates that result reach the proxies in one snapshot.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::contribution::{Contribution, Contributions, Merged, Rejection};
use evenkeel_config::{Config, TlsFiles};

use super::RoutingState;
use crate::certificates::contributed::ContributedCertificates;
use crate::clock::unix_time;

/// What sources have contributed, with the results of checking it.
#[derive(Debug, Default)]
pub(super) struct ContributedObjects {
    sources: Contributions,
    certificates: ContributedCertificates,
    pub(super) rejected: Arc<[Rejection]>,
}

impl RoutingState {
    /// Sets what keeps and checks contributions, before the first one.
    pub(crate) fn accept_contributions(&mut self, sources: Contributions) {
        self.contributed.sources = sources;
    }

    /// Replaces the base configuration, against which all contributions are checked again.
    pub(super) fn apply(&mut self, mut base: Config, now: Duration) {
        let loaded = std::mem::take(&mut base.tls_files);
        self.deployments.follow(&base);
        let renamed = self.take_renamed_orders(&base, now);
        self.base = Arc::new(base);
        let config = self.merge(loaded);
        self.apply_merged(config, now);
        self.give_orders(renamed, now);
    }

    /// Replaces the objects of a source, or removes the source.
    pub(super) fn contribute(
        &mut self,
        source: &str,
        objects: Option<Contribution>,
        now: Duration,
    ) {
        match objects {
            Some(objects) => self.contributed.sources.set(source, objects),
            None => self.contributed.sources.remove(source),
        }
        let config = self.merge(Vec::new());
        if config != *self.config {
            self.apply_merged(config, now);
        }
    }

    /// Updates the certificates and the rejections, and returns the configuration to apply.
    fn merge(&mut self, mut loaded: Vec<Arc<TlsFiles>>) -> Config {
        let now = unix_time();
        let contributed = &mut self.contributed;
        let Merged { mut config, certificates, tls_files, mut rejected } =
            contributed.sources.merge(&self.base);
        self.deployments.apply(&mut config);
        super::sleep::share_sleep(&mut config);
        loaded.extend(tls_files);
        let certificates =
            contributed.certificates.check(certificates, &config, &mut rejected, now);
        self.is_changed |= self.certificates.apply(&config.listeners, loaded, certificates, now);
        if *contributed.rejected != *rejected {
            contributed.rejected = rejected.into();
            self.is_changed = true;
        }
        config
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_config::contribution::{
        ContributedCertificate, ContributedPool, ContributedRoute,
    };
    use evenkeel_types::Reason;

    use super::*;
    use crate::certificates::tests::{A, B, Disk, config, of};
    use crate::store::reuse::tests::empty_chain;
    use crate::{AdminState, Registry, RegistryError, TargetEdit};

    fn registry() -> Registry {
        Registry::with_filters(1, config(&Disk([A, A, A])), 1, None, empty_chain)
    }

    fn certificates(all: &[(&str, &str, &str)]) -> Option<Contribution> {
        let mut objects = Contribution::new();
        for (name, listener, pem) in all {
            objects.add_certificate(ContributedCertificate::new(name, listener, pem, pem));
        }
        Some(objects)
    }

    /// Routes with a policy and a pool each. The last pool has this target.
    fn sites(count: usize, last_target: &str) -> Contribution {
        let mut objects = Contribution::new();
        for number in 1..=count {
            let name = format!("site{number}");
            let route = ContributedRoute::new(&name, "one").host(&name).pool(&name);
            let target = if number == count { last_target } else { "10.0.0.1:80" };
            objects.add_route(route.set_request_header("x-target", target));
            objects.add_pool(ContributedPool::new(&name).targets([target]));
        }
        objects
    }

    #[test]
    fn routes_pools_and_certificates_appear_in_one_snapshot() {
        let registry = registry();
        let before = registry.snapshot();
        let mut objects = sites(1, "10.0.0.2:80");
        objects.add_certificate(ContributedCertificate::new("b", "one", B, B));
        assert_eq!(registry.sources().contribute("test", Some(objects.clone())), []);

        let after = registry.snapshot();
        assert_eq!(after.generation, before.generation + 1);
        let pool = after.listeners["one"].routes[0].action.pool(0).unwrap();
        assert_eq!(pool.targets[0].address.to_string(), "10.0.0.2:80");
        assert_eq!(of(&registry, "one").resolver.all().len(), 2);
        assert!(Arc::ptr_eq(&after.base, &before.base));

        registry.sources().contribute("test", Some(objects));
        assert_eq!(registry.snapshot().generation, after.generation, "nothing has changed");
        registry.sources().contribute("test", None);
        assert_eq!(registry.snapshot().config, before.config);
        assert_eq!(of(&registry, "one").resolver.all().len(), 1);
    }

    #[test]
    fn one_changed_site_leaves_the_routes_and_pools_of_the_others() {
        let registry = registry();
        registry.sources().contribute("test", Some(sites(100, "10.0.0.2:80")));
        let before = registry.snapshot();
        registry.sources().contribute("test", Some(sites(100, "10.0.0.3:80")));
        let after = registry.snapshot();

        let [old, new] = [&before, &after].map(|snapshot| &snapshot.listeners["one"]);
        assert!(Arc::ptr_eq(&old.table, &new.table));
        let parts = |plan: &crate::RoutePlan| {
            (Arc::as_ptr(plan.filters.as_ref().unwrap()), Arc::as_ptr(plan.action.pool(0).unwrap()))
        };
        let kept = old.routes.iter().zip(&new.routes).filter(|(old, new)| parts(old) == parts(new));
        assert_eq!(kept.count(), 99);
    }

    #[test]
    fn a_replaced_certificate_changes_neither_the_configuration_nor_other_listeners() {
        let registry = registry();
        registry.sources().contribute("test", certificates(&[("x", "one", A), ("y", "many", B)]));
        let before = registry.snapshot();
        let many = of(&registry, "many");
        registry.sources().contribute("test", certificates(&[("x", "one", B), ("y", "many", B)]));

        assert_eq!(of(&registry, "one").resolver.all()[1], many.resolver.all()[2]);
        assert!(Arc::ptr_eq(&registry.snapshot().config, &before.config));
        assert!(Arc::ptr_eq(&of(&registry, "many"), &many));
        let events = registry.events().recent();
        let reasons: Vec<_> = events.iter().map(|event| event.reason).collect();
        assert_eq!(reasons, [Reason::CertificateRenewed]);
    }

    #[test]
    fn each_invalid_certificate_is_rejected_alone() {
        let registry = registry();
        let huge = "x".repeat(evenkeel_config::limits::MAX_CERTIFICATE_BYTES + 1);
        let all = [("ok", "one", B), ("ok", "one", A), ("lost", "none", A), ("huge", "one", &huge)];
        let rejected = registry.sources().contribute("test", certificates(&all));
        let messages: Vec<_> = rejected.iter().map(|one| &one.problems[0].message).collect();
        let [twice, lost, huge] = messages[..] else { panic!("{messages:?}") };
        assert_eq!(twice, "the listener has another one with this name");
        assert_eq!(lost, "there is no TLS listener \"none\"");
        assert!(huge.starts_with("it is larger than"), "{huge}");
        assert_eq!(of(&registry, "one").resolver.all().len(), 2);
        assert_eq!(registry.sources().contribute("other", None), [], "a source gets only its own");
    }

    #[test]
    fn a_contributed_target_can_be_drained_but_not_changed() {
        let registry = registry();
        registry.sources().contribute("test", Some(sites(1, "10.0.0.2:80")));
        let address = "10.0.0.2:80".parse().unwrap();
        let weight = TargetEdit { weight: evenkeel_types::Weight::new(3), ..TargetEdit::default() };
        for result in [
            registry.targets().edit("site1", &address, weight),
            registry.targets().remove("site1", &address),
            registry.targets().add("site1", evenkeel_config::Target::new(address.clone())),
        ] {
            assert!(matches!(result, Err(RegistryError::Contributed(_))), "{result:?}");
        }
        let drain = TargetEdit { admin_state: Some(AdminState::Draining), ..TargetEdit::default() };
        registry.targets().edit("site1", &address, drain).unwrap();
        registry.targets().add("app", evenkeel_config::Target::new(address)).unwrap();
        let snapshot = registry.snapshot();
        assert_eq!(snapshot.pools["site1"].targets[0].admin_state, AdminState::Draining);
        assert_eq!(snapshot.base.pools.len(), 1);
    }
}
