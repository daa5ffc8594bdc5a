//! Translates source ranges and basic authentication.

use std::collections::HashSet;

use evenkeel_auth::Users;
use evenkeel_config::ObjectName;
use evenkeel_config::contribution::{ContributedRoute, RejectWith};
use evenkeel_config::key;
use evenkeel_import::Snippet;
use evenkeel_types::decode_text;

use super::annotations::Annotations;
use super::values::network;
use crate::objects::Objects;
use crate::output::Output;
use crate::spec::networks;

const RANGES: [(&str, &str); 3] = [
    ("whitelist-source-range", "allow"),
    ("allowlist-source-range", "allow"),
    ("denylist-source-range", "deny"),
];

pub(super) fn is_guarded(annotations: &Annotations<'_>) -> bool {
    RANGES.iter().any(|(name, _)| annotations.has_any(name)) || has_request_guard(annotations)
}

/// Whether it has a guard that cannot decide by the client's address alone.
pub(super) fn has_request_guard(annotations: &Annotations<'_>) -> bool {
    let mut snippets = annotations.location_snippet.iter().chain(&annotations.server_snippet);
    annotations.untranslated_guard.is_some()
        || annotations.firewall.is_some()
        || annotations.has_any("auth-secret auth-tls-secret auth-type auth-url")
        || snippets.any(Snippet::is_guard)
}

/// The clients that need no credentials because of `satisfy: any`.
pub(super) fn exempt_ranges(
    annotations: &Annotations<'_>,
    output: &mut Output<'_>,
) -> Option<Vec<String>> {
    if !annotations.has_any("satisfy") || !annotations.has_any("auth-type auth-url") {
        return None;
    }

    let mut snippets = annotations.location_snippet.iter().chain(&annotations.server_snippet);
    let has_both = annotations.has_any("auth-type") && annotations.has_any("auth-url");
    if has_both
        || annotations.has_any("denylist-source-range")
        || snippets.any(|one| one.admitted.is_some())
    {
        let message =
            "satisfy: only allowlist-source-range replaces credentials; all other guards apply";
        annotations.report(output, message.to_owned());
    }

    let ranges =
        annotations.list("allowlist-source-range").or(annotations.list("whitelist-source-range"))?;
    Some(ranges.into_iter().map(network).collect())
}

/// As in nginx, the Ingress's own allow list replaces the networks that a snippet admits. A default
/// must not widen them.
pub(super) fn ranges(
    annotations: &Annotations<'_>,
    of_snippet: Option<&[String]>,
    mut route: ContributedRoute,
) -> ContributedRoute {
    for (name, key) in RANGES {
        route = match annotations.list(name) {
            None => route,
            Some(ranges) if ranges.is_empty() => route.invalid(name, "it has no address"),
            Some(ranges)
                if let Some(own) = of_snippet
                    && key == "allow"
                    && annotations.has_default_allow_list =>
            {
                let both = networks::intersection(ranges.into_iter().map(network), own.iter());
                route.set(key, both.unwrap_or_default())
            }
            Some(ranges) => route.set(key, Vec::from_iter(ranges.into_iter().map(network))),
        };
    }
    route
}

pub(super) fn basic(
    annotations: &Annotations<'_>,
    mut route: ContributedRoute,
    objects: &Objects,
    output: &mut Output<'_>,
) -> ContributedRoute {
    if !annotations.has_any("auth-type auth-secret") {
        return route;
    }
    if annotations.get("auth-type") != Some("basic") {
        return route.invalid("auth-secret", "it needs an auth-type of \"basic\"");
    }
    let Some(name) = secret_name(annotations, "auth-secret") else {
        return route
            .invalid("auth-secret", "it must name a Secret in the namespace of the Ingress");
    };

    let Some(file) = user_file(annotations, objects) else {
        let content = if is_map(annotations) { "password hashes" } else { "the key \"auth\"" };
        // Unlike an invalid route, this one is still checked, so no other problem stays hidden.
        let message = format!("auth-secret: there is no Secret {name} with {content}");
        output.notice(&annotations.ingress.id, "Rejected", message);
        return route.reject(RejectWith::RouteInvalid);
    };

    if let Some(realm) = annotations.get("auth-realm").filter(|realm| !realm.is_empty()) {
        route = route.set(key!("basic_auth.realm"), realm);
    }
    // The password is for us alone.
    route = route.set_request_header("authorization", "");
    route
        .set(key!("basic_auth.users"), "users")
        .file("users", usable_users(annotations, file, output))
}

/// The content of `auth-secret`, in the format of htpasswd.
pub(super) fn user_file<'o>(
    annotations: &Annotations<'_>,
    objects: &'o Objects,
) -> Option<&'o [u8]> {
    let secret = &objects.secrets.get(&secret_name(annotations, "auth-secret")?)?.spec;
    if is_map(annotations) { secret.user_map.as_deref() } else { secret.users.as_deref() }
}

fn is_map(annotations: &Annotations<'_>) -> bool {
    annotations.get("auth-secret-type") == Some("auth-map")
}

/// Where nothing is verified, a client still must not send what authentication would have replaced.
pub(super) fn without_credentials(
    annotations: &Annotations<'_>,
    route: ContributedRoute,
) -> ContributedRoute {
    let mut names = annotations.list("auth-response-headers").unwrap_or_default();
    names.extend(annotations.has_any("auth-type").then_some("authorization"));
    names
        .into_iter()
        .fold(route, |route, name| route.set_request_header(&name.to_ascii_lowercase(), ""))
}

/// `None` if the annotation is empty, or names another namespace.
pub(super) fn secret_name(annotations: &Annotations<'_>, annotation: &str) -> Option<ObjectName> {
    let own = annotations.ingress.namespace();
    let written = annotations.get(annotation)?;
    let (namespace, name) = written.split_once('/').unwrap_or((own, written));
    (namespace == own && !name.is_empty()).then(|| ObjectName::new(own, name))
}

/// As in nginx, the first line of a user decides, and a broken line affects no other user.
fn usable_users(annotations: &Annotations<'_>, file: &[u8], output: &mut Output<'_>) -> String {
    let text = decode_text(file).unwrap_or_default();
    let mut names = HashSet::new();
    let mut usable = Vec::new();
    for (number, line) in (1..).zip(text.lines()) {
        if !names.insert(line.trim().split(':').next()) {
            continue;
        }

        match Users::parse(line) {
            Ok(_) => usable.push(line),
            Err(error) => {
                let message =
                    format!("auth-secret: the user in line {number} cannot log in: {}", error.what);
                annotations.report(output, message);
            }
        }
    }
    usable.join("\n")
}
