//! Checks across tables for lists of addresses, `[geo]` and `ban_on`.

use evenkeel_http_filters::Variable;
use evenkeel_policy::addresses::group::AddressSources;

use crate::{AccessLog, AddressGroup, Listener, LogField, Policies, Protocol};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;

const GEO_ADVICE: &str = "add a file in MaxMind's format to `geo.files`";

/// `lists` has the name and position of each `[list.NAME]`.
pub(super) fn check(
    cx: &ReadContext<'_>,
    lists: &[(&str, Position)],
    listeners: &[NamedSection<'_, Listener>],
    has_geo: bool,
) {
    for (name, position) in lists.iter().filter(|(name, _)| !AddressSources::is_used(cx, name)) {
        let advice = format!("write \"list:{name}\" in `allow` or `deny`, or remove it");
        cx.hint(position, format!("nothing uses the list {name:?}"), advice);
    }

    let mut all = listeners.iter().filter_map(|named| named.value.as_ref());
    let has_automatic_tls = all.any(|listener| listener.automatic_tls().is_some());
    for NamedSection { value, position, .. } in listeners {
        let Some(listener) = value else { continue };

        // A CA comes to the listener with the certificates, or to a plain one for http-01.
        let is_plain = listener.http().is_some() && listener.tls.is_none();
        let is_validated = listener.automatic_tls().is_some() || is_plain && has_automatic_tls;
        check_listener(cx, listener, position, is_validated);

        let of_routes = listener.routes().iter().map(|route| &route.policies);
        let mut policies = of_routes.chain(listener.http().map(|http| &http.policies));
        if !has_geo && policies.any(has_geo_variable) {
            let message = "a header of this listener has {country} or {asn}, which would be empty";
            cx.problem(position, message, Some(GEO_ADVICE.to_owned()));
        }
    }
}

/// `log` is that of a configuration without `[geo]`.
pub(super) fn check_log(position: &Position, cx: &ReadContext<'_>, log: Option<&AccessLog>) {
    if log.is_some_and(|log| log.fields.has(LogField::Country) || log.fields.has(LogField::Asn)) {
        cx.hint(
            position,
            "the fields `country` and `asn` of the access log stay empty",
            GEO_ADVICE,
        );
    }
}

fn check_listener(
    cx: &ReadContext<'_>,
    listener: &Listener,
    position: &Position,
    is_validated: bool,
) {
    let access = &listener.access;
    if listener.protocol() == Protocol::Dsr
        && let Some(group) = access.groups().find(|group| group.network().is_none())
    {
        let advice = "the kernel applies its `allow` and `deny`, so write networks".to_owned();
        cx.problem(position, format!("a DSR listener cannot use {group}"), Some(advice));
    }

    if is_validated && access.groups().any(AddressGroup::is_geographic) {
        cx.hint(
            position,
            "this listener's rule on countries also rejects a certificate authority, which validates from several",
            "move the rule to the sites or routes, where it does not apply to ACME challenges",
        );
    }

    if listener.ban.is_none()
        && let Some(route) = listener.routes().iter().find(|own| !own.policies.ban_on.is_empty())
    {
        let message =
            format!("the route {:?} has `ban_on`, but nobody is ever banned", route.shown_label());
        let mut advice = format!("add ban.after = \"10/m\" to [listener.{}]", listener.name);
        if route.site.is_some() {
            advice += "; if your file has no such table, copy it from `evenkeel check --expand`";
        }
        cx.hint(position, message, advice);
    }
}

fn has_geo_variable(policies: &Policies) -> bool {
    let rules = [&policies.request, &policies.response];
    let values = rules.into_iter().flat_map(|own| own.set.iter().chain(&own.add));
    let mut variables = values.flat_map(|(_, value)| value.variables());
    variables.any(|variable| matches!(variable, Variable::Country | Variable::Asn))
}
