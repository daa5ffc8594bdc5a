//! Translates the HTTP routers in Traefik's labels.

use std::collections::BTreeMap;

use evenkeel_config::Listener;
use evenkeel_config::contribution::{ContributedRoute, escape_regex};
use serde_json::Value as Json;

use super::definition::Definition;

/// Limits the alternatives and the nesting of a rule.
const MAX_ALTERNATIVES: usize = 64;

/// Values by key, of the routers or services by name.
type Objects<'c> = BTreeMap<&'c str, BTreeMap<String, &'c str>>;

pub(super) fn definitions<'c>(
    container: &'c Json,
    listeners: &[&'c Listener],
) -> Vec<Definition<'c>> {
    let is_enabled = label(container, "traefik.enable")
        .is_some_and(|value| value == "1" || value.eq_ignore_ascii_case("true"));
    if !is_enabled {
        return Vec::new();
    }
    let services = objects(container, "traefik.http.services.");
    let routers = objects(container, "traefik.http.routers.");
    let mut all: Vec<_> =
        routers.iter().map(|(name, keys)| router(name, keys, &services, listeners)).collect();
    for (definition, keys) in all.iter_mut().zip(routers.values()) {
        if has_tls_twin(keys, &routers) {
            definition.listeners.retain(|listener| listener.tls.is_none());
        }
    }
    // A router that only redirects to HTTPS has no listener if `tls.redirect_from` does that.
    if all.iter().any(|one| !one.listeners.is_empty()) {
        all.retain(|one| !one.listeners.is_empty());
    }
    all
}

/// Traefik's labels are case-insensitive.
pub(super) fn label<'c>(container: &'c Json, name: &str) -> Option<&'c str> {
    let mut labels = container["Labels"].as_object()?.iter();
    labels.find(|(key, _)| key.eq_ignore_ascii_case(name))?.1.as_str()
}

/// The port that Traefik uses if no label names one.
pub(super) fn lowest_port(container: &Json) -> Option<String> {
    let tcp = container["Ports"].as_array()?.iter().filter(|port| port["Type"] == "tcp");
    tcp.filter_map(|port| port["PrivatePort"].as_u64()).min().map(|port| port.to_string())
}

/// Keys are case-insensitive, but names are not.
fn objects<'c>(container: &'c Json, prefix: &str) -> Objects<'c> {
    let mut objects = Objects::new();
    for (label, value) in container["Labels"].as_object().into_iter().flatten() {
        if let Some((start, rest)) = label.split_at_checked(prefix.len())
            && start.eq_ignore_ascii_case(prefix)
            && let Some(((name, key), value)) = rest.split_once('.').zip(value.as_str())
        {
            objects.entry(name).or_default().insert(key.to_ascii_lowercase(), value);
        }
    }
    objects
}

