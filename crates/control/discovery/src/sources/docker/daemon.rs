//! Lists the containers of a daemon, and waits for the events that make a listing outdated.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use evenkeel_config::JsonBudget;
use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_docker_labels::containers::{self, ContainerReader};
use evenkeel_http_client::{Error, Response};
use evenkeel_net::{host_name, is_local};
use evenkeel_state::Registry;
use evenkeel_types::percent::encode_component;
use evenkeel_types::{TargetAddr, decode_text_lossy};
use serde_json::{Value as Json, json};
use tokio::time::{Instant, timeout_at};

use super::networks;
use super::unconfirmed::UnconfirmedContainers;
use crate::sources::listing::json_list;
use crate::sources::remote_service::{FetchError, RemoteService};

/// Several containers often start or stop at once.
const DEBOUNCE_DELAY: Duration = Duration::from_millis(100);
/// Docker sends network events before it updates its list, so the list is read again this long
/// after an event.
const RECHECK_DELAY: Duration = Duration::from_secs(1);
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// How long to trust that no event was missed.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// A longer event is not parsed, but still causes a new listing.
const MAX_EVENT_BYTES: usize = 1 << 20;

/// The events that can change a container's address, name or availability.
const EVENTS: [&str; 10] = [
    "create",
    "destroy",
    "start",
    "die",
    "pause",
    "unpause",
    "rename",
    "health_status",
    "connect",
    "disconnect",
];

pub(super) struct Daemon {
    service: RemoteService,
    /// The host at which the daemon's machine is reached.
    host: String,
    events: Option<EventStream>,
    /// When to list the containers, unless an event makes that earlier.
    due: Instant,
    /// Whether an event has arrived since the last listing.
    has_event: bool,
    /// The ID of each container of the last listing, by its name.
    ids: HashMap<String, String>,
    /// Set from the end of the events to the next listing.
    unconfirmed: Option<UnconfirmedContainers>,
    has_failed: bool,
}

/// Entries of `/containers/json`.
#[derive(Default)]
pub(super) struct Listing {
    /// Those that were asked for.
    pub(super) members: Vec<Json>,
    unhealthy: Vec<Json>,
    all: Vec<Json>,
    unshared_networks: Vec<String>,
    remote_networks: Option<Vec<String>>,
    daemon_host: String,
}

/// The body of `/events`: one JSON object per line.
struct EventStream {
    response: Response,
    partial_line: Vec<u8>,
}

impl Daemon {
    pub(super) fn new(service: RemoteService, address: &TargetAddr) -> Self {
        let host = match address {
            TargetAddr::Ip(address) => address.ip().to_string(),
            TargetAddr::Name { host, .. } => host.to_string(),
            TargetAddr::Unix(_) | TargetAddr::Agent(_) => Ipv4Addr::LOCALHOST.to_string(),
        };
        Self {
            service,
            host,
            events: None,
            due: Instant::now(),
            has_event: false,
            ids: HashMap::new(),
            unconfirmed: None,
            has_failed: false,
        }
    }

