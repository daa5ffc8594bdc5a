//! `--prove`: how often each balancer sends a request to which the targets respond with an error.

use std::collections::BTreeMap;

use evenkeel_config::Config;
use evenkeel_import::{ComparedPool, SampleRequest};

use super::message::STATUS_HEADER;
use super::observe::{PoolRequest, observe};
use super::visits::{Visit, VisitLog};

/// One request for each pool. A failure can take a target out of use, so these are sent last.
pub(super) struct FailingRequests<'c> {
    requests: Vec<(SampleRequest, &'c ComparedPool)>,
}

impl<'c> FailingRequests<'c> {
    pub(super) fn new(config: &Config, of_pools: &[PoolRequest<'c>]) -> Self {
        let retried = config.pools.iter().flat_map(|pool| &pool.retry.on_status);
        let status = retried.copied().next().unwrap_or(500);

        let mut requests = Vec::new();
        for &PoolRequest { sample, pool, .. } in of_pools {
            let mut request = sample.clone();
            request.headers.push((STATUS_HEADER.to_owned(), status.to_string()));
            requests.push((request, pool));
        }
        Self { requests }
    }

    /// The attempts for each request that has reached its pool.
    pub(super) fn count_attempts(&self, log: &VisitLog) -> BTreeMap<&SampleRequest, usize> {
        let mut attempts = BTreeMap::new();
        for (request, pool) in &self.requests {
            log.clear();
            if observe(request).is_err() {
                continue;
            }

            let is_attempt = |visit: &&Visit| {
                let received = String::from_utf8_lossy(&visit.received).to_ascii_lowercase();
                pool.targets.contains(&visit.target) && received.contains(STATUS_HEADER)
            };
            let count = log.snapshot().iter().filter(is_attempt).count();
            if count > 0 {
                attempts.insert(request, count);
            }
        }
        attempts
    }
}