fn router<'c>(
    name: &str,
    keys: &BTreeMap<String, &'c str>,
    services: &Objects<'c>,
    listeners: &[&'c Listener],
) -> Definition<'c> {
    let service = match keys.get("service") {
        Some(name) => services
            .get(name.trim_end_matches("@docker"))
            .map(Some)
            .ok_or("its service is not in this container's labels"),
        None if services.len() > 1 => Err("it must name one of the container's services"),
        None => Ok(services.values().next()),
    };
    let setting = |key: &str| service.ok().flatten().and_then(|keys| keys.get(key)).copied();
    let guard = ["middlewares", "tls.options"]
        .into_iter()
        .find(|key| keys.get(*key).is_some_and(|value| !value.is_empty()));
    let to_route = |terms: Vec<Matcher<'_>>| {
        let (route, unsupported) = conditions(&terms);
        match (guard, unsupported, service) {
            (Some(key), ..) => route
                .invalid(key, "Traefik's label is not supported, and may restrict access")
                .fail_closed(),
            (None, Some(name), _) => {
                route.invalid("when.rule", &format!("{name} is not supported here"))
            }
            (None, None, Err(why)) => route.invalid("service", why).fail_closed(),
            (None, None, Ok(_)) => route,
        }
    };
    let routes = match keys.get("rule").and_then(|rule| parse(rule)) {
        Some(alternatives) => alternatives.into_iter().map(to_route).collect(),
        None => vec![
            ContributedRoute::new("", "").invalid("when.rule", "the rule is missing or invalid"),
        ],
    };
    let needs_tls = is_tls_router(keys);
    let is_chosen = |listener: &&Listener| {
        let has_tls = listener.tls.is_some();
        let is_named = |entry: &str| match entry.trim() {
            name if listeners.iter().any(|one| one.name.as_str() == name) => {
                name == listener.name.as_str()
            }
            "web" | "http" => !has_tls,
            "websecure" | "https" => has_tls,
            _ => false,
        };
        (has_tls || !needs_tls)
            && keys.get("entrypoints").is_none_or(|list| list.split(',').any(is_named))
    };
    let pool_keys = match setting("loadbalancer.server.scheme") {
        Some("https") => vec![("tls", "true")],
        Some("h2c") => vec![("protocol", "http2")],
        _ => Vec::new(),
    };
    Definition {
        name: name.to_owned(),
        routes,
        listeners: listeners.iter().copied().filter(is_chosen).collect(),
        has_action: false,
        is_closed: guard.is_some(),
        port: setting("loadbalancer.server.port"),
        pool_keys,
    }
}

fn is_tls_router(keys: &BTreeMap<String, &str>) -> bool {
    keys.iter().any(|(key, value)| key.starts_with("tls") && !value.eq_ignore_ascii_case("false"))
}

/// Whether this is the plain router of a pair with one rule. Traefik gives it no TLS requests.
fn has_tls_twin(keys: &BTreeMap<String, &str>, routers: &Objects<'_>) -> bool {
    !is_tls_router(keys)
        && !keys.contains_key("entrypoints")
        && routers
            .values()
            .any(|other| is_tls_router(other) && other.get("rule") == keys.get("rule"))
}

/// A route for the matchers that can be translated, and the name of one that cannot.
fn conditions<'r>(terms: &[Matcher<'r>]) -> (ContributedRoute, Option<&'r str>) {
    let mut route = ContributedRoute::new("", "");
    let (mut has_host, mut has_path, mut unsupported) = (false, false, None);
    for Matcher { name, argument } in terms {
        route = match name.to_ascii_lowercase().as_str() {
            // Version 2 has regular expressions in braces.
            _ if argument.contains('{') => {
                unsupported = Some("a pattern in braces");
                route
            }
            "host" if !std::mem::replace(&mut has_host, true) => route.host(argument),
            "path" if !std::mem::replace(&mut has_path, true) => route.path(argument),
            "pathprefix" if *argument == "/" => route,
            // It ends anywhere, not only between segments.
            "pathprefix" if !std::mem::replace(&mut has_path, true) => {
                // Precedence counts only whole segments, so `/api` and `/api-docs` need a rank.
                let rank = u16::try_from(argument.len()).unwrap_or(u16::MAX);
                route.path_pattern(&format!("~{}.*", escape_regex(argument))).set("rank", rank)
            }
            _ => {
                unsupported = Some(*name);
                route
            }
        };
    }
    (route, unsupported)
}

#[derive(Debug, Clone, Copy)]
struct Matcher<'r> {
    name: &'r str,
    argument: &'r str,
}

/// A rule holds if all matchers of one alternative do.
type Alternatives<'r> = Vec<Vec<Matcher<'r>>>;

fn parse(rule: &str) -> Option<Alternatives<'_>> {
    let mut parser = Parser { rest: rule };
    parser.any(0).filter(|_| parser.rest.trim().is_empty())
}

struct Parser<'r> {
    rest: &'r str,
}

