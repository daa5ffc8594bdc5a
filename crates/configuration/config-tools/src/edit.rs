//! Writes runtime changes back to the configuration file, keeping its comments, order and
//! formatting.
//!
//! Each function takes a file's text and returns the new one. If the pool may be in an included
//! file, the caller goes through the files until the result is no longer [`EditError::NoPool`].
//! `source` has the environment variables that addresses refer to.

mod editor;
mod routes;
mod sites;

use evenkeel_config::edit::{
    EditError, SiteTable, TargetEdit, is_address_of, is_php_address, target_text,
};
use evenkeel_config::{Source, Target};
use evenkeel_types::TargetAddr;
use toml_edit::{Array, InlineTable, Item, Value};

use self::editor::Step;
pub use routes::{add_listener, remove_route, remove_site_route, set_route, set_site_route};
pub use sites::{add_site, patch_site, remove_site};

/// Adds a target at the end of a pool's list, in the style of the existing ones.
///
/// # Errors
/// The text is not TOML, it has no such pool, or the pool already has the target; see
/// [`EditError`].
pub fn add_target(
    source: &dyn Source,
    text: &str,
    pool: &str,
    target: &Target,
) -> Result<String, EditError> {
    edit(source, text, pool, |list| {
        if position(list, &target.address, source).is_ok() {
            return Err(EditError::TargetExists(target.address.clone()));
        }
        list.push_formatted(parse_value(target_text(target)));
        Ok(())
    })
}

/// Removes a target, with the comments above it and after it on the same line.
///
/// # Errors
/// The text is not TOML, or has no such pool or target; see [`EditError`].
pub fn remove_target(
    source: &dyn Source,
    text: &str,
    pool: &str,
    address: &TargetAddr,
) -> Result<String, EditError> {
    edit(source, text, pool, |list| {
        list.remove(position(list, address, source)?);
        Ok(())
    })
}

/// Changes a target's settings, except its admin state. A target written as a string becomes a
/// table if necessary.
///
/// # Errors
/// The text is not TOML, or has no such pool or target; see [`EditError`].
pub fn set_target(
    source: &dyn Source,
    text: &str,
    pool: &str,
    address: &TargetAddr,
    change: TargetEdit,
) -> Result<String, EditError> {
    edit(source, text, pool, |list| {
        if let Some(target) = list.get_mut(position(list, address, source)?) {
            set_keys(target, change);
        }
        Ok(())
    })
}

fn position(list: &Array, address: &TargetAddr, source: &dyn Source) -> Result<usize, EditError> {
    let has_address = |target: &Value| {
        let written = target.as_inline_table().and_then(|table| table.get("address"));
        written.unwrap_or(target).as_str().is_some_and(|text| is_address_of(text, address, source))
    };
    list.iter().position(has_address).ok_or_else(|| EditError::NoTarget(address.clone()))
}

/// Changes the `targets` of a pool.
fn edit(
    source: &dyn Source,
    text: &str,
    pool: &str,
    change: impl FnOnce(&mut Array) -> Result<(), EditError>,
) -> Result<String, EditError> {
    let (path, mut table) = find_pool(source, text, pool)?;
    let list = table.get_mut("targets").and_then(Value::as_array_mut);
    change(list.ok_or_else(|| EditError::NoTargets(pool.to_owned()))?)?;

    write_with_targets(text, &path, table)
}

/// The table of a pool, or of the site or route that has the pool's keys.
fn find_pool(
    source: &dyn Source,
    text: &str,
    pool: &str,
) -> Result<(Vec<Step>, InlineTable), EditError> {
    let path = vec!["pool".into(), pool.into()];
    if let Some(table) = editor::read(text, &path)? {
        return Ok((path, table));
    }

    if let Some(path) = SiteTable::find(text, pool).as_ref().map(site_path)
        && let Some(mut table) = editor::read(text, &path)?
    {
        list_php_address(&mut table, source);
        // A site may have the name of the pool that it refers to.
        if table.contains_key("targets") || table.contains_key("discover") {
            return Ok((path, table));
        }
    }
    Err(EditError::NoPool(pool.to_owned()))
}

/// Writes a table that may have `targets`. Among `[[….targets]]`, a plain address becomes a section too.
fn write_with_targets(
    text: &str,
    path: &[Step],
    mut table: InlineTable,
) -> Result<String, EditError> {
    if let Some(targets) = table.get_mut("targets").and_then(Value::as_array_mut)
        && editor::has_sections(text, path, "targets")
    {
        targets.iter_mut().for_each(expand_address);
    }
    editor::write(text, path, Some(table))
}

/// Turns `php = "ADDRESS"` into its long form, which has `targets`.
fn list_php_address(site: &mut InlineTable, source: &dyn Source) {
    let Some(php) = site.get_mut("php") else { return };
    if php.as_str().is_some_and(|text| is_php_address(text, source)) {
        let address = std::mem::replace(php, Value::from(true));
        site.insert("targets", Array::from_iter([address]).into());
    }
}

/// Turns the target `"ADDRESS"` into `{ address = "ADDRESS" }`.
fn expand_address(target: &mut Value) {
    if target.is_str() {
        *target = InlineTable::from_iter([("address", target.clone())]).into();
    }
}

fn site_path(table: &SiteTable) -> Vec<Step> {
    let mut path = vec!["site".into(), table.header.as_str().into()];
    if let Some(index) = table.route {
        path.extend(["route".into(), Step::Index(index)]);
    }
    path
}

/// Only numbers that TOML cannot represent fail to parse. They become strings, which validation rejects.
fn parse_value(toml: String) -> Value {
    match toml.parse() {
        Ok(parsed) => editor::value_of(&Item::Value(parsed)),
        Err(_) => Value::from(toml),
    }
}

fn set_keys(target: &mut Value, change: TargetEdit) {
    if (TargetEdit { admin_state: None, ..change }) != TargetEdit::default() {
        expand_address(target);
    }
    let Some(table) = target.as_inline_table_mut() else { return };

    if let Some(weight) = change.weight {
        table.insert("weight", i64::from(weight.as_u16()).into());
    }
    if let Some(priority) = change.priority {
        table.insert("priority", i64::from(priority).into());
    }
    match change.max_connections {
        Some(Some(limit)) => table.insert("max_connections", i64::from(limit).into()),
        Some(None) => table.remove("max_connections"),
        None => None,
    };
}

#[cfg(test)]
mod random_edits;
#[cfg(test)]
mod tests;
