//! Writes runtime changes back to the configuration file, keeping its comments, order and
//! formatting.
//!
//! Each function takes a file's text and returns the new one. If the pool may be in an included
//! file, the caller goes through the files until the result is no longer [`EditError::NoPool`].

mod routes;

use std::fmt;

use evenkeel_types::{NameError, TargetAddr, Weight};
use toml_edit::{
    Array, ArrayOfTables, DocumentMut, InlineTable, Item, RawString, Table, TableLike, Value,
};

use crate::Target;
use crate::print::value_text;
use crate::sections::pool::pools::POOL;
use crate::sections::pool::targets::TARGET;
use crate::sections::top_level::TOP;
use crate::values::address;

pub use routes::{
    RouteChange, RouteKeys, find_route, remove_route, route_key, set_route, tree_with_route,
};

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
    /// The listener has this route already.
    RouteExists(String),
    /// A route cannot have this name.
    InvalidName(String, NameError),
    /// The route's keys have another `name` than this one.
    NameMismatch(String),
    /// This key of a new route has no value.
    NoValue(String),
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
            Self::RouteExists(route) => write!(f, "the listener already has a route {route:?}"),
            Self::InvalidName(route, error) => write!(
                f,
                "{route:?} is not the name of a route: {error}; to change a route without a name, give it one in the file"
            ),
            Self::NameMismatch(route) => {
                write!(f, "`name` is not {route:?}; to rename a route, add it under the new name")
            }
            Self::NoValue(key) => write!(f, "`{key}` has no value"),
        }
    }
}

impl std::error::Error for EditError {}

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

/// Adds a target at the end of a pool's list, in the style of the existing ones.
///
/// # Errors
/// The text is not TOML, it has no such pool, or the pool already has the target; see
/// [`EditError`].
pub fn add_target(text: &str, pool: &str, target: &Target) -> Result<String, EditError> {
    edit(text, pool, |list| {
        if list.position(&target.address).is_some() {
            return Err(EditError::TargetExists(target.address.clone()));
        }
        match list {
            TargetList::Array(array) => push(array, inline(target)),
            TargetList::Tables(tables) => tables.push(table(target)),
        }
        Ok(())
    })
}

/// Removes a target, with the comments above it and after it on the same line.
///
/// # Errors
/// The text is not TOML, or has no such pool or target; see [`EditError`].
pub fn remove_target(text: &str, pool: &str, address: &TargetAddr) -> Result<String, EditError> {
    edit(text, pool, |list| {
        let index = list.position(address).ok_or_else(|| EditError::NoTarget(address.clone()))?;
        match list {
            TargetList::Array(array) => remove(array, index),
            TargetList::Tables(tables) => {
                tables.remove(index);
            }
        }
        Ok(())
    })
}

/// Changes a target's settings, except its admin state. A target written as a string becomes a
/// table if necessary.
///
/// # Errors
/// The text is not TOML, or has no such pool or target; see [`EditError`].
pub fn set_target(
    text: &str,
    pool: &str,
    address: &TargetAddr,
    change: TargetEdit,
) -> Result<String, EditError> {
    edit(text, pool, |list| {
        let index = list.position(address).ok_or_else(|| EditError::NoTarget(address.clone()))?;
        match list {
            TargetList::Array(array) => {
                if let Some(value) = array.get_mut(index) {
                    set_value(value, change);
                }
            }
            TargetList::Tables(tables) => {
                if let Some(table) = tables.get_mut(index) {
                    set_keys(table, change);
                }
            }
        }
        Ok(())
    })
}

/// The two ways to write `targets`.
enum TargetList<'d> {
    Array(&'d mut Array),
    /// `[[pool.NAME.targets]]`.
    Tables(&'d mut ArrayOfTables),
}

impl TargetList<'_> {
    fn position(&self, address: &TargetAddr) -> Option<usize> {
        let wanted = address::key(address);
        let is_it = |text: Option<&str>| {
            text.and_then(|text| address::target(text).ok())
                .is_some_and(|found| address::key(&found) == wanted)
        };
        match self {
            Self::Array(array) => array.iter().position(|value| {
                let inner = value
                    .as_inline_table()
                    .and_then(|table| table.get(TARGET.address.name()))
                    .and_then(Value::as_str);
                is_it(value.as_str().or(inner))
            }),
            Self::Tables(tables) => tables
                .iter()
                .position(|table| is_it(table.get(TARGET.address.name()).and_then(Item::as_str))),
        }
    }
}