impl<'r> Parser<'r> {
    fn any(&mut self, depth: usize) -> Option<Alternatives<'r>> {
        let mut alternatives = self.all(depth)?;
        while self.skip("||") {
            alternatives.extend(self.all(depth)?);
        }
        (alternatives.len() <= MAX_ALTERNATIVES).then_some(alternatives)
    }

    fn all(&mut self, depth: usize) -> Option<Alternatives<'r>> {
        let mut left = self.term(depth)?;
        while self.skip("&&") {
            let right =
                self.term(depth).filter(|right| left.len() * right.len() <= MAX_ALTERNATIVES)?;
            left = left
                .iter()
                .flat_map(|one| right.iter().map(|other| [one.as_slice(), other].concat()))
                .collect();
        }
        Some(left)
    }

    fn term(&mut self, depth: usize) -> Option<Alternatives<'r>> {
        if depth > MAX_ALTERNATIVES {
            return None;
        }
        if self.skip("!") {
            return self
                .term(depth + 1)
                .map(|_| vec![vec![Matcher { name: "negation", argument: "" }]]);
        }
        if self.skip("(") {
            return self.any(depth + 1).filter(|_| self.skip(")"));
        }
        let (name, rest) = self.rest.split_once('(')?;
        self.rest = rest;
        // In version 2, a matcher takes several alternatives.
        let mut alternatives = Vec::new();
        loop {
            let quote = ["`", "\""].into_iter().find(|quote| self.skip(quote))?;
            let (argument, rest) = self.rest.split_once(quote)?;
            self.rest = rest;
            alternatives.push(vec![Matcher { name: name.trim(), argument }]);
            if !self.skip(",") {
                return self.skip(")").then_some(alternatives);
            }
        }
    }

    fn skip(&mut self, token: &str) -> bool {
        self.rest.trim_start().strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn expanded(rule: &str) -> Option<String> {
        let all = |terms: Vec<Matcher<'_>>| {
            terms
                .iter()
                .map(|one| format!("{}:{}", one.name, one.argument))
                .collect::<Vec<_>>()
                .join(" ")
        };
        parse(rule)
            .map(|alternatives| alternatives.into_iter().map(all).collect::<Vec<_>>().join(" | "))
    }

    #[test]
    fn rules_expand_to_alternatives() {
        for (rule, expected) in [
            ("Host(`a`)", "Host:a"),
            ("Host(`a`, \"b\")", "Host:a | Host:b"),
            ("Host(`a`) || Host(`b`) && Path(`/)`)", "Host:a | Host:b Path:/)"),
            (
                " ( Host(`a`)||Host(`b`) ) && PathPrefix(`/x`) ",
                "Host:a PathPrefix:/x | Host:b PathPrefix:/x",
            ),
            ("Host(`a`) && !(Path(`/x`) || Path(`/y`))", "Host:a negation:"),
        ] {
            assert_eq!(expanded(rule).as_deref(), Some(expected));
        }
    }

    #[test]
    fn a_plain_router_leaves_tls_to_its_twin() {
        for (key, value, expected) in [
            ("middlewares", "to-https", true),
            ("tls", "False", true),
            ("entrypoints", "websecure", false),
            ("rule", "Host(`b`)", false),
        ] {
            let mut container = serde_json::json!({ "Labels": { "a.rule": "Host(`a`)", "b.rule": "Host(`a`)", "b.tls": "true" } });
            container["Labels"][format!("a.{key}")] = value.into();
            let routers = objects(&container, "");
            assert_eq!(has_tls_twin(&routers["a"], &routers), expected, "{key}");
            assert!(!has_tls_twin(&routers["b"], &routers));
        }
    }

    #[test]
    fn patterns_of_version_2_are_not_taken_literally() {
        let rule = parse("PathPrefix(`/u/{id:[0-9]+}`)").unwrap();
        assert_eq!(conditions(&rule[0]).1, Some("a pattern in braces"));
    }

    #[test]
    fn broken_and_oversized_rules_are_rejected() {
        let wide = ["(Host(`a`) || Host(`b`))"; 7].join(" && ");
        for rule in [
            "",
            "Host(a)",
            "Host(`a`",
            "Host(`a`) &&",
            "Host(`a`) Path(`/`)",
            &"(".repeat(100_000),
            &wide,
        ] {
            assert_eq!(expanded(rule), None);
        }
    }
}
