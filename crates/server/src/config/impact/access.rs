//! Where a new configuration admits clients that the old one rejects.
//!
//! The guards of each route are compared with those of the routes that get its requests afterwards.
//! A request that moves to another application does not count, since the guards were not for that.

#![expect(clippy::mutable_key_type, reason = "the cache of a regular expression is not hashed")]

use std::collections::{HashMap, HashSet};

use evenkeel_config::{Action, Config, Listener, Policies, Route};
use evenkeel_route::RouteConditions;
use evenkeel_types::PoolName;

use super::routes::{MAX_COMPARISONS, Rule, Rules};

/// One sentence for each place that may admit more clients.
pub(crate) fn wider_access(old: &Config, new: &Config) -> Vec<String> {
    let mut lines = Vec::new();
    if let (Some(old), Some(new)) = (&old.admin, &new.admin)
        && old.token.is_some()
        && new.token.is_none()
    {
        lines.push("admin API: more clients may enter, because `token` no longer applies".into());
    }

    for before in &old.listeners {
        let renamed = || new.listeners.iter().find(|after| after.bind == before.bind);
        let named = new.listeners.iter().find(|after| after.name == before.name);
        let Some(after) = named.or_else(renamed).filter(|after| *after != before) else { continue };

        let found = of_listener(before, after).into_iter().chain(of_routes(before, after));
        lines.extend(found.map(|line| format!("listener {}: {line}", after.name)));
    }
    lines
}

/// The checks that come before routing.
fn of_listener(old: &Listener, new: &Listener) -> Option<String> {
    let [before, after] = [old, new].map(address_rules);
    let changes = before.effective(None).wider_access(after.effective(None));

    let mut causes: Vec<_> = changes.iter().map(ToString::to_string).collect();
    if requires_certificate(old) && !requires_certificate(new) {
        causes.push("a client certificate is no longer required".to_owned());
    }
    (!causes.is_empty()).then(|| sentence(false, &causes))
}

fn of_routes(old: &Listener, new: &Listener) -> Vec<String> {
    let before = Rules::of(old);
    let after = Rules::of(new);
    let [old_twins, new_twins] = [&before, &after].map(by_conditions);

    let kept = before.rules.iter().filter_map(|rule| new_twins.get(&*rule.when));
    let is_reordered = !kept.is_sorted_by_key(|twin| twin.index);

    let mut report = Report { old, new, compared: HashSet::new(), lines: Vec::new() };
    let mut searches_left = MAX_COMPARISONS / (before.rules.len() + after.rules.len()).max(1);
    let mut is_complete = true;
    let mut may_search = || {
        is_complete &= searches_left > 0;
        searches_left = searches_left.saturating_sub(1);
        is_complete
    };

    let mut has_guard = Destination { listener: old, route: None }.is_guarded();
    for rule in &before.rules {
        let from = Destination { listener: old, route: Some(rule.route) };
        if !from.is_guarded() {
            continue;
        }
        has_guard = true;

        let twin = new_twins.get(&*rule.when);
        if let Some(twin) = twin {
            report.compare(from.route, Some(twin.route));
        }
        if (twin.is_none() || is_reordered) && may_search() {
            for route in counterparts(rule, &before, &after) {
                if from.is_closed() || from.shares_content(Destination { listener: new, route }) {
                    report.compare(from.route, route);
                }
            }
        }
    }

    for rule in after.rules.iter().filter(|rule| !old_twins.contains_key(&*rule.when)) {
        if !has_guard || !may_search() {
            break;
        }

        let to = Destination { listener: new, route: Some(rule.route) };
        for route in counterparts(rule, &after, &before) {
            if to.shares_content(Destination { listener: old, route }) {
                report.compare(route, to.route);
            }
        }
    }

    if old.pool().is_some() && !before.has_catch_all() && !after.has_catch_all() {
        report.compare(None, None);
    }
    if !is_complete {
        report.lines.push("more clients may enter; too many routes change to compare all".into());
    }
    report.lines
}

fn by_conditions<'r, 'l>(rules: &'r Rules<'l>) -> HashMap<&'r RouteConditions, &'r Rule<'l>> {
    rules.rules.iter().map(|rule| (&*rule.when, rule)).collect()
}

/// The routes in `other` that get the requests of a rule in `own`.
fn counterparts<'l>(rule: &Rule<'_>, own: &Rules<'_>, other: &Rules<'l>) -> Vec<Option<&'l Route>> {
    let Some(rivals) = own.rivals_of(rule) else { return Vec::new() };

    let receivers = other.receivers_of(rule, &rivals).into_iter();
    receivers.map(|receiver| receiver.map(|rule| rule.route)).collect()
}

