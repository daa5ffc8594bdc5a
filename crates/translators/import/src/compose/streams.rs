//! TCP and UDP routers.
//!
//! A router that has an entry point to itself becomes a listener. Any other is not translated, and
//! since it wins over the HTTP routers of its entry point, its requests are rejected there.

use std::collections::BTreeMap;

use evenkeel_docker_labels::{arguments_of, label, objects_below};
use evenkeel_translation::syntax::boolean;
use serde_json::Value as Json;

use super::routers::{Router, all_labels, labels};
use super::settings::{Setting, Settings};
use crate::draft::{DraftConfig, Listener, Pool, Protocol};
use crate::request_set::{Field, RequestSet};
use crate::routes::Route;
use crate::site::host_pattern;
use crate::statement::Line;
use crate::statement::Status::{Changed, Required};
use crate::table::Table;

const UNTRANSLATED_NOTE: &str = "TCP and UDP routers are translated only if each takes all traffic \
    of an entry point, without TLS and middlewares; write a listener for this one";

pub(super) struct Streams<'s> {
    settings: &'s Settings<'s>,
    containers: &'s [Json],
    routers: Vec<StreamRouter<'s>>,
}

struct StreamRouter<'s> {
    /// `tcp` or `udp`.
    protocol: &'static str,
    router: Router<'s>,
    /// The entry points on which it has no listener yet. `None` stands for all.
    pending: Option<Vec<&'s str>>,
}

impl<'s> Streams<'s> {
    pub(super) fn new(settings: &'s Settings<'s>, containers: &'s [Json]) -> Self {
        let mut routers = Vec::new();

        for protocol in ["tcp", "udp"] {
            for router in Router::all(protocol, settings, containers) {
                if router.container.is_none_or(|at| is_enabled(&containers[at], settings)) {
                    let pending = Some(router.entry_points()).filter(|names| !names.is_empty());
                    routers.push(StreamRouter { protocol, router, pending });
                }
            }
        }
        Self { settings, containers, routers }
    }

    /// The listener of an entry point whose only setting is its address, if one router takes it all.
    pub(super) fn listener(
        &mut self,
        address: &Setting,
        draft: &mut DraftConfig,
    ) -> Option<Listener> {
        let name = address.name(1);
        let (bind, protocol) = address.value.split_once('/').unwrap_or((&address.value, "tcp"));

        let positions: Vec<_> =
            (0..self.routers.len()).filter(|at| self.routers[*at].is_on(name, protocol)).collect();
        let [at] = positions[..] else { return None };

        let pool = self.pool(&self.routers[at], &address.line)?;
        self.routers[at].pending.as_mut()?.retain(|own| *own != name);

        let mut table = Table::default();
        table.set(key!("pool"), draft.pool(pool), &address.line);
        Some(Listener {
            name: name.to_owned(),
            protocol: if protocol == "udp" { Protocol::Udp } else { Protocol::Tcp },
            binds: vec![bind.to_owned()],
            routes: vec![Route { when: RequestSet::default(), table, order: None }],
            ..Listener::default()
        })
    }

    /// Whether a TCP router is on this entry point.
    pub(super) fn uses(&self, entry_point: &str) -> bool {
        self.routers.iter().any(|one| one.is_on(entry_point, "tcp"))
    }

    /// Rejects at least the requests that Traefik would give to a TCP router on this HTTP listener.
    pub(super) fn close(&self, listener: &mut Listener, address: &Line) {
        let has_tls = listener.table.has(key!("tls"));
        let mut sets = Vec::new();

        for StreamRouter { router, .. } in
            self.routers.iter().filter(|one| one.is_on(&listener.name, "tcp"))
        {
            if !router.has_tls() {
                sets.extend((!has_tls).then(RequestSet::default));
            } else if has_tls {
                sets.extend(server_names(router));
            }
        }

        for when in sets.into_iter().rev() {
            let table =
                Table::closed(address, "a TCP router takes these requests, and is not translated");
            listener.routes.retain(|route| !when.covers(&route.when));
            listener.routes.insert(0, Route { when, table, order: Some(1) });
        }
    }

    /// Notes the routers of files that are not translated. Returns the positions of the containers whose
    /// routers all are.
    pub(super) fn finish(self) -> Vec<usize> {
        let mut containers = BTreeMap::new();

        for StreamRouter { protocol, router, pending } in &self.routers {
            let is_translated = pending.as_ref().is_some_and(Vec::is_empty);
            if let Some(at) = router.container {
                *containers.entry(at).or_insert(true) &= is_translated;
                continue;
            }

            for Setting { line, .. } in
                self.settings.below(&format!("{protocol}.routers.{}.", router.name))
            {
                if is_translated {
                    drop(line.cite());
                } else {
                    line.note(Required, UNTRANSLATED_NOTE);
                }
            }
        }
        containers
            .into_iter()
            .filter(|(_, is_translated)| *is_translated)
            .map(|(at, _)| at)
            .collect()
    }

