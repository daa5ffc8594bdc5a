//! Translates the labels of containers into routes and pools.
//!
//! Containers whose labels define a route alike are replicas, and share its pool. If they define it
//! differently, each definition becomes a route, and the oldest container wins a conflict.

use std::collections::{BTreeMap, HashSet};

use evenkeel_config::contribution::{ContributedPool, ContributedRoute, Contribution, object_name};
use evenkeel_config::{Config, Docker, Listener, SleepContainer, Target, key};
use evenkeel_translation::Status;
use serde_json::Value as Json;

use crate::containers::{ContainerReader, STOPPED, label, name};
use crate::definition::{Definition, Findings, object};
use crate::{own_labels, sleep, traefik};

struct Service<'c> {
    definition: Definition<'c>,
    /// The label `evenkeel.pool`.
    pool: Option<&'c str>,
    oldest: &'c str,
    targets: Vec<Target>,
    /// All its containers have stopped, so it loses every conflict.
    is_stopped: bool,
    /// The label `evenkeel.sleep` of the first container that has it.
    idle_time: Option<&'c str>,
    /// The containers that sleep with its pool.
    sleepers: Vec<SleepContainer>,
}

/// `containers` are entries of Docker's `/containers/json`.
pub fn translate(
    config: &Config,
    docker: &Docker,
    reader: &ContainerReader<'_>,
    containers: &[Json],
) -> (Contribution, Findings) {
    let listeners = config.listeners.iter().filter(|one| one.is_selected_by(&docker.listeners));
    let listeners: Vec<&Listener> = listeners.map(AsRef::as_ref).collect();
    let mut findings = Findings::default();

    let settings = traefik::Settings::new(docker);
    let file_provider = settings.file_provider();
    let containers = file_provider.iter().chain(containers);
    let containers: Vec<_> =
        containers.map(|container| settings.with_defaults(container, &mut findings)).collect();

    let mut containers: Vec<&Json> = containers.iter().map(AsRef::as_ref).collect();
    containers.sort_by_key(|container| (container["Created"].as_u64(), name(container)));
    // `docker compose run` copies the labels of the service.
    containers.retain(|container| container["Labels"]["com.docker.compose.oneoff"] != "True");

    let traefik = docker
        .traefik_labels
        .then(|| traefik::Translator::new(docker, &settings, reader, &containers, &listeners));

    let mut services: Vec<Service<'_>> = Vec::new();
    for &container in &containers {
        let unknown = own_labels::unknown_label(container);
        if let Some(label) = unknown {
            findings.add(
                Status::Required,
                format!("the container {:?} has the unknown label {label:?}", name(container)),
            );
        }

        let mut definitions = own_labels::definitions(container, &listeners, unknown);
        let is_attached = |network: &&str| reader.is_attached(container, network);
        let mut network = label(container, "network");
        let mut default_port = None;
        if definitions.is_empty()
            && let Some(traefik) = &traefik
        {
            definitions = traefik.definitions(container, unknown, &mut findings);
            // Traefik ignores an unknown network, such as one without the prefix of its project.
            let own = traefik::label(container, "traefik.docker.network");
            network = network.or(own.filter(is_attached));
            default_port = label(container, "port")
                .map(str::to_owned)
                .or_else(|| traefik::lowest_port(container));
        }
        let network = network.or(docker.network.as_deref().filter(is_attached));
        if definitions.iter().any(Definition::needs_container)
            && let Some(why) = network_problem(reader, container, network)
        {
            findings.add(Status::Required, why);
        }

        let pool = label(container, "pool");
        for definition in definitions {
            let serves = definition.needs_container() && reader.is_ready(container);
            let port = definition.port.or(default_port.as_deref());
            let target = serves.then(|| reader.target(container, port, network));
            let known =
                services.iter().position(|one| one.definition == definition && one.pool == pool);
            if known.is_some()
                && let Some(replica) =
                    findings.routers.get_mut(&object(&definition.name, name(container)))
            {
                // The oldest container stands for its replicas.
                replica.is_unneeded = true;
                replica.differences.clear();
            }

            let index = known.unwrap_or_else(|| {
                services.push(Service::new(definition, container));
                services.len() - 1
            });
            services[index].add_container(container);

            match target {
                Some(Ok(target)) => services[index].targets.push(target),
                Some(Err(why)) => {
                    findings.add(
                        Status::Required,
                        format!("the container {:?} {why}", name(container)),
                    );
                }
                None => {}
            }
        }
    }
    services
        .iter_mut()
        .for_each(|service| service.add_sleepers(config, &containers, &mut findings));
    services.sort_by_key(|service| (service.is_stopped, !service.definition.is_closed));
    (contribution(config, &services), findings)
}

/// Only a warning, since a router may connect the networks.
fn network_problem(
    reader: &ContainerReader<'_>,
    container: &Json,
    chosen: Option<&str>,
) -> Option<String> {
    let network = reader.unshared_network_of(container, chosen)?;
    Some(format!(
        "the container {:?} may be unreachable; connect Evenkeel to its network {network:?}",
        name(container)
    ))
}

