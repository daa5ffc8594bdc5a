//! Builds the routes of a router that serves.

use evenkeel_config::contribution::{ContributedRoute, GuardPrecedence, escape_template};
use evenkeel_config::{Listener, key};

use super::catalog::Middleware;
use super::file_service::FileService;
use super::middlewares::{self, Context, Effects, Environment};
use super::objects::Keys;
use super::terms::{Term, Test};
use super::unsupported::Unsupported;
use super::{conditions, service};
use crate::definition::{Definition, PlacedRoute, RouterFindings};

/// What `noop@internal` responds with.
const NOOP_STATUS: u16 = 418;
/// For one router on one listener.
const MAX_ROUTES: usize = 256;

pub(super) struct Router<'r, 'c> {
    pub(super) name: &'r str,
    pub(super) rule: &'r str,
    /// Its listeners, each with the middlewares of the entry point and of the router.
    pub(super) chains: &'r [(&'c Listener, Vec<Middleware<'c>>)],
    /// Those of the router alone.
    pub(super) own_chain: &'r [Middleware<'c>],
    pub(super) service: Service<'r, 'c>,
    pub(super) precedence: &'r GuardPrecedence,
}

pub(super) enum Service<'s, 'c> {
    /// The container, without any settings.
    Default,
    Named(&'c str, &'s Keys<'c>),
    File(FileService<'c>),
    Noop,
}

impl<'c> Router<'_, 'c> {
    pub(super) fn definition(
        &self,
        environment: &Environment<'_>,
        found: &mut RouterFindings,
    ) -> Result<Definition<'c>, Unsupported> {
        let mut definition = Definition {
            name: self.name.to_owned(),
            listeners: self.chains.iter().map(|(listener, _)| *listener).collect(),
            ..Definition::default()
        };
        let all = self.chains.iter().flat_map(|(_, chain)| chain).chain(self.own_chain);
        let of_labels = all.filter_map(|one| one.author.and(one.name.strip_suffix("@docker")));
        found.uses.extend(of_labels.map(|name| format!("middlewares.{name}")));

        let mut effects = Effects::default();
        match &self.service {
            Service::Named(name, keys) => {
                service::translate(keys, true, environment.docker, &mut effects);
                definition.port = keys.get("loadbalancer.server.port").copied();
                definition.sticky_service = service::is_sticky(keys).then_some(name);
                found.uses.push(format!("services.{name}"));
            }
            Service::File(FileService { name, keys, targets, .. }) => {
                service::translate(keys, false, environment.docker, &mut effects);
                definition.sticky_service = service::is_sticky(keys).then_some(name);
                definition.targets.clone_from(targets);
            }
            Service::Default | Service::Noop => {}
        }

        let mut alternatives = Vec::new();
        for alternative in conditions::exact(self.rule) {
            match alternative {
                Ok(terms) => alternatives.push(terms),
                Err(why) if self.may_restrict_access() => return Err(why),
                Err(why) => definition
                    .routes
                    .push(ContributedRoute::new("", "").invalid("when.rule", &why.to_string())),
            }
        }

        for (listener, chain) in self.chains {
            let mut cx = Context { environment, listener, effects: &mut effects };
            definition.placed.extend(self.routes(chain, &alternatives, &mut cx)?);
        }

        found.pool_keys.extend(effects.pool_keys.keys().cloned());
        found.differences.extend(effects.differences);
        definition.has_action = definition.placed.iter().all(|route| route.has_action);
        definition.pool_values = effects.pool_keys;
        definition.further_pools = effects.pools;
        definition.sablier = effects.sablier;
        Ok(definition)
    }

    fn may_restrict_access(&self) -> bool {
        !self.own_chain.is_empty()
            || self.chains.iter().any(|(_, chain)| !chain.is_empty())
            || matches!(self.service, Service::Noop)
    }

    fn routes(
        &self,
        chain: &[Middleware<'_>],
        alternatives: &[Vec<Term>],
        cx: &mut Context<'_>,
    ) -> Result<Vec<PlacedRoute>, Unsupported> {
        let tests_address =
            alternatives.iter().flatten().any(|term| matches!(term.test, Test::From(_)));
        if tests_address && cx.listener.trusts_forwarded() {
            let how = "`ClientIP` tests the client behind a trusted proxy, not that proxy";
            cx.tests_forwarded_address(how)?;
        }

        let mut branches = Vec::new();
        for terms in alternatives {
            branches.extend(middlewares::apply(chain, terms, cx)?);
        }
        if branches.len() > MAX_ROUTES {
            return Err(Unsupported::feature("a router with so many cases"));
        }

        let mut routes = Vec::new();
        for (index, branch) in branches.into_iter().enumerate() {
            let mut has_action = branch.has_action;
            let mut route = branch
                .finish(cx.environment.docker)?
                .listener(cx.listener.name.as_str())
                .guard_precedence(self.precedence.clone());
            if cx.needs_tls_at_balancer() {
                let test = Test::Header("x-forwarded-proto".to_owned(), "https".to_owned());
                route = route.constraint(Term { test, is_negated: false }.constraint()?);
            }
            match self.service {
                _ if has_action => {}
                Service::Noop => {
                    route = route.respond(NOOP_STATUS, "");
                    has_action = true;
                }
                Service::File(FileService { host: Some(host), .. }) => {
                    route = route.set(key!("rewrite.host"), escape_template(host));
                }
                _ => {}
            }
            if self.may_restrict_access() {
                route = route.fail_closed();
            }
            routes.push(PlacedRoute { route, index, has_action });
        }
        Ok(routes)
    }
}
