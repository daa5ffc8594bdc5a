//! A part of a router's requests, and what the middlewares so far have done to it.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_config::contribution::ContributedRoute;
use evenkeel_config::{Docker, Table, Value, key};

use super::super::terms::{Term, Test, with_terms};
use super::super::unsupported::Unsupported;
use super::context::Context;

/// The guards in the order of our filters.
const GUARDS: [&str; 6] = [
    key!("max_body_bytes"),
    key!("allow"),
    key!("rate_limit"),
    key!("max_requests"),
    key!("basic_auth"),
    key!("forward_auth"),
];

/// Templates by header name. An empty one removes the header.
type HeaderEdits = BTreeMap<String, String>;

#[derive(Clone)]
pub(in super::super) struct Branch {
    /// It responds without a target.
    pub(in super::super) has_action: bool,
    pub(super) rule: Vec<Term>,
    pub(super) route: ContributedRoute,
    pub(super) path: PathState,
    pub(super) request: HeaderEdits,
    pub(super) response: HeaderEdits,
    /// The headers that a guard sets or counts by. Our rules cannot change them after it.
    pub(super) guard_headers: BTreeSet<String>,
    /// The headers that the authentication service gets unchanged.
    pub(super) credentials: BTreeSet<String>,
    /// What separates it from the other branches.
    cases: Vec<Term>,
    guards: Vec<&'static str>,
}

#[derive(Clone, PartialEq)]
pub(super) enum PathState {
    Original,
    /// What this regular expression matches was removed, which may leave an empty path.
    Stripped(String),
    Replaced,
    Prefixed,
}

impl Branch {
    pub(super) fn new(rule: &[Term]) -> Self {
        Self {
            has_action: false,
            rule: rule.to_vec(),
            route: ContributedRoute::new("", ""),
            path: PathState::Original,
            request: HeaderEdits::new(),
            response: HeaderEdits::new(),
            guard_headers: BTreeSet::new(),
            credentials: BTreeSet::new(),
            cases: Vec::new(),
            guards: Vec::new(),
        }
    }

    pub(super) fn set(&mut self, key: &str, value: impl Into<Value>) {
        self.route = self.route.clone().set(key, value);
    }

    /// Returns the branch of the requests that pass `test`, and keeps the others.
    pub(super) fn split_off(&mut self, test: Test) -> Self {
        let mut passing = self.clone();
        passing.cases.push(Term { test: test.clone(), is_negated: false });
        self.cases.push(Term { test, is_negated: true });
        passing
    }

    pub(super) fn has_guard(&self, key: &str) -> bool {
        self.guards.contains(&key)
    }

    pub(super) fn is_guarded(&self) -> bool {
        !self.guards.is_empty()
    }

    /// A request must pass all guards, so their order decides only which of them rejects it.
    pub(super) fn add_guard(
        &mut self,
        key: &'static str,
        cx: &mut Context<'_>,
    ) -> Result<(), Unsupported> {
        if self.has_guard(key) {
            return Err(Unsupported::Feature(format!("a second `{key}`")));
        }

        let later = GUARDS.iter().skip_while(|guard| **guard != key);
        for guard in later.filter(|guard| self.has_guard(guard)) {
            cx.effects.differs(&format!("`{key}` applies before `{guard}`, not after it"));
        }
        self.guards.push(key);
        Ok(())
    }

    pub(super) fn add_guard_header(&mut self, name: &str) -> Result<(), Unsupported> {
        let name = name.to_ascii_lowercase();
        if self.request.get(&name).is_some_and(|value| !value.is_empty())
            || !self.guard_headers.insert(name)
        {
            return Err(Unsupported::Order("another use of its header"));
        }
        Ok(())
    }

    /// Conditions, redirects and authentication services see the client's URL.
    pub(super) fn require_original_url(&self) -> Result<(), Unsupported> {
        if self.request.contains_key("host") {
            return Err(Unsupported::Order("a change of the host"));
        }
        self.require_original_path()
    }

    pub(super) fn require_original_path(&self) -> Result<(), Unsupported> {
        if self.path == PathState::Original {
            Ok(())
        } else {
            Err(Unsupported::Order("a change of the path"))
        }
    }

    pub(in super::super) fn finish(
        mut self,
        docker: &Docker,
    ) -> Result<ContributedRoute, Unsupported> {
        if self.has_guard(key!("forward_auth")) {
            self.set(key!("forward_auth.credentials"), Value::from_iter(&self.credentials));
        }
        if let Some(host) = self.request.remove("host").filter(|host| !host.is_empty()) {
            self.set(key!("rewrite.host"), host);
        }

        // Traefik always sends it, and applications such as Vaultwarden limit logins by it.
        self.add_default_header("x-real-ip", "{client_ip}");
        if docker.traefik_forwarded_port {
            self.add_default_header("x-forwarded-port", "{url_port}");
        }

        let mut route = with_terms(self.route, &self.rule)?;
        for case in &self.cases {
            route = route.constraint(case.constraint()?);
        }

        for (edits, set_key, remove_key) in [
            (self.request, key!("headers.request.set"), key!("headers.request.remove")),
            (self.response, key!("headers.response.set"), key!("headers.response.remove")),
        ] {
            let (removed, set): (HeaderEdits, HeaderEdits) =
                edits.into_iter().partition(|(_, value)| value.is_empty());
            if !removed.is_empty() {
                route = route.set(remove_key, Value::from_iter(removed.keys()));
            }
            if !set.is_empty() {
                route = route.set(set_key, Table::from_iter(set));
            }
        }
        Ok(route)
    }

    /// Sends a header to the target, unless a middleware has set or removed it.
    fn add_default_header(&mut self, name: &str, template: &str) {
        if !self.has_action && !self.guard_headers.contains(name) {
            self.request.entry(name.to_owned()).or_insert_with(|| template.to_owned());
        }
    }
}
