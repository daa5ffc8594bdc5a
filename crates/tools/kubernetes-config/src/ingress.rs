//! Translates Ingresses.

mod annotations;
mod auth;
mod auth_url;
mod canary;
mod cookies;
mod paths;
mod policies;
mod pools;
mod served;
mod values;
mod variables;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use evenkeel_config::ObjectName;
use evenkeel_config::contribution::{ContributedPool, ContributedRoute, object_name};

use crate::certificates::Offer;
use crate::hosts::{Hosts, Tenant, covers_one_label, taken_message};
use crate::objects::{Object, Objects};
use crate::output::{Host, Output, Text, When, blank_route};
use crate::pools::with_cookie_secret;
use crate::spec::ingress::{Backend, Ingress, Path, Rule};
use annotations::Annotations;
use auth_url::AuthUrl;
use cookies::Cookies;
use paths::{Syntax, Syntaxes};
pub(crate) use served::Ingresses;

/// It must stay reachable without TLS.
const ACME_PATH: &str = "/.well-known/acme-challenge";

pub(crate) fn translate<'o>(
    ingresses: &Ingresses<'o>,
    hosts: &Hosts<'o>,
    objects: &'o Objects,
    output: &mut Output<'o>,
) {
    let mut translator = Translator {
        objects,
        ingresses,
        hosts,
        output,
        tls_hosts: HashSet::new(),
        syntaxes: Syntaxes::new(),
        paths: BTreeMap::new(),
        cookies: Cookies::default(),
        canaries: canary::Canaries::new(&ingresses.canaries),
    };

    let mains = &ingresses.mains;
    translator.read_hosts(mains);
    translator.cookies = Cookies::plan(mains, &translator.syntaxes);
    translator.add_certificates(mains);
    for ingress in mains {
        translator.add_rules(ingress);
    }
    translator.add_default_backends(mains);
    translator.canaries.report_unused(translator.output);
}

struct Translator<'t, 'o> {
    objects: &'o Objects,
    ingresses: &'t Ingresses<'o>,
    hosts: &'t Hosts<'o>,
    output: &'t mut Output<'o>,
    tls_hosts: HashSet<&'o str>,
    syntaxes: Syntaxes<'o>,
    /// By host, the oldest first.
    paths: BTreeMap<&'o str, Vec<(&'t Annotations<'o>, &'o Path)>>,
    cookies: Cookies<'t, 'o>,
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