    /// Reads events until a listing is due, and passes the IDs of dead containers to `remove`.
    /// Returns `true` earlier if that does.
    pub(super) async fn wait(&mut self, mut remove: impl FnMut(&[String]) -> bool) -> bool {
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
            if remove(&died) {
                return true;
            }
        }
        false
    }

    /// Lists the running containers with this `KEY=VALUE` label, or all, and the stopped ones that have one
    /// of `of_stopped`. After a failure, it waits a moment first.
    ///
    /// While no events arrive, the IDs of the containers that cannot be reached are passed to `remove`.
    /// Returns `None` earlier if that returns true.
    pub(super) async fn list(
        &mut self,
        label: Option<&str>,
        of_stopped: &[&str],
        registry: &Registry,
        remove: impl FnMut(&[String]) -> bool,
    ) -> Option<Result<Listing, FetchError>> {
        let mut unconfirmed = self.unconfirmed.take();
        if self.events.is_none() && unconfirmed.is_none() {
            unconfirmed = Some(UnconfirmedContainers::new(self.ids.clone(), registry));
        }
        let removal = async {
            match &mut unconfirmed {
                Some(containers) => containers.remove_unreachable(registry, remove).await,
                None => std::future::pending().await,
            }
        };
        let fetch = async {
            if self.has_failed {
                tokio::time::sleep(RETRY_DELAY).await;
            }
            self.fetch(label, of_stopped).await
        };
        let listing = tokio::select! {
            listing = fetch => Some(listing),
            () = removal => None,
        };

        self.has_failed = matches!(listing, Some(Err(_)));
        if let Some(Ok(Listing { members, .. })) = &listing {
            let entry = |one: &Json| {
                Some((containers::name(one).to_owned(), one["Id"].as_str()?.to_owned()))
            };
            self.ids = members.iter().filter_map(entry).collect();
        } else {
            self.events = None;
            self.unconfirmed = unconfirmed;
        }
        listing
    }

    /// Adds the stopped containers with one of these labels to a listing.
    async fn add_stopped(
        &self,
        members: &mut Vec<Json>,
        labels: &[&str],
        budget: &mut JsonBudget,
    ) -> Result<(), FetchError> {
        const STATES: [&str; 2] = ["exited", "created"];

        for label in labels {
            // A filter by status makes Docker and Podman list stopped containers too.
            let response =
                self.get_filtered(&json!({ "label": [label], "status": STATES })).await?;
            for mut container in read_list(response, budget).await? {
                if !STATES.iter().any(|state| container["State"] == *state) {
                    continue;
                }

                container["State"] = containers::STOPPED.into();
                members.retain(|known| known["Id"] != container["Id"]);
                members.push(container);
            }
        }
        Ok(())
    }

    async fn fetch(
        &mut self,
        label: Option<&str>,
        of_stopped: &[&str],
    ) -> Result<Listing, FetchError> {
        if self.events.is_none() {
            // Before the list, so that no event is missed in between.
            let filters =
                format!(r#"{{"type":["container","network"],"event":{}}}"#, json!(EVENTS));
            let response =
                self.get(&format!("/events?filters={}", encode_component(&filters))).await?;
            self.events = Some(EventStream { response, partial_line: Vec::new() });
        }
        let mut filters = label.map_or_else(|| json!({}), |label| json!({ "label": [label] }));
        let response = self.get_filtered(&filters).await?;
        let is_podman = response.header("libpod-api-version").is_some();
        let mut budget = JsonBudget::for_listings();
        let mut members = read_list(response, &mut budget).await?;
        // Podman before version 6 lists no health status, but can filter by it.
        let mut unhealthy = Vec::new();
        if is_podman && members.iter().all(|container| container["Health"].is_null()) {
            filters["health"] = json!(["starting", "unhealthy"]);
            unhealthy = read_list(self.get_filtered(&filters).await?, &mut budget).await?;
        }
        let mut all = Vec::new();
        let client = self.service.client().await?;
        let addresses: Vec<_> = client.destination.addresses().iter().map(SocketAddr::ip).collect();
        let is_own_address = addresses.is_empty() || addresses.iter().any(|ip| is_local(*ip));
        if !is_own_address || members.iter().any(|one| containers::network_owner(one).is_some()) {
            all = read_list(self.get("/containers/json").await?, &mut budget).await?;
        }
        let is_remote = !is_own_address
            && !networks::shows_same_machine(&all, &addresses, host_name().as_deref());
        let remote_networks =
            if is_remote { Some(self.reachable_networks(&mut budget).await?) } else { None };
        self.add_stopped(&mut members, of_stopped, &mut budget).await?;
        let has_event = std::mem::take(&mut self.has_event);
        self.due = Instant::now() + if has_event { RECHECK_DELAY } else { RESYNC_INTERVAL };

        let unshared_networks = networks::unshared(members.iter().chain(&all));
        let daemon_host = self.machine_host();
        Ok(Listing { members, unhealthy, all, unshared_networks, remote_networks, daemon_host })
    }

    /// The networks that reach beyond the daemon's machine. A proxy may forbid that request.
    async fn reachable_networks(&self, budget: &mut JsonBudget) -> Result<Vec<String>, FetchError> {
        let response = self.service.client().await?.get("/networks", &[], Duration::ZERO).await?;
        let Ok(response) = response.require_ok() else { return Ok(Vec::new()) };
        Ok(networks::beyond_one_machine(&read_list(response, budget).await?))
    }

    /// In a container, the loopback address is not the machine's. The runtime then names that in `/etc/hosts`.
    fn machine_host(&self) -> String {
        if !self.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()) {
            return self.host.clone();
        }

        let hosts = std::fs::read_to_string("/etc/hosts").unwrap_or_default();
        networks::machine_address(&hosts).map_or_else(|| self.host.clone(), |ip| ip.to_string())
    }

    async fn get_filtered(&self, filters: &Json) -> Result<Response, Error> {
        self.get(&format!("/containers/json?filters={}", encode_component(&filters.to_string())))
            .await
    }

    async fn get(&self, path: &str) -> Result<Response, Error> {
        self.service.client().await?.get(path, &[], Duration::ZERO).await?.require_ok()
    }
}

impl Listing {
    pub(super) fn reader(&self, is_udp: bool) -> ContainerReader<'_> {
        ContainerReader {
            is_udp,
            daemon_host: &self.daemon_host,
            unhealthy: &self.unhealthy,
            all: &self.all,
            unshared_networks: &self.unshared_networks,
            remote_networks: self.remote_networks.as_deref(),
        }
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
            JsonBudget::for_messages().spend(line).ok()?;
            let event: Json = serde_json::from_slice(line).ok()?;
            event["Actor"]["ID"].as_str().filter(|_| event["Action"] == "die").map(str::to_owned)
        };
        Some(lines.split(|byte| *byte == b'\n').filter_map(dead_container).collect())
    }
}

/// The lists of one [`Listing`] are in memory together, so they share a budget.
async fn read_list(response: Response, budget: &mut JsonBudget) -> Result<Vec<Json>, FetchError> {
    let body = response.body(MAX_FILE_BYTES).await?;
    budget.spend(decode_text_lossy(&body).as_bytes()).map_err(|error| error.to_string())?;
    Ok(json_list(&body)?)
}
