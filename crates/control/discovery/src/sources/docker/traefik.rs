//! Translates the HTTP routers in Traefik's labels.
//!
//! A router is served only if all labels of its container are understood, and none may restrict its
//! requests. Otherwise it is closed: it rejects at least the requests that Traefik would give it.

mod conditions;
mod entry_points;
mod known_keys;
mod objects;
mod rule;

use std::collections::{HashMap, HashSet};

use evenkeel_config::Listener;
use evenkeel_config::contribution::{ContributedRoute, GuardPrecedence};
use serde_json::Value as Json;

use super::containers;
use super::definition::Definition;
use entry_points::EntryPoints;
use objects::{ContainerLabels, Keys, Objects};

/// The keys that may restrict access, and are not translated.
const ROUTER_GUARDS: [&str; 2] = ["middlewares", "tls.options"];
/// A URL may lead to an authenticating proxy in front of the container.
const SERVICE_GUARDS: [&str; 2] = ["middlewares", "loadbalancer.server.url"];

/// Knows the names that containers share: Traefik has one namespace for all of them.
pub(super) struct Translator<'c> {
    listeners: &'c [&'c Listener],
    /// Containers define them differently, so Traefik drops them.
    conflicting_routers: HashSet<&'c str>,
    guarded_services: HashSet<&'c str>,
}

/// Why a router rejects its requests.
#[derive(Clone)]
struct Closure {
    key: &'static str,
    message: String,
}

impl<'c> Translator<'c> {
    /// `ready` are the containers that are running and healthy. Traefik reads no others.
    pub(super) fn new(
        ready: impl Iterator<Item = &'c Json>,
        listeners: &'c [&'c Listener],
    ) -> Self {
        let mut routers = HashMap::new();
        let mut conflicting_routers = HashSet::new();
        let mut guarded_services = HashSet::new();
        for labels in ready.map(ContainerLabels::read).filter(|one| one.enable == Some(true)) {
            for (name, keys) in labels.routers {
                if *routers.entry(name).or_insert_with(|| keys.clone()) != keys {
                    conflicting_routers.insert(name);
                }
            }
            for (name, keys) in labels.services {
                if guard(&keys, SERVICE_GUARDS).is_some() {
                    guarded_services.insert(name);
                }
            }
        }
        Self { listeners, conflicting_routers, guarded_services }
    }

    /// `unknown_label` is one with our own prefix.
    pub(super) fn definitions(
        &self,
        container: &'c Json,
        unknown_label: Option<&'c str>,
        problems: &mut Vec<String>,
    ) -> Vec<Definition<'c>> {
        let mut labels = ContainerLabels::read(container);
        labels.unknown = labels.unknown.or(unknown_label);
        match labels.enable {
            Some(false) => return Vec::new(),
            Some(true) => problems.extend(labels.ignored.iter().map(|label| {
                let name = containers::name(container);
                format!("the label {label:?} of the container {name:?} is ignored, as in Traefik 3")
            })),
            None => {}
        }

        let damage = damage(&labels);
        let mut all: Vec<_> = labels
            .routers
            .keys()
            .flat_map(|name| self.router(name, &labels, damage.as_ref()))
            .collect();

        // A router without a listener is reported only if that leaves the container without routes.
        if all.iter().any(|one| !one.listeners.is_empty()) {
            all.retain(|one| !one.listeners.is_empty());
        }
        all
    }

    fn router(
        &self,
        name: &str,
        labels: &ContainerLabels<'c>,
        damage: Option<&Closure>,
    ) -> Vec<Definition<'c>> {
        let keys = &labels.routers[name];
        let rule = keys.get("rule").copied().unwrap_or_default();
        let entry_points = EntryPoints::new(keys, &labels.routers);
        let (mut listeners, mut others): (Vec<_>, Vec<_>) = self
            .listeners
            .iter()
            .copied()
            .partition(|one| entry_points.include(one, self.listeners));
        let priority = keys.get("priority").and_then(|text| known_keys::integer(text));
        let mut precedence = GuardPrecedence {
            priority: priority.filter(|own| *own != 0).or(i64::try_from(rule.len()).ok()),
            groups: entry_points.groups(),
            guarded_groups: entry_points.shared_groups(),
            ..GuardPrecedence::default()
        };

        let service = self.open_service(name, keys, &labels.services);
        // Traefik exposes containers by default. We do not serve those, but their guards count.
        let is_enabled = labels.enable.is_some();
        let Some(closure) = damage.or(service.as_ref().err()) else {
            let routes = conditions::exact(rule).into_iter();
            let routes = routes.map(|route| route.guard_precedence(precedence.clone())).collect();
            let open = open_definition(name, routes, listeners, service.ok().flatten());
            return Vec::from_iter(is_enabled.then_some(open));
        };

        precedence.is_incomplete = damage.is_some() && service.is_err();
        if !entry_points.lack_listener(self.listeners) {
            others.clear();
        }
        if !is_enabled {
            others.append(&mut listeners);
        }

        let closed = |listeners, is_overlap_only| {
            let close = |route: ContributedRoute| {
                let precedence = GuardPrecedence { is_overlap_only, ..precedence.clone() };
                route
                    .invalid(closure.key, &closure.message)
                    .fail_closed()
                    .guard_precedence(precedence)
            };
            Definition {
                name: name.to_owned(),
                routes: conditions::widened(rule).into_iter().map(close).collect(),
                listeners,
                has_action: true,
                is_closed: true,
                ..Definition::default()
            }
        };
        vec![closed(listeners, false), closed(others, true)]
    }

    /// The keys of a router's service, if it has any, unless the router must be closed.
    fn open_service<'s>(
        &self,
        router: &str,
        keys: &Keys<'_>,
        services: &'s Objects<'c>,
    ) -> Result<Option<&'s Keys<'c>>, Closure> {
        let closed = |key, message: &str| Err(Closure { key, message: message.to_owned() });
        if let Some(key) = guard(keys, ROUTER_GUARDS) {
            return closed(key, "Traefik's label is not supported, and may restrict access");
        }
        if self.conflicting_routers.contains(router) {
            return closed("name", "another container defines this router differently");
        }

        let name = match (keys.get("service"), services.keys().next()) {
            (Some(name), _) => name.strip_suffix("@docker").unwrap_or(name),
            (None, None) => return Ok(None),
            (None, Some(only)) if services.len() == 1 => only,
            _ => return closed("service", "it must name one of the container's services"),
        };
        let Some(service) = services.get(name) else {
            return closed("service", "its service is not in this container's labels");
        };
        if guard(service, SERVICE_GUARDS).is_some() || self.guarded_services.contains(name) {
            return closed(
                "service",
                "`middlewares` and `server.url` of a service are not supported, and may restrict access",
            );
        }
        Ok(Some(service))
    }
}

