//! What the listeners and certificates depend on of the routers, in labels and in files.

use std::collections::BTreeMap;

use evenkeel_docker_labels::{arguments_of, objects_below};
use serde_json::Value as Json;

use super::settings::Settings;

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
        let of_files = settings.all.iter().map(|setting| (&*setting.key, &*setting.value));
        let mut sources = vec![(None, objects_below(of_files, &format!("{protocol}.routers.")))];
        for (at, container) in containers.iter().enumerate() {
            let prefix = format!("traefik.{protocol}.routers.");
            sources.push((Some(at), objects_below(all_labels(container), &prefix)));
        }

        let mut routers = BTreeMap::new();
        for (container, objects) in sources {
            for (name, mut keys) in objects {
                keys.remove("");
                // Names that differ only in case are one router.
                let new = Self { name: name.to_lowercase(), container, keys: BTreeMap::new() };
                routers.entry((container, new.name.clone())).or_insert(new).keys.extend(keys);
            }
        }
        routers.into_values().filter(|router| !router.keys.is_empty()).collect()
    }

    pub(super) fn get(&self, key: &str) -> Option<&'r str> {
        self.keys.get(key).copied()
    }

    /// Empty for all.
    pub(super) fn entry_points(&self) -> Vec<&'r str> {
        let Some(list) = self.get("entrypoints") else { return Vec::new() };
        list.split(',').map(str::trim).collect()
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
        arguments_of(rule, "Host").into_iter().chain(arguments_of(rule, "HostSNI"))
    }
}

/// Traefik's labels, by their keys in lower case and without `traefik.`.
pub(super) fn labels(container: &Json) -> impl Iterator<Item = (String, &str)> {
    all_labels(container).filter_map(|(label, value)| {
        Some((label.to_lowercase().strip_prefix("traefik.")?.to_owned(), value))
    })
}

pub(super) fn all_labels(container: &Json) -> impl Iterator<Item = (&str, &str)> {
    let labels = container["Labels"].as_object().into_iter().flatten();
    labels.filter_map(|(label, value)| Some((&**label, value.as_str()?)))
}
