//! The containers of a Docker or Podman daemon.

mod containers;

use std::collections::HashSet;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_config::{DsrTransport, Listener};
use evenkeel_http_client::{Error, Response, percent_encode};
use evenkeel_state::Registry;
use evenkeel_types::{PoolName, TargetAddr};
use serde_json::{Value as Json, json};
use tokio::time::{Instant, timeout_at};

use super::listing::json_list;
use super::remote_service::{FetchError, ListingResult, RemoteService};
use containers::{ContainerReader, PoolContainers};

/// Several containers often start or stop at once.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(100);
/// Docker sends network events before it updates its list, so the list is read again this long
/// after an event.
const RECHECK_DELAY: Duration = Duration::from_secs(1);
/// How long to trust that no event was missed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// A longer event is not parsed, but still causes a new listing.
const MAX_EVENT_BYTES: usize = 1 << 20;

/// The events that can change a container's address, name or availability.
const EVENTS: [&str; 8] =
    ["start", "die", "pause", "unpause", "rename", "health_status", "connect", "disconnect"];

/// Lists the containers after each event.
pub(super) struct DockerSource {
    service: RemoteService,
    registry: Arc<Registry>,
    pool: PoolName,
    /// The host at which the daemon's machine is reached.
    daemon_host: String,
    events: Option<EventStream>,
    /// When to list the containers, unless an event makes that earlier.
    due: Instant,
    /// Whether an event has arrived since the last listing.
    has_event: bool,
    containers: PoolContainers,
}

/// The body of `/events`: one JSON object per line.
struct EventStream {
    response: Response,
    partial_line: Vec<u8>,
}

impl DockerSource {
    pub(super) fn new(
        service: RemoteService,
        daemon: &TargetAddr,
        registry: Arc<Registry>,
        pool: PoolName,
    ) -> Self {
        let daemon_host = match daemon {
            TargetAddr::Ip(address) => address.ip().to_string(),
            TargetAddr::Name { host, .. } => host.to_string(),
            TargetAddr::Unix(_) | TargetAddr::Agent(_) => Ipv4Addr::LOCALHOST.to_string(),
        };
        Self {
            service,
            registry,
            pool,
            daemon_host,
            events: None,
            due: Instant::now(),
            has_event: false,
            containers: PoolContainers::default(),
        }
    }

    pub(super) async fn next(&mut self) -> ListingResult {
        // A dead container's address is free at once, so its removal does not wait for a listing.
        if !self.wait_for_death_or_due().await
            && let Err(why) = self.fetch().await
        {
            self.events = None;
            return Err(format!("Docker: {why}"));
        }
        Ok(self.containers.list())
    }

    /// Which of these unlisted targets are certainly gone: all but unhealthy containers, which
    /// still run and own their addresses. Docker gives any other address to the next container.
    pub(super) fn confirm_removed(&self, unlisted: &[TargetAddr]) -> HashSet<TargetAddr> {
        let unhealthy: HashSet<_> = self.containers.unhealthy.values().collect();
        unlisted.iter().filter(|address| !unhealthy.contains(address)).cloned().collect()
    }

    /// Reads events until a listing is due. Returns `true` earlier if a known container has died.
    async fn wait_for_death_or_due(&mut self) -> bool {
        while let Some(events) = &mut self.events
            && Instant::now() < self.due
        {
            let Ok(died) = timeout_at(self.due, events.next_deaths()).await else { break };
            self.has_event = true;
            self.due = self.due.min(Instant::now() + DEBOUNCE_DELAY);
            let Some(died) = died else {
                // The daemon may be restarting, or a proxy may end every stream at once.
                self.events = None;
                tokio::time::sleep_until(self.due).await;
                break;
            };
            if self.containers.remove(&died) {
                return true;
            }
        }
        false
    }

    async fn fetch(&mut self) -> Result<(), FetchError> {
        if self.events.is_none() {
            // Before the list, so that no event is missed in between.
            let filters =
                format!(r#"{{"type":["container","network"],"event":{}}}"#, json!(EVENTS));
            let response =
                self.get(&format!("/events?filters={}", percent_encode(&filters))).await?;
            self.events = Some(EventStream { response, partial_line: Vec::new() });
        }
        let label = format!("evenkeel.pool={}", self.pool);
        let response = self.list(&json!({ "label": [label] })).await?;
        let is_podman = response.header("libpod-api-version").is_some();
        let members = json_list(&response.body(MAX_FILE_BYTES).await?)?;
        // Podman before version 6 lists no health status, but can filter by it.
        let mut unhealthy = Vec::new();
        if is_podman && members.iter().all(|container| container["Health"].is_null()) {
            let filters = json!({ "label": [label], "health": ["starting", "unhealthy"] });
            unhealthy = json_list(&self.list(&filters).await?.body(MAX_FILE_BYTES).await?)?;
        }
        let mut all = Vec::new();
        if members.iter().any(|container| containers::network_owner(container).is_some()) {
            all = json_list(&self.get("/containers/json").await?.body(MAX_FILE_BYTES).await?)?;
        }
        let reader = ContainerReader {
            pool: &self.pool,
            is_udp: self.is_udp_pool(),
            daemon_host: &self.daemon_host,
            unhealthy: &unhealthy,
            all: &all,
        };
        self.containers = reader.read(&members);
        let has_event = std::mem::take(&mut self.has_event);
        self.due = Instant::now() + if has_event { RECHECK_DELAY } else { RESYNC_INTERVAL };
        Ok(())
    }

    async fn list(&self, filters: &Json) -> Result<Response, Error> {
        self.get(&format!("/containers/json?filters={}", percent_encode(&filters.to_string())))
            .await
    }

    async fn get(&self, path: &str) -> Result<Response, Error> {
        self.service.client().await?.get(path, &[], Duration::ZERO).await?.require_ok()
    }

    fn is_udp_pool(&self) -> bool {
        let is_udp = |listener: &Listener| {
            listener.udp().is_some()
                || listener.dsr().is_some_and(|dsr| dsr.transport == DsrTransport::Udp)
        };
        let snapshot = self.registry.snapshot();
        let mut listeners = snapshot.config.listeners.iter();
        listeners.any(|listener| listener.pool() == Some(&self.pool) && is_udp(listener))
    }
}

impl EventStream {
    /// Waits for more of the stream, and returns the IDs of the containers that it reports dead;
    /// `None` at its end.
    async fn next_deaths(&mut self) -> Option<Vec<String>> {
        self.partial_line.extend_from_slice(&self.response.next_chunk().await?);
        let end = self.partial_line.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
        let lines: Vec<u8> = self.partial_line.drain(..end).collect();
        if self.partial_line.len() > MAX_EVENT_BYTES {
            self.partial_line.clear();
        }
        let dead_container = |line: &[u8]| {
            let event: Json = serde_json::from_slice(line).ok()?;
            event["Actor"]["ID"].as_str().filter(|_| event["Action"] == "die").map(str::to_owned)
        };
        Some(lines.split(|byte| *byte == b'\n').filter_map(dead_container).collect())
    }
}
