//! One request to the service that decides about on-demand names.

use std::time::Duration;

use evenkeel_config::{AskService, CertificateName};
use evenkeel_http_client::Client;
use evenkeel_state::{Registry, TargetStatus};
use evenkeel_types::PoolName;

const MAX_TARGETS_TRIED: usize = 2;

/// The service's decision.
pub(crate) enum Answer {
    Allowed,
    Refused,
}

#[derive(Debug, thiserror::Error)]
#[error("the `ask` service in pool {pool} gives no decision: {cause}")]
pub(crate) struct AskError {
    pool: PoolName,
    #[source]
    cause: Cause,
}

#[derive(Debug, thiserror::Error)]
enum Cause {
    #[error("it has no available target")]
    NoTarget,
    #[error("it responded with status {0}")]
    Status(http::StatusCode),
    #[error(transparent)]
    Request(Box<dyn std::error::Error + Send + Sync>),
}

/// Sends `GET PATH?domain=NAME` to the service's pool.
pub(super) async fn ask(
    registry: &Registry,
    service: &AskService,
    name: &CertificateName,
) -> Result<Answer, AskError> {
    let pool = registry.snapshot().pools.get(&service.pool).cloned();
    let mut targets: Vec<_> = pool
        .iter()
        .flat_map(|pool| pool.targets.iter().filter(|one| pool.may_choose(one)))
        .collect();
    targets.sort_by_key(|target| (target.status() != TargetStatus::Available, target.priority));

    let separator = if service.path.contains('?') { '&' } else { '?' };
    let path = format!("{}{separator}domain={name}", service.path);
    let mut cause = Cause::NoTarget;
    for target in targets.into_iter().take(MAX_TARGETS_TRIED) {
        let client = Client {
            destination: target.destination.clone(),
            tls: target.peer.as_deref().cloned(),
            host: target.address.host_header(target.peer.is_some()),
            tunnel: None,
            token: None,
        };
        cause = match client.get(&path, &[], Duration::ZERO).await.map(|response| response.status) {
            Ok(status) if status.is_success() => return Ok(Answer::Allowed),
            Ok(status) if status.is_server_error() || status == 429 => Cause::Status(status),
            Ok(_) => return Ok(Answer::Refused),
            Err(error) => Cause::Request(error.into()),
        };
    }

    Err(AskError { pool: service.pool.clone(), cause })
}
