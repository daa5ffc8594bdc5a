//! Finds where in a file a route or a pool is written.

use serde_json::Value as Json;

use super::EditError;
use super::routes::RouteKeys;
use crate::sections::listener::{LISTENER, has_only_routes};
use crate::sections::pool::pools::PoolKeys;
use crate::sections::site::names;
use crate::sections::top_level::TOP;
use evenkeel_policy::route_keys::{self, ROUTE};
use evenkeel_schema::definition::Table as _;
use evenkeel_schema::tree::Table;

/// A site's table in a file, or that of one of its routes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SiteTable {
    /// As in `[site."HEADER"]`.
    pub header: String,
    /// The index in its `route`, which is the length of that list for a new route.
    pub route: Option<usize>,
}

impl SiteTable {
    /// The table that expands to the route or the pool with this name.
    pub fn find(text: &str, name: &str) -> Option<Self> {
        sites(text).into_iter().find_map(|site| {
            let route = site.routes.iter().position(|route| route == name);
            (site.name == name || route.is_some()).then_some(Self { header: site.header, route })
        })
    }

    /// The place for a new route of the site with this name.
    pub fn for_new_route(text: &str, site: &str) -> Option<Self> {
        let site = sites(text).into_iter().find(|known| known.name == site)?;
        Some(Self { header: site.header, route: Some(site.routes.len()) })
    }

    /// Adapts the keys of a route to its site. `merged` are the written keys, with the difference
    /// between `loaded` and `changed` applied.
    pub(super) fn keys(
        &self,
        merged: &RouteKeys,
        changed: &RouteKeys,
        loaded: &RouteKeys,
    ) -> Result<RouteKeys, EditError> {
        let mut keys = merged.json().clone();
        let (changed, loaded) = (changed.json(), loaded.json());
        let is_changed = |key: &str| changed.get(key) != loaded.get(key);

        // These keys follow from the table's header and place.
        let of_main = [ROUTE.site.name(), ROUTE.when.name(), ROUTE.order.name(), ROUTE.rank.name()];
        for key in if self.route.is_none() { &of_main[..] } else { &of_main[..1] } {
            if is_changed(key) && !loaded.is_empty() {
                return Err(EditError::PartOfSite(format!("`{key}`")));
            }
            keys.remove(*key);
        }

        // The table's own pool goes if the route leads elsewhere.
        if is_changed(ROUTE.pool.name()) {
            keys.retain(|key, _| {
                route_keys::RouteKeys::SECTION.key(key).is_some()
                    || PoolKeys::SECTION.key(key).is_none()
            });
        }

        // Without `name`, a route is named after its path. An address in `php` also stands for a pool.
        let has_php_address = merged.json().get(ROUTE.php.name()).is_some_and(Json::is_string);
        for (implied, must_be_written) in [
            (
                ROUTE.name.name(),
                is_changed(ROUTE.when.name()) && !keys.contains_key(ROUTE.name.name()),
            ),
            (ROUTE.php.name(), is_changed(ROUTE.pool.name()) && has_php_address),
        ] {
            if must_be_written && let Some(value) = changed.get(implied) {
                keys.insert(implied.to_owned(), value.clone());
            }
        }

        Ok(RouteKeys::of_json(keys))
    }
}

/// What a file has of a listener.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ListenerTable {
    /// It adds to a listener that is defined elsewhere.
    pub has_only_routes: bool,
    /// How many routes it has.
    pub routes: usize,
}

impl ListenerTable {
    /// `None` if the file does not have this listener.
    pub fn find(text: &str, name: &str) -> Option<Self> {
        let file = Table::parse(text).ok()?;
        let table = file.get(TOP.listener.name())?.data.as_table()?.get(name)?.data.as_table()?;
        let routes = table.get(LISTENER.route.name()).and_then(|routes| routes.data.as_array());

        Some(Self { has_only_routes: has_only_routes(table), routes: routes.map_or(0, <[_]>::len) })
    }
}

struct SiteNames {
    header: String,
    name: String,
    routes: Vec<String>,
}

fn sites(text: &str) -> Vec<SiteNames> {
    let file = Table::parse(text).unwrap_or_default();
    let sites = file.get(TOP.site.name()).and_then(|sites| sites.data.as_table());

    let all = sites.into_iter().flat_map(Table::members).filter_map(|site| {
        let table = site.value.data.as_table()?;
        let name = names::of_site(&site.name, table)?;
        Some(SiteNames { header: site.name.clone(), routes: names::of_routes(&name, table), name })
    });
    all.collect()
}
