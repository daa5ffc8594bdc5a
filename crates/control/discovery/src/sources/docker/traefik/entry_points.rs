//! Decides which listeners get a router, and with which other routers it competes.

use evenkeel_config::Listener;

use super::known_keys::flag;
use super::objects::{Keys, Objects};

/// The groups of the routers that name no entry points, and so are on all.
const ALL: &str = "*";
const ALL_WITH_TLS: &str = "*tls";

/// The entry points of one router.
pub(super) struct EntryPoints<'c> {
    /// Empty: all.
    names: Vec<&'c str>,
    needs_tls: bool,
    has_tls_twin: bool,
}

impl<'c> EntryPoints<'c> {
    pub(super) fn new(keys: &Keys<'c>, routers: &Objects<'_>) -> Self {
        let list = keys.get("entrypoints").into_iter();
        Self {
            names: list.flat_map(|list| list.split(',')).map(str::trim).collect(),
            needs_tls: is_tls_router(keys),
            has_tls_twin: has_tls_twin(keys, routers),
        }
    }

    /// Whether `listener`, which is one of `all`, stands for one of the entry points.
    pub(super) fn include(&self, listener: &Listener, all: &[&Listener]) -> bool {
        let fits = if listener.tls.is_some() { !self.has_tls_twin } else { !self.needs_tls };
        fits && (self.names.is_empty()
            || self.names.iter().any(|name| stands_for(name, listener, all)))
    }

    /// Whether it is unknown which listeners get some of the router's requests.
    pub(super) fn lack_listener(&self, all: &[&Listener]) -> bool {
        let own: Vec<_> = all.iter().filter(|listener| self.include(listener, all)).collect();
        let is_unknown = |name: &&str| !own.iter().any(|listener| stands_for(name, listener, all));
        !self.has_tls_twin && (own.is_empty() || self.names.iter().any(is_unknown))
    }

    /// The groups that the router is in.
    pub(super) fn groups(&self) -> Vec<String> {
        match self.names[..] {
            [] if self.needs_tls => vec![ALL_WITH_TLS.to_owned()],
            [] => vec![ALL.to_owned()],
            _ => self.names.iter().map(|name| (*name).to_owned()).collect(),
        }
    }

    /// The groups of the routers with which it shares an entry point; empty for all.
    pub(super) fn shared_groups(&self) -> Vec<String> {
        if self.names.is_empty() {
            return Vec::new();
        }

        let mut groups = self.groups();
        groups.push(ALL.to_owned());
        if self.needs_tls || !self.names.iter().all(|name| matches!(*name, "web" | "http")) {
            groups.push(ALL_WITH_TLS.to_owned());
        }
        groups
    }
}

fn stands_for(entry_point: &str, listener: &Listener, all: &[&Listener]) -> bool {
    match entry_point {
        name if all.iter().any(|one| one.name.as_str() == name) => name == listener.name.as_str(),
        "web" | "http" => listener.tls.is_none(),
        "websecure" | "https" => listener.tls.is_some(),
        _ => false,
    }
}

fn is_tls_router(keys: &Keys<'_>) -> bool {
    // `tls=false` also disables the keys below it.
    match keys.get("tls") {
        Some(value) => flag(value) != Some(false),
        None => keys.keys().any(|key| key.starts_with("tls.")),
    }
}

/// Whether this is the plain router of a pair with one rule. Traefik gives it no TLS requests.
fn has_tls_twin(keys: &Keys<'_>, routers: &Objects<'_>) -> bool {
    !is_tls_router(keys)
        && !keys.contains_key("entrypoints")
        && routers
            .values()
            .any(|other| is_tls_router(other) && other.get("rule") == keys.get("rule"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plain_router_leaves_tls_to_its_twin() {
        let router =
            |key: &str, value| Keys::from([("rule".into(), "Host(`a`)"), (key.into(), value)]);
        for (key, value, expected) in [
            ("middlewares", "to-https", true),
            ("tls", "False", true),
            ("entrypoints", "websecure", false),
            ("rule", "Host(`b`)", false),
        ] {
            let routers = Objects::from([("a", router(key, value)), ("b", router("tls", "true"))]);
            assert_eq!(has_tls_twin(&routers["a"], &routers), expected, "{key}");
            assert!(!has_tls_twin(&routers["b"], &routers));
        }
    }
}
