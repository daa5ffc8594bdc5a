//! RoutePolicy: keys of a route, attached to a Gateway, a ListenerSet or a route (GEP-713).
//!
//! ```text
//! Gateway ──▶ its listener ──▶ ListenerSet ──▶ its listener ──▶ route ──▶ its rule
//! ```
//!
//! The policies on this path are combined in this order. A later one can add guards, but cannot
//! remove or replace them. If a policy is invalid, or two cannot apply together, the rule rejects its
//! requests.

mod combine;
#[cfg(test)]
pub(crate) mod definition;
mod foreign;
mod keys;
mod read;
mod targets;

use std::collections::HashMap;

use evenkeel_config::contribution::ContributedRoute;
use evenkeel_config::{Config, Role, key};
use serde_json::{Map, Value as Json};

use super::Problem;
use super::attach::Attachment;
use super::backends::Backends;
use super::listeners::Listener;
use super::outcome::PolicyOutcome;
use super::references::References;
use crate::kind::{Kind, ObjectId};
use crate::objects::oldest_first;
use crate::output::Output;
use crate::spec::routes::Rule;
use foreign::ForeignPolicies;
use read::Policy;

/// The name of the file with the users of `basic_auth`.
const USERS_FILE: &str = "users";
/// Authentication services take these headers for our description of the request.
const DESCRIBING_HEADERS: [&str; 3] = ["x-original-", "x-real-ip", "x-rewrite-url"];

const JOINED: &str = "its Gateways share an address and a port, so the policies of all of them apply to its requests";

type Keys = Map<String, Json>;

/// A route, the name of a listener of the balancer, and a host.
type Place<'o> = (&'o ObjectId, String, &'o str);

/// All RoutePolicies of the cluster.
pub(super) struct RoutePolicies<'o> {
    config: &'o Config,
    all: Vec<Policy<'o>>,
    /// The indexes of the policies for an object, each with its section. The newest is first, so that
    /// the oldest decides.
    by_target: HashMap<ObjectId, Vec<(usize, Option<String>)>>,
    /// The policies that a route inherits for a host on a listener of the balancer.
    inherited: HashMap<Place<'o>, Vec<usize>>,
    foreign: ForeignPolicies<'o>,
}

/// What applies to each rule of a route on one listener. It is empty without policies.
#[derive(Default, Hash)]
pub(super) struct RulePolicies(Vec<Option<EffectivePolicy>>);

/// The combination of all policies for one rule.
#[derive(Default, Hash)]
pub(super) struct EffectivePolicy {
    /// Values of outer policies that fill the gaps in `keys`, the outermost first.
    overridden: Vec<Keys>,
    keys: Keys,
    /// The content of [`USERS_FILE`].
    users: Option<Vec<u8>>,
    /// Why the rule must reject its requests.
    pub(super) problem: Option<String>,
}

