//! Changes of targets and routes at run time. `evenkeel-config-tools` writes them back to a file.

mod excerpt;
mod location;
mod patch;
mod routes;
mod sites;
mod snippets;
mod variables;
mod waivers;

use std::fmt;

use evenkeel_types::{NameError, TargetAddr, Weight};

use crate::{Source, Target};
use evenkeel_policy::policies::action::tables::php;
use evenkeel_schema::entries::value_text;
use evenkeel_schema::values::address;
use evenkeel_schema::values::variables::expand;

pub use excerpt::Excerpt;
pub use location::{ListenerTable, SiteTable};
pub use patch::{EmptiedTable, apply_patch};
pub(crate) use routes::typed_word;
pub use routes::{
    RouteChange, RouteKeys, find_route, new_route_index, outer_keys, route_key, tree_with_route,
};
pub use sites::{
    SnippetKey, WrittenSite, file_for_site, is_site_header, listener_keys, redirect_route_name,
    site_file_stem, target_json,
};
pub use variables::SavedRoute;
pub use waivers::Surroundings;

/// Why a change was not written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum EditError {
    /// The text is not TOML.
    Syntax(String),
    /// This file has no such pool, but an included one may.
    NoPool(String),
    /// The pool's `targets` is not a list.
    NoTargets(String),
    /// The pool has no such target.
    NoTarget(TargetAddr),
    /// The pool has this target already.
    TargetExists(TargetAddr),
    /// This file has no such listener, but an included one may.
    NoListener(String),
    /// The listener has no such route.
    NoRoute(String),
    /// This file has no site with this header.
    NoSite(String),
    /// The listener has this route already.
    RouteExists(String),
    /// A route cannot have this name.
    InvalidName(String, NameError),
    /// The route's keys have another `name` than this one.
    NameMismatch(String),
    /// This key of a new route has no value.
    NoValue(String),
    /// This follows from how a site is written.
    PartOfSite(String),
    /// This key would be removed, but the route has it from a snippet.
    FromSnippet(String),
    /// The editor has found no way to make the change and keep the rest of the file.
    Layout,
    /// A running route has the keys of its snippets, but not their names.
    Snippets,
    /// No table in the files stands for this route.
    Generated(String),
}

impl fmt::Display for EditError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Syntax(error) => write!(f, "the file is not TOML: {error}"),
            Self::NoPool(pool) => write!(f, "the file has no pool {pool:?}"),
            Self::NoTargets(pool) => write!(f, "`targets` of pool {pool:?} is not a list"),
            Self::NoTarget(address) => write!(f, "the pool has no target {address}"),
            Self::TargetExists(address) => write!(f, "the pool already has the target {address}"),
            Self::NoListener(listener) => write!(f, "there is no listener {listener:?}"),
            Self::NoRoute(route) => write!(f, "the listener has no route {route:?}"),
            Self::Snippets => f.write_str("`snippets` can only be changed in the file"),
            Self::Layout => {
                f.write_str("this change would alter other parts of the file; make it by hand")
            }
            Self::FromSnippet(key) => write!(
                f,
                "`{key}` comes from a snippet; edit that snippet, or the route's `snippets`"
            ),
            Self::NoSite(site) => write!(f, "the file has no site {site:?}"),
            Self::RouteExists(route) => write!(f, "the listener already has a route {route:?}"),
            Self::InvalidName(route, error) => write!(
                f,
                "{route:?} is not the name of a route: {error}; to change a route without a name, give it one in the file"
            ),
            Self::NameMismatch(route) => {
                write!(f, "`name` is not {route:?}; to rename a route, add it under the new name")
            }
            Self::Generated(route) => {
                write!(f, "the route {route:?} is generated, and has no table of its own")
            }
            Self::PartOfSite(what) => {
                write!(f, "{what} follows from a site; edit the site in its file")
            }
            Self::NoValue(key) => write!(f, "`{key}` has no value"),
        }
    }
}

impl std::error::Error for EditError {}

/// Whether a value of `php`, which may have variables, is an address rather than the name of a pool.
pub fn is_php_address(text: &str, source: &dyn Source) -> bool {
    expand(text, &[], |name| source.env(name)).is_ok_and(|text| php::is_address(&text))
}

/// What to change about a target at run time; `None` leaves a setting as it is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TargetEdit {
    /// Its share of the traffic.
    pub weight: Option<Weight>,
    /// Lower is preferred.
    pub priority: Option<u16>,
    /// `Some(None)` removes the limit.
    pub max_connections: Option<Option<u32>>,
    /// Serve, drain, or disable. Lost when the process ends, as the file has no key for it.
    pub admin_state: Option<AdminState>,
}

impl TargetEdit {
    /// Adds the settings of a later edit, which win. The admin state is not a setting, and stays as
    /// it is.
    pub fn merge_settings(&mut self, later: Self) {
        self.weight = later.weight.or(self.weight);
        self.priority = later.priority.or(self.priority);
        self.max_connections = later.max_connections.or(self.max_connections);
    }

    /// Changes the settings of a target.
    pub fn apply_to(self, target: &mut Target) {
        target.weight = self.weight.unwrap_or(target.weight);
        target.priority = self.priority.unwrap_or(target.priority);
        target.max_connections = self.max_connections.unwrap_or(target.max_connections);
    }
}

/// The state that an operator has set for a target, independent of its health.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AdminState {
    /// Serve.
    Enabled,
    /// Finish existing work and serve remembered clients, but accept no new ones.
    Draining,
    /// Accept nothing.
    Disabled,
}

/// An entry of `targets` as TOML.
pub fn target_text(target: &Target) -> String {
    value_text(&target.to_value())
}

/// Whether an address in a configuration is a way to write `address`.
pub fn is_address_of(text: &str, address: &TargetAddr, source: &dyn Source) -> bool {
    let is_it = |text: &str| {
        address::target(text).is_ok_and(|found| address::key(&found) == address::key(address))
    };
    is_it(text) || expand(text, &[], |name| source.env(name)).is_ok_and(|text| is_it(&text))
}
