//! Translates the paths of an Ingress, and `rewrite-target`.

use std::collections::BTreeMap;

use evenkeel_config::Table;
use evenkeel_config::contribution::{ContributedRoute, escape_regex, escape_template};
use evenkeel_config::key;
use evenkeel_translation::fail_closed::{beginning_with, is_supported, plain_start, regex_start};
use evenkeel_translation::{Path, When};

use super::annotations::Annotations;
use crate::spec::ingress;

/// Each path leaves this many ranks to its routes for canaries and for `satisfy`.
const RANKS_PER_PATH: u16 = 8;
const MAX_RANKED_BYTES: u16 = 4_096;
const TOP_RANK: u16 = (MAX_RANKED_BYTES + 1) * RANKS_PER_PATH;

/// How the paths of a host are read. The highest value among its Ingresses applies.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Syntax {
    #[default]
    Literal,
    /// An annotation that is not understood may make them regular expressions.
    Unknown,
    Regex,
}

/// By host.
pub(super) type Syntaxes<'o> = BTreeMap<&'o str, Syntax>;

/// Whether a request has this path; `None` if only a regular expression can tell.
pub(super) fn matches(path: &ingress::Path, syntax: Syntax, request: &str) -> Option<bool> {
    let text = path.path.as_str();
    if syntax != Syntax::Literal {
        let start = regex_start(text);
        let begins_alike = request.to_ascii_lowercase().starts_with(&start.to_ascii_lowercase());
        return (!begins_alike || start == text).then_some(begins_alike);
    }

    Some(match path.path_type.as_str() {
        "Exact" => request == text,
        "Prefix" => Path::Exact(request.to_owned()).is_within(text.trim_end_matches('/')),
        _ => request.starts_with(text),
    })
}

/// The condition and the rank for `app-root`.
pub(super) fn root(syntax: Syntax) -> (Path, u16) {
    match syntax {
        Syntax::Literal => (Path::Exact("/".to_owned()), 1),
        // A regular expression such as `/(.*)` would take precedence over an exact path.
        Syntax::Unknown | Syntax::Regex => (Path::Regex("/".to_owned()), TOP_RANK),
    }
}

/// The condition and the rank for a location of a snippet with this beginning.
pub(super) fn location(prefix: &str, syntax: Syntax) -> (Path, u16) {
    let flags = if syntax == Syntax::Literal { "" } else { "(?i)" };
    let length = u16::try_from(prefix.len()).unwrap_or(u16::MAX).min(MAX_RANKED_BYTES);
    // The length of a regular expression does not say whether it is more specific.
    let rank = if syntax == Syntax::Literal { length * RANKS_PER_PATH } else { TOP_RANK + length };
    (Path::Regex(format!("{flags}{}.*", escape_regex(prefix))), rank)
}

pub(super) fn syntax(annotations: &Annotations<'_>, rule: &ingress::Rule) -> Syntax {
    let of_path = |path: &ingress::Path| {
        if annotations.is_true("use-regex") || rewrite_target(annotations, path).is_some() {
            Syntax::Regex
        } else if annotations.may_mean_regex {
            Syntax::Unknown
        } else {
            Syntax::Literal
        }
    };
    rule.http.paths.iter().map(of_path).max().unwrap_or_default()
}

/// The condition, the rank, and the route with its rewrite. If the requests of a guarded path are
/// not known, the route rejects all that might be among them.
pub(super) fn translate(
    annotations: &Annotations<'_>,
    path: &ingress::Path,
    syntax: Syntax,
    route: ContributedRoute,
) -> (Path, u16, ContributedRoute) {
    let is_regex = syntax != Syntax::Literal;
    if !super::auth::is_guarded(annotations) {
        return as_written(annotations, path, is_regex, route);
    }

    let text = &path.path;
    let (condition, rank, written) = as_written(annotations, path, is_regex, route.clone());
    // Within our own group, `a)(b` would be valid.
    let is_valid = || {
        (!is_regex || regex_syntax::parse(text).is_ok())
            && is_supported(&When { path: condition.clone(), ..When::default() })
    };
    if syntax != Syntax::Unknown && (plain_start(text) == text || is_valid()) {
        return (condition, rank, written);
    }

    let (rank, cause) = match syntax {
        Syntax::Literal => (TOP_RANK, "is not a supported path"),
        Syntax::Regex => (rank, "is not a supported regular expression"),
        Syntax::Unknown => {
            (TOP_RANK, "depends on a use-regex or rewrite-target that is not understood")
        }
    };
    let (flags, start) =
        if is_regex { ("(?i)", regex_start(text)) } else { ("", plain_start(text)) };
    let condition = Path::Regex(format!("{flags}{}", beginning_with(start, rank)));
    let message =
        format!("{text:?} {cause} and has a guard, so paths that begin with {start} are rejected");
    (condition, rank, route.invalid("path", &message))
}

fn as_written(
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
        let message =
            format!("{text:?} is not a supported regular expression; there is no look-around");
        let route = route.invalid(key!("when.path"), &message);
        return (Path::Regex(regex(pattern)), length * RANKS_PER_PATH, route);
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
    let route = route.set(key!("rewrite.regex.match"), regex).set(key!("rewrite.regex.to"), to);
    if query.is_empty() { route } else { route.set(key!("rewrite.query.set"), parameters) }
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
