//! Starts and stops containers through the daemon of `[docker]`.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_http_client::{Bytes, Error, StatusCode};
use evenkeel_state::Registry;
use evenkeel_tls::sha256;
use evenkeel_types::percent::encode_component;
use serde_json::{Value as Json, json};

use crate::sources::remote_service::{NameResolver, RemoteService};

const MAX_ERROR_BYTES: usize = 16 << 10;
const MAX_INSPECTION_BYTES: usize = 1 << 20;
const INSPECTION_TIMEOUT: Duration = Duration::from_secs(5);

/// What the daemon is to do with a container.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ContainerCommand {
    /// Start it, unless it runs.
    Start,
    /// Stop it with its own signal and timeout, unless it has stopped.
    Stop,
}

/// What the daemon knows about the last run of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ContainerRun {
    /// A hash of its image, its command and its environment.
    pub version: String,
    /// Whether it has the label `evenkeel.sleep`, and does not only belong to a group of Sablier.
    pub has_sleep_label: bool,
    /// Whether it runs now.
    pub is_running: bool,
    /// When it has stopped, in RFC 3339. The times of one daemon sort as text.
    pub finished_at: String,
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
    let service = daemon(registry).ok_or(ContainerError::NoDaemon)?;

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

/// Asks the daemon about the container with this ID. `None` if it does not tell.
pub async fn inspect_container(registry: &Arc<Registry>, id: &str) -> Option<ContainerRun> {
    let service = daemon(registry)?;
    let client = service.client().await.ok()?;
    let path = format!("/containers/{}/json", encode_component(id));
    let response = client.get(&path, &[], INSPECTION_TIMEOUT).await.ok()?;

    let body = response.body(MAX_INSPECTION_BYTES).await.ok()?;
    let container: Json = serde_json::from_slice(&body).ok()?;
    Some(ContainerRun {
        version: version(&container),
        has_sleep_label: container["Config"]["Labels"]["evenkeel.sleep"].is_string(),
        is_running: container["State"]["Running"].as_bool()?,
        finished_at: container["State"]["FinishedAt"].as_str()?.to_owned(),
    })
}

fn version(container: &Json) -> String {
    let config = &container["Config"];
    let variables = config["Env"].as_array().into_iter().flatten().filter_map(Json::as_str);
    // Podman gives each container its own.
    let variables: BTreeSet<_> = variables.filter(|one| !one.starts_with("HOSTNAME=")).collect();

    let parts = json!([container["Image"], config["Entrypoint"], config["Cmd"], variables]);
    sha256(parts.to_string().as_bytes())
}

fn daemon(registry: &Arc<Registry>) -> Option<RemoteService> {
    let address = registry.snapshot().base.docker.as_ref()?.daemon()?;
    Some(RemoteService::at(&address, NameResolver::standalone(Arc::clone(registry))))
}
