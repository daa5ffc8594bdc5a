//! Translates the annotations that restrict access.

use std::net::IpAddr;

use evenkeel_config::ObjectName;
use evenkeel_config::contribution::{
    ContributedPool, ContributedRoute, escape_template, object_name,
};

use super::annotations::Annotations;
use crate::objects::Objects;
use crate::output::Output;

const RANGES: [(&str, &str); 3] = [
    ("whitelist-source-range", "allow"),
    ("allowlist-source-range", "allow"),
    ("denylist-source-range", "deny"),
];

/// The variables of nginx that a location may have; longer ones come first.
const VARIABLES: [(&str, &str); 9] = [
    ("$scheme://$host$escaped_request_uri", "{encoded_url}"),
    ("$scheme://$http_host$escaped_request_uri", "{encoded_url}"),
    ("$escaped_request_uri", "{path}"),
    ("$request_uri", "{path}{query}"),
    ("$request_method", "{method}"),
    ("$best_http_host", "{host}"),
    ("$http_host", "{host}"),
    ("$host", "{host}"),
    ("$scheme", "{scheme}"),
];

pub(super) fn is_guarded(annotations: &Annotations<'_>) -> bool {
    let mut names =
        RANGES.iter().map(|(name, _)| *name).chain(["auth-type", "auth-secret", "auth-url"]);
    annotations.untranslated_guard.is_some() || names.any(|name| annotations.get(name).is_some())
}

pub(super) fn route(
    annotations: &Annotations<'_>,
    host: &str,
    mut route: ContributedRoute,
    objects: &Objects,
    output: &mut Output<'_>,
) -> ContributedRoute {
    for (name, key) in RANGES {
        route = match annotations.list(name) {
            None => route,
            Some(networks) if networks.is_empty() => route.invalid(name, "it has no address"),
            Some(networks) => route.set(key, networks),
        };
    }
    if annotations.get("auth-type").or(annotations.get("auth-secret")).is_some() {
        route = match users(annotations, objects) {
            Ok(users) => route.set("basic_auth.users", "users").file("users", users),
            Err(why) => return route.invalid("auth-secret", &why),
        };
        if let Some(realm) = annotations.get("auth-realm") {
            route = route.set("basic_auth.realm", realm);
        }
    }
    match annotations.get("auth-url") {
        Some(url) => forward_auth(annotations, host, url, route.clone(), output)
            .unwrap_or_else(|why| route.invalid("auth-url", why)),
        None => route,
    }
}

fn users<'o>(annotations: &Annotations<'_>, objects: &'o Objects) -> Result<&'o [u8], String> {
    if annotations.get("auth-type") != Some("basic") {
        return Err("it needs an auth-type of \"basic\"".to_owned());
    }
    let namespace = annotations.ingress.namespace();
    let written = annotations.get("auth-secret").unwrap_or_default();
    let name = match written.split_once('/') {
        Some((other, _)) if other != namespace => {
            return Err("the Secret must be in the namespace of the Ingress".to_owned());
        }
        Some((_, name)) => ObjectName::new(namespace, name),
        None => ObjectName::new(namespace, written),
    };
    let users = objects.secrets.get(&name).and_then(|secret| secret.spec.users.as_deref());
    users.ok_or_else(|| format!("there is no Secret {name} with the key \"auth\""))
}

fn forward_auth(
    annotations: &Annotations<'_>,
    host: &str,
    url: &str,
    mut route: ContributedRoute,
    output: &mut Output<'_>,
) -> Result<ContributedRoute, &'static str> {
    let url = if host.is_empty() || host.starts_with('*') {
        url.to_owned()
    } else {
        url.replace("$host", host)
    };
    let (scheme, rest) = url
        .split_once("://")
        .filter(|_| !url.contains('$'))
        .ok_or("it must be a URL whose only variable is $host")?;
    let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
    let pool = auth_pool(annotations, scheme, authority, output)?;
    route = route.set("forward_auth.pool", pool).set("forward_auth.host", authority);
    route = route.set("forward_auth.path", if path.is_empty() { "/" } else { path });
    route = route.set("headers.request.set.x-original-url", "{scheme}://{host}{path}{query}");
    route = route.set("headers.request.set.x-original-method", "{method}");
    if let Some(headers) = annotations.list("auth-response-headers").filter(|list| !list.is_empty())
    {
        route = route.set("forward_auth.copy_headers", headers);
    }
    if let Some(signin) = annotations.get("auth-signin").filter(|url| !url.is_empty()) {
        let mut login =
            location(signin).ok_or("auth-signin has a variable that is not translated")?;
        if !signin.contains("?rd=") && !signin.contains("&rd=") {
            login.push_str(if signin.contains('?') {
                "&rd={encoded_url}"
            } else {
                "?rd={encoded_url}"
            });
        }
        route = route.set("forward_auth.login", login);
    }
    Ok(route)
}

fn auth_pool(
    annotations: &Annotations<'_>,
    scheme: &str,
    authority: &str,
    output: &mut Output<'_>,
) -> Result<String, &'static str> {
    let (has_tls, default_port) = match scheme {
        "http" => (false, "80"),
        "https" => (true, "443"),
        _ => return Err("its scheme must be http or https"),
    };
    let (host, port) = authority.split_once(':').unwrap_or((authority, default_port));
    let is_name = host.contains('.')
        && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-.".contains(&byte));
    let is_local = match host.trim_end_matches('.').parse::<IpAddr>() {
        Ok(IpAddr::V4(ip)) => ip.is_loopback() || ip.is_link_local() || ip.is_unspecified(),
        _ => host.trim_end_matches('.').to_ascii_lowercase().ends_with("localhost"),
    };
    if !is_name || is_local || port.parse::<u16>().is_err() {
        return Err("its host must be a full name or an IPv4 address, and not local");
    }
    let with_tls =
        |pool: ContributedPool| if has_tls { pool.set("tls.server_name", host) } else { pool };
    if let [service, namespace, "svc", ..] = host.split('.').collect::<Vec<_>>()[..]
        && let Ok(backend) =
            output.services.find(&ObjectName::new(namespace, service), port, &["TCP"])
    {
        return Ok(output.service_pool(backend, if has_tls { host } else { "" }, with_tls));
    }
    let name =
        object_name(&format!("{}_auth_{scheme}_{host}_{port}", annotations.ingress.namespace()));
    let pool = ContributedPool::new(&name).object(&annotations.ingress.id.to_string());
    output.add_pool(&name, with_tls(pool.targets([format!("{host}:{port}")])));
    Ok(name)
}

/// The template for a URL with variables of nginx; `None` if one is unknown.
pub(super) fn location(mut url: &str) -> Option<String> {
    let mut template = String::new();
    while let Some(at) = url.find('$') {
        template.push_str(&escape_template(&url[..at]));
        let (ours, rest) = VARIABLES
            .iter()
            .find_map(|(name, ours)| Some((ours, url[at..].strip_prefix(name)?)))?;
        template.push_str(ours);
        url = rest;
    }
    Some(template + &escape_template(url))
}
