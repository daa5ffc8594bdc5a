//! The result for all objects together.

use std::collections::{BTreeSet, HashMap};

use evenkeel_config::contribution::{Contribution, Rejection};
use evenkeel_config::{Config, DiscoverySource, ObjectName, ServicePort, Target};

use crate::notice::Notice;
use crate::objects::Objects;
use crate::{endpoints, gateway, ingress, output};

/// What the objects mean for a configuration.
#[derive(Debug, Default)]
pub struct Translation {
    /// The listeners, routes, pools and certificates.
    pub contribution: Contribution,
    /// The targets of the pools with `discover.kubernetes`.
    pub service_targets: HashMap<ServicePort, Result<Vec<Target>, String>>,
    /// The Ingresses that are served.
    pub ingresses: BTreeSet<ObjectName>,
    notices: BTreeSet<Notice>,
    pub(crate) gateways: gateway::Outcome,
    cache: gateway::RuleCache,
}

/// Translates all objects. `zone` is that of this process.
pub fn translate(config: &Config, objects: &Objects, zone: Option<&str>) -> Translation {
    Translation::default().next(config, objects, zone)
}

impl Translation {
    /// Like [`translate`], but takes unchanged routes from `self`, which must be the result for an
    /// earlier state of the same `objects`.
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
        if let Some(settings) = settings {
            new.gateways =
                gateway::translate(config, settings, objects, &mut output, &mut new.cache);
            if let Some(ingress) = &settings.ingress {
                new.ingresses = ingress::translate(config, ingress, objects, &mut output);
            }
        }
        new.cache.remove_unused();
        (new.contribution, new.notices) = output.finish();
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
