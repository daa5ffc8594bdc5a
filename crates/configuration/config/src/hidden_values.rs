//! The values that a configuration spells out although they may be secrets. Plans, events, logs and
//! the excerpts of diagnostics hide them. The printed configuration has them, since it must load
//! again, and the admin API replaces them there by [placeholders](crate::Placeholders).

use evenkeel_schema::entries::Value;
use evenkeel_schema::values::credentials::{HIDDEN, before_credential, is_credential_name};

/// The start of a text that may be shown; `None` if all of it may. `path` ends with the keys that
/// lead to the text, without positions in lists.
pub(crate) fn visible_start<'t>(path: &[&str], text: &'t str) -> Option<&'t str> {
    match path {
        [.., "basic_auth" | "login", "hashes", _]
        | ["login", _, "hashes", _]
        | ["docker", "traefik_middlewares", _]
        | [.., "tokens", "sha256"] => Some(""),
        // A probe may log in, and the settings of a script or a message may have an API key.
        [.., "health" | "script" | "agent_check", "send" | "send_hex"]
        | ["script", _, "metadata"]
        | [.., "notify" | "receiver", "template"] => Some(""),
        [.., "set" | "add" | "params" | "traefik_settings", name]
        | [.., "when", "header" | "cookie" | "query", name]
        | [.., "health", "headers", name]
            if is_credential_name(name) =>
        {
            Some("")
        }
        // A list has no `token`, so its key can only be in the query, under any name.
        [.., "url"] => text.find('?').map(|at| &text[..=at]),
        _ => before_credential(text),
    }
}

/// The value at `path`, with a placeholder for each secret in it.
pub(crate) fn without_secrets(path: &[&str], value: &Value) -> Value {
    match value {
        Value::Text(text) => match visible_start(path, text) {
            Some(start) => Value::Text(format!("{start}{HIDDEN}")),
            None => value.clone(),
        },
        Value::Plain(_) => value.clone(),
        Value::List(list) => {
            Value::List(list.iter().map(|entry| without_secrets(path, entry)).collect())
        }
        Value::Table(members) => {
            let members = members.iter().map(|(name, value)| {
                let inner = [path, &[name.as_str()]].concat();
                (name.clone(), without_secrets(&inner, value))
            });
            Value::Table(members.collect())
        }
    }
}
