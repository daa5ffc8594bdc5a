//! What the listeners and certificates depend on of the routers, in labels and in files.

use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::settings::Settings;

#[derive(Default)]
pub(super) struct Router<'r> {
    /// In lower case, as are its keys.
    pub(super) name: String,
    pub(super) keys: BTreeMap<String, &'r str>,
    /// The position of its container; `None` in a file.
    pub(super) container: Option<usize>,
}

impl<'r> Router<'r> {
    /// `protocol` is `http`, `tcp` or `udp`.
    pub(super) fn all(
        protocol: &str,
        settings: &'r Settings<'_>,
        containers: &'r [Json],
    ) -> Vec<Self> {
        let prefix = format!("{protocol}.routers.");
        let mut routers = BTreeMap::<_, Self>::new();
        let mut add = |container: Option<usize>, key: &str, value: &'r str| {
            let key = key.to_lowercase();
            if let Some((name, key)) = key.strip_prefix(&prefix).and_then(|own| own.split_once('.'))
            {
                let new = || Self { name: name.to_owned(), container, ..Self::default() };
                let router = routers.entry((container, name.to_owned())).or_insert_with(new);
                router.keys.insert(key.to_owned(), value);
            }
        };

        settings.all.iter().for_each(|setting| add(None, &setting.key, &setting.value));
        for (at, container) in containers.iter().enumerate() {
            labels(container).for_each(|(key, value)| add(Some(at), &key, value));
        }
        routers.into_values().collect()
    }

    pub(super) fn get(&self, key: &str) -> Option<&'r str> {
        self.keys.get(key).copied()
    }

    /// Empty for all.
    pub(super) fn entry_points(&self) -> Vec<&'r str> {
        self.get("entrypoints")
            .into_iter()
            .flat_map(|list| list.split(','))
            .map(str::trim)
            .collect()
    }

    pub(super) fn has_tls(&self) -> bool {
        self.get("tls") != Some("false") && self.keys.keys().any(|key| key.starts_with("tls"))
    }

    /// The values of `tls.domains`, each a list with commas.
    pub(super) fn domains(&self) -> impl Iterator<Item = &'r str> {
        self.keys.iter().filter(|(key, _)| key.starts_with("tls.domains")).map(|(_, list)| *list)
    }

    /// The arguments of its `Host` or `HostSNI` matchers.
    pub(super) fn hosts(&self) -> impl Iterator<Item = &'r str> {
        let rule = self.get("rule").unwrap_or_default();
        let calls = rule.split("Host(").skip(1).chain(rule.split("HostSNI(").skip(1));
        let arguments =
            calls.flat_map(|call| call.split(')').next().unwrap_or_default().split(','));
        arguments.map(|host| host.trim().trim_matches(['`', '"']))
    }
}

/// Traefik's labels, by their keys in lower case and without `traefik.`.
pub(super) fn labels(container: &Json) -> impl Iterator<Item = (String, &str)> {
    container["Labels"].as_object().into_iter().flatten().filter_map(|(label, value)| {
        Some((label.to_lowercase().strip_prefix("traefik.")?.to_owned(), value.as_str()?))
    })
}
