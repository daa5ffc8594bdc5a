//! What probes send and expect: text, hexadecimal bytes and patterns.

use std::sync::Arc;

use data_encoding::HEXLOWER_PERMISSIVE;
use evenkeel_types::Regex;

use evenkeel_schema::prelude::*;

/// The bytes from either the text key or the hex key. The outer `None` means that a problem was
/// reported.
pub(super) fn bytes<T: Table>(
    reader: &Reader<'_, T>,
    text: Key<T, Text>,
    hex: Key<T, Text>,
) -> Option<Option<Arc<[u8]>>> {
    if reader.has(text) && reader.has(hex) {
        let message = format!("`{}` and `{}` exclude each other", text.name(), hex.name());
        reader.conflict(hex, message, "remove one of them");
        return None;
    }
    if let Some(text) = reader.text(text) {
        return Some(Some(text.as_bytes().into()));
    }
    let Some(digits) = reader.text(hex) else { return Some(None) };
    let read = HEXLOWER_PERMISSIVE.decode(digits.replace(' ', "").as_bytes()).ok();
    if read.is_none() {
        let message = format!("{digits:?} does not consist of bytes in hexadecimal form");
        reader.conflict(hex, message, "write two digits for each byte, such as \"0a ff\"");
    }
    read.map(|bytes| Some(bytes.into()))
}

/// Bytes as text, if they are one.
pub(super) fn print_bytes<T>(
    out: &mut TableEntries,
    text: Key<T, Text>,
    hex: Key<T, Text>,
    bytes: &[u8],
) {
    match std::str::from_utf8(bytes) {
        Ok(readable) => out.text(text, readable),
        Err(_) => {
            out.text(hex, &bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>());
        }
    }
}

pub(super) fn regex<T: Table>(reader: &Reader<'_, T>, key: Key<T, Text>) -> Option<Regex> {
    let item = reader.item(key)?;
    Regex::anywhere(reader.text(key)?).map_err(|error| item.problem(error.to_string(), None)).ok()
}
