//! A common interface to all kinds of discovery sources.

use std::collections::HashSet;
use std::path::Path;
use std::sync::Arc;

use evenkeel_config::{Discovery, DiscoverySource, ServiceUrl};
use evenkeel_state::Registry;
use evenkeel_types::{PoolName, TargetAddr};

use super::consul::ConsulSource;
use super::custom::CustomSource;
use super::dns::{DnsAddressSource, DnsSrvSource, Queries};
use super::docker::DockerSource;
use super::file::FileSource;
use super::http::HttpSource;
use super::kubernetes::KubernetesSource;
use super::listing;
use super::remote_service::{ListingResult, NameResolver, RemoteService};

/// A discovery source with its polling state.
pub(super) enum Provider {
    Addresses(DnsAddressSource),
    Services(DnsSrvSource),
    File(FileSource),
    Http(HttpSource),
    Docker(Box<DockerSource>),
    Consul(ConsulSource),
    Kubernetes(KubernetesSource),
    Custom(CustomSource),
}

impl Provider {
    /// Creates the source of a pool; `None` for agents, which register themselves. Relative file
    /// names are resolved against `folder`.
    pub(super) fn new(
        discover: &Discovery,
        pool: &PoolName,
        folder: &Path,
        names: NameResolver,
        registry: &Arc<Registry>,
    ) -> Option<Self> {
        let interval = discover.interval;
        let service = |endpoint: &ServiceUrl| RemoteService::of(endpoint, names.clone());
        Some(match &discover.discovery_source {
            DiscoverySource::Addresses { host, port } => Self::Addresses(DnsAddressSource::new(
                Queries::new(names, pool.clone()),
                Arc::clone(host),
                *port,
            )),
            DiscoverySource::SrvRecords(name) => Self::Services(DnsSrvSource::new(
                Queries::new(names, pool.clone()),
                Arc::clone(name),
            )),
            DiscoverySource::File(name) => Self::File(FileSource::new(folder.join(name), interval)),
            DiscoverySource::Http(endpoint) => {
                Self::Http(HttpSource::new(service(endpoint), interval))
            }
            DiscoverySource::Docker(address) => {
                let service = RemoteService::at(address, names);
                let source =
                    DockerSource::new(service, address, Arc::clone(registry), pool.clone());
                Self::Docker(Box::new(source))
            }
            DiscoverySource::Consul(endpoint) => Self::Consul(ConsulSource::new(service(endpoint))),
            DiscoverySource::Kubernetes(port) => {
                Self::Kubernetes(KubernetesSource::new(port.clone(), registry))
            }
            DiscoverySource::Custom(list) => {
                Self::Custom(CustomSource::new(list.clone(), pool.clone(), interval))
            }
            DiscoverySource::Agents(_) => return None,
        })
    }

    /// Whether the source delays its own retries after an error. For all other sources, the caller
    /// must do so.
    pub(super) fn has_own_retry_delay(&self) -> bool {
        !matches!(self, Self::Http(_) | Self::Consul(_))
    }

    /// Whether the source yields its list again when that has expired. An unlisted target is then
    /// removed only by a new list, since the last one may be a brief mistake with a long TTL.
    pub(super) fn repeats_its_list(&self) -> bool {
        matches!(self, Self::Addresses(_) | Self::Services(_))
    }

    /// Takes the targets that the removal limit would keep although the last list omits them, and
    /// returns those that are certainly gone. A plain list cannot tell that from its own mistakes.
    pub(super) async fn confirm_removed(&mut self, unlisted: &[TargetAddr]) -> HashSet<TargetAddr> {
        match self {
            Self::Docker(source) => source.confirm_removed(unlisted),
            Self::Consul(source) => source.confirm_removed(unlisted).await,
            Self::Kubernetes(_) => unlisted.iter().cloned().collect(),
            Self::Addresses(DnsAddressSource { queries, .. })
            | Self::Services(DnsSrvSource { queries, .. })
                if queries.is_gone =>
            {
                unlisted.iter().cloned().collect()
            }
            Self::Addresses(_)
            | Self::Services(_)
            | Self::File(_)
            | Self::Http(_)
            | Self::Custom(_) => HashSet::new(),
        }
    }

    /// Waits until the list may have changed, and fetches it.
    pub(super) async fn next(&mut self) -> ListingResult {
        let list = match self {
            Self::Addresses(source) => source.next().await,
            Self::Services(source) => source.next().await,
            Self::File(source) => source.next().await,
            Self::Http(source) => source.next().await,
            Self::Docker(source) => source.next().await,
            Self::Kubernetes(source) => source.next().await,
            Self::Custom(source) => source.next().await,
            Self::Consul(source) => source.next().await,
        };
        listing::validate(list?)
    }
}
