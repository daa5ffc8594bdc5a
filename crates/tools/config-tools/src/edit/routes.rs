//! Changes one route of a listener in a configuration's text.

use evenkeel_config::edit::{EditError, RouteKeys};
use toml_edit::{ArrayOfTables, InlineTable, Item, Table, TableLike, Value};

use super::{document, push, remove};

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
    edit(text, listener, |routes| match routes {
        RouteList::Tables(tables) => match at.and_then(|at| tables.get_mut(at)) {
            Some(table) => write(table, keys),
            None => {
                let mut table = Table::new();
                write(&mut table, keys);
                tables.push(table);
            }
        },
        RouteList::Array(array) => {
            match at.and_then(|at| array.get_mut(at)).and_then(Value::as_inline_table_mut) {
                Some(table) => write(table, keys),
                None => {
                    let mut table = InlineTable::new();
                    write(&mut table, keys);
                    push(array, Value::InlineTable(table));
                }
            }
        }
    })
}

/// Removes the route at this place, with the comments above it.
///
/// # Errors
/// Like [`set_route`].
pub fn remove_route(text: &str, listener: &str, at: usize) -> Result<String, EditError> {
    edit(text, listener, |routes| match routes {
        RouteList::Tables(tables) if at < tables.len() => {
            tables.remove(at);
        }
        RouteList::Array(array) if at < array.len() => remove(array, at),
        _ => {}
    })
}

/// The two ways to write routes.
enum RouteList<'d> {
    Array(&'d mut toml_edit::Array),
    /// `[[listener.NAME.route]]`.
    Tables(&'d mut ArrayOfTables),
}

fn edit(
    text: &str,
    listener: &str,
    change: impl FnOnce(RouteList<'_>),
) -> Result<String, EditError> {
    let mut document = document(text)?;
    let table: &mut dyn TableLike = document
        .get_mut("listener")
        .and_then(Item::as_table_like_mut)
        .and_then(|listeners| listeners.get_mut(listener))
        .and_then(Item::as_table_like_mut)
        .ok_or_else(|| EditError::NoListener(listener.to_owned()))?;
    let key = "route";
    if !table.contains_key(key) {
        // An inline table turns it into a list.
        table.insert(key, Item::ArrayOfTables(ArrayOfTables::new()));
    }
    let is_empty = match table.get_mut(key) {
        Some(Item::Value(Value::Array(array))) => {
            change(RouteList::Array(array));
            array.is_empty()
        }
        Some(Item::ArrayOfTables(tables)) => {
            change(RouteList::Tables(tables));
            tables.is_empty()
        }
        _ => {
            return Err(EditError::Syntax(format!(
                "`{key}` of listener {listener:?} is not a list"
            )));
        }
    };
    if is_empty {
        table.remove(key);
    }
    Ok(document.to_string())
}

fn write(table: &mut dyn TableLike, keys: &RouteKeys) {
    let names: Vec<String> = table.iter().map(|(name, _)| name.to_owned()).collect();
    for gone in names.iter().filter(|name| !keys.json().contains_key(*name)) {
        table.remove(gone);
    }
    for (name, text) in keys.lines() {
        // Only numbers that TOML cannot represent fail to parse. They are written as strings, which
        // validation rejects.
        let mut fresh = text.parse().unwrap_or_else(|_| Value::from(text));
        match table.get_mut(&name) {
            Some(known) if keys.has_value(&name, known) => {}
            Some(known) => {
                if let Some(old) = known.as_value() {
                    *fresh.decor_mut() = old.decor().clone();
                }
                *known = Item::Value(fresh);
            }
            None => {
                table.insert(&name, Item::Value(fresh));
            }
        }
    }
}

#[cfg(test)]
mod tests;
