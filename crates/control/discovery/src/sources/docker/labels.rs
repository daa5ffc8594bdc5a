//! Translates the labels of containers into routes and pools.
//!
//! Containers whose labels define a route alike are replicas, and share its pool. If they define it
//! differently, each definition becomes a route, and the oldest container wins a conflict.

use std::collections::{BTreeMap, HashSet};

use evenkeel_config::contribution::{ContributedPool, ContributedRoute, Contribution, object_name};
use evenkeel_config::{Config, Docker, Listener, Target};
use serde_json::Value as Json;

use super::containers::{ContainerReader, label, name};
use super::definition::Definition;
use super::traefik;

/// The route keys that take the place of the container's own pool.
const ACTIONS: [&str; 4] = ["pool", "split", "respond", "redirect"];

struct Service<'c> {
    definition: Definition<'c>,
    /// The label `evenkeel.pool`.
    pool: Option<&'c str>,
    oldest: &'c str,
    targets: Vec<Target>,
}

/// Also returns why containers cannot be reached.
pub(super) fn translate(
    config: &Config,
    docker: &Docker,
    reader: &ContainerReader<'_>,
    containers: &[Json],
) -> (Contribution, Vec<String>) {
    let listeners = config.listeners.iter().filter(|one| one.is_selected_by(&docker.listeners));
    let listeners: Vec<&Listener> = listeners.map(AsRef::as_ref).collect();
    let mut containers: Vec<&Json> = containers.iter().collect();
    containers.sort_by_key(|container| (container["Created"].as_u64(), name(container)));
    let mut services: Vec<Service<'_>> = Vec::new();
    let mut problems = Vec::new();
    for container in containers {
        // `docker compose run` copies the labels of the service.
        if container["Labels"]["com.docker.compose.oneoff"] == "True" {
            continue;
        }
        let mut definitions = definitions(container, &listeners);
        let is_attached = |network: &&str| reader.is_attached(container, network);
        let mut network = label(container, "network");
        let mut default_port = None;
        if definitions.is_empty() && docker.traefik_labels {
            definitions = traefik::definitions(container, &listeners);
            // Traefik ignores an unknown network, such as one without the prefix of its project.
            let own = traefik::label(container, "traefik.docker.network");
            network = network.or(own.filter(is_attached));
            default_port = label(container, "port")
                .map(str::to_owned)
                .or_else(|| traefik::lowest_port(container));
        }
        let network = network.or(docker.network.as_deref().filter(is_attached));
        let pool = label(container, "pool");
        for definition in definitions {
            let serves = !definition.has_action
                && container["State"] == "running"
                && reader.is_healthy(container);
            let port = definition.port.or(default_port.as_deref());
            let target = serves.then(|| reader.target(container, port, network));
            let known =
                services.iter().position(|one| one.definition == definition && one.pool == pool);
            let index = known.unwrap_or_else(|| {
                services.push(Service {
                    definition,
                    pool,
                    oldest: name(container),
                    targets: Vec::new(),
                });
                services.len() - 1
            });
            match target {
                Some(Ok(target)) => services[index].targets.push(target),
                Some(Err(why)) => {
                    problems.push(format!("the container {:?} {why}", name(container)));
                }
                None => {}
            }
        }
    }
    services.sort_by_key(|service| !service.definition.is_closed);
    (contribution(config, &services), problems)
}

fn contribution(config: &Config, services: &[Service<'_>]) -> Contribution {
    let mut contribution = Contribution::new();
    let mut names = HashSet::new();
    for Service { definition, pool, oldest, targets } in services {
        let mut name = object_name(&definition.name);
        if !names.insert(name.clone()) {
            name = object_name(&format!("{}-{oldest}", definition.name));
        }
        let object = format!("{} of the container {oldest}", definition.name);
        let in_file = pool.filter(|pool| config.pools.iter().any(|one| one.name.as_str() == *pool));
        let pool = in_file.map_or_else(|| object_name(&format!("docker-{name}")), str::to_owned);
        if !definition.has_action && in_file.is_none() {
            let mut own = ContributedPool::new(&pool).object(&object);
            for (key, value) in &definition.pool_keys {
                own = own.set_word(key, value);
            }
            let mut addresses = HashSet::new();
            for target in targets.iter().filter(|target| addresses.insert(&target.address)) {
                own = own.target(target);
            }
            contribution.add_pool(own);
        }
        for (index, route) in definition.routes.iter().enumerate() {
            // A name from a label has no dot, so `app.1` cannot take the name of another router.
            let name =
                if index == 0 { name.clone() } else { object_name(&format!("{name}.{index}")) };
            let mut route = route.clone().set("name", name).object(&object);
            if !definition.has_action {
                route = route.pool(&pool);
            }
            for listener in &definition.listeners {
                contribution.add_route(route.clone().listener(listener.name.as_str()));
            }
            if definition.listeners.is_empty() {
                contribution.add_route(route);
            }
        }
    }
    contribution
}

/// The routes of the labels `evenkeel.route.NAME.KEY`.
fn definitions<'c>(container: &'c Json, listeners: &[&'c Listener]) -> Vec<Definition<'c>> {
    let mut keys_by_route: BTreeMap<&str, Vec<(&str, &str)>> = BTreeMap::new();
    for (key, value) in labels_below(container, "evenkeel.route.") {
        let (route, key) = key.split_once('.').unwrap_or((key, ""));
        keys_by_route.entry(route).or_default().push((key, value));
    }
    let definition = |(name, keys): (&str, Vec<(&'c str, &'c str)>)| {
        let mut route = ContributedRoute::new("", "");
        let mut definition = Definition {
            name: name.to_owned(),
            listeners: listeners.to_vec(),
            port: label(container, "port"),
            pool_keys: labels_below(container, "evenkeel.pool.").collect(),
            ..Definition::default()
        };
        let mut has_condition = false;
        for (key, value) in keys {
            let first = key.split('.').next().unwrap_or_default();
            definition.has_action |= ACTIONS.contains(&first);
            has_condition |= first == "when";
            match key {
                "port" => definition.port = Some(value),
                "listener" => {
                    definition.listeners.retain(|listener| listener.name.as_str() == value);
                }
                _ => route = route.set_word(key, value),
            }
        }
        if !has_condition {
            // A misspelt condition must not make it the route of all requests.
            route = route.invalid(
                "when.host",
                "a route from labels needs a condition; for all requests, write when.path=/**",
            );
        }
        definition.routes.push(route);
        definition
    };
    keys_by_route.into_iter().map(definition).collect()
}

fn labels_below<'c>(
    container: &'c Json,
    prefix: &'c str,
) -> impl Iterator<Item = (&'c str, &'c str)> {
    let labels = container["Labels"].as_object().into_iter().flatten();
    labels.filter_map(move |(key, value)| Some((key.strip_prefix(prefix)?, value.as_str()?)))
}
