//! Checks that every name of a listener has an issuer.

use std::sync::Arc;

use super::{ANY_NAME, IssuerSelector, hosts_of};
use crate::sections::issuer::LOCAL;
use crate::{CertificateName, Issuer, Listener, Route};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;

/// Checks the references between listeners and issuers.
pub(crate) fn check(
    cx: &ReadContext<'_>,
    issuers: &[NamedSection<'_, Issuer>],
    listeners: &[NamedSection<'_, Listener>],
) {
    for issuer in issuers {
        let Some(name) = issuer.value.as_ref().and_then(|one| one.dns.as_ref()?.listener.as_ref())
        else {
            continue;
        };
        let named = listeners.iter().find(|listener| listener.name == name);
        if named.is_none_or(|named| named.value.as_ref().is_some_and(|one| one.dns().is_none())) {
            let advice = format!("add [listener.{name}] with protocol = \"dns\"");
            cx.problem(
                &issuer.position,
                format!("there is no DNS listener {name:?}"),
                Some(advice),
            );
        }
    }
    let valid: Option<Vec<_>> = issuers.iter().map(|one| one.value.clone().map(Arc::new)).collect();
    let Some(valid) = valid.filter(|_| !cx.is_incomplete.get()) else { return };
    for section in listeners {
        if let Some(listener) = &section.value {
            check_listener(cx, &section.position, listener, &valid);
        }
    }
    hint_at_unused_wildcards(cx, issuers, listeners);
}

/// With a typo in a wildcard, the hosts would get certificates of their own, which are public.
fn hint_at_unused_wildcards(
    cx: &ReadContext<'_>,
    issuers: &[NamedSection<'_, Issuer>],
    listeners: &[NamedSection<'_, Listener>],
) {
    let listeners = || listeners.iter().filter_map(|section| section.value.as_ref());
    let automatic = || listeners().filter_map(Listener::automatic_tls);
    if cx.has_sources.get() || cx.has_problems() || automatic().any(|own| own.on_demand.is_some()) {
        return;
    }

    for section in issuers {
        for wildcard in section.value.iter().flat_map(|issuer| &issuer.wildcards) {
            let routed = listeners().flat_map(Listener::routes).flat_map(|route| hosts_of(route));
            let mut hosts =
                routed.chain(automatic().flat_map(|own| own.names.iter().flatten().cloned()));

            let is_covered = |host: CertificateName| {
                host == *wildcard
                    || CertificateName::wildcard_of(host.as_str()).as_deref()
                        == Some(wildcard.as_str())
            };
            if !hosts.any(is_covered) {
                let advice = "correct the wildcard; hosts that it does not cover get certificates \
                    of their own, whose names are public";
                cx.hint(
                    &section.position,
                    format!("the wildcard {wildcard} covers no host"),
                    advice,
                );
            }
        }
    }
}

fn check_listener(
    cx: &ReadContext<'_>,
    position: &Position,
    listener: &Listener,
    issuers: &[Arc<Issuer>],
) {
    let selector = IssuerSelector::new(listener, issuers);
    if !check_routes(cx, position, listener, selector.as_ref()) {
        return;
    }

    let Some((automatic, selector)) = listener.automatic_tls().zip(selector) else { return };
    if let Some(name) = automatic.issuers.iter().find(|name| selector.find(name).is_none()) {
        let (message, advice) = unknown_issuer(name);
        return cx.problem(position, message, Some(advice));
    }

    let names = selector.names();
    if names.is_empty() && automatic.on_demand.is_none() && !cx.has_sources.get() {
        let message = "`tls.automatic` has no names, and no route has a host";
        cx.hint(position, message, "write tls.automatic.names = \"example.com\"");
    }
    let patterns = automatic.on_demand.iter().flat_map(|on_demand| &on_demand.names);
    let examples = patterns.filter_map(|pattern| {
        let label = if pattern == ANY_NAME && automatic.issuers == [LOCAL] { "test" } else { "a" };
        Some((pattern.as_str(), CertificateName::new(&pattern.replace('*', label))?))
    });
    for (text, name) in names.iter().map(|name| (name.as_str(), name.clone())).chain(examples) {
        let Some(advice) = selector.missing_issuer(&name) else { continue };
        let site_hosts = cx.site_hosts.borrow();
        let position = site_hosts.get(text).unwrap_or(position);
        let message = format!("no issuer can certify {text}");
        // The host of a route may have a certificate file instead.
        if automatic.names.is_none() && listener.tls.iter().any(|tls| !tls.locations.is_empty()) {
            return cx.hint(position, message, advice);
        }
        return cx.problem(position, message, Some(advice.into()));
    }
}

/// Returns whether the `issuer` of every route is valid.
fn check_routes(
    cx: &ReadContext<'_>,
    position: &Position,
    listener: &Listener,
    selector: Option<&IssuerSelector<'_>>,
) -> bool {
    for route in listener.routes() {
        let Some((message, advice)) = route_problem(route, selector) else { continue };

        let site_hosts = cx.site_hosts.borrow();
        let of_site = hosts_of(route).find_map(|host| site_hosts.get(host.as_str()));
        cx.problem(of_site.unwrap_or(position), message, Some(advice));
        return false;
    }
    true
}

/// A message and its advice.
fn route_problem(route: &Route, selector: Option<&IssuerSelector<'_>>) -> Option<(String, String)> {
    let issuer = route.issuer.as_deref()?;
    let unused = |advice: &str| {
        Some((
            format!("the `issuer` of {:?} has no effect", route.shown_label()),
            advice.to_owned(),
        ))
    };

    let Some(selector) = selector else {
        return unused("its listener needs tls.automatic = true");
    };
    if hosts_of(route).next().is_none() {
        return unused("add `when.host`, with a name that a certificate can have");
    }
    if selector.find(issuer).is_none() {
        return Some(unknown_issuer(issuer));
    }

    let host = hosts_of(route).find(|host| selector.chosen(host) != Some(issuer))?;
    Some((format!("the routes for {host} have different issuers"), "keep one `issuer`".to_owned()))
}

fn unknown_issuer(name: &str) -> (String, String) {
    let advice = format!("add [issuer.{name}] with accept_terms = true");
    (format!("there is no issuer {name:?}"), advice)
}
