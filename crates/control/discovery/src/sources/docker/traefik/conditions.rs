//! Translates a rule into the conditions of routes, one for each alternative.
//!
//! A route that serves must match no more requests than the rule, and one that rejects no fewer.

use evenkeel_config::contribution::{ContributedRoute, escape_regex};
use evenkeel_route::{HostPattern, PathPattern};

use super::rule::{self, Matcher};

/// Traefik decodes all other escapes before it compares a path.
const RESERVED_ESCAPES: &str = "21 23 24 25 26 27 28 29 2A 2B 2C 2F 3A 3B 3D 3F 40 5B 5D";

/// For a router that serves. An alternative that cannot be translated becomes an invalid route.
pub(super) fn exact(rule: &str) -> Vec<ContributedRoute> {
    match rule::parse(rule).filter(|all| all.iter().flatten().all(is_accepted)) {
        Some(alternatives) => alternatives.iter().map(|terms| exact_route(terms)).collect(),
        None => vec![invalid_rule()],
    }
}

/// For a router that rejects. Matchers that cannot be translated are left out.
pub(super) fn widened(rule: &str) -> Vec<ContributedRoute> {
    let alternatives = rule::parse(rule).unwrap_or_else(|| rule::mentioned(rule));
    let routes: Vec<_> = alternatives.iter().filter_map(|terms| widened_route(terms)).collect();
    if routes.is_empty() { vec![invalid_rule()] } else { routes }
}

/// Whether it can be parsed, and has only valid hosts and paths.
pub(super) fn is_valid(rule: &str) -> bool {
    let Some(alternatives) = rule::parse(rule) else { return false };
    alternatives.iter().flatten().all(|matcher| is_accepted(matcher) && !is_invalid_host(matcher))
}

fn invalid_rule() -> ContributedRoute {
    ContributedRoute::new("", "").invalid("when.rule", "the rule is missing or invalid")
}

/// Traefik drops a router with any other matcher.
fn is_accepted(Matcher { name, argument }: &Matcher<'_>) -> bool {
    match *name {
        "Path" | "PathPrefix" => argument.starts_with('/'),
        "Host" => !argument.is_empty() && argument.is_ascii(),
        _ => true,
    }
}

fn is_invalid_host(Matcher { name, argument }: &Matcher<'_>) -> bool {
    *name == "Host" && *argument != "*" && host(argument).parse::<HostPattern>().is_err()
}

fn exact_route(terms: &[Matcher<'_>]) -> ContributedRoute {
    let mut route = ContributedRoute::new("", "");
    let mut has_host = false;
    let mut has_path = false;
    for &Matcher { name, argument } in terms {
        let unsupported = |route: ContributedRoute, what: &str| {
            route.invalid("when.rule", &format!("{what} is not supported here"))
        };
        route = match name {
            // Version 2 has regular expressions in braces.
            _ if argument.contains('{') => unsupported(route, "a pattern in braces"),
            _ if has_decoded_escape(argument) => unsupported(route, "this % escape"),
            "Host" if !std::mem::replace(&mut has_host, true) => route.host(argument),
            "Path" if !std::mem::replace(&mut has_path, true) => route.path(argument),
            "PathPrefix" if argument == "/" => route,
            "PathPrefix" if !std::mem::replace(&mut has_path, true) => with_prefix(route, argument),
            _ => unsupported(route, name),
        };
    }
    route
}

/// `None` if no request is known to match. Of two matchers for the same thing, the last is kept.
fn widened_route(terms: &[Matcher<'_>]) -> Option<ContributedRoute> {
    if terms.iter().any(is_invalid_host) || !terms.iter().any(is_accepted) {
        return None;
    }

    let mut route = ContributedRoute::new("", "");
    for &Matcher { name, argument } in terms.iter().filter(|matcher| is_accepted(matcher)) {
        // Version 2 has patterns in braces, and a `%` may be an escape or a character.
        let literal = argument.split(['{', '%']).next().unwrap_or_default();
        route = match name {
            "Host" | "HostHeader" if argument != "*" => route.host_pattern(&host(argument)),
            "HostRegexp" if let Some(pattern) = host_regex(argument) => {
                route.host_pattern(&pattern)
            }
            "Path" if literal == argument && argument.parse::<PathPattern>().is_ok() => {
                route.path(argument)
            }
            "Path" | "PathPrefix" if literal != "/" => with_prefix(route, literal),
            "PathRegexp" if let Some(patterns) = path_regex(argument) => {
                route.set("when.path", patterns)
            }
            "Method" => route.methods([argument.to_ascii_uppercase()]),
            _ => route,
        };
    }
    Some(route)
}

/// Traefik writes an IPv6 address without brackets.
fn host(argument: &str) -> String {
    match argument.parse::<std::net::Ipv6Addr>() {
        Ok(address) => format!("[{address}]"),
        Err(_) => argument.to_owned(),
    }
}

/// Such a path matches no request in Traefik.
fn has_decoded_escape(path: &str) -> bool {
    let is_reserved = |rest: &str| RESERVED_ESCAPES.split(' ').any(|code| rest.starts_with(code));
    !path.split('%').skip(1).all(is_reserved)
}

/// The prefix ends anywhere, not only between segments.
fn with_prefix(route: ContributedRoute, prefix: &str) -> ContributedRoute {
    // Precedence counts only whole segments, so `/api` and `/api-docs` need a rank.
    let rank = u16::try_from(prefix.len()).unwrap_or(u16::MAX);
    route.path_pattern(&format!("~{}.*", escape_regex(prefix))).set("rank", rank)
}

fn host_regex(regex: &str) -> Option<String> {
    // In version 2, it is a name with variables, such as `{app:[a-z]+}.example.com`.
    let has_variable =
        regex.split('{').skip(1).any(|rest| !rest.starts_with(|c: char| c.is_ascii_digit()));
    let pattern = match regex.rsplit_once('}') {
        _ if regex.contains("\\p") => return None,
        Some((_, end)) if has_variable => format!("~.*{}\\.?", escape_regex(end)),
        _ => search(regex)?,
    };
    pattern.parse::<HostPattern>().is_ok().then_some(pattern)
}

fn path_regex(regex: &str) -> Option<Vec<String>> {
    let mut patterns = vec![search(regex).filter(|one| one.parse::<PathPattern>().is_ok())?];

    // Traefik matches decoded characters, and we match bytes. Where that can make a difference, as
    // with a single `.` or a negated class, every path with an escape counts as a match.
    let rest = regex.replace("\\.", "").replace(".*", "").replace("(?:", "");
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/-_^$()|?*+".contains(c);
    if !rest.chars().all(is_plain) || rest.contains("(?") {
        patterns.push("~.*%.*".to_owned());
    }
    Some(patterns)
}

/// The pattern for texts that contain a match. `None` for syntax that has another meaning in Go.
fn search(regex: &str) -> Option<String> {
    let has_nested_class = regex.split(']').any(|part| part.matches('[').count() > 1);
    let differs = ["&&", "--", "~~", "\\<", "\\>"].iter().any(|syntax| regex.contains(syntax));
    (!has_nested_class && !differs).then(|| format!("~.*(?:{regex}).*"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_of_version_2_are_not_taken_literally() {
        let rule = "PathPrefix(`/u/{id:[0-9]+}`)";
        let any = || ContributedRoute::new("", "");
        assert_eq!(
            exact(rule),
            [any().invalid("when.rule", "a pattern in braces is not supported here")]
        );
        assert_eq!(widened(rule), [with_prefix(any(), "/u/")]);
    }
}
