//! `[site."HOST"]`: shorthand for routes, pools and listeners.
//!
//! A site is rewritten into the tables of those, which the usual readers then check. Its keys keep
//! their positions, so problems point at the site. No other part of the configuration knows the
//! shorthand, and a printed configuration has only its expansion.

mod address;
mod expansion;
mod listeners;
pub(crate) mod names;
#[cfg(test)]
mod tests;

pub(super) use self::expansion::Expansion;
use super::pool::pools::PoolKeys;
use crate::CertificateName;
use evenkeel_policy::route_keys::RouteKeys;
use evenkeel_schema::definition::Section;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;
use evenkeel_schema::tree;

const LISTENER_NAME: ValueKind = ValueKind::Text { what: "the name of a listener", max: 64 };
const HOST: ValueKind = ValueKind::CustomSyntax { what: "a host such as \"www.example.com\"" };

table! {
    /// A host that is served over HTTPS, with an automatic certificate and a redirect from HTTP.
    /// `"HOST:8443"` names another port, and `"http://HOST"` plain HTTP. It also takes the keys of a
    /// route, except its conditions, and those of a pool. Its guards cover all its routes. See
    /// [Sites](../guides/sites.md).
    SITE: SiteKeys = "site.\"HOST\"", also [RouteKeys, PoolKeys];

    /// Further hosts that are served in the same way.
    aliases: Vec<CertificateName> = one_or_list(&HOST, MAX_ENTRIES - 1);
    /// Hosts that are redirected to this one, with status 308.
    redirect_from: Vec<CertificateName> = one_or_list(&HOST, MAX_ENTRIES);
    /// The listeners that serve it, and decide on the port and on TLS. Without this key, the one
    /// that has the site's port, which is added if there is none.
    listener: Vec<String> = one_or_list(&LISTENER_NAME, MAX_ENTRIES);
    route: TableArray<SiteRouteKeys> = many();
}

/// `[[site."HOST".route]]`, which has no keys of its own.
pub(crate) struct SiteRouteKeys;

impl Table for SiteRouteKeys {
    const SECTION: &'static Section = &Section {
        path: "site.\"HOST\".route",
        alone: None,
        doc: "A part of a site. It takes the keys of a route, and those of a pool. Without an action \
              or targets, it has those of the site.",
        keys: &[],
        also: &[RouteKeys::SECTION, PoolKeys::SECTION],
    };
}

/// The table of a route, pool or listener that a site stands for.
#[derive(Clone)]
pub(super) struct Generated {
    /// Its own name, or for a route, that of its listener.
    pub(super) name: String,
    table: tree::Table,
    position: Position,
    /// What messages call it: the header of the table that was written.
    title: String,
}

impl Generated {
    /// The keys of `table` get the position of `written`.
    fn new<T>(name: &str, table: tree::Table, written: &Reader<'_, T>) -> Self {
        Self {
            name: name.to_owned(),
            table: table.placed_at(&written.position.span),
            position: written.position.clone(),
            title: written.title.clone(),
        }
    }

    pub(super) fn open<'a, T: Table>(&'a self, cx: &'a ReadContext<'a>) -> NamedTable<'a, T> {
        let reader = Reader::unchecked(cx, &self.table, self.position.clone(), self.title.clone());
        NamedTable { name: &self.name, position: self.position.clone(), reader }
    }
}