fn contribution(config: &Config, services: &[Service<'_>]) -> Contribution {
    let mut contribution = Contribution::new();
    let mut names = HashSet::new();
    let mut sticky_pools: Vec<(&Service<'_>, String)> = Vec::new();
    for service in services {
        let Service { definition, pool, oldest, .. } = service;
        let mut name = object_name(&definition.name);
        if !names.insert(name.clone()) {
            name = object_name(&format!("{}-{oldest}", definition.name));
        }

        let in_file = pool.filter(|pool| config.pools.iter().any(|one| one.name.as_str() == *pool));
        let shared = sticky_pools.iter().find(|(other, _)| service.shares_pool_with(other));
        let existing = in_file.or(shared.map(|(_, pool)| pool.as_str()));
        let pool = existing.map_or_else(|| object_name(&format!("docker-{name}")), str::to_owned);
        if !definition.has_action && existing.is_none() {
            contribution.add_pool(service.own_pool(&pool));
            if definition.sticky_service.is_some() {
                sticky_pools.push((service, pool.clone()));
            }
        }
        service.add_routes(&name, &pool, &mut contribution);
    }

    let further: BTreeMap<_, _> =
        services.iter().flat_map(|one| &one.definition.further_pools).collect();
    for pool in further.into_values() {
        contribution.add_pool(pool.clone());
    }
    contribution
}

impl<'c> Service<'c> {
    fn new(definition: Definition<'c>, oldest: &'c Json) -> Self {
        Self {
            targets: definition.targets.clone(),
            definition,
            pool: label(oldest, "pool"),
            oldest: name(oldest),
            is_stopped: true,
            idle_time: None,
            sleepers: Vec::new(),
        }
    }

    fn add_container(&mut self, container: &'c Json) {
        self.is_stopped &= container["State"] == STOPPED;
        if let Some(time) = sleep::idle_time(container) {
            self.idle_time.get_or_insert(time);
            self.sleepers.push(sleep::sleep_container(container));
        }
    }

    /// Adds the containers that a middleware of Sablier names, and reports what cannot sleep.
    fn add_sleepers(&mut self, config: &Config, containers: &[&Json], findings: &mut Findings) {
        let route = object(&self.definition.name, self.oldest);
        if let Some(selector) = &self.definition.sablier {
            let selected = containers.iter().filter(|container| selector.selects(container));
            self.sleepers.extend(selected.map(|container| sleep::sleep_container(container)));

            if self.sleepers.is_empty() {
                self.definition.pool_values.retain(|key, _| !key.starts_with("sleep."));
                let why = "its Sablier middleware names no container with `sablier.enable=true`";
                findings.add(Status::Required, format!("{route} does not sleep: {why}"));
            }
        }

        let is_in_file = config.pools.iter().any(|one| Some(one.name.as_str()) == self.pool);
        if is_in_file && !self.sleepers.is_empty() {
            let why = "its pool is in the file, so write `sleep` there";
            findings.add(Status::Required, format!("{route} does not sleep: {why}"));
        }
    }

    fn shares_pool_with(&self, other: &Self) -> bool {
        // `retry` belongs to one router, but matters less than the cookie.
        let [own, others] = [self, other].map(|one| {
            one.definition.pool_values.iter().filter(|(key, _)| *key != key!("retry.attempts"))
        });

        self.definition.sticky_service == other.definition.sticky_service
            && own.eq(others)
            && self.targets == other.targets
            && self.sleepers == other.sleepers
    }

    fn own_pool(&self, name: &str) -> ContributedPool {
        let mut pool =
            ContributedPool::new(name).object(&object(&self.definition.name, self.oldest));
        pool = pool.sleep_containers(self.sleepers.clone());
        if let Some(time) = self.idle_time {
            pool = pool.set_word(key!("sleep.after"), time);
        }
        for (key, value) in &self.definition.pool_keys {
            pool = pool.set_word(key, value);
        }
        for (key, value) in &self.definition.pool_values {
            pool = pool.set(key, value.clone());
        }

        let mut addresses = HashSet::new();
        for target in self.targets.iter().filter(|target| addresses.insert(&target.address)) {
            pool = pool.target(target);
        }
        pool
    }

    fn add_routes(&self, name: &str, pool: &str, contribution: &mut Contribution) {
        let definition = &self.definition;
        let object = object(&definition.name, self.oldest);
        let complete = |route: &ContributedRoute, index: usize, has_action: bool| {
            // A name from a label has no dot, so `app.1` cannot take the name of another router.
            let name =
                if index == 0 { name.to_owned() } else { object_name(&format!("{name}.{index}")) };
            let route = route.clone().set(key!("name"), name).object(&object);
            if has_action { route } else { route.pool(pool) }
        };

        for placed in &definition.placed {
            contribution.add_route(complete(&placed.route, placed.index, placed.has_action));
        }
        for (index, route) in definition.routes.iter().enumerate() {
            let route = complete(route, index, definition.has_action);
            for listener in &definition.listeners {
                contribution.add_route(route.clone().listener(listener.name.as_str()));
            }
            if definition.listeners.is_empty() {
                contribution.add_route(route);
            }
        }
    }
}
