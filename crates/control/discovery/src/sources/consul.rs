//! Discovers the healthy instances of a Consul service.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use evenkeel_config::TargetList;
use evenkeel_config::limits::{MAX_FILE_BYTES, MAX_RESPONSE_VALUES};
use evenkeel_config::parse_json;
use evenkeel_types::TargetAddr;
use evenkeel_types::percent::encode_component;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::listing::{self, InstanceId};
use super::remote_service::{FetchError, ListingResult, RemoteService};

/// For how long to let Consul wait for a change. It adds up to a sixteenth, so that not all clients
/// return at once.
const LONG_POLL_WAIT: Duration = Duration::from_secs(300);
/// The shortest time from one query to the next, for services that change all the time.
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The longest time spent on confirming removals, which delays the rest of an update.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(5);
/// The parameters of the configured URL that also apply to a node's catalog entry.
const SCOPE_PARAMETERS: [&str; 5] = ["dc=", "ns=", "partition=", "peer=", "token="];

/// Uses blocking queries: each carries the index of the last response, and Consul responds when
/// there is a newer one.
pub(super) struct ConsulSource {
    service: RemoteService,
    /// 0 requests an immediate response.
    index: u64,
    due: Option<Instant>,
    /// The instances in the last response.
    listed: HashMap<TargetAddr, InstanceId>,
    /// Instances of earlier responses that may still be in use.
    unlisted: HashMap<TargetAddr, InstanceId>,
}

impl ConsulSource {
    pub(super) fn new(service: RemoteService) -> Self {
        Self { service, index: 0, due: None, listed: HashMap::new(), unlisted: HashMap::new() }
    }

    pub(super) async fn next(&mut self) -> ListingResult {
        if let Some(due) = self.due.take() {
            sleep_until(due).await;
        }
        let started = Instant::now();
        let response = self.fetch().await;
        match response {
            Ok(_) => self.due = Some(started + MIN_POLL_INTERVAL),
            // Without an index, the next response is immediate, and shows whether Consul has
            // recovered.
            Err(_) => self.index = 0,
        }
        let url =
            self.service.endpoint.as_ref().map(|endpoint| endpoint.shown()).unwrap_or_default();
        response.map_err(|why| format!("{url}: {why}"))
    }

    /// Which of these unlisted targets are certainly gone: those whose node is still registered,
    /// but without them. A failing check or a missing node says nothing about an instance's address.
    pub(super) async fn confirm_removed(&mut self, unlisted: &[TargetAddr]) -> HashSet<TargetAddr> {
        let mut known = std::mem::take(&mut self.unlisted);
        self.unlisted = unlisted.iter().filter_map(|address| known.remove_entry(address)).collect();
        let deadline = Instant::now() + CONFIRM_TIMEOUT;
        let mut nodes = HashMap::new();
        let mut removed = HashSet::new();
        for (address, id) in &self.unlisted {
            if !nodes.contains_key(&id.node) {
                let Ok(services) = timeout_at(deadline, self.services_of(&id.node)).await else {
                    break;
                };
                nodes.insert(&id.node, services);
            }
            if let Some(Some(services)) = nodes.get(&id.node)
                && !services.contains(&id.service)
            {
                removed.insert(address.clone());
            }
        }
        removed
    }

    /// The IDs of all instances on a node; `None` unless the node exists and the list is complete.
    async fn services_of(&self, node: &str) -> Option<HashSet<String>> {
        let path = &self.service.endpoint.as_ref()?.path;
        let query = path.split_once('?').map_or("", |(_, query)| query);
        let is_scope = |pair: &&str| SCOPE_PARAMETERS.iter().any(|name| pair.starts_with(name));
        let scope: Vec<&str> = query.split('&').filter(is_scope).collect();
        let path = format!("/v1/catalog/node/{}?{}", encode_component(node), scope.join("&"));
        let client = self.service.client().await.ok()?;
        let reply = client.get(&path, &[], Duration::ZERO).await.ok()?.require_ok().ok()?;
        if reply.header("x-consul-results-filtered-by-acls") == Some("true") {
            return None;
        }
        let body = reply.body(MAX_FILE_BYTES).await.ok()?;
        let entry = parse_json(&body, MAX_RESPONSE_VALUES).ok()?;
        Some(entry["Services"].as_object()?.keys().cloned().collect())
    }

    async fn fetch(&mut self) -> Result<TargetList, FetchError> {
        let path = self.service.endpoint.as_ref().map_or("", |endpoint| &endpoint.path);
        let (name, query) = path
            .trim_start_matches('/')
            .split_once('?')
            .unwrap_or((path.trim_start_matches('/'), ""));
        let more = if query.is_empty() { String::new() } else { format!("&{query}") };
        let index = self.index;
        let wait = LONG_POLL_WAIT.as_secs();
        let path = format!("/v1/health/service/{name}?index={index}&wait={wait}s{more}");
        let reply = self
            .service
            .client()
            .await?
            .get(&path, &[], LONG_POLL_WAIT + LONG_POLL_WAIT / 16)
            .await?
            .require_ok()?;
        let index =
            reply.header("x-consul-index").and_then(|index| index.parse().ok()).unwrap_or(0);
        let mut listed = listing::of_consul(&reply.body(MAX_FILE_BYTES).await?)?;
        // Here too, so that the instances of a rejected list are not remembered.
        listed.list = listing::validate(listed.list)?;
        // The index goes backwards if the servers were restored; start over in that case.
        self.index = if index < self.index { 0 } else { index };
        self.unlisted.extend(std::mem::replace(&mut self.listed, listed.ids));
        Ok(listed.list)
    }
}
