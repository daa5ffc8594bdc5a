//! Translates the hosts and paths of an Ingress, and `rewrite-target`.

use evenkeel_config::Table;
use evenkeel_config::contribution::{ContributedRoute, escape_regex, escape_template};

use super::annotations::Annotations;
use crate::output::{Host, Path};
use crate::spec::ingress;

/// Each path leaves this many ranks to its canary routes.
const RANKS_PER_PATH: u16 = 8;
const MAX_RANKED_BYTES: u16 = 4_096;

pub(super) fn host(host: &str) -> Host {
    match host.strip_prefix("*.") {
        // Unlike ours, its wildcard stands for one label.
        Some(parent) => Host::Pattern(format!(r"~[^.]+\.{}", escape_regex(parent))),
        None if host.is_empty() => Host::Any,
        None => Host::Exact(host.to_owned()),
    }
}

/// The condition and the rank for `app-root`.
pub(super) fn root(is_regex: bool) -> (Path, u16) {
    if is_regex {
        // A regular expression such as `/(.*)` would take precedence over an exact path.
        (Path::Regex("/".to_owned()), (MAX_RANKED_BYTES + 1) * RANKS_PER_PATH)
    } else {
        (Path::Exact("/".to_owned()), 1)
    }
}

/// Whether this path makes all paths of its host regular expressions.
pub(super) fn needs_regex(annotations: &Annotations<'_>, path: &ingress::Path) -> bool {
    annotations.is_true("use-regex") || rewrite_target(annotations, path).is_some()
}

/// The condition, the rank, and the route with its rewrite.
pub(super) fn translate(
    annotations: &Annotations<'_>,
    path: &ingress::Path,
    is_regex: bool,
    route: ContributedRoute,
) -> (Path, u16, ContributedRoute) {
    let text = if path.path.is_empty() { "/" } else { &path.path };
    let length = u16::try_from(text.len()).unwrap_or(u16::MAX).min(MAX_RANKED_BYTES);
    if !is_regex {
        let condition = match path.path_type.as_str() {
            "Exact" => Path::Exact(text.to_owned()),
            "Prefix" => Path::prefix(text),
            _ if text == "/" => Path::Any,
            // Like a location of nginx, it may end within a segment.
            _ => Path::Regex(format!("{}.*", escape_regex(text))),
        };
        // Precedence counts only whole segments, so `/api` and `/api-docs` need a rank.
        let rank = if matches!(condition, Path::Regex(_)) { length * RANKS_PER_PATH } else { 1 };
        return (condition, rank, route);
    }
    // As in ingress-nginx: case-insensitive, open at the end, and the longest first.
    let regex = |pattern: &str| format!("(?i)(?:{pattern}).*");
    let pattern = text.trim_start_matches('^');
    let Ok(parsed) = regex_syntax::parse(pattern) else {
        // Its requests are unknown, so all that might be its own are rejected. Only a guard makes
        // that necessary.
        let literal =
            pattern.split(|one: char| r"\.+*?()|[]{}^$".contains(one)).next().unwrap_or_default();
        let key = if super::auth::is_guarded(annotations) { "path" } else { "when.path" };
        let message =
            format!("{text:?} is not a supported regular expression; there is no look-around");
        return (
            Path::Regex(format!("{}|$^", regex(literal))),
            length * RANKS_PER_PATH,
            route.invalid(key, &message),
        );
    };
    let route = match rewrite_target(annotations, path) {
        Some(target) => rewrite(
            route,
            &format!("^{}", regex(pattern)),
            target,
            parsed.properties().explicit_captures_len(),
        ),
        None => route,
    };
    (Path::Regex(regex(pattern)), length * RANKS_PER_PATH, route)
}

fn rewrite_target<'o>(annotations: &Annotations<'o>, path: &ingress::Path) -> Option<&'o str> {
    annotations.get("rewrite-target").filter(|target| !target.is_empty() && *target != path.path)
}

fn rewrite(route: ContributedRoute, regex: &str, target: &str, groups: usize) -> ContributedRoute {
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let parameters = query.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        template(value, 0).filter(|_| !value.contains('$')).map(|value| (name, value))
    });
    let (Some(to), Some(parameters)) = (
        template(path, groups).filter(|_| !path.contains("://")),
        parameters.collect::<Option<Table>>(),
    ) else {
        return route.invalid(
            "rewrite-target",
            "only a path with the groups $1 to $9, and a fixed query, are translated",
        );
    };
    let to = if to.starts_with(['/', '$']) { to } else { format!("/{to}") };
    let route = route.set("rewrite.regex.match", regex).set("rewrite.regex.to", to);
    if query.is_empty() { route } else { route.set("rewrite.query.set", parameters) }
}

/// `None` if it has a variable. In nginx, a group that does not exist is empty.
fn template(text: &str, groups: usize) -> Option<String> {
    let mut parts = text.split('$');
    let mut template = escape_template(parts.next()?);
    for part in parts {
        let group = part.chars().next()?.to_digit(10)?;
        if group as usize <= groups {
            template.push_str(&format!("${{{group}}}"));
        }
        template.push_str(&escape_template(&part[1..]));
    }
    Some(template)
}
