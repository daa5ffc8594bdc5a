//! Builds the routes of Ingresses.

use std::collections::BTreeMap;

use evenkeel_config::Listener;
use evenkeel_config::contribution::ContributedRoute;

use super::annotations::Annotations;
use super::paths::Syntax;
use super::{Translator, auth, canary, defaults, paths, policies};
use crate::output::{self, Host, Text, When, blank_route};
use crate::spec::ingress::Path;

/// A CA must reach it without TLS or credentials.
const ACME_PATH: &str = "/.well-known/acme-challenge";

/// What routes are built for.
#[derive(Clone, Copy)]
struct Scope<'s, 'o> {
    annotations: &'s Annotations<'o>,
    listener: &'o Listener,
    host: &'o str,
    is_for_acme: bool,
}

/// The routes for one path of an Ingress.
struct Entry<'e> {
    part: &'e str,
    /// Conditions with their routes; the first has the fewest.
    routes: Vec<(When, ContributedRoute)>,
    rank: u16,
}

impl<'o> Translator<'_, 'o> {
    pub(super) fn add_rules(&mut self, annotations: &Annotations<'o>, listener: &'o Listener) {
        let mut index = 0;
        for rule in self.rules(annotations.ingress) {
            let scope = Scope { annotations, listener, host: &rule.host, is_for_acme: false };
            self.add_app_root(scope);

            for path in &rule.http.paths {
                let scope = Scope { is_for_acme: path.path.starts_with(ACME_PATH), ..scope };
                self.add_path(scope, path, &index.to_string());
                self.add_slash_redirect(scope, path);
                index += 1;
            }
        }
    }

    /// Every host gets a route for its other paths, so that they do not reach a less specific host.
    pub(super) fn add_default_backends(&mut self, all: &[Annotations<'o>], listener: &'o Listener) {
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
                let scope = Scope { annotations, listener, host, is_for_acme: false };
                let route = self.base_route(scope).pool(&self.pool(annotations, backend));
                self.add(scope, Entry { part: "default", routes: vec![(when, route)], rank: 0 });
            } else if let Some(owner) = owner.filter(|_| when.host != Host::Any) {
                self.output.close_host(listener.name.as_str(), when.host, &owner.ingress.id);
            }
        }
    }

    fn add_app_root(&mut self, scope: Scope<'_, 'o>) {
        let Some(root) = scope.annotations.get("app-root").filter(|root| *root != "/") else {
            return;
        };

        let (path, rank) = paths::root(self.syntax(scope.host));
        let routes = vec![(self.when(scope, path), blank_route().redirect(302, root))];
        self.add(scope, Entry { part: "app-root", routes, rank });
    }

    fn add_path(&mut self, scope: Scope<'_, 'o>, path: &'o Path, part: &str) {
        let Scope { annotations, host, .. } = scope;
        let base = self.base_route(scope);
        let (condition, rank, route) = paths::translate(annotations, path, self.syntax(host), base);
        let when = self.when(scope, condition);

        let routes = match policies::redirect(annotations) {
            Some((status, Some(to))) => {
                vec![(when, route.set("redirect.status", status).set("redirect.to", to))]
            }
            Some((_, None)) => {
                vec![(when, route.invalid("redirect", "it has a variable that is not translated"))]
            }
            None => {
                let pool = self.pool(annotations, &path.backend);
                match self.canaries.take(annotations.ingress, host, path) {
                    Some((canary, backend)) => {
                        let other = self.pool_like(annotations, backend, &path.backend);
                        canary::routes(canary, [&pool, &other], &when, &route, rank)
                    }
                    None => vec![(when, route.pool(&pool))],
                }
            }
        };
        self.add(scope, Entry { part, routes, rank });
    }

    /// As in nginx, `/docs` leads to the path `/docs/`, unless it is a path itself.
    fn add_slash_redirect(&mut self, scope: Scope<'_, 'o>, path: &Path) {
        let Some(bare) = path.path.strip_suffix('/').filter(|bare| !bare.is_empty()) else {
            return;
        };
        let mut others = self.paths.get(scope.host).into_iter().flatten();
        if !scope.annotations.is_nginx
            || self.syntax(scope.host) != Syntax::Literal
            || others.any(|(_, other)| other.path == bare)
        {
            return;
        }

        let when = self.when(scope, output::Path::Exact(bare.to_owned()));
        let route = blank_route().set("redirect.to", "{path}/{query}").set("redirect.status", 301);
        self.add(scope, Entry { part: "slash", routes: vec![(when, route)], rank: 0 });
    }

    fn when(&self, scope: Scope<'_, 'o>, path: output::Path) -> When {
        When { host: Host::of(scope.host, self.hosts), path, ..When::default() }
    }

    /// The policies of an Ingress.
    fn base_route(&mut self, scope: Scope<'_, 'o>) -> ContributedRoute {
        let annotations = scope.annotations;
        let mut route = defaults::route(annotations, scope.listener, blank_route());
        route = policies::route(annotations, route, self.output);
        route = auth::ranges(annotations, route);
        if !scope.is_for_acme {
            route = auth::basic(annotations, route, self.objects, self.output);
            route = self.forward_auth(annotations, scope.host, route);
        }

        let Some(name) = annotations.untranslated_guard else { return route };
        let message =
            format!("{name} is not translated and may restrict access, so requests are rejected");
        route.invalid("annotations", &message)
    }

    fn redirects_to_https(&self, scope: Scope<'_, 'o>) -> bool {
        let annotations = scope.annotations;
        let has_tls = self.tls_hosts.contains(scope.host)
            && self.ingresses.listeners.iter().any(|one| one.tls.is_some());
        let is_forced = annotations.is_true("force-ssl-redirect");
        let is_default = has_tls && annotations.is_nginx && !annotations.is_false("ssl-redirect");
        scope.listener.tls.is_none() && (is_forced || is_default) && !scope.is_for_acme
    }

    fn add(&mut self, scope: Scope<'_, 'o>, entry: Entry<'_>) {
        let Entry { part, mut routes, rank } = entry;
        routes[0].1 = routes[0].1.clone().set("rank", rank);

        if self.redirects_to_https(scope) {
            let redirect = blank_route()
                .set("redirect.to", "https://{host}{path}{query}")
                .set("redirect.status", 308);
            let first = (routes[0].0.clone(), redirect.set("rank", rank));
            if scope.listener.trusts_forwarded() {
                // A proxy in front may have terminated TLS.
                routes[0].1 = routes[0].1.clone().set("rank", rank + 1);
                for (when, _) in &mut routes {
                    when.headers
                        .insert("x-forwarded-proto".to_owned(), Text::Exact("https".to_owned()));
                }
                routes.insert(0, first);
            } else {
                routes = vec![first];
            }
        }

        let id = &scope.annotations.ingress.id;
        let listener = scope.listener.name.as_str();
        for (when, route) in routes {
            let Err(owner) = self.output.add_routes(listener, (id, part), &when, [route]) else {
                continue;
            };
            if owner != id && rank > 0 {
                let message =
                    format!("a path of the host {:?} is already served by {owner}", scope.host);
                self.output.notice(id, "PathTaken", message);
            }
            return;
        }
    }
}
