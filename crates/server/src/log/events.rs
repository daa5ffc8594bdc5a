//! Writes the registry's events to the process log: reloads, health changes and failures. The
//! fields of a line repeat details of its message for programs.

use std::fmt::Display;
use std::sync::Arc;

use evenkeel_state::{Event, EventKind, Registry, Snapshot, describe_ban};
use evenkeel_types::{Reason, TargetName};
use tokio::sync::broadcast::error::RecvError;
use tracing::{error, info, warn};

/// Logs at level `$then` if the condition holds, or else at `$otherwise`. Each `tracing` call site
/// has a fixed level.
macro_rules! log_if {
    ($condition:expr, $then:ident else $otherwise:ident, $($event:tt)+) => {
        if $condition { $then!($($event)+) } else { $otherwise!($($event)+) }
    };
}

/// Reports every event, one line each. Lines lost here are still available from the API.
pub(crate) async fn log_events(registry: Arc<Registry>) {
    let mut events = registry.events().subscribe();
    loop {
        match events.recv().await {
            Ok(event) => log_event(&event),
            Err(RecvError::Lagged(lost)) => {
                warn!("{lost} events were not logged");
            }
            Err(RecvError::Closed) => return,
        }
    }
}

/// Logs the failures and warnings of discovery sources, key sets, pools and contributions during startup, and
/// then every event. The other startup events are skipped as noise: there is one for each
/// discovered target.
pub(crate) async fn log_errors_and_events(registry: Arc<Registry>) {
    log_startup_errors(&registry.snapshot());
    for event in registry.events().recent() {
        if matches!(event.reason, Reason::KeysSkipped | Reason::SeveralPrimaries)
            || matches!(
                event.kind,
                EventKind::Contribution { .. } | EventKind::Config { applied: false, .. }
            )
        {
            log_event(&event);
        }
    }
    log_events(registry).await;
}

fn log_startup_errors(snapshot: &Snapshot) {
    for (name, pool) in &snapshot.pools {
        if let Some(error) = pool.live.discovery.status().and_then(|status| status.error.clone()) {
            log_discovery(name, Some(&error.what), error.reason);
        }
    }
    for set in &snapshot.key_sets {
        if let Some(error) = set.live.status().and_then(|status| status.error.clone())
            && let Some(source) = set.source.location.shown_name()
        {
            log_keys(&source, Some(&error.what), error.reason);
        }
    }
}

fn log_discovery(pool: &dyn Display, error: Option<&str>, reason: Reason) {
    let what = error.unwrap_or("works again");
    log_if!(error.is_some(), warn else info, %pool, %reason, "pool {pool}: discovery: {what} ({reason})");
}

fn log_keys(source: &dyn Display, error: Option<&str>, reason: Reason) {
    let keys = format!("keys for tokens from {source}");
    match error {
        Some(skipped) if reason == Reason::KeysSkipped => {
            warn!(file = %source, %reason, "{keys} are incomplete: {skipped}");
        }
        Some(error) => error!(file = %source, %reason, "{keys} cannot be read: {error}"),
        None => info!(file = %source, %reason, "{keys} renewed"),
    }
}

fn log_certificate(file: &dyn Display, error: Option<&str>, reason: Reason) {
    match error {
        Some(error) if reason != Reason::CertificateBroken => warn!(%file, %reason, "{error}"),
        None if reason == Reason::CertificateIssued => {
            info!(%file, %reason, "{file} has a new certificate");
        }
        Some(error) => {
            error!(%file, %reason, "{error}; its last valid content stays in use, if it had any");
        }
        None => info!(%file, %reason, "{file} reloaded"),
    }
}

