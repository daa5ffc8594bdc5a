//! Translates Ingresses.

mod annotations;
mod auth;
mod canary;
mod paths;
mod policies;

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};

use evenkeel_config::contribution::{ContributedPool, ContributedRoute, object_name};
use evenkeel_config::{Config, IngressAnnotations, Listener, ObjectName};

use crate::objects::{Object, Objects, oldest_first};
use crate::output::{Host, Output, Text, When, blank_route};
use crate::spec::ingress::{Backend, Ingress, Rule};
use annotations::Annotations;

const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";
const DEFAULT_CLASS_ANNOTATION: &str = "ingressclass.kubernetes.io/is-default-class";
/// It must stay reachable without TLS.
const ACME_PATH: &str = "/.well-known/acme-challenge";

/// Returns the names of those that are served.
pub(crate) fn translate<'o>(
    config: &Config,
    settings: &evenkeel_config::Ingress,
    objects: &'o Objects,
    output: &mut Output<'o>,
) -> BTreeSet<ObjectName> {
    let class = objects.ingress_classes.get(&ObjectName::new("", &settings.class));
    let is_default = class.is_some_and(|class| {
        class.annotations.get(DEFAULT_CLASS_ANNOTATION).is_some_and(|value| value == "true")
    });
    let is_served = |ingress: &&Object<Ingress>| {
        let class =
            ingress.spec.ingress_class_name.as_ref().or(ingress.annotations.get(CLASS_ANNOTATION));
        class.map_or(is_default, |class| *class == settings.class)
    };
    let is_nginx = settings.annotations == IngressAnnotations::Nginx;
    let served = oldest_first(objects.ingresses.values().filter(is_served));
    let all: Vec<_> =
        served.iter().map(|ingress| Annotations::read(ingress, is_nginx, output)).collect();
    let (canaries, mains): (Vec<_>, Vec<_>) = all.iter().partition(|one| one.is_true("canary"));
    let listeners = config.listeners.iter().filter(|one| one.is_selected_by(&settings.listeners));
    let mut translator = Translator {
        objects,
        settings,
        output,
        listeners: listeners.map(AsRef::as_ref).collect(),
        owners: HashMap::new(),
        tls_hosts: HashSet::new(),
        regex_hosts: HashSet::new(),
        canaries: canary::Canaries::new(&canaries),
    };
    translator.claim_hosts(&mains);
    translator.add_certificates(&mains);
    for ingress in &mains {
        translator.add_rules(ingress);
    }
    translator.add_default_backends(&mains);
    translator.canaries.report_unused(translator.output);
    served.iter().map(|ingress| ingress.id.name.clone()).collect()
}

struct Translator<'t, 'o> {
    objects: &'o Objects,
    settings: &'t evenkeel_config::Ingress,
    output: &'t mut Output<'o>,
    listeners: Vec<&'t Listener>,
    /// The oldest Ingress of each host.
    owners: HashMap<&'o str, &'o Object<Ingress>>,
    tls_hosts: HashSet<&'o str>,
    /// Hosts whose paths are all regular expressions.
    regex_hosts: HashSet<&'o str>,
    canaries: canary::Canaries<'t, 'o>,
}

/// The routes for one path of an Ingress.
struct Entry<'e> {
    host: &'e str,
    part: String,
    /// Conditions with their routes; the first has only the host and the path.
    routes: Vec<(When, ContributedRoute)>,
    rank: u16,
    is_for_acme: bool,
}

