//! Secrets, which are stored outside of the configuration.

use std::fmt;
use std::path::PathBuf;

use data_encoding::BASE64_NOPAD;
use evenkeel_auth::unwrap_secret;

use crate::definition::KeyDefinition;
use crate::field::PrintField;
use crate::prelude::*;

table! {
    /// Where the secret is stored: set exactly one of the two. The configuration never contains the
    /// secret itself.
    SECRET: SecretKeys = "admin.token";

    /// The environment variable that contains it.
    env: Text = text("the name of an environment variable", 256).privileged();
    /// The file that contains it; surrounding white space is ignored. It may be wrapped over
    /// several lines, as `openssl rand -base64` and `base64` do.
    file: Text = text("a file name", MAX_PATH_BYTES).privileged();
}

/// The table that an entry of a [`ValueKind::SecretMap`] may be.
pub const SECRET_TABLE: ValueKind = ValueKind::Table(SecretKeys::SECTION);

/// A value that is never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub String);

impl Secret {
    /// Its bytes, if it is in either alphabet of Base64, with or without padding.
    pub fn decode_base64(&self) -> Option<Vec<u8>> {
        let standard = self.0.trim_end_matches('=').replace('-', "+").replace('_', "/");
        let mut lenient = BASE64_NOPAD.specification();
        // Some CAs draw a key as random characters, not as random bytes.
        lenient.check_trailing_bits = false;
        lenient.encoding().ok()?.decode(standard.as_bytes()).ok().filter(|key| !key.is_empty())
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(…)")
    }
}

/// Where a secret is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum SecretSource {
    /// In this environment variable.
    Env(String),
    /// In this file; surrounding white space is ignored.
    File(PathBuf),
}

impl SecretSource {
    /// What is printed in place of the secret.
    pub fn to_value(&self) -> Value {
        Value::inline(|out| self.print(out))
    }

    /// Adds `env` or `file`.
    pub fn print(&self, out: &mut TableEntries) {
        match self {
            Self::Env(name) => out.text(SECRET.env, name),
            Self::File(path) => out.text(SECRET.file, &path.display()),
        }
    }
}

impl Holds for SecretSource {
    type One = SecretKeys;
}

impl PrintField for SecretSource {
    fn print_field(&self, key: &'static KeyDefinition, _: bool, out: &mut TableEntries) {
        out.put_value(key, self.to_value());
    }
}

/// The secret that a key refers to, as `check` accepts its text, and where it is stored. `example`
/// is the name of a variable, for advice. Problems are reported.
pub fn read<T: Table, V: Holds<One = SecretKeys>, S>(
    reader: &Reader<'_, T>,
    key: Key<T, V>,
    example: &str,
    check: impl FnOnce(&Item<'_>, &str) -> Option<S>,
) -> Option<(S, SecretSource)> {
    let item = reader.item(key)?;
    let (text, from) =
        secret(&item, reader.title_of(key.name()), SECRET.env, SECRET.file, example)?;
    Some((check(&item, &text)?, from))
}

/// [`read`] for a secret that is sent in an HTTP header.
pub fn token<T: Table, V: Holds<One = SecretKeys>>(
    reader: &Reader<'_, T>,
    key: Key<T, V>,
    example: &str,
) -> Option<(Secret, SecretSource)> {
    read(reader, key, example, header_safe)
}

/// Whether an entry of a [`ValueKind::SecretMap`] refers to a secret. A contributed object cannot,
/// because a header would reveal the files that it may otherwise only use.
pub fn is_reference(item: &Item<'_>) -> bool {
    item.value.is_table() && item.cx.source().has_environment()
}

/// The whole value of the header `name`, from the place that `item` refers to.
pub fn header_value(name: &str, item: &Item<'_>) -> Option<(Secret, SecretSource)> {
    let (text, source) = secret(item, name.to_owned(), SECRET.env, SECRET.file, "API_KEY")?;

    let value = match text.trim().split_once(' ') {
        Some((scheme, credentials)) if credentials.contains('\n') => {
            format!("{scheme} {}", unwrap_secret(credentials))
        }
        Some(_) => text.trim().to_owned(),
        None => unwrap_secret(&text),
    };

    if value.is_empty() || !value.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic()) {
        item.problem(
            "the secret is empty, or has characters that are not allowed in an HTTP header",
            Some("write the whole value of the header on one line, in ASCII".into()),
        );
        return None;
    }
    Some((Secret(value), source))
}

