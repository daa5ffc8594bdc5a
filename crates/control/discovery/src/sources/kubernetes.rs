//! The endpoints of a Kubernetes Service, as `evenkeel-kubernetes` publishes them.

use evenkeel_config::{ServiceError, ServicePort, Target, TargetList};
use evenkeel_state::{Registry, ServiceTargets};
use tokio::sync::watch;

use super::remote_service::ListingResult;

pub(super) struct KubernetesSource {
    port: ServicePort,
    published: watch::Receiver<Option<ServiceTargets>>,
    last: Option<Result<Vec<Target>, ServiceError>>,
}

impl KubernetesSource {
    pub(super) fn new(port: ServicePort, registry: &Registry) -> Self {
        Self { port, published: registry.discovery().service_targets().subscribe(), last: None }
    }

    pub(super) async fn next(&mut self) -> ListingResult {
        loop {
            let current = match &*self.published.borrow_and_update() {
                Some(all) => all.get(&self.port).cloned(),
                None => Some(Err(ServiceError::NoClient)),
            };
            if let Some(current) = current.filter(|current| self.last.as_ref() != Some(current)) {
                // The addresses of a deleted Service may soon belong to other pods.
                let had_targets = matches!(&self.last, Some(Ok(targets)) if !targets.is_empty());
                let next = if had_targets && current.is_err() { Ok(Vec::new()) } else { current };
                self.last = Some(next.clone());
                let targets = next.map_err(|error| error.to_string())?;
                return Ok(TargetList { targets, skipped: Vec::new() });
            }
            if self.published.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }
}
