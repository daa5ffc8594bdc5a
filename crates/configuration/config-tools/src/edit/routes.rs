//! Changes one route of a listener in a configuration's text.

use evenkeel_config::edit::{EditError, RouteKeys, SiteTable};
use toml_edit::{Array, InlineTable, Value};

use super::{editor, parse_value, site_path};

/// Writes a route: over the one at this place, or after all others. Comments, and values that stay
/// the same, are kept.
///
/// # Errors
/// The text is not TOML, or has no such listener.
pub fn set_route(
    text: &str,
    listener: &str,
    at: Option<usize>,
    keys: &RouteKeys,
) -> Result<String, EditError> {
    edit(text, "listener", listener, |routes| set(routes, at, keys))
}

/// Adds an empty table for a listener, to which [`set_route`] can add routes.
///
/// # Errors
/// The text is not TOML.
pub fn add_listener(text: &str, listener: &str) -> Result<String, EditError> {
    let path = ["listener".into(), listener.into()];
    editor::write(text, &path, Some(editor::read(text, &path)?.unwrap_or_default()))
}

/// Removes the route at this place, with the comments above it.
///
/// # Errors
/// Like [`set_route`].
pub fn remove_route(text: &str, listener: &str, at: usize) -> Result<String, EditError> {
    edit(text, "listener", listener, |routes| remove(routes, at))
}

/// Like [`set_route`], for a site or one of its routes.
///
/// # Errors
/// The text is not TOML, or has no such site.
pub fn set_site_route(
    text: &str,
    table: &SiteTable,
    keys: &RouteKeys,
) -> Result<String, EditError> {
    if table.route.is_some() {
        return edit(text, "site", &table.header, |routes| set(routes, table.route, keys));
    }

    let path = site_path(table);
    editor::read(text, &path)?.ok_or_else(|| EditError::NoRoute(table.header.clone()))?;
    editor::write(text, &path, Some(table_of(keys)))
}

/// Like [`remove_route`], for a route of a site.
///
/// # Errors
/// Like [`set_site_route`]. The main route cannot be removed.
pub fn remove_site_route(text: &str, table: &SiteTable) -> Result<String, EditError> {
    let at = table.route.ok_or_else(|| EditError::PartOfSite("this route".to_owned()))?;
    edit(text, "site", &table.header, |routes| remove(routes, at))
}

fn set(routes: &mut Array, at: Option<usize>, keys: &RouteKeys) {
    let route = Value::InlineTable(table_of(keys));
    match at.and_then(|at| routes.get_mut(at)) {
        Some(known) => *known = route,
        None => routes.push_formatted(route),
    }
}

fn remove(routes: &mut Array, at: usize) {
    if at < routes.len() {
        routes.remove(at);
    }
}

/// Changes the routes in the table `[kind.name]`.
fn edit(
    text: &str,
    kind: &str,
    name: &str,
    change: impl FnOnce(&mut Array),
) -> Result<String, EditError> {
    let path = [kind.into(), name.into()];
    let mut table =
        editor::read(text, &path)?.ok_or_else(|| EditError::NoListener(name.to_owned()))?;

    let Some(routes) = table.get_or_insert("route", Array::new()).as_array_mut() else {
        return Err(EditError::Syntax(format!("`route` of {kind} {name:?} is not a list")));
    };
    change(routes);

    // A table that has only added routes must not turn into an incomplete listener.
    if routes.is_empty() && table.len() > 1 {
        table.remove("route");
    }
    editor::write(text, &path, Some(table))
}

fn table_of(keys: &RouteKeys) -> InlineTable {
    keys.lines().into_iter().map(|(name, toml)| (name, parse_value(toml))).collect()
}

#[cfg(test)]
mod tests;
