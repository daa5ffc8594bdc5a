//! Secrets, which are stored outside of the configuration.

use evenkeel_auth::unwrap_secret;
use toml::de::DeValue;

use crate::checked::{Secret, SecretSource};
use crate::diagnostics::value_error::ValueError;
use crate::keys::{self, Key, SECRET, SubTable, Table, Text};
use crate::read::{Item, Reader};

/// The secret that a key refers to, which can be sent in an HTTP header; and where it is stored.
/// Problems are reported.
pub(super) fn token<T: Table>(
    reader: &Reader<'_, T>,
    key: Key<T, SubTable<keys::Secret>>,
    example: &str,
) -> Option<(Secret, SecretSource)> {
    let item = reader.item(key)?;
    let (value, from) =
        secret(&item, reader.title_of(key.name()), SECRET.env, SECRET.file, example)?;
    Some((header_safe(&item, &value)?, from))
}

/// Like [`token`], for a password, which may also have spaces and characters outside of ASCII.
pub(super) fn password<T: Table>(
    reader: &Reader<'_, T>,
    key: Key<T, SubTable<keys::Secret>>,
    example: &str,
) -> Option<(Secret, SecretSource)> {
    let item = reader.item(key)?;
    let (value, from) =
        secret(&item, reader.title_of(key.name()), SECRET.env, SECRET.file, example)?;
    let value = unwrap_secret(&value);
    if value.is_empty() || value.contains(char::is_control) {
        let message = "the password is empty, or has several lines or control characters";
        item.problem(message, Some("write a single password, on one line".into()));
        return None;
    }
    Some((Secret(value), from))
}

/// The secret that `item` refers to, if it can be sent in an HTTP header.
pub(super) fn header_safe(item: &Item<'_>, value: &str) -> Option<Secret> {
    let value = unwrap_secret(value);
    if value.contains('\n') {
        let advice = "write a single secret, on one line";
        item.problem("the secret has several lines", Some(advice.into()));
        return None;
    }
    if value.is_empty() || !value.bytes().all(|b| b.is_ascii_graphic()) {
        let advice = "use one or more letters, digits and punctuation characters";
        item.problem(
            "the secret is empty, or has characters that are not allowed in an HTTP header",
            Some(advice.into()),
        );
        return None;
    }
    Some(Secret(value))
}

/// The secret that `item` refers to, by one of the keys `env` and `file` of its table; `title` is
/// the table's name, and `example` the name of a variable.
pub(super) fn secret<T: Table>(
    item: &Item<'_>,
    title: String,
    env: Key<T, Text>,
    file: Key<T, Text>,
    example: &str,
) -> Option<(String, SecretSource)> {
    if let DeValue::String(_) = item.value {
        let key = title.rsplit('.').next().unwrap_or_default();
        let advice = format!(
            "store it elsewhere: {key} = {{ env = {example:?} }} or {key} = {{ file = \"/path\" }}"
        );
        item.report(
            ValueError::new("the configuration must not contain the secret itself", advice)
                .secret(),
        );
        return None;
    }
    let reader: Reader<'_, T> = item.table(title)?;
    stored(item, &reader, env, file)
}

/// Like [`secret`], for a table that is already open: `reader` is that of `item`.
pub(super) fn stored<T: Table>(
    item: &Item<'_>,
    reader: &Reader<'_, T>,
    env: Key<T, Text>,
    file: Key<T, Text>,
) -> Option<(String, SecretSource)> {
    let cx = reader.cx;
    match (reader.plain(env), reader.plain(file)) {
        (Some(name), None) => {
            let value = cx.source.env(name);
            if value.is_none() {
                let advice = Some("set it in the environment of the process".to_owned());
                let message = format!("the environment variable {name} is not set");
                reader.item(env)?.problem(message, advice);
            }
            Some((value?, SecretSource::Env(name.to_owned())))
        }
        (None, Some(path)) => {
            let value = cx.source.secret_file(path).map_err(|error| {
                if let Some(item) = reader.item(file) {
                    item.problem(format!("the secret cannot be read: {error}"), None);
                }
            });
            Some((value.ok()?, SecretSource::File(path.into())))
        }
        (None, None) if reader.has(env) || reader.has(file) => None,
        _ => {
            item.problem(
                "a secret needs exactly one source",
                Some("write either `env` or `file`".into()),
            );
            None
        }
    }
}