fn edit(
    text: &str,
    pool: &str,
    change: impl FnOnce(&mut TargetList<'_>) -> Result<(), EditError>,
) -> Result<String, EditError> {
    let mut document = document(text)?;
    let table: &mut dyn TableLike = document
        .get_mut(TOP.pool.name())
        .and_then(Item::as_table_like_mut)
        .and_then(|pools| pools.get_mut(pool))
        .and_then(Item::as_table_like_mut)
        .ok_or_else(|| EditError::NoPool(pool.to_owned()))?;
    let mut list = match table.get_mut(POOL.targets.name()) {
        Some(Item::Value(Value::Array(array))) => TargetList::Array(array),
        Some(Item::ArrayOfTables(tables)) => TargetList::Tables(tables),
        _ => return Err(EditError::NoTargets(pool.to_owned())),
    };
    change(&mut list)?;
    // Without entries, `[[pool.NAME.targets]]` would vanish, but the key `targets` is required.
    if matches!(&list, TargetList::Tables(tables) if tables.is_empty()) {
        table.insert(POOL.targets.name(), toml_edit::value(Array::new()));
    }
    Ok(document.to_string())
}

fn document(text: &str) -> Result<DocumentMut, EditError> {
    text.parse()
        .map_err(|error: toml_edit::TomlError| EditError::Syntax(error.message().to_owned()))
}

/// The target as an inline value.
fn inline(target: &Target) -> Value {
    let address = || Value::from(target.address.to_string());
    value_text(&target.to_value()).parse().unwrap_or_else(|_| address())
}

fn table(target: &Target) -> Table {
    let mut table = Table::new();
    table.insert(TARGET.address.name(), toml_edit::value(target.address.to_string()));
    if let Some(name) = &target.name {
        table.insert(TARGET.name.name(), toml_edit::value(name.as_str()));
    }
    let limit = target.max_connections.map(Some);
    let weight = (target.weight != Weight::ONE).then_some(target.weight);
    let priority = (target.priority != 0).then_some(target.priority);
    set_keys(
        &mut table,
        TargetEdit { weight, priority, max_connections: limit, admin_state: None },
    );
    table
}

/// Appends to a list, whether it is on one line or has a line per entry. A comment after the last
/// entry stays with that entry.
fn push(array: &mut Array, mut value: Value) {
    let last = array.len().checked_sub(1);
    let is_multiline = array.iter().any(|entry| prefix(entry).contains('\n'))
        || raw(Some(array.trailing())).contains('\n');
    if !is_multiline {
        value.decor_mut().set_prefix(if last.is_some() { " " } else { "" });
        array.push_formatted(value);
        return;
    }
    let indent =
        array.iter().last().map_or_else(|| "    ".to_owned(), |entry| indent_of(&prefix(entry)));
    // Without a trailing comma, the comment belongs to the entry as its suffix; otherwise, to the
    // list.
    let suffix = last.and_then(|index| array.get_mut(index)).map(|entry| {
        let suffix = raw(entry.decor().suffix());
        entry.decor_mut().set_suffix("");
        suffix
    });
    let trailing = raw(Some(array.trailing()));
    let after = format!("{}{trailing}", suffix.unwrap_or_default());
    let (kept, closing) = after.rsplit_once('\n').unwrap_or((after.as_str(), ""));
    value.decor_mut().set_prefix(format!("{}\n{indent}", kept.trim_end()));
    value.decor_mut().set_suffix("");
    array.push_formatted(value);
    array.set_trailing_comma(true);
    array.set_trailing(format!("\n{closing}"));
}

/// Removes an entry. The text before it starts with the end of the previous entry's line, which
/// must stay.
fn remove(array: &mut Array, index: usize) {
    let Some(gone) = array.get(index).map(prefix) else { return };
    let (belongs_before, _) = split_line(&gone);
    let is_last = index + 1 == array.len();
    let suffix = array.get(index).map(|entry| raw(entry.decor().suffix())).unwrap_or_default();
    array.remove(index);
    if is_last {
        let after = format!("{suffix}{}", raw(Some(array.trailing())));
        let (_, rest) = split_line(&after);
        // In a list on one line, only the closing bracket follows.
        array.set_trailing(if after.contains('\n') {
            format!("{belongs_before}{rest}")
        } else {
            after
        });
        if array.is_empty() {
            array.set_trailing_comma(false);
        }
    } else if let Some(next) = array.get_mut(index) {
        let after = prefix(next);
        if after.contains('\n') {
            let (_, rest) = split_line(&after);
            next.decor_mut().set_prefix(format!("{belongs_before}{rest}"));
        } else if index == 0 {
            next.decor_mut().set_prefix(gone);
        }
    }
}

/// Splits text after the current line's comment, before the line break.
fn split_line(text: &str) -> (&str, &str) {
    text.split_at(text.find('\n').unwrap_or(text.len()))
}

/// The indentation of an entry on its own line.
fn indent_of(prefix: &str) -> String {
    let line = prefix.rsplit('\n').next().unwrap_or_default();
    line.chars().take_while(|c| c.is_whitespace()).collect()
}

fn prefix(value: &Value) -> String {
    raw(value.decor().prefix())
}

fn raw(text: Option<&RawString>) -> String {
    text.and_then(RawString::as_str).unwrap_or_default().to_owned()
}

fn set_value(value: &mut Value, change: TargetEdit) {
    if let Some(address) = value.as_str().map(str::to_owned) {
        if (TargetEdit { admin_state: None, ..change }) == TargetEdit::default() {
            return;
        }
        let mut table = InlineTable::new();
        table.insert(TARGET.address.name(), Value::from(address));
        let mut whole = Value::InlineTable(table);
        *whole.decor_mut() = value.decor().clone();
        *value = whole;
    }
    if let Value::InlineTable(table) = value {
        set_keys(table, change);
    }
}

fn set_keys(table: &mut dyn TableLike, change: TargetEdit) {
    let mut set = |key: &str, number: i64| match table.get_mut(key).and_then(Item::as_value_mut) {
        Some(known) => {
            let decor = known.decor().clone();
            *known = Value::from(number);
            *known.decor_mut() = decor;
        }
        None => {
            table.insert(key, toml_edit::value(number));
        }
    };
    if let Some(weight) = change.weight {
        set(TARGET.weight.name(), weight.as_u16().into());
    }
    if let Some(priority) = change.priority {
        set(TARGET.priority.name(), priority.into());
    }
    match change.max_connections {
        Some(Some(limit)) => set(TARGET.max_connections.name(), limit.into()),
        Some(None) => {
            table.remove(TARGET.max_connections.name());
        }
        None => {}
    }
}

#[cfg(test)]
mod tests;
