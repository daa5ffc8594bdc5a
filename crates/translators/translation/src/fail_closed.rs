//! The rule for failing closed.
//!
//! If a rule may restrict access and cannot be translated, a route that rejects requests takes its
//! place. That route must match at least the rule's requests, since they would otherwise go to a
//! less specific, open route. So a translator leaves out each condition that it cannot read, and
//! [`widen`] weakens each condition that the balancer cannot match.

use std::sync::LazyLock;

use evenkeel_config::contribution::{
    ContributedRoute, Contribution, Contributions, RejectWith, Rejection,
};
use evenkeel_config::{Config, EmptySource, load};

use crate::when::{Path, Text, When};

/// Well within the limits for the length and the segments of a pattern.
const MAX_PLAIN_BYTES: usize = 60;

#[expect(clippy::expect_used, reason = "the text is constant, and tests load it")]
static PROBE: LazyLock<Config> = LazyLock::new(|| {
    let text = "
        kubernetes.ingress.class = 'probe'
        firewall.probe.pool = 'probe'
        listener.probe = { bind = ':80', protocol = 'http' }
        pool.probe.targets = ['192.0.2.1:80']
    ";
    load(text, "probe", &EmptySource).expect("the configuration is valid")
});

/// The status with which a route in a file rejects its requests. A file has no invalid routes.
pub const STATUS_IN_FILES: u64 = 403;

/// Makes a route reject its requests with `route-invalid`. `key` is the part of the original that
/// `message` is about.
pub fn rejecting(route: ContributedRoute, key: &'static str, message: &str) -> ContributedRoute {
    route.invalid(key, message).fail_closed()
}

/// Whether the balancer accepts these conditions. Its own reader decides, so the two cannot disagree.
pub fn is_supported(when: &When) -> bool {
    let route = ContributedRoute::new("probe", "probe").reject(RejectWith::NoRoute);
    first_rejection(when.apply(route)).is_none()
}

/// Why the balancer would reject a route for the listener `probe`. It may name the pool `probe`.
pub fn first_rejection(route: ContributedRoute) -> Option<Rejection> {
    let mut contribution = Contribution::new();
    contribution.add_route(route);

    let mut contributions = Contributions::default();
    contributions.set("probe", contribution);
    contributions.merge(&PROBE).rejected.into_iter().next()
}

/// Supported conditions that hold for at least the same requests.
pub fn widen(when: &When, rank: u16) -> When {
    let mut wider = When { host: when.host.clone(), ..When::default() };
    let mut try_change = |change: &dyn Fn(&mut When)| {
        let mut changed = wider.clone();
        change(&mut changed);
        if is_supported(&changed) {
            wider = changed;
        }
    };

    // Each condition is first set in a weak form, and then as it is written.
    let start = match &when.path {
        Path::Any | Path::Pattern(_) | Path::AnyOf(_) => "/",
        Path::Exact(path) | Path::Prefix(path) => plain_start(path),
        Path::Regex(regex) => regex_start(regex),
    };
    for path in [Path::Regex(beginning_with(start, rank)), when.path.clone()] {
        try_change(&|wider| wider.path = path.clone());
    }
    try_change(&|wider| wider.methods.clone_from(&when.methods));
    try_change(&|wider| wider.from.clone_from(&when.from));
    try_change(&|wider| wider.cookies.clone_from(&when.cookies));
    try_change(&|wider| wider.query_string.clone_from(&when.query_string));

    let any = Text::Regex(beginning_with("", rank));
    for (name, written) in &when.headers {
        for value in [&any, written] {
            try_change(&|wider| drop(wider.headers.insert(name.clone(), value.clone())));
        }
    }
    for (name, written) in &when.query {
        for value in [&any, written] {
            try_change(&|wider| drop(wider.query.insert(name.clone(), value.clone())));
        }
    }
    wider
}

/// A regular expression for all that begins with `start`. Its last group matches nothing, and keeps
/// it from being dropped as a duplicate of an open route, or of one with a lower rank.
pub fn beginning_with(start: &str, rank: u16) -> String {
    format!("{start}(?s:.*)(?:${rank})?")
}

/// The beginning of a path that has only one spelling, and needs no escapes in any pattern.
pub fn plain_start(path: &str) -> &str {
    if !path.starts_with('/') || path.contains("/..") {
        return "/";
    }

    let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"/-_".contains(byte);
    let length = path.bytes().take(MAX_PLAIN_BYTES).take_while(is_plain).count();
    let start = &path[..length];
    start.find("//").map_or(start, |at| &start[..=at])
}

/// What all paths begin with that a regular expression matches, even if it cannot be parsed.
pub fn regex_start(regex: &str) -> &str {
    if may_have_outer_alternative(regex) {
        return "/";
    }

    let regex = regex.trim_start_matches('^');
    let start = plain_start(regex);
    let is_last_optional =
        regex.strip_prefix(start).is_some_and(|rest| rest.starts_with(['?', '*', '{']));
    if is_last_optional && start != "/" { &start[..start.len() - 1] } else { start }
}

fn may_have_outer_alternative(regex: &str) -> bool {
    let mut depth = 0_usize;
    let mut is_in_class = false;
    let mut characters = regex.chars();
    while let Some(character) = characters.next() {
        match character {
            '\\' => drop(characters.next()),
            '[' => is_in_class = true,
            ']' => is_in_class = false,
            _ if is_in_class => {}
            '(' => depth += 1,
            ')' => depth = depth.saturating_sub(1),
            '|' if depth == 0 => return true,
            _ => {}
        }
    }
    // With an unclosed bracket, the extent of an alternative is unknown.
    (depth > 0 || is_in_class) && regex.contains('|')
}