    /// `None` if the router needs more than a list of addresses.
    fn pool(&self, stream: &StreamRouter<'_>, address: &Line) -> Option<Pool> {
        let StreamRouter { protocol, router, .. } = stream;
        let takes_all = *protocol == "udp" || router.get("rule")?.trim() == "HostSNI(`*`)";

        // Traefik drops all routers of a container or a file that has a key which it does not know.
        let is_plain = match router.container {
            Some(at) => labels(&self.containers[at]).all(|(key, _)| is_plain_key(&key)),
            None => self.settings.all.iter().all(|setting| is_plain_key(setting.line.word(0))),
        };
        if !takes_all || !is_plain {
            return None;
        }

        let service = router.get("service");
        let mut pool = Pool { name: router.name.clone(), ..Pool::default() };
        let mut add = |target: &str, line: &Line| {
            let mut table = Table::default();
            table.set(key!("address"), target, line);
            pool.targets.push(table);
        };

        if let Some(at) = router.container {
            let service = service.map(|name| name.trim_end_matches("@docker"));
            add(&container_address(&self.containers[at], protocol, service)?, address);
            address.note(Changed, "its target is reached by the name of its container, so run Evenkeel in the same Docker network");
        } else {
            let service = service?.trim_end_matches("@file");
            let prefix = format!("{protocol}.services.");
            let servers = self.settings.below(&prefix);
            servers.filter(|one| one.name(2) == service).for_each(|one| add(&one.value, &one.line));
        }
        Some(pool).filter(|pool| !pool.targets.is_empty())
    }
}

impl StreamRouter<'_> {
    fn is_on(&self, entry_point: &str, protocol: &str) -> bool {
        self.protocol == protocol
            && self.pending.as_ref().is_none_or(|names| names.contains(&entry_point))
    }
}

/// Removes the labels whose routers have become listeners, so that no report misses them.
pub(super) fn remove_labels(container: &mut Json) {
    let has_http = labels(container).any(|(key, _)| key.starts_with("http."));
    let Some(all) = container["Labels"].as_object_mut() else { return };

    let is_of_stream =
        |label: &str| label.starts_with("traefik.tcp.") || label.starts_with("traefik.udp.");
    all.retain(|label, _| !is_of_stream(&label.to_lowercase()));
    if !has_http {
        all.insert("traefik.enable".to_owned(), "false".into());
    }
}

fn is_enabled(container: &Json, settings: &Settings<'_>) -> bool {
    let own = label(container, "traefik.enable");

    settings.docker_provider().is_some()
        && own.map_or(settings.exposes_by_default(), |own| boolean(own) == Some(true))
}

/// Whether a key, in lower case, is one that is translated here, or is not about TCP or UDP.
fn is_plain_key(key: &str) -> bool {
    match key.split('.').collect::<Vec<_>>()[..] {
        ["tcp" | "udp", "routers", _, "rule" | "entrypoints" | "service" | "priority"]
        | ["tcp" | "udp", "services", _, "loadbalancer", "server", "port"] => true,
        ["tcp" | "udp", "services", _, "loadbalancer", server, "address"] => {
            server.starts_with("servers[")
        }
        _ => !key.starts_with("tcp") && !key.starts_with("udp"),
    }
}

/// Without the name of a service, the container must have only one.
fn container_address(container: &Json, protocol: &str, service: Option<&str>) -> Option<String> {
    let mut all = objects_below(all_labels(container), &format!("traefik.{protocol}.services."));
    all.retain(|name, _| service.is_none_or(|wanted| *name == wanted));

    let ports: Vec<_> = all.values().flat_map(BTreeMap::values).collect();
    let [port] = ports[..] else { return None };
    Some(format!("{}:{port}", container["Names"][0].as_str()?))
}

/// At least the requests whose server name a rule matches.
fn server_names(router: &Router<'_>) -> Vec<RequestSet> {
    let rule = router.get("rule").unwrap_or_default();
    let names_hosts = |part: &str| {
        part.trim().starts_with("HostSNI(") && !arguments_of(part, "HostSNI").is_empty()
    };
    if rule.contains('*') || !rule.split("||").all(names_hosts) {
        return vec![RequestSet::default()];
    }

    router.hosts().map(|host| RequestSet::text(Field::Host, host_pattern(host))).collect()
}
