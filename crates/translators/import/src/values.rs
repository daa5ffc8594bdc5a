//! Parses values in other balancers' syntax, and formats them in ours.

use std::fmt::Display;

use evenkeel_types::is_unsafe_char;

/// Our smallest `affinity.table_size`. A larger table than the original's only forgets clients
/// later.
pub(crate) const MIN_TABLE_SIZE: u64 = 64;

/// Our default `idle_timeout`.
pub(crate) const DEFAULT_IDLE_MS: u64 = 600_000;

/// The default `max_head_bytes` of a pool.
pub(crate) const DEFAULT_RESPONSE_HEAD_BYTES: u64 = 32 << 10;

/// The paths in which our `php` sees a script.
pub(crate) const SCRIPT_PATHS: &str = r"\.php(?:$|/)";

/// A TOML string; a literal one if that saves doubled backslashes.
pub(crate) fn text(value: impl Display) -> String {
    let value = value.to_string();
    if value.contains(['\\', '"']) && !value.contains(|c| c == '\'' || is_unsafe_char(c)) {
        return format!("'{value}'");
    }
    let escaped = |c| match c {
        '"' | '\\' => format!("\\{c}"),
        '\n' => "\\n".to_owned(),
        '\r' => "\\r".to_owned(),
        c if is_unsafe_char(c) => format!("\\U{:08X}", u32::from(c)),
        c => c.to_string(),
    };
    format!("\"{}\"", value.chars().map(escaped).collect::<String>())
}

/// A TOML list of strings.
pub(crate) fn list(values: impl IntoIterator<Item = impl Display>) -> String {
    format!("[{}]", values.into_iter().map(text).collect::<Vec<_>>().join(", "))
}

/// A part of a TOML key.
pub(crate) fn key(name: &str) -> String {
    if !name.is_empty() && name.chars().all(is_bare) { name.to_owned() } else { text(name) }
}

/// Whether a key needs no quotes for this character.
pub(crate) fn is_bare(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '-' | '_')
}

const UNITS_MS: [(&str, u64); 5] =
    [("d", 86_400_000), ("h", 3_600_000), ("m", 60_000), ("s", 1_000), ("ms", 1)];

/// One of our durations.
pub(crate) fn duration(ms: u64) -> String {
    let unit = UNITS_MS.into_iter().find(|(_, size)| ms > 0 && ms.is_multiple_of(*size));
    text(unit.map_or("0".to_owned(), |(unit, size)| format!("{}{unit}", ms / size)))
}

/// Reads `5s` or `1h30m`; a number without a unit counts `bare_ms`.
pub(crate) fn milliseconds(mut word: &str, bare_ms: u64) -> Option<u64> {
    let mut sum = 0_u64;
    loop {
        let (number, rest) =
            word.split_at(word.find(|c: char| !c.is_ascii_digit()).unwrap_or(word.len()));
        let (unit, rest) =
            rest.split_at(rest.find(|c: char| c.is_ascii_digit()).unwrap_or(rest.len()));
        let size = if unit.is_empty() {
            bare_ms
        } else {
            UNITS_MS.iter().find(|(name, _)| *name == unit)?.1
        };
        sum = sum.checked_add(number.parse::<u64>().ok()?.checked_mul(size)?)?;
        if rest.is_empty() {
            return Some(sum);
        }
        word = rest;
    }
}

/// Reads a whole number.
pub(crate) fn number(word: &str) -> Option<u64> {
    word.parse::<u32>().ok().map(u64::from)
}

/// Reads `16k`, `1m` or `1g`, as powers of two.
pub(crate) fn size(word: &str) -> Option<u64> {
    let word = word.to_ascii_lowercase();
    [("k", 10), ("m", 20), ("g", 30), ("", 0)]
        .iter()
        .find_map(|(unit, bits)| Some(number(word.strip_suffix(unit)?)? << bits))
}

/// Text that stands for itself in one of our templates.
pub(crate) fn verbatim(text: &str) -> String {
    text.replace('{', "{{").replace('}', "}}").replace('$', "$$")
}

/// The value of `rewrite.regex`. Routes treat repeated slashes as one, so the regex must too;
/// otherwise `//a` would not be rewritten.
pub(crate) fn replacement(regex: &str, to: &str) -> String {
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
    format!("{{ match = {}, to = {} }}", text(tolerant), text(to))
}

/// Whether one of our addresses has a host that name servers must resolve.
pub(crate) fn has_host_name(address: &str) -> bool {
    !address.starts_with("unix:") && address.parse::<std::net::SocketAddr>().is_err()
}