impl<'t, 'o> Translator<'t, 'o> {
    fn read_hosts(&mut self, all: &'t [Annotations<'o>]) {
        let mut guarded = HashSet::new();
        for one in all {
            for rule in &one.ingress.spec.rules {
                if !self.may_use(one.ingress, &rule.host) {
                    self.output.notice(&one.ingress.id, "HostTaken", taken_message(&rule.host));
                    continue;
                }

                let paths = rule.http.paths.iter().map(|path| (one, path));
                self.paths.entry(&rule.host).or_default().extend(paths);

                let syntax = self.syntaxes.entry(&rule.host).or_default();
                *syntax = paths::syntax(one, rule).max(*syntax);
                guarded.extend(auth::is_guarded(one).then_some(rule.host.as_str()));
            }
        }

        // Without a guard, it is safe to ignore the annotation.
        self.syntaxes.retain(|host, syntax| *syntax != Syntax::Unknown || guarded.contains(host));
    }

    fn may_use(&self, ingress: &Object<Ingress>, host: &str) -> bool {
        self.hosts.permits(Tenant::of(ingress), host)
    }

    fn rules(&self, ingress: &'o Object<Ingress>) -> Vec<&'o Rule> {
        ingress.spec.rules.iter().filter(|rule| self.may_use(ingress, &rule.host)).collect()
    }

    fn add_certificates(&mut self, all: &[Annotations<'o>]) {
        let mut certificates = Vec::new();
        for ingress in all.iter().map(|one| one.ingress) {
            for tls in &ingress.spec.tls {
                let is_covered = |host: &&String| {
                    tls.hosts.is_empty()
                        || tls.hosts.iter().any(|listed| covers_one_label(listed, host))
                };
                let of_rules = ingress.spec.rules.iter().map(|rule| &rule.host).filter(is_covered);
                let named = tls.hosts.iter().chain(of_rules).map(String::as_str);
                let hosts: Vec<&str> = named.filter(|host| !["", "*"].contains(host)).collect();
                for host in &hosts {
                    if self.may_use(ingress, host) {
                        self.tls_hosts.insert(host);
                    } else if !host.starts_with('*') {
                        self.output.notice(&ingress.id, "HostTaken", taken_message(host));
                    }
                }

                let tenant = Some(Tenant::of(ingress));
                let name = ObjectName::new(ingress.namespace(), &tls.secret_name);
                match self.objects.secrets.get(&name) {
                    Some(secret) => {
                        let offer = |host| Offer { host, secret, group: &secret.id, tenant };
                        certificates.extend(hosts.into_iter().map(offer));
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

        let default = self.ingresses.default_certificate;
        if let Some(secret) = default.and_then(|name| self.objects.secrets.get(name)) {
            certificates.push(Offer { host: "*", secret, group: &secret.id, tenant: None });
        }
        for listener in self.ingresses.listeners.iter().filter(|listener| listener.tls.is_some()) {
            for offer in &certificates {
                self.output.offer_certificate(listener.name.as_str(), *offer);
            }
        }
    }

    fn add_rules(&mut self, annotations: &Annotations<'o>) {
        let mut index = 0;
        for rule in self.rules(annotations.ingress) {
            let host = Host::of(&rule.host, self.hosts);
            let syntax = self.syntaxes.get(rule.host.as_str()).copied().unwrap_or_default();
            let base = self.base_route(annotations, &rule.host);
            if let Some(root) =
                annotations.get("app-root").filter(|root| root.starts_with('/') && *root != "/")
            {
                let (path, rank) = paths::root(syntax);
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
                let (condition, rank, route) =
                    paths::translate(annotations, path, syntax, base.clone());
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
                                [&pool, &self.pool_like(annotations, backend, &path.backend)],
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
    fn add_default_backends(&mut self, all: &[Annotations<'o>]) {
        let with_default = all.iter().filter(|one| one.ingress.spec.default_backend.is_some());
        let globals: Vec<_> =
            with_default.clone().filter(|one| one.ingress.spec.rules.is_empty()).collect();
        let mut defaults: BTreeMap<&str, Option<&Annotations<'o>>> = BTreeMap::from([("", None)]);
        for one in with_default.chain(all) {
            for rule in self.rules(one.ingress) {
                defaults.entry(&rule.host).or_default().get_or_insert(one);
            }
        }
        for (host, owner) in defaults {
            let when = When { host: Host::of(host, self.hosts), ..When::default() };
            let global = globals.iter().copied().find(|one| {
                self.may_use(one.ingress, host) || self.ingresses.is_of_installation(one.ingress)
            });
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
                for listener in &self.ingresses.listeners {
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
        let route = policies::route(annotations, blank_route(), self.output);
        let route = auth::ranges(annotations, route);
        let route = auth::basic(annotations, route, self.objects, self.output);
        let route = self.forward_auth(annotations, host, route);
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

    fn forward_auth(
        &mut self,
        annotations: &Annotations<'o>,
        host: &str,
        route: ContributedRoute,
    ) -> ContributedRoute {
        let url = match annotations.get("auth-url").map(|url| AuthUrl::parse(url, host)) {
            None => return route,
            Some(Err(error)) => return route.invalid("auth-url", &error.to_string()),
            Some(Ok(url)) => url,
        };

        let own = self.own_auth_pool(annotations, &url);
        let pool = own.unwrap_or_else(|| url.pool(annotations, self.output));
        url.apply(annotations, &pool, route)
    }

    /// The pool behind a URL that an Ingress only forwards. Asking it directly needs no DNS record,
    /// trusted certificate or hairpin NAT.
    fn own_auth_pool(&mut self, annotations: &Annotations<'o>, url: &AuthUrl) -> Option<String> {
        let request = url.ingress_path()?;
        let syntax = self.syntaxes.get(url.host.as_str()).copied().unwrap_or_default();
        let all = self.paths.get(url.host.as_str())?.iter();
        let candidates =
            all.filter(|(_, path)| paths::matches(path, syntax, request) != Some(false));
        let &(owner, path) = candidates
            .min_by_key(|(_, path)| Reverse((path.path.len(), path.path_type == "Exact")))?;
        paths::matches(path, syntax, request)?;

        // Any namespace can claim an outside host, and must not decide for others that way.
        let is_trusted = owner.ingress.namespace() == annotations.ingress.namespace();
        let only_forwards = !auth::is_guarded(owner)
            && !owner.has_any(
                "app-root permanent-redirect rewrite-target temporal-redirect upstream-vhost",
            );
        (is_trusted && only_forwards).then(|| self.pool(owner, &path.backend))
    }

    /// The pool is empty if there is no such backend, so that requests get 503.
    fn pool(&mut self, annotations: &Annotations<'o>, backend: &'o Backend) -> String {
        self.pool_like(annotations, backend, backend)
    }

    /// A canary has the cookie of its `main` backend.
    fn pool_like(
        &mut self,
        annotations: &Annotations<'o>,
        backend: &Backend,
        main: &'o Backend,
    ) -> String {
        let cookie = self.cookies.get(annotations, main);
        let configure = |pool| {
            let pool = pools::configure(annotations, pool);
            match cookie {
                Some(cookie) => cookie.apply(pool),
                None => pool,
            }
        };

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
                let owner = cookie.map_or(annotations, |cookie| cookie.owner);
                let variant = if annotations.has_any(pools::POOL_ANNOTATIONS) {
                    format!("ingress-{}", owner.ingress.id.name.name)
                } else {
                    String::new()
                };
                self.output.service_pool(backend, &variant, |pool| match cookie {
                    Some(_) => with_cookie_secret(configure(pool), backend),
                    None => configure(pool),
                })
            }
            Err(why) => {
                self.output.notice(id, "BackendNotFound", format!("{why}; its requests get 503"));
                let name = object_name(&format!("{}_{}_missing", id.name.namespace, id.name.name));
                // With its settings, so that `check-ingress` checks them without the Service.
                let pool = configure(ContributedPool::new(&name).object(&id.to_string()));
                self.output.add_pool(&name, pool);
                name
            }
        }
    }

    fn add(&mut self, annotations: &Annotations<'o>, entry: &Entry<'_>) {
        let id = &annotations.ingress.id;
        let has_tls = self.tls_hosts.contains(entry.host)
            && self.ingresses.listeners.iter().any(|one| one.tls.is_some());
        let is_forced = annotations.is_true("force-ssl-redirect");
        let is_default = has_tls && annotations.is_nginx && !annotations.is_false("ssl-redirect");
        for listener in &self.ingresses.listeners {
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
