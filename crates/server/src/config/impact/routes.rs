//! Which requests a change of routes sends elsewhere.
//!
//! Each host and path of a route is a rule of its own, so a new alias says nothing about the other
//! hosts. For a rule that only one configuration has, the other configuration is asked where the same
//! requests go. If `/a/**` becomes `/**` with the same pool, the requests for `/a/**` have not moved.

#![expect(clippy::mutable_key_type, reason = "the cache of a regular expression is not hashed")]

use std::borrow::Cow;
use std::collections::{BTreeSet, HashSet};

use evenkeel_config::{Listener, Route, route_texts};
use evenkeel_route::RouteConditions;

/// Each changed rule is compared with all others. Beyond this, a plan only says that traffic may move.
pub(super) const MAX_COMPARISONS: usize = 1_000_000;

/// The label of each route whose traffic moves, with a sentence about it.
pub(super) fn moves<'l>(old: &'l Listener, new: &'l Listener) -> Vec<(&'l str, String)> {
    let mut before = Rules::of(old);
    let mut after = Rules::of(new);
    before.mark_kept(&after);
    after.mark_kept(&before);

    let remaining: HashSet<_> = after.rules.iter().map(|rule| &rule.when).collect();
    let added = after.rules.iter().filter(|rule| !rule.is_kept).map(|rule| (rule, true));
    let removed = before
        .rules
        .iter()
        .filter(|rule| !remaining.contains(&rule.when))
        .map(|rule| (rule, false));
    let max_compared = MAX_COMPARISONS / (before.rules.len() + after.rules.len()).max(1);

    let mut moves = Vec::new();
    for (count, (rule, is_added)) in added.chain(removed).enumerate() {
        let text = match (count < max_compared, is_added) {
            (true, true) => describe(rule, &after, &before, true),
            (true, false) => describe(rule, &before, &after, false),
            (false, true) => Some(format!("{} may move to {}", rule.requests(), rule.action)),
            (false, false) => Some(format!("{} may leave {}", rule.requests(), rule.action)),
        };
        moves.extend(text.map(|text| (rule.route.shown_label(), text)));
    }

    // A route without conditions leaves no request for the default, and has its own sentence above.
    let is_default_used = !before.has_catch_all() && !after.has_catch_all();
    if is_default_used && before.default != after.default {
        let text =
            format!("what matches no route moves from {} to {}", before.default, after.default);
        moves.push((Route::NONE, text));
    }
    moves
}

/// Says where the requests of a rule in `own` go in `other`; `None` if none of them moves.
fn describe(rule: &Rule<'_>, own: &Rules<'_>, other: &Rules<'_>, is_added: bool) -> Option<String> {
    let rivals = own.rivals_of(rule)?;
    let receivers = other.receivers_of(rule, &rivals).into_iter();
    let mut actions: BTreeSet<_> = receivers
        .map(|receiver| receiver.map_or(&other.default, |receiver| &receiver.action).as_str())
        .collect();
    let part = if actions.remove(rule.action.as_str()) { "a part of " } else { "" };
    if actions.is_empty() {
        return None;
    }

    let actions = Vec::from_iter(actions).join(" or ");
    let (from, to) = if is_added { (&actions, &rule.action) } else { (&rule.action, &actions) };
    let exception = if rivals.is_empty() { "" } else { ", unless another route comes first" };
    Some(format!("{part}{} moves from {from} to {to}{exception}", rule.requests()))
}

/// The routing of a listener.
pub(super) struct Rules<'l> {
    pub(super) rules: Vec<Rule<'l>>,
    /// The action for requests that match no rule.
    default: String,
}

/// A route with at most one host and one path.
pub(super) struct Rule<'l> {
    pub(super) route: &'l Route,
    pub(super) index: usize,
    pub(super) when: Cow<'l, RouteConditions>,
    action: String,
    /// The other configuration has a rule with the same conditions and action.
    is_kept: bool,
}

impl<'l> Rules<'l> {
    pub(super) fn of(listener: &'l Listener) -> Self {
        let mut rules = Vec::new();
        let mut seen = HashSet::new();
        for route in listener.routes() {
            let (_, action) = route_texts(route);
            // Of equal conditions, only the first ever applies.
            for when in route.when.expanded().filter(|when| seen.insert(when.clone())) {
                let index = rules.len();
                rules.push(Rule { route, index, when, action: action.clone(), is_kept: false });
            }
        }

        let default =
            listener.pool().map_or_else(|| "a rejection".to_owned(), |pool| format!("pool {pool}"));
        Self { rules, default }
    }

    pub(super) fn has_catch_all(&self) -> bool {
        self.rules.iter().any(|rule| rule.when.matches_all())
    }

    fn mark_kept(&mut self, other: &Self) {
        let others: HashSet<_> =
            other.rules.iter().map(|rule| (&*rule.when, &rule.action)).collect();
        for rule in &mut self.rules {
            rule.is_kept = others.contains(&(&*rule.when, &rule.action));
        }
    }

    /// The rules that take some requests of one of its own rules; `None` if one takes them all.
    pub(super) fn rivals_of(&self, rule: &Rule<'_>) -> Option<Vec<&Rule<'l>>> {
        let overlapping = self.rules.iter().filter(|rival| rival.when.may_overlap(&rule.when));
        let rivals: Vec<_> = overlapping.filter(|rival| rival.precedes(rule)).collect();

        let is_shadowed = rivals.iter().any(|rival| rival.when.covers(&rule.when));
        (!is_shadowed).then_some(rivals)
    }

    /// The rules that can get the requests of `rule` here, apart from those that its `rivals` take.
    /// `None` stands for the listener's default.
    pub(super) fn receivers_of(
        &self,
        rule: &Rule<'_>,
        rivals: &[&Rule<'_>],
    ) -> Vec<Option<&Rule<'l>>> {
        let mut candidates: Vec<_> =
            self.rules.iter().filter(|own| own.when.may_overlap(&rule.when)).collect();
        candidates.sort_by(|one, other| other.precedes(one).cmp(&one.precedes(other)));

        let mut earlier: Vec<&RouteConditions> = rivals.iter().map(|rival| &*rival.when).collect();
        let taken: HashSet<_> = earlier.iter().copied().collect();
        let mut receivers = Vec::new();
        for candidate in
            candidates.into_iter().filter(|candidate| !taken.contains(&*candidate.when))
        {
            if !earlier.iter().any(|first| first.covers_common(&candidate.when, &rule.when)) {
                receivers.push(Some(candidate));
            }
            if candidate.when.covers(&rule.when) {
                return receivers;
            }
            earlier.push(&candidate.when);
        }

        receivers.push(None);
        receivers
    }
}

impl Rule<'_> {
    /// Whether this rule wins where both match.
    fn precedes(&self, other: &Rule<'_>) -> bool {
        self.when.outranks(&other.when)
            || !other.when.outranks(&self.when) && self.index < other.index
    }

    fn requests(&self) -> String {
        if self.when.matches_all() {
            return "everything".to_owned();
        }

        let mut single = self.route.clone();
        single.when = self.when.clone().into_owned();

        let (when, _) = route_texts(&single);
        format!("what matches {when}")
    }
}
