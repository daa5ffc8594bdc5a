//! Starts and stops containers through the daemon of `[docker]`.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_http_client::{Bytes, Error, StatusCode};
use evenkeel_state::Registry;
use evenkeel_types::percent::encode_component;
use serde_json::Value as Json;

use crate::sources::remote_service::{NameResolver, RemoteService};

const MAX_ERROR_BYTES: usize = 16 << 10;

/// What the daemon is to do with a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerCommand {
    /// Start it, unless it runs.
    Start,
    /// Stop it with its own signal and timeout, unless it has stopped.
    Stop,
}

/// Why the daemon has not carried out a command.
#[derive(Debug, thiserror::Error)]
pub enum ContainerError {
    /// A reload has removed `[docker]`.
    #[error("there is no `[docker]`")]
    NoDaemon,
    /// The daemon has not responded.
    #[error(transparent)]
    Http(#[from] Error),
    /// The daemon, or a proxy in front of it, has refused.
    #[error("the daemon responds with {status}{message}")]
    Refused {
        /// The status of its response.
        status: StatusCode,
        /// The daemon's explanation after a colon, or nothing.
        message: String,
    },
}

/// Sends a command for the container with this ID, and waits this long for the daemon to finish it.
///
/// # Errors
/// See [`ContainerError`].
pub async fn command_container(
    registry: &Arc<Registry>,
    id: &str,
    command: ContainerCommand,
    time: Duration,
) -> Result<(), ContainerError> {
    let address = registry.snapshot().base.docker.as_ref().and_then(|docker| docker.daemon());
    let address = address.ok_or(ContainerError::NoDaemon)?;
    let service = RemoteService::at(&address, NameResolver::standalone(Arc::clone(registry)));

    let action = if command == ContainerCommand::Start { "start" } else { "stop" };
    let path = format!("/containers/{}/{action}", encode_component(id));
    let response = service.client().await?.post(&path, &[], Bytes::new(), time).await?;

    // 304 means that the container was in that state already.
    let status = response.status;
    if status.is_success() || status == StatusCode::NOT_MODIFIED {
        return Ok(());
    }

    let body = response.body(MAX_ERROR_BYTES).await.unwrap_or_default();
    let body: Json = serde_json::from_slice(&body).unwrap_or_default();
    let message = body["message"].as_str().map(|text| format!(": {text}")).unwrap_or_default();
    Err(ContainerError::Refused { status, message })
}