/// Accepts a password, which may also have spaces and characters outside of ASCII.
pub fn password(item: &Item<'_>, value: &str) -> Option<Secret> {
    let value = unwrap_secret(value);
    if value.is_empty() || value.contains(char::is_control) {
        let message = "the password is empty, or has several lines or control characters";
        item.problem(message, Some("write a single password, on one line".into()));
        return None;
    }
    Some(Secret(value))
}

/// The secret that `item` refers to, if it can be sent in an HTTP header.
pub fn header_safe(item: &Item<'_>, value: &str) -> Option<Secret> {
    parse_token(value).map_err(|error| item.report(error)).ok()
}

/// Checks a secret that is sent in an HTTP header.
///
/// # Errors
/// What is wrong with it, without the secret.
pub fn parse_token(text: &str) -> Result<Secret, ValueError> {
    let value = unwrap_secret(text);
    if value.contains('\n') {
        let advice = "write a single secret, on one line";
        return Err(ValueError::new("the secret has several lines", advice));
    }
    if value.is_empty() || !value.bytes().all(|b| b.is_ascii_graphic()) {
        let advice = if value.starts_with("Bearer ") || value.contains(" = ") {
            "write only the secret itself, without a name or `Bearer` before it"
        } else {
            "use one or more letters, digits and punctuation characters"
        };
        let message =
            "the secret is empty, or has characters that are not allowed in an HTTP header";
        return Err(ValueError::new(message, advice));
    }
    Ok(Secret(value))
}

/// The secret that `item` refers to, by one of the keys `env` and `file` of its table; `title` is
/// the table's name, and `example` the name of a variable.
pub fn secret<T: Table>(
    item: &Item<'_>,
    title: String,
    env: Key<T, Text>,
    file: Key<T, Text>,
    example: &str,
) -> Option<(String, SecretSource)> {
    if item.value.as_str().is_some() {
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
pub fn stored<T: Table>(
    item: &Item<'_>,
    reader: &Reader<'_, T>,
    env: Key<T, Text>,
    file: Key<T, Text>,
) -> Option<(String, SecretSource)> {
    let cx = reader.cx;
    match (reader.plain(env), reader.plain(file)) {
        (Some(_), None) if !cx.source().has_environment() => {
            let message = "a contributed object cannot refer to environment variables";
            reader.item(env)?.problem(message, None);
            None
        }
        (Some(name), None) => {
            let value = cx.source().env(name);
            let is_name = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
            if value.is_none() && !is_name {
                let advice = "write the name of the variable that has the secret, not the secret";
                let error =
                    ValueError::new("this is not the name of a variable that is set", advice);
                reader.item(env)?.report(error.secret());
            } else if value.is_none() {
                let advice = Some("set it in the environment of the process".to_owned());
                let message = format!("the environment variable {name} is not set");
                reader.item(env)?.problem(message, advice);
            }
            Some((value?, SecretSource::Env(name.to_owned())))
        }
        (None, Some(path)) => {
            let value = cx.source().secret_file(path).map_err(|error| {
                if let Some(item) = reader.item(file) {
                    let advice = "give the balancer's user access; with [privileges], a reload reads as that user";
                    let advice = error.contains("permission denied").then(|| advice.to_owned());
                    item.problem(format!("the secret cannot be read: {error}"), advice);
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
