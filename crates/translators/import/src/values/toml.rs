//! Prints one value as TOML, for the file and for the notes that quote it.

use evenkeel_config::{Data, Table, Value};
use evenkeel_types::is_unsafe_char;

use super::is_bare;

/// A value on one line.
pub(crate) fn printed(value: &Value) -> String {
    match &value.data {
        Data::String(text) => quoted(text),
        Data::Other(kind) => quoted(kind),
        Data::Integer(number) => number.to_string(),
        Data::Boolean(flag) => flag.to_string(),
        Data::Array(all) => format!("[{}]", Vec::from_iter(all.iter().map(printed)).join(", ")),
        Data::Table(table) => format!("{{ {} }}", pairs(table).join(", ")),
    }
}

/// Each `key = value`, in the order in which they were set. Inner tables become dotted keys.
pub(crate) fn pairs(table: &Table) -> Vec<String> {
    let mut members = Vec::from_iter(table.members());
    members.sort_by_key(|member| member.span.start);

    let mut all = Vec::new();
    for member in members {
        let name = key_part(&member.name);
        match member.value.data.as_table() {
            Some(inner) => all.extend(pairs(inner).iter().map(|pair| format!("{name}.{pair}"))),
            None => all.push(format!("{name} = {}", printed(&member.value))),
        }
    }
    all
}

pub(crate) fn key_part(name: &str) -> String {
    if !name.is_empty() && name.chars().all(is_bare) { name.to_owned() } else { quoted(name) }
}

/// A string; a literal one if that saves doubled backslashes.
pub(crate) fn quoted(text: &str) -> String {
    if text.contains(['\\', '"']) && !text.contains(|c| c == '\'' || is_unsafe_char(c)) {
        return format!("'{text}'");
    }
    let escaped = |c| match c {
        '"' | '\\' => format!("\\{c}"),
        '\n' => "\\n".to_owned(),
        '\r' => "\\r".to_owned(),
        c if is_unsafe_char(c) => format!("\\U{:08X}", u32::from(c)),
        c => c.to_string(),
    };
    format!("\"{}\"", text.chars().map(escaped).collect::<String>())
}