fn log_event(event: &Event) {
    let reason = event.reason;
    match &event.kind {
        EventKind::Target { pool, target, name, from, to, error } => {
            let has_error = error.is_some();
            let why = error.as_ref().map_or(String::new(), |error| format!(": {}", error.what));
            let from = from.unwrap_or("absent");
            let to = to.unwrap_or("absent");
            let is_stale = matches!(event.reason, Reason::NameGone | Reason::NameUnanswered);
            let is_warning = is_failure(to) || is_stale || has_error;
            let change = match from == to {
                true if is_stale => format!("stays {to}, with its last known addresses"),
                true => format!("stays {to}"),
                false => format!("{from} → {to}"),
            };
            let title = title(name.as_ref(), target);
            let message = format!("pool {pool}: target {title} {change} ({reason}){why}");
            log_if!(is_warning, warn else info, %pool, %target, from, to, %reason, "{message}");
        }
        EventKind::Certificate { file, error } => {
            log_certificate(file, error.as_deref(), event.reason);
        }
        EventKind::Discovery { pool, error } => {
            log_discovery(pool, error.as_deref(), event.reason);
        }
        EventKind::Deployment { pool, what, .. } => {
            log_if!(reason == Reason::Deployed, info else warn, %pool, %reason, "pool {pool}: {what} ({reason})");
        }
        EventKind::Keys { source, error } => {
            log_keys(source, error.as_deref(), event.reason);
        }
        EventKind::Contribution { lines } => {
            warn!(%reason, "a contributed object was rejected: {}", lines.join("; "));
        }
        EventKind::Collector { url, error } => {
            let what = error.as_deref().unwrap_or("works again");
            let message = format!("collector {url}: {what} ({reason})");
            log_if!(error.is_some(), warn else info, collector = %url, %reason, "{message}");
        }
        EventKind::Node { node, what } => {
            let message = format!("node {node}: {what} ({reason})");
            log_if!(is_routine(reason), info else warn, %node, %reason, "{message}");
        }
        EventKind::Move { agent, name, what, .. } => {
            let message = format!("agent {}: {what} ({reason})", title(name.as_ref(), agent));
            log_if!(is_routine(reason), info else warn, %agent, %reason, "{message}");
        }
        EventKind::Router { name, from, to, error } => {
            let from = from.as_str();
            let to = to.as_str();
            let why =
                error.as_ref().map_or_else(|| format!("({reason})"), |error| format!("({error})"));
            let message = format!("vrrp {name}: {from} → {to} {why}");
            log_if!(error.is_some(), error else warn, router = %name, from, to, %reason, "{message}");
        }
        EventKind::Ban { network, listener, remaining } => {
            info!(client = %network, %reason, "{}", describe_ban(network, listener.as_ref(), *remaining));
        }
        EventKind::Config { lines, applied: true } => {
            let changes =
                if lines.is_empty() { "nothing changed".to_owned() } else { lines.join("; ") };
            info!("configuration reloaded: {changes}");
        }
        EventKind::Config { lines, applied: false } => {
            error!(%reason, "{}", rejection_message(reason, lines));
        }
    }
}

/// A target or agent by its name, if it has one, and its address or ID.
fn title(name: Option<&TargetName>, address: &dyn Display) -> String {
    name.map_or_else(|| address.to_string(), |name| format!("{name} ({address})"))
}

/// Whether a node or agent has changed in the course of normal operation.
fn is_routine(reason: Reason) -> bool {
    use Reason::{Draining, Moved, NodeJoined, NodeLeft, Recovered, Removed};
    matches!(reason, Draining | Moved | NodeJoined | NodeLeft | Recovered | Removed)
}

/// Whether this target status is a failure rather than an operator's decision.
fn is_failure(status: &str) -> bool {
    matches!(status, "failing" | "down" | "ejected" | "open" | "unresolved")
}

fn rejection_message(reason: Reason, lines: &[String]) -> String {
    let why = lines.join("; ");
    match reason {
        Reason::NotConfirmed => format!("configuration not confirmed in time: {why}"),
        _ => format!("configuration rejected ({reason}), nothing changed: {why}"),
    }
}
