//! Parses values in other balancers' syntax, and builds ours.

pub(crate) mod toml;

use std::fmt::Display;
use std::time::Duration;

pub(crate) use evenkeel_config::contribution::escape_template as verbatim;
use evenkeel_config::{Data, Table, Value, duration_text};
use evenkeel_translation::syntax;

/// Our smallest `affinity.table_size`. A larger table than the original's only forgets clients
/// later.
pub(crate) const MIN_TABLE_SIZE: u64 = 64;

/// Our default `idle_timeout`.
pub(crate) const DEFAULT_IDLE_MS: u64 = 600_000;

/// The default `max_head_bytes` of a pool.
pub(crate) const DEFAULT_RESPONSE_HEAD_BYTES: u64 = 32 << 10;

/// The paths in which our `php` sees a script.
pub(crate) const SCRIPT_PATHS: &str = r"\.php(?:$|/)";

pub(crate) fn text(value: impl Display) -> Value {
    value.to_string().into()
}

/// A list of strings.
pub(crate) fn list(values: impl IntoIterator<Item = impl Display>) -> Value {
    values.into_iter().map(text).collect()
}

/// A table that is the value of one key, or an element of a list.
pub(crate) fn inline_table<K: Into<String>, V: Into<Value>>(
    pairs: impl IntoIterator<Item = (K, V)>,
) -> Table {
    Table::from_iter(pairs)
}

/// All strings in a value, at any depth.
pub(crate) fn strings(value: &Value) -> Vec<&str> {
    match &value.data {
        Data::Array(elements) => elements.iter().flat_map(strings).collect(),
        Data::Table(table) => table.members().iter().flat_map(|one| strings(&one.value)).collect(),
        other => Vec::from_iter(other.as_str()),
    }
}

/// Whether a key needs no quotes for this character.
pub(crate) fn is_bare(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '_')
}

/// One of our durations, in its shortest form.
pub(crate) fn duration(ms: u64) -> Value {
    duration_text(Duration::from_millis(ms)).into()
}

/// Reads `5s`, `1h30m` or `1w 2d`; a number without a unit counts `bare_ms`.
pub(crate) fn milliseconds(word: &str, bare_ms: u64) -> Option<u64> {
    const DAY: u64 = 86_400_000;
    let units = [("d", DAY), ("w", 7 * DAY), ("M", 30 * DAY), ("y", 365 * DAY), ("", bare_ms)];

    let mut parts = word.split(' ').map(|part| syntax::milliseconds(part, &units));
    parts.try_fold(0_u64, |sum, part| sum.checked_add(part?))
}

/// Reads a whole number.
pub(crate) fn number(word: &str) -> Option<u64> {
    word.parse::<u32>().ok().map(u64::from)
}

/// Reads `16k`, `1m` or `1g`, as powers of two.
pub(crate) fn size(word: &str) -> Option<u64> {
    let (digits, unit) = syntax::split_size(word);
    Some(number(digits)? * unit)
}

/// The value of `rewrite.regex`. Routes treat repeated slashes as one, so the regex must too;
/// otherwise `//a` would not be rewritten.
pub(crate) fn replacement(regex: &str, to: &str) -> Table {
    let mut tolerant = String::new();
    let mut classes = 0_usize;
    let mut is_escaped = false;
    for (at, c) in regex.char_indices() {
        tolerant.push(c);
        match c {
            '[' if !is_escaped => classes += 1,
            ']' if !is_escaped => classes = classes.saturating_sub(1),
            '/' if classes == 0 && !regex[at + 1..].starts_with(['*', '+', '?', '{']) => {
                tolerant.push('+');
            }
            _ => {}
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    inline_table([("match", &*tolerant), ("to", to)])
}

/// Whether one of our addresses has a host that name servers must resolve.
pub(crate) fn has_host_name(address: &str) -> bool {
    !address.starts_with("unix:") && address.parse::<std::net::SocketAddr>().is_err()
}