impl<'o> Translator<'_, 'o> {
    fn claim_hosts(&mut self, all: &[&Annotations<'o>]) {
        for ingress in all.iter().map(|one| one.ingress) {
            for rule in &ingress.spec.rules {
                self.owners.entry(&rule.host).or_insert(ingress);
            }
        }
        for one in all {
            for host in one.ingress.spec.tls.iter().flat_map(|tls| &tls.hosts) {
                self.owners.entry(host).or_insert(one.ingress);
            }
            for rule in &one.ingress.spec.rules {
                if !self.may_use(one.ingress, &rule.host) {
                    let message = format!(
                        "the host {} belongs to another namespace, and is not in kubernetes.ingress.shared_hosts",
                        rule.host
                    );
                    self.output.notice(&one.ingress.id, "HostTaken", message);
                } else if rule.http.paths.iter().any(|path| paths::needs_regex(one, path)) {
                    self.regex_hosts.insert(&rule.host);
                }
            }
        }
    }

    fn may_use(&self, ingress: &Object<Ingress>, host: &str) -> bool {
        host.is_empty()
            || self.owners.get(host).is_none_or(|owner| owner.namespace() == ingress.namespace())
            || self.settings.shared_hosts.iter().any(|shared| shared == "*" || covers(shared, host))
    }

    fn rules(&self, ingress: &'o Object<Ingress>) -> Vec<&'o Rule> {
        ingress.spec.rules.iter().filter(|rule| self.may_use(ingress, &rule.host)).collect()
    }

    fn add_certificates(&mut self, all: &[&Annotations<'o>]) {
        let mut certificates = Vec::new();
        for ingress in all.iter().map(|one| one.ingress) {
            for tls in &ingress.spec.tls {
                let is_covered = |host: &&String| {
                    tls.hosts.is_empty() || tls.hosts.iter().any(|listed| covers(listed, host))
                };
                let of_rules = ingress.spec.rules.iter().map(|rule| &rule.host).filter(is_covered);
                let is_usable =
                    |host: &&str| !["", "*"].contains(host) && self.may_use(ingress, host);
                let hosts: Vec<&str> = tls
                    .hosts
                    .iter()
                    .chain(of_rules)
                    .map(String::as_str)
                    .filter(is_usable)
                    .collect();
                self.tls_hosts.extend(&hosts);
                let name = ObjectName::new(ingress.namespace(), &tls.secret_name);
                match self.objects.secrets.get(&name) {
                    Some(secret) => {
                        certificates.extend(hosts.into_iter().map(|host| (host, secret)));
                    }
                    None if tls.secret_name.is_empty() => {}
                    None => self.output.notice(
                        &ingress.id,
                        "SecretNotFound",
                        format!("there is no Secret {name}; its hosts get the default certificate"),
                    ),
                }
            }
        }
        let default = self
            .settings
            .default_certificate
            .as_ref()
            .and_then(|name| self.objects.secrets.get(name));
        certificates.extend(default.map(|secret| ("*", secret)));
        for listener in self.listeners.iter().filter(|listener| listener.tls.is_some()) {
            for (host, secret) in &certificates {
                self.output.add_certificate(listener.name.as_str(), host, secret, &secret.id);
            }
        }
    }

    fn add_rules(&mut self, annotations: &Annotations<'o>) {
        let mut index = 0;
        for rule in self.rules(annotations.ingress) {
            let host = paths::host(&rule.host);
            let base = self.base_route(annotations, &rule.host);
            if let Some(root) =
                annotations.get("app-root").filter(|root| root.starts_with('/') && *root != "/")
            {
                let (path, rank) = paths::root(self.regex_hosts.contains(rule.host.as_str()));
                let when = When { host: host.clone(), path, ..When::default() };
                let routes = vec![(when, blank_route().redirect(302, root))];
                self.add(
                    annotations,
                    &Entry {
                        host: &rule.host,
                        part: "app-root".to_owned(),
                        routes,
                        rank,
                        is_for_acme: false,
                    },
                );
            }
            for path in &rule.http.paths {
                let is_regex = self.regex_hosts.contains(rule.host.as_str());
                let (condition, rank, route) =
                    paths::translate(annotations, path, is_regex, base.clone());
                let when = When { host: host.clone(), path: condition, ..When::default() };
                let routes = match policies::redirect(annotations) {
                    Some((status, Some(to))) => {
                        vec![(when, route.set("redirect.status", status).set("redirect.to", to))]
                    }
                    Some((_, None)) => vec![(
                        when,
                        route.invalid("redirect", "it has a variable that is not translated"),
                    )],
                    None => {
                        let pool = self.pool(annotations, &path.backend);
                        match self.canaries.take(annotations.ingress, &rule.host, path) {
                            Some((canary, backend)) => canary::routes(
                                canary,
                                [&pool, &self.pool(annotations, backend)],
                                &when,
                                &route,
                                rank,
                            ),
                            None => vec![(when, route.pool(&pool))],
                        }
                    }
                };
                let is_for_acme = path.path.starts_with(ACME_PATH);
                self.add(
                    annotations,
                    &Entry { host: &rule.host, part: index.to_string(), routes, rank, is_for_acme },
                );
                index += 1;
            }
        }
    }

    /// Every host gets a route for its other paths, so that they do not reach a less specific host.
    fn add_default_backends(&mut self, all: &[&Annotations<'o>]) {
        let with_default = all.iter().filter(|one| one.ingress.spec.default_backend.is_some());
        let global = with_default.clone().find(|one| one.ingress.spec.rules.is_empty());
        let mut defaults: BTreeMap<&str, Option<&&Annotations<'o>>> = BTreeMap::from([("", None)]);
        for one in with_default.chain(all) {
            for rule in self.rules(one.ingress) {
                defaults.entry(&rule.host).or_default().get_or_insert(one);
            }
        }
        for (host, owner) in defaults {
            let when = When { host: paths::host(host), ..When::default() };
            let with_backend = owner
                .into_iter()
                .chain(global)
                .find_map(|one| Some((one, one.ingress.spec.default_backend.as_ref()?)));
            if let Some((annotations, backend)) = with_backend {
                let route =
                    self.base_route(annotations, host).pool(&self.pool(annotations, backend));
                self.add(
                    annotations,
                    &Entry {
                        host,
                        part: "default".to_owned(),
                        routes: vec![(when, route)],
                        rank: 0,
                        is_for_acme: false,
                    },
                );
            } else if let Some(owner) = owner.filter(|_| when.host != Host::Any) {
                for listener in &self.listeners {
                    self.output.close_host(
                        listener.name.as_str(),
                        when.host.clone(),
                        &owner.ingress.id,
                    );
                }
            }
        }
    }

    /// What all routes of an Ingress have for one host.
    fn base_route(&mut self, annotations: &Annotations<'o>, host: &str) -> ContributedRoute {
        let route = policies::route(annotations, blank_route());
        let route = auth::route(annotations, host, route, self.objects, self.output);
        match &annotations.untranslated_guard {
            Some(name) => route.invalid(
                "annotations",
                &format!(
                    "{name} is not translated and may restrict access, so requests are rejected"
                ),
            ),
            None => route,
        }
    }

    /// The pool is empty if there is no such backend, so that requests get 503.
    fn pool(&mut self, annotations: &Annotations<'o>, backend: &Backend) -> String {
        let id = &annotations.ingress.id;
        let found = backend
            .service
            .as_ref()
            .ok_or_else(|| "a backend must be a Service".to_owned())
            .and_then(|service| {
                let port = service
                    .port
                    .number
                    .map_or_else(|| service.port.name.clone(), |number| number.to_string());
                self.output.services.find(
                    &ObjectName::new(&id.name.namespace, &service.name),
                    &port,
                    &["TCP"],
                )
            });
        match found {
            Ok(backend) => {
                let variant = if policies::changes_pool(annotations) {
                    format!("ingress-{}", id.name.name)
                } else {
                    String::new()
                };
                self.output.service_pool(backend, &variant, |pool| {
                    policies::pool(annotations, backend, pool)
                })
            }
            Err(why) => {
                self.output.notice(id, "BackendNotFound", format!("{why}; its requests get 503"));
                let name = object_name(&format!("{}_{}_missing", id.name.namespace, id.name.name));
                self.output.add_pool(&name, ContributedPool::new(&name).object(&id.to_string()));
                name
            }
        }
    }

    fn add(&mut self, annotations: &Annotations<'o>, entry: &Entry<'_>) {
        let id = &annotations.ingress.id;
        let has_tls = self.tls_hosts.contains(entry.host)
            && self.listeners.iter().any(|one| one.tls.is_some());
        let is_forced = annotations.is_true("force-ssl-redirect");
        let is_default = has_tls && annotations.is_nginx && !annotations.is_false("ssl-redirect");
        for listener in &self.listeners {
            let mut routes = entry.routes.clone();
            routes[0].1 = routes[0].1.clone().set("rank", entry.rank);
            if listener.tls.is_none() && (is_forced || is_default) && !entry.is_for_acme {
                let redirect = blank_route()
                    .set("redirect.to", "https://{host}{path}{query}")
                    .set("redirect.status", 308);
                let first = (routes[0].0.clone(), redirect.set("rank", entry.rank));
                if listener.trusts_forwarded() {
                    // A proxy in front may have terminated TLS.
                    routes[0].1 = routes[0].1.clone().set("rank", entry.rank + 1);
                    for (when, _) in &mut routes {
                        when.headers.insert(
                            "x-forwarded-proto".to_owned(),
                            Text::Exact("https".to_owned()),
                        );
                    }
                    routes.insert(0, first);
                } else {
                    routes = vec![first];
                }
            }
            for (when, route) in routes {
                if let Err(owner) = self.output.add_routes(
                    listener.name.as_str(),
                    (id, &entry.part),
                    &when,
                    [route],
                ) {
                    if owner != id && entry.rank > 0 {
                        let message = format!(
                            "a path of the host {:?} is already served by {owner}",
                            entry.host
                        );
                        self.output.notice(id, "PathTaken", message);
                    }
                    break;
                }
            }
        }
    }
}

/// A wildcard stands for one label.
fn covers(listed: &str, host: &str) -> bool {
    listed == host
        || listed
            .strip_prefix("*.")
            .is_some_and(|parent| host.split_once('.').is_some_and(|(_, own)| own == parent))
}