/// Traefik's labels are case-insensitive.
pub(super) fn label<'c>(container: &'c Json, name: &str) -> Option<&'c str> {
    let mut labels = container["Labels"].as_object()?.iter();
    labels.find(|(key, _)| key.eq_ignore_ascii_case(name))?.1.as_str()
}

/// The port that Traefik uses if no label names one.
pub(super) fn lowest_port(container: &Json) -> Option<String> {
    let tcp = container["Ports"].as_array()?.iter().filter(|port| port["Type"] == "tcp");
    tcp.filter_map(|port| port["PrivatePort"].as_u64()).min().map(|port| port.to_string())
}

fn guard(keys: &Keys<'_>, guards: [&'static str; 2]) -> Option<&'static str> {
    guards.into_iter().find(|key| keys.contains_key(*key))
}

/// Why all routers of a container are closed: a guard may be meant for any of them.
fn damage(labels: &ContainerLabels<'_>) -> Option<Closure> {
    if let Some(label) = labels.unknown {
        let message = format!("the label {label:?} is not understood, and may restrict access");
        return Some(Closure { key: "labels", message });
    }

    let (name, _) = labels.routers.iter().find(|(_, keys)| {
        guard(keys, ROUTER_GUARDS).is_some()
            && !keys.get("rule").is_some_and(|rule| conditions::is_valid(rule))
    })?;
    let message = format!("the router {name:?} has no valid rule, and may restrict access");
    Some(Closure { key: "labels", message })
}

fn open_definition<'c>(
    name: &str,
    routes: Vec<ContributedRoute>,
    listeners: Vec<&'c Listener>,
    service: Option<&Keys<'c>>,
) -> Definition<'c> {
    let setting = |key: &str| service?.get(key).copied();
    let pool_keys = match setting("loadbalancer.server.scheme") {
        Some("https") => vec![("tls", "true")],
        Some("h2c") => vec![("protocol", "http2")],
        _ => Vec::new(),
    };
    let port = setting("loadbalancer.server.port");
    Definition {
        name: name.to_owned(),
        routes,
        listeners,
        port,
        pool_keys,
        ..Definition::default()
    }
}