/// The findings for two versions of a listener.
struct Report<'l> {
    old: &'l Listener,
    new: &'l Listener,
    /// The labels of the old and the new route of each comparison so far.
    compared: HashSet<[Option<&'l str>; 2]>,
    lines: Vec<String>,
}

impl<'l> Report<'l> {
    /// Reports if requests that move from the old route to the new one meet weaker guards.
    fn compare(&mut self, old: Option<&'l Route>, new: Option<&'l Route>) {
        let from = Destination { listener: self.old, route: old };
        let to = Destination { listener: self.new, route: new };
        let labels = [old, new].map(|route| route.map(|route| &*route.label));
        if !to.serves() || !self.compared.insert(labels) {
            return;
        }

        let [before, after] = [from, to].map(Destination::policies);
        let after = after.effective(self.new.jwt());
        let changes = before.effective(self.old.jwt()).wider_access(after);

        let mut causes: Vec<_> = changes.iter().map(ToString::to_string).collect();
        if from.is_closed() {
            causes.push("`respond` no longer rejects them".to_owned());
        }
        if causes.is_empty() {
            return;
        }

        let subject = if labels[0] == labels[1] {
            to.name()
        } else {
            format!("requests that move from {} to {}", from.name(), to.name())
        };
        let is_open = !after.has_guard()
            && !address_rules(self.new).effective(None).has_guard()
            && !requires_certificate(self.new);
        self.lines.push(format!("{subject}: {}", sentence(is_open, &causes)));
    }
}

/// A route, or with `None`, what its listener does with the requests that match no route.
#[derive(Clone, Copy)]
struct Destination<'l> {
    listener: &'l Listener,
    route: Option<&'l Route>,
}

impl<'l> Destination<'l> {
    fn name(self) -> String {
        match self.route {
            Some(route) => format!("route {}", route.shown_label()),
            None => "the listener's pool".to_owned(),
        }
    }

    /// With those that it inherits from its listener.
    fn policies(self) -> Policies {
        let none = Policies::default();
        let own = self.route.map_or(&none, |route| &route.policies);
        own.within(self.listener.http().map_or(&none, |http| &http.policies))
    }

    fn is_guarded(self) -> bool {
        self.is_closed() || self.policies().effective(self.listener.jwt()).has_guard()
    }

    /// Whether it denies access to every client. Other errors, such as 404, protect nothing.
    fn is_closed(self) -> bool {
        let action = self.route.map(|route| &route.action);
        matches!(action, Some(Action::Respond { status: 401 | 403, .. }))
    }

    /// Whether a client that it admits gets more than an error or a redirect.
    fn serves(self) -> bool {
        match self.route.map(|route| &route.action) {
            Some(Action::Redirect { .. }) => false,
            Some(action) => !action.rejects_all(),
            None => self.listener.pool().is_some(),
        }
    }

    /// Whether both are the same route, belong to one site, serve files, or have a pool in common.
    fn shares_content(self, other: Destination<'_>) -> bool {
        if let (Some(own), Some(other)) = (self.route, other.route) {
            let sites = own.site.as_ref().zip(other.site.as_ref());
            if own.label == other.label
                || sites.is_some_and(|(own, other)| own.name == other.name)
                || own.action == Action::Files && other.action == Action::Files
            {
                return true;
            }
        }

        let pools = other.pools();
        self.pools().iter().any(|pool| pools.contains(pool))
    }

    fn pools(self) -> Vec<&'l PoolName> {
        match self.route {
            Some(route) => route.action.pools().collect(),
            None => Vec::from_iter(self.listener.pool()),
        }
    }
}

/// The listener's own `allow` and `deny`.
fn address_rules(listener: &Listener) -> Policies {
    let mut policies = Policies::default();
    policies.access_control.access = listener.access.clone();
    policies
}

fn requires_certificate(listener: &Listener) -> bool {
    let asks = listener.tls.as_ref().is_some_and(|tls| tls.clients.is_some());
    asks && !listener.has_optional_client_certificates()
}

fn sentence(is_open: bool, causes: &[String]) -> String {
    let who = if is_open { "everyone" } else { "more clients" };
    format!("{who} may enter, because {}", causes.join(" and "))
}

#[cfg(test)]
mod tests;
