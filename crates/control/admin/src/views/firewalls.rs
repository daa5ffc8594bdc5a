//! The problems of application firewalls: their failures, and what they would reject while they only
//! observe.

use std::collections::HashSet;
use std::time::Duration;

use evenkeel_admin_api::{ProblemKind, Severity};
use evenkeel_config::{Route, RouteFirewall};
use evenkeel_diagnosis::{Finding, FindingKey};
use evenkeel_state::{FirewallFailure, ListenerView, ObservedRejections, Snapshot, uptime};
use evenkeel_telemetry::humanize::{self, plural};
use evenkeel_types::Reason;

/// With this many clients whose other requests are allowed, a rule probably hits real users.
const MIN_REGULAR_CLIENTS: usize = 5;
const MAX_LISTED_PATHS: usize = 3;

pub(super) fn find(snapshot: &Snapshot) -> Vec<Finding> {
    if snapshot.base.firewalls.is_empty() {
        return Vec::new();
    }

    let now = uptime();
    let mut findings = Vec::new();
    for view in snapshot.listeners.values() {
        for (route, plan) in view.config.routes().iter().zip(&view.routes) {
            let Some(firewall) = &route.policies.subrequests.firewall else { continue };
            let record = plan.filters.as_ref().and_then(|own| own.exports.firewall.as_ref());
            let Some(record) = record else { continue };

            if let Some(failure) = record.failure(now) {
                findings.push(of_failure(firewall, &failure));
            }
            if let Some(rejections) = record.rejections(now) {
                findings.push(of_rejections(view, route, firewall, &rejections, now));
            }
        }
    }

    // A firewall that fails for many routes is one problem for each effect.
    let mut seen = HashSet::new();
    findings.retain(|finding| seen.insert(finding.key.clone()));
    findings
}

fn of_failure(firewall: &RouteFirewall, failure: &FirewallFailure) -> Finding {
    let name = firewall.service.name.as_str();
    let effect = if firewall.fails_closed() { "are rejected" } else { "pass unchecked" };
    let message = format!("The firewall {name} fails, so requests {effect}: {}", failure.cause);

    let mut key = FindingKey::new(ProblemKind::FirewallFailing, Some(name));
    effect.clone_into(&mut key.variant);

    let mut finding = Finding::new(key, Severity::Warning, &message);
    if firewall.fails_closed() {
        finding.set_reason(Reason::FirewallFailed);
    }
    finding
}

fn of_rejections(
    view: &ListenerView,
    route: &Route,
    firewall: &RouteFirewall,
    rejections: &ObservedRejections,
    now: Duration,
) -> Finding {
    let mut key = FindingKey::new(ProblemKind::FirewallWouldReject, Some(route.shown_label()));
    key.variant = view.config.name.to_string();
    // Several routes may have the same label up to a credential.
    if route.shown_label() != &*route.label {
        let position = view.config.routes().iter().position(|own| own.label == route.label);
        key.variant = format!("{} {}", key.variant, position.unwrap_or_default());
    }

    let message = format!(
        "On route {}, the firewall {} would have rejected {}{} of {}",
        route.shown_label(),
        firewall.service.name,
        if rejections.is_truncated { "at least " } else { "" },
        plural(rejections.requests as usize, "request"),
        plural(rejections.clients, "client"),
    );
    let hits_users = rejections.regular_clients >= MIN_REGULAR_CLIENTS;
    let severity = if hits_users { Severity::Warning } else { Severity::Notice };
    let mut finding = Finding::new(key, severity, &message);

    if rejections.regular_clients > 0 {
        let regular = plural(rejections.regular_clients, "client");
        finding.add_evidence(&format!("It allows most other requests of {regular} among them"));
    }
    for (path, clients) in rejections.paths.iter().take(MAX_LISTED_PATHS) {
        finding.add_evidence(&format!(
            "The path {path} was requested by {}",
            plural(*clients, "client")
        ));
    }

    let age = humanize::age(now.saturating_sub(rejections.last).as_secs());
    finding.add_evidence(&format!("The last such request was {age} ago"));
    finding
}
