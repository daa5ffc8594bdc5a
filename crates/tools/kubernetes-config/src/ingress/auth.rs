//! Translates source ranges and basic authentication.

use std::collections::HashSet;

use evenkeel_auth::Users;
use evenkeel_config::ObjectName;
use evenkeel_config::contribution::{ContributedRoute, RejectWith};
use evenkeel_types::decode_text;

use super::annotations::Annotations;
use super::values::network;
use crate::objects::Objects;
use crate::output::Output;

const RANGES: [(&str, &str); 3] = [
    ("whitelist-source-range", "allow"),
    ("allowlist-source-range", "allow"),
    ("denylist-source-range", "deny"),
];

pub(super) fn is_guarded(annotations: &Annotations<'_>) -> bool {
    let mut names =
        RANGES.iter().map(|(name, _)| *name).chain(["auth-type", "auth-secret", "auth-url"]);
    annotations.untranslated_guard.is_some() || names.any(|name| annotations.get(name).is_some())
}

pub(super) fn ranges(
    annotations: &Annotations<'_>,
    mut route: ContributedRoute,
) -> ContributedRoute {
    for (name, key) in RANGES {
        route = match annotations.list(name) {
            None => route,
            Some(ranges) if ranges.is_empty() => route.invalid(name, "it has no address"),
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

    let Some(file) = objects.secrets.get(&name).and_then(|secret| secret.spec.users.as_deref())
    else {
        // Unlike an invalid route, this one is still checked, so no other problem stays hidden.
        let message = format!("auth-secret: there is no Secret {name} with the key \"auth\"");
        output.notice(&annotations.ingress.id, "Rejected", message);
        return route.reject(RejectWith::RouteInvalid);
    };

    if let Some(realm) = annotations.get("auth-realm").filter(|realm| !realm.is_empty()) {
        route = route.set("basic_auth.realm", realm);
    }
    // The password is for us alone.
    route = route.set_request_header("authorization", "");
    route.set("basic_auth.users", "users").file("users", usable_users(annotations, file, output))
}

/// `None` if the annotation is empty, or names another namespace.
fn secret_name(annotations: &Annotations<'_>, annotation: &str) -> Option<ObjectName> {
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
