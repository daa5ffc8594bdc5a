//! Hints at logins that protect less than their author may think.

use evenkeel_route::HostPattern;

use crate::{ForwardedTrust, Listener, Route};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;

/// `providers` has the name and position of each `[login.NAME]`.
pub(super) fn hint(
    cx: &ReadContext<'_>,
    providers: &[(&str, Position)],
    listeners: &[NamedSection<'_, Listener>],
) {
    for (name, position) in providers {
        let is_user = |route: &Route| {
            let login = route.policies.access_control.login.as_ref();
            login.is_some_and(|login| login.provider.name.as_str() == *name)
        };

        let mut users = Vec::new();
        for listener in listeners.iter().filter_map(|named| named.value.as_ref()) {
            let routes = listener.routes().iter().filter(|route| is_user(route));
            users.extend(routes.map(|route| (listener, route)));
        }

        if users.is_empty() {
            let advice =
                format!("add login.provider = {name:?} to a site or a route, or remove it");
            cx.hint(position, format!("no route uses the login {name:?}"), advice);
        }
        if let Some((_, route)) = users.iter().find(|(listener, route)| is_exposed(listener, route))
        {
            cx.hint(
                position,
                format!(
                    "the route {:?} has no TLS, so its sessions can be stolen",
                    route.shown_label()
                ),
                "serve the route over HTTPS, or set `http.trust_forwarded` if a proxy in front \
                 terminates TLS",
            );
        }
    }
}

fn is_exposed(listener: &Listener, route: &Route) -> bool {
    let is_local = |host: &HostPattern| {
        host.exact().is_some_and(|name| name.rsplit('.').next() == Some("localhost"))
    };

    listener.tls.is_none()
        && listener.http().is_some_and(|http| http.settings.trust_forwarded == ForwardedTrust::Off)
        && !route.when.host.as_ref().is_some_and(|hosts| hosts.entries().iter().all(is_local))
}
