//! What ingress-nginx does without any annotation. The settings of a listener take precedence.

use std::time::Duration;

use evenkeel_config::contribution::ContributedRoute;
use evenkeel_config::{HttpSettings, Listener, key};
use evenkeel_translation::{Path, When};

use super::annotations::Annotations;
use crate::output::Output;

const OWN_TIMEOUT: Duration = Duration::from_secs(30);
const NGINX_TIMEOUT: Duration = Duration::from_secs(60);

/// An empty value removes the header.
const HEADERS: [(&str, &str); 5] = [
    ("x-real-ip", "{client_ip}"),
    ("x-request-id", "{request_id}"),
    ("x-forwarded-scheme", "{scheme}"),
    ("x-scheme", "{scheme}"),
    // CGI programs would take it for `HTTP_PROXY`.
    ("proxy", ""),
];

pub(super) fn route(
    annotations: &Annotations<'_>,
    listener: &Listener,
    mut route: ContributedRoute,
) -> ContributedRoute {
    let Some(http) = listener.http().filter(|_| annotations.is_nginx) else { return route };

    // Only a proxy in front knows which port its client has used.
    let port = if listener.tls.is_some() { "443" } else { "80" };
    let port = (!listener.trusts_forwarded()).then_some(("x-forwarded-port", port));
    for (name, value) in HEADERS.into_iter().chain(port) {
        if !http.policies.request.drops(|own| own == name) {
            route = route.set(&format!("{}.{name}", key!("headers.request.set")), value);
        }
    }

    timeouts(annotations, &http.settings, route)
}

/// The probes of cloud load balancers ask for `/healthz`, with a host that no Ingress has. Like
/// ingress-nginx, it comes before Ingresses without a host, but not before other routes for all requests.
pub(super) fn add_health_route(listener: &Listener, output: &mut Output<'_>) {
    let name = listener.name.as_str();
    let mut of_file = listener.routes().iter().filter(|route| route.origin.is_none());
    let serves_any_host = listener.pool().is_some()
        || of_file.any(|route| route.when.matches_all())
        || output.hostless_listeners.contains(name);

    if !serves_any_host {
        let when = When { path: Path::prefix("/healthz"), ..When::default() };
        output.add_builtin_route(
            name,
            when,
            ContributedRoute::new("ingress-healthz", name).respond(200, ""),
        );
    }
}

fn timeouts(
    annotations: &Annotations<'_>,
    listener: &HttpSettings,
    mut route: ContributedRoute,
) -> ContributedRoute {
    for (key, timeout) in [
        (key!("timeouts.body"), listener.body_timeout),
        (key!("timeouts.response"), listener.response_timeout),
        (key!("timeouts.send"), listener.send_timeout.unwrap_or(listener.write_timeout)),
    ] {
        if timeout == OWN_TIMEOUT {
            route = route.set(key, NGINX_TIMEOUT);
        }
    }

    // Otherwise the route's `response` would also end quiet event streams.
    match listener.event_idle_timeout {
        Some(idle) if !annotations.has_any("proxy-read-timeout") => {
            route.set(key!("timeouts.event_idle"), idle)
        }
        _ => route,
    }
}
