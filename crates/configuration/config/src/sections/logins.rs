//! Checks the logins against the routes that use them, and hints at those that protect less than their
//! author may think.

use std::collections::HashMap;

use evenkeel_route::HostPattern;

use crate::{ForwardedTrust, Listener, LoginProvider, Route};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;

/// A route with a login.
struct Use<'c> {
    listener: &'c Listener,
    /// The listener's position.
    position: &'c Position,
    route: &'c Route,
    login: &'c LoginProvider,
}

/// `tables` has the name and position of each `[login.NAME]`.
pub(super) fn check(
    cx: &ReadContext<'_>,
    tables: &[(&str, Position)],
    listeners: &[NamedSection<'_, Listener>],
) {
    let mut all = Vec::new();
    for named in listeners {
        let Some(listener) = &named.value else { continue };
        all.extend(listener.routes().iter().filter_map(|route| {
            let login = &route.policies.access_control.login.as_ref()?.provider;
            Some(Use { listener, position: &named.position, route, login })
        }));
    }

    for (name, position) in tables {
        let is_own = |one: &&Use<'_>| !one.login.is_inline && one.login.name.as_str() == *name;
        let uses: Vec<_> = all.iter().filter(is_own).collect();

        // A source may contribute the routes.
        if uses.is_empty() && !cx.has_sources.get() {
            let advice =
                format!("add login.provider = {name:?} to a site or a route, or remove it");
            cx.hint(position, format!("no route uses the login {name:?}"), advice);
        }
        if let Some(exposed) = uses.iter().find(|one| is_exposed(one.listener, one.route)) {
            hint_at_exposure(cx, position, exposed.route);
        }
        check_host(cx, position, &uses);
    }

    let mut inline = all.iter().filter(|one| one.login.is_inline);
    if let Some(exposed) = inline.find(|one| is_exposed(one.listener, one.route)) {
        hint_at_exposure(cx, exposed.position, exposed.route);
    }
    check_names(cx, &all);
}

fn hint_at_exposure(cx: &ReadContext<'_>, position: &Position, route: &Route) {
    cx.hint(
        position,
        format!("the route {:?} has no TLS, so its sessions can be stolen", route.shown_label()),
        "serve the route over HTTPS, or set `http.trust_forwarded` if a proxy in front terminates TLS",
    );
}

/// Browsers reach the login's `host` on the port that they have come to.
fn check_host(cx: &ReadContext<'_>, position: &Position, uses: &[&Use<'_>]) {
    let Some(login) = uses.first().map(|one| one.login) else { return };
    let Some(host) = &login.host else { return };

    let serves_host = |one: &&&Use<'_>| one.route.login_at(login.name.as_str(), host).is_some();
    let serving: Vec<_> = uses.iter().filter(serves_host).map(|one| &one.listener.name).collect();
    let Some(lost) = uses.iter().find(|one| !serving.contains(&&one.listener.name)) else { return };

    let message = format!(
        "the listener {:?} has no site with this login for its host {host}",
        lost.listener.name.as_str()
    );
    let advice = format!(
        "add [site.{host:?}] with respond.status = 204 and the same `login` as the other sites"
    );
    if cx.has_sources.get() {
        cx.hint(position, message, advice);
    } else {
        cx.problem(position, message, Some(advice));
    }
}

/// A host has one form for each name of a login, and all logins without a table have the same name.
fn check_names(cx: &ReadContext<'_>, all: &[Use<'_>]) {
    let mut first_uses = HashMap::new();
    for one in all {
        let hosts = one.route.when.host.iter().flat_map(HostPattern::entries).map(Some);
        for host in hosts.chain(one.route.when.host.is_none().then_some(None)) {
            let key = (&one.listener.name, &one.login.name, host.map(ToString::to_string));
            let first: &Use<'_> = first_uses.entry(key).or_insert(one);
            if first.login != one.login {
                let message = format!(
                    "the routes {:?} and {:?} have one host, but logins with different users",
                    first.route.shown_label(),
                    one.route.shown_label()
                );
                let advice =
                    "move the users of one to a [login.NAME], and name it in `login.provider`";
                return cx.problem(one.position, message, Some(advice.to_owned()));
            }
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