impl<'o> RoutePolicies<'o> {
    pub(super) fn new(
        config: &'o Config,
        references: &References<'o>,
        listeners: &[Listener<'o>],
        backends: &Backends<'_, 'o>,
    ) -> Self {
        let mut policies = Self {
            config,
            all: Vec::new(),
            by_target: HashMap::new(),
            inherited: HashMap::new(),
            foreign: ForeignPolicies::new(references.objects),
        };
        for object in oldest_first(references.objects.route_policies.values()).into_iter().rev() {
            let mut policy = Policy::read(object, references, backends);
            for (id, section) in std::mem::take(&mut policy.targets) {
                policies.by_target.entry(id).or_default().push((policies.all.len(), section));
            }
            policies.all.push(policy);
        }

        // A Gateway without routes is an ancestor too.
        for listener in listeners {
            for index in policies.of_listener(listener) {
                policies.all[index].add_ancestor(listener);
            }
        }
        policies
    }

    /// If Gateways share a port, nothing tells through which of them a request has come. A route of
    /// several then has the policies of all.
    pub(super) fn join_listeners(
        &mut self,
        attachments: &[Attachment<'o>],
        listeners: &[Listener<'o>],
        output: &mut Output<'_>,
    ) {
        if self.all.is_empty() {
            return;
        }

        for attachment in attachments {
            let listener = &listeners[attachment.listener];
            let own = self.of_listener(listener);
            let all =
                self.inherited.entry(place(attachment, listener)).or_insert_with(|| own.clone());

            if *all != own && listener.serving().is_some() {
                output.notice(&attachment.route.id, "PoliciesJoined", JOINED.to_owned());
                let missing: Vec<_> =
                    own.into_iter().filter(|index| !all.contains(index)).collect();
                all.extend(missing);
            }
        }
    }

    pub(super) fn of_rules(
        &mut self,
        attachment: &Attachment<'o>,
        listener: &Listener<'o>,
        backends: &mut Backends<'_, 'o>,
    ) -> RulePolicies {
        if let Some(policy) = self.unreplaced_foreign_policy(attachment, listener) {
            let closed = |_| {
                let mut effective = EffectivePolicy::default();
                let why = "belongs to another implementation; attach a RoutePolicy to its target, or delete it";
                effective.close(policy, why);
                Some(effective)
            };
            return RulePolicies(
                (0..attachment.route.spec.rules.len().max(1)).map(closed).collect(),
            );
        }
        if self.all.is_empty() {
            return RulePolicies::default();
        }

        let route = attachment.route;
        let inherited =
            self.inherited.get(&place(attachment, listener)).cloned().unwrap_or_default();
        let rules = &route.spec.rules;
        if !matches!(route.id.kind, Kind::HttpRoute | Kind::GrpcRoute) {
            // All its rules make one route of the balancer.
            let of_route = self.by_target.get(&route.id).into_iter().flatten();
            let applying = inherited.into_iter().chain(of_route.map(|(index, _)| *index)).collect();
            return RulePolicies(vec![self.combine(applying, None, listener, backends)]);
        }

        let default = [Rule::default()];
        let of_rule = |rule: &Rule| {
            let applying =
                [&inherited[..], &self.of_object(&route.id, rule.name.as_deref())].concat();
            self.combine(applying, Some(rule), listener, backends)
        };
        RulePolicies(
            if rules.is_empty() { &default[..] } else { rules }.iter().map(of_rule).collect(),
        )
    }

    /// Also reports the problems as Events, since a policy without a target has no status.
    pub(super) fn into_outcomes(self, output: &mut Output<'_>) -> Vec<PolicyOutcome> {
        let mut outcomes = Vec::new();
        for Policy { mut outcome, missing_target, conflict, .. } in self.all {
            if let Some(problem) = &missing_target {
                output.notice(&outcome.id, problem.reason, problem.message.clone());
            }

            outcome.rejected = outcome.rejected.or(conflict);
            if let Some(problem) = &outcome.rejected {
                output.notice(&outcome.id, problem.reason, problem.message.clone());
            }
            outcomes.push(outcome);
        }
        outcomes
    }

    /// A policy of another implementation for the route or its parents, if no RoutePolicy has its target.
    fn unreplaced_foreign_policy(
        &self,
        attachment: &Attachment<'o>,
        listener: &Listener<'o>,
    ) -> Option<&'o ObjectId> {
        let targets = [
            (&listener.gateway.id, &listener.gateway.labels),
            (&listener.owner.id, &listener.owner.labels),
            (&attachment.route.id, &attachment.route.labels),
        ];
        targets.into_iter().find_map(|(id, labels)| {
            let policy = self.foreign.attached_to(id, labels)?;
            (!self.by_target.contains_key(id)).then_some(policy)
        })
    }

    fn of_listener(&self, listener: &Listener<'_>) -> Vec<usize> {
        let of_owner = self.of_object(&listener.owner.id, Some(&listener.spec.name));
        if listener.owner.id == listener.gateway.id {
            return of_owner;
        }
        [self.of_object(&listener.gateway.id, None), of_owner].concat()
    }

    /// Those for the whole object, and then those for this section.
    fn of_object(&self, id: &ObjectId, section: Option<&str>) -> Vec<usize> {
        let all = self.by_target.get(id).into_iter().flatten();
        let whole = all.clone().filter(|(_, own)| own.is_none());
        let partial = all.filter(|(_, own)| own.is_some() && own.as_deref() == section);
        whole.chain(partial).map(|(index, _)| *index).collect()
    }

    /// `rule` is `None` for a route that is not for HTTP.
    fn combine(
        &mut self,
        applying: Vec<usize>,
        rule: Option<&Rule>,
        listener: &Listener<'o>,
        backends: &mut Backends<'_, 'o>,
    ) -> Option<EffectivePolicy> {
        if applying.is_empty() {
            return None;
        }

        let in_file = listener.serving().and_then(|name| self.config.listener(name));
        let needs_token = in_file.is_some_and(|listener| listener.jwt().is_some());

        let mut effective = EffectivePolicy::default();
        for index in applying {
            let policy = &mut self.all[index];
            policy.add_ancestor(listener);

            let keys = match policy.keys_for(listener, backends) {
                Ok(keys) => keys,
                Err(why) => {
                    effective.close(&policy.outcome.id, &format!("is invalid: {why}"));
                    continue;
                }
            };

            let added = check_use(&keys, rule, needs_token)
                .and_then(|()| effective.add(keys, policy.users));
            if let Err(why) = added {
                effective.close(&policy.outcome.id, &format!("cannot apply: {why}"));
                let message = format!("a route rejects its requests, because {why}");
                policy.conflict.get_or_insert(Problem::new("Conflicted", message));
            }
        }
        Some(effective)
    }
}

impl RulePolicies {
    pub(super) fn get(&self, rule: usize) -> Option<&EffectivePolicy> {
        self.0.get(rule)?.as_ref()
    }
}

impl EffectivePolicy {
    /// What the rule has set itself, with its filters or timeouts, takes precedence. None of that is
    /// a guard that a policy has too.
    pub(super) fn apply(&self, mut route: ContributedRoute) -> ContributedRoute {
        if let Some(problem) = &self.problem {
            return route.invalid("policies", problem);
        }

        if let Some(users) = &self.users {
            route = route.file(USERS_FILE, users);
        }
        let route = route.with_missing_keys(&self.keys);
        self.overridden.iter().rev().fold(route, ContributedRoute::with_missing_keys)
    }

    /// The entries of `allow` or `deny`.
    pub(super) fn networks(&self, key: &str) -> Option<Vec<String>> {
        Some(combine::texts(self.keys.get(key)?).map(str::to_owned).collect())
    }

    fn add(&mut self, keys: Keys, users: Option<&[u8]>) -> Result<(), combine::Conflict> {
        if self.keys.contains_key(key!("forward_auth")) {
            check_headers(request_headers(&keys))?;
        }
        if let Some(users) = users
            && *self.users.get_or_insert_with(|| users.to_vec()) != users
        {
            return Err(combine::Conflict::Different(key!("basic_auth").to_owned()));
        }
        combine::add(&mut self.keys, &mut self.overridden, keys)
    }

    fn close(&mut self, policy: &ObjectId, why: &str) {
        self.problem.get_or_insert_with(|| format!("the {policy} {why}"));
    }
}

fn place<'o>(attachment: &Attachment<'o>, listener: &Listener<'o>) -> Place<'o> {
    (&attachment.route.id, listener.serving().unwrap_or_default().to_owned(), attachment.hostname)
}

/// Whether the guards among `keys` hold for a rule. `needs_token`: the listener has `jwt` in the file.
fn check_use(keys: &Keys, rule: Option<&Rule>, needs_token: bool) -> Result<(), combine::Conflict> {
    use combine::Conflict;

    let Some(rule) = rule else {
        let needs_http = |key: &&String| {
            keys::role(key) == Some(Role::Guard) && !["allow", "deny"].contains(&key.as_str())
        };
        return keys
            .keys()
            .find(needs_http)
            .map_or(Ok(()), |key| Err(Conflict::NotHttp(key.clone())));
    };

    let replaces_token = keys.contains_key(key!("basic_auth"))
        || keys.get("jwt").is_some_and(|jwt| !combine::only_narrows(jwt));
    if needs_token && replaces_token {
        return Err(Conflict::ListenerToken);
    }
    if !keys.contains_key(key!("forward_auth")) {
        return Ok(());
    }

    for filter in rule.all_filters() {
        if filter.kind == "ExternalAuth" {
            return Err(Conflict::ExternalAuth);
        }

        let modifier = &filter.request_header_modifier;
        check_headers(modifier.set.iter().chain(&modifier.add).map(|header| header.name.as_str()))?;
    }
    Ok(())
}

/// The headers that the keys of a policy give to requests.
fn request_headers(keys: &Keys) -> impl Iterator<Item = &str> {
    let at = |key: &str, pointer: &str| keys.get(key)?.pointer(pointer);
    let tables =
        [at("headers", "/request/set"), at("headers", "/request/add"), at("jwt", "/headers")];

    let names = tables.into_iter().flatten().filter_map(Json::as_object).flat_map(Map::keys);
    names.map(String::as_str).chain(at(key!("basic_auth"), "/user_header").and_then(Json::as_str))
}

/// Fails if one of these headers would mislead the service of another object's `forward_auth`.
fn check_headers<'n>(names: impl Iterator<Item = &'n str>) -> Result<(), combine::Conflict> {
    let mut names = names.map(|name| name.to_ascii_lowercase().replace('_', "-"));
    let describing =
        names.find(|name| DESCRIBING_HEADERS.iter().any(|start| name.starts_with(start)));
    describing.map_or(Ok(()), |name| Err(combine::Conflict::Header(name)))
}
