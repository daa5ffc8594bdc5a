//! Translates the labels of containers into routes and pools.
//!
//! Containers whose labels define a route alike are replicas, and share its pool. If they define it
//! differently, each definition becomes a route, and the oldest container wins a conflict.

use std::collections::HashSet;

use evenkeel_config::contribution::{ContributedPool, Contribution, object_name};
use evenkeel_config::{Config, Docker, Listener, Target};
use serde_json::Value as Json;

use super::containers::{ContainerReader, label, name};
use super::definition::Definition;
use super::{own_labels, traefik};

struct Service<'c> {
    definition: Definition<'c>,
    /// The label `evenkeel.pool`.
    pool: Option<&'c str>,
    oldest: &'c str,
    targets: Vec<Target>,
}

/// Also returns why containers cannot be reached, and which labels are not understood.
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
    // `docker compose run` copies the labels of the service.
    containers.retain(|container| container["Labels"]["com.docker.compose.oneoff"] != "True");

    let is_ready =
        |container: &Json| container["State"] == "running" && reader.is_healthy(container);
    let ready = containers.iter().copied().filter(|container| is_ready(container));
    let traefik = docker.traefik_labels.then(|| traefik::Translator::new(ready, &listeners));

    let mut services: Vec<Service<'_>> = Vec::new();
    let mut problems = Vec::new();
    for container in containers {
        let unknown = own_labels::unknown_label(container);
        if let Some(label) = unknown {
            problems.push(format!(
                "the container {:?} has the unknown label {label:?}",
                name(container)
            ));
        }

        let mut definitions = own_labels::definitions(container, &listeners, unknown);
        let is_attached = |network: &&str| reader.is_attached(container, network);
        let mut network = label(container, "network");
        let mut default_port = None;
        if definitions.is_empty()
            && let Some(traefik) = &traefik
        {
            definitions = traefik.definitions(container, unknown, &mut problems);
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
            let serves = !definition.has_action && is_ready(container);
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
