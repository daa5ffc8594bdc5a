//! The result for all objects together.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use evenkeel_config::contribution::{Contribution, Rejection};
use evenkeel_config::{Config, DiscoverySource, ObjectName, ServiceError, ServicePort, Target};

use crate::hosts::Hosts;
use crate::notice::Notice;
use crate::objects::Objects;
use crate::owners::{History, Owners};
use crate::{endpoints, gateway, ingress, output};

/// What the objects mean for a configuration.
#[derive(Debug, Default)]
pub struct Translation {
    /// The listeners, routes, pools and certificates.
    pub contribution: Contribution,
    /// The targets of the pools with `discover.kubernetes`.
    pub service_targets: HashMap<ServicePort, Result<Vec<Target>, ServiceError>>,
    /// The Ingresses that are served.
    pub ingresses: BTreeSet<ObjectName>,
    /// Who has each host and port. To outlast the process, it must return as [`Objects::owners`].
    pub owners: Arc<Owners>,
    notices: BTreeSet<Notice>,
    pub(crate) gateways: gateway::Outcome,
    cache: gateway::RuleCache,
}

/// Translates all objects. `zone` is that of this process.
pub fn translate(config: &Config, objects: &Objects, zone: Option<&str>) -> Translation {
    Translation::default().next(config, objects, zone)
}

impl Translation {
    /// Like [`translate`], but takes owners and unchanged routes from `self`, which must be the
    /// result for an earlier state of the same `objects`.
    #[must_use]
    pub fn next(&mut self, config: &Config, objects: &Objects, zone: Option<&str>) -> Self {
        let settings = config.kubernetes.as_ref();
        let external_names = settings.is_some_and(|settings| settings.external_names);
        let services = endpoints::Services::new(objects, zone, external_names);
        let mut new = Self { cache: std::mem::take(&mut self.cache), ..Self::default() };
        for discover in config.pools.iter().filter_map(|pool| pool.discover.as_ref()) {
            if let DiscoverySource::Kubernetes(port) = &discover.discovery_source {
                new.service_targets.insert(port.clone(), services.discover(port));
            }
        }

        let mut output = output::Output::new(services);
        let ingresses = ingress::Ingresses::read(config, objects, &mut output);
        let mut gateways = gateway::Gateways::read(config, objects, &mut output);

        let history = History { stored: objects.owners.as_deref(), previous: &self.owners };
        let shared = settings.and_then(|one| one.ingress.as_ref()).map(|one| &one.shared_hosts[..]);
        let mut claims = ingresses.claims();
        claims.extend(gateways.claims());
        let hosts = Hosts::decide(claims, shared.unwrap_or_default(), history);
        let ports = gateways.reject_foreign(&hosts, history, &mut output);
        new.owners = Arc::new(Owners { hosts: hosts.record().collect(), ports });

        let catch_alls = ingresses.catch_alls(&hosts);
        new.gateways = gateways.translate(&hosts, catch_alls, &mut output, &mut new.cache);
        ingress::translate(&ingresses, &hosts, objects, &mut output);
        new.ingresses = ingresses.names();

        new.cache.remove_unused();
        (new.contribution, new.notices) = output.finish(&hosts);
        new.notices.extend(objects.unreadable());
        new
    }

    /// The writes that give each Gateway its Service, with `kubernetes.gateway_services`.
    pub fn service_changes(&self) -> &[gateway::ServiceChange] {
        &self.gateways.service_changes
    }

    /// All problems, including the objects that the balancer has rejected.
    pub fn notices(&self, rejections: &[Rejection]) -> BTreeSet<Notice> {
        let rejected = rejections.iter().filter_map(|rejection| {
            let object = rejection.origin.name.parse().ok()?;
            Some(Notice { object, reason: "Rejected", message: output::describe(rejection) })
        });
        self.notices.iter().cloned().chain(rejected).collect()
    }
}
