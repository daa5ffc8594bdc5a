//! Reduces the printed keys of a listener or route to digests, without what is specific to a node.
//!
//! The printed form has no comments, defaults or alternative spellings. Every key counts unless it
//! is listed here, so a new kind of guard is compared without further work.

use std::collections::BTreeMap;

use toml_edit::{InlineTable, Value};

use crate::drift::digest::Digest;

/// Addresses, identities and capacities of the machine. Routes are compared one by one.
const IGNORED: &[&str] = &[
    "agent",
    "backlog",
    "bind",
    "defer_accept",
    "dsr",
    "http3.advertise",
    "max_connections",
    "route",
    "tls.automatic",
    "tls.certificates",
    "tls.max_handshakes",
    "udp.max_sockets",
];

/// Keys that name a file or a variable. Only their presence counts; `guards` adds the content.
const LOCATIONS: &[&str] = &[
    "basic_auth.users",
    "challenge.secret",
    "files.allow_links_to",
    "files.root",
    "jwt.ca",
    "jwt.jwks",
    "jwt.public_key",
    "jwt.secret",
    "jwt.token",
    "login.users",
    "respond.file",
    "tls.client_ca",
    "tls.client_crl",
    "tunnel.token",
    "tunnel.tokens",
];

/// Lists whose order has no effect.
const SETS: &[&str] = &[
    "allow",
    "ban.except",
    "ban.on",
    "challenge.except",
    "cors.origins",
    "deny",
    "http.trust_forwarded",
    "jwt.algorithms",
    "jwt.audience",
    "jwt.issuer",
    "login.emails",
    "login.skip_from",
    "skip_guards",
    "trusted",
    "tunnel.tenant",
    "when.from",
    "when.host",
    "when.method",
];

/// The digests of each setting. Two nodes agree on it if they have one of them in common.
pub(crate) type Settings = BTreeMap<String, Vec<Digest>>;

/// What a node may tell clients about itself.
pub(crate) struct Identity<'n> {
    pub(crate) name: &'n str,
    /// Generated redirects to HTTPS contain these.
    pub(crate) tls_ports: Vec<u16>,
}

pub(crate) fn of_table(table: &InlineTable, identity: &Identity<'_>) -> Settings {
    let mut settings = Settings::new();
    for (key, value) in table.iter() {
        let Some(literal) = digest(key, value, &str::to_owned) else { continue };

        // The literal digest stays, since all nodes may as well mention the same name or port.
        let masked = match key {
            "headers" | "respond" => digest(key, value, &|text| identity.mask_name(text)),
            "redirect" => digest(key, value, &|text| identity.mask_port(text)),
            _ => None,
        };

        let mut digests = vec![literal];
        digests.extend(masked.filter(|masked| *masked != literal));
        settings.insert(key.to_owned(), digests);
    }
    settings
}

/// `None` if the key at `path` does not count.
fn digest(path: &str, value: &Value, mask: &dyn Fn(&str) -> String) -> Option<Digest> {
    // A tenant's `jwt` has the same keys as a listener's.
    let path = path.strip_prefix("tunnel.tenant.").unwrap_or(path);
    if IGNORED.contains(&path) {
        return None;
    }

    let is_url = value.as_str().is_some_and(|text| text.contains("://"));
    if (LOCATIONS.contains(&path) && !is_url) || path.starts_with("errors.pages.") {
        return Some(Digest::of_list([path]));
    }

    Some(match value {
        Value::String(text) => Digest::of_list([mask(text.value())]),
        Value::Array(list) if list.len() == 1 => digest(path, list.get(0)?, mask)?,
        Value::Array(list) => {
            let entries = list.iter().filter_map(|entry| digest(path, entry, mask));
            let entries = entries.map(Digest::to_bytes);
            if SETS.contains(&path) { Digest::of_set(entries) } else { Digest::of_list(entries) }
        }
        Value::InlineTable(table) => {
            let mut members = Vec::new();
            for (key, value) in table.iter() {
                let inner = digest(&format!("{path}.{key}"), value, mask);
                members.extend(inner.map(|inner| [key.as_bytes(), &inner.to_bytes()].concat()));
            }

            match path {
                // Unlike `tls`, this table turns nothing on.
                "udp" if members.is_empty() => return None,
                // A switch without settings is printed as `true`.
                _ if members.is_empty() => Digest::of_list(["true"]),
                _ => Digest::of_set(members),
            }
        }
        plain => Digest::of_list([plain.to_string().trim()]),
    })
}

impl Identity<'_> {
    /// Replaces the node's name where it is a whole word.
    fn mask_name(&self, text: &str) -> String {
        let mut masked = text.to_owned();
        for (start, name) in text.rmatch_indices(self.name) {
            let end = start + name.len();
            let is_inside_word = text[..start].ends_with(char::is_alphanumeric)
                || text[end..].starts_with(char::is_alphanumeric);
            if !is_inside_word {
                masked.replace_range(start..end, "\0");
            }
        }
        masked
    }

    fn mask_port(&self, location: &str) -> String {
        let mut masked = location.to_owned();
        for port in &self.tls_ports {
            masked = masked.replace(&format!(":{port}{{path}}"), "{path}");
        }
        masked
    }
}
