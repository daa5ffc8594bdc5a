//! Finds the definitions of middlewares, and expands chains.

use std::collections::HashMap;

use evenkeel_config::Docker;
use serde_json::Value as Json;

use super::known_keys::{self, flag};
use super::objects::{ContainerLabels, Keys};
use super::options::Options;
use super::settings::escape_name;
use super::unsupported::Unsupported;

/// The most middlewares of one router, including chains. It also ends a cycle.
const MAX_MIDDLEWARES: usize = 64;

pub(super) struct Middleware<'c> {
    /// With its provider, as in `auth@docker`.
    pub(super) name: String,
    pub(super) kind: String,
    pub(super) options: Options<'c>,
    /// The container that defines it; `None` for our configuration.
    pub(super) author: Option<&'c Json>,
}

/// Definitions by their names with a provider.
pub(super) struct Catalog<'c>(HashMap<String, Entry<'c>>);

#[derive(Default)]
struct Entry<'c> {
    keys: Keys<'c>,
    author: Option<&'c Json>,
    is_ambiguous: bool,
}

impl Middleware<'_> {
    pub(super) fn may_restrict_access(&self) -> bool {
        !matches!(&*self.kind, "chain" | "compress" | "contenttype" | "retry") && !self.is_sablier()
    }

    /// Whether it is the plug-in Sablier, under its usual name, and nothing else.
    pub(super) fn is_sablier(&self) -> bool {
        let keys = &self.options.0;
        self.kind == "plugin"
            && !keys.is_empty()
            && keys.keys().all(|key| key.starts_with("sablier."))
    }

    /// Whether it may admit only some clients.
    pub(super) fn may_check_clients(&self) -> bool {
        let only_edits =
            ["headers", "redirect", "stripprefix", "addprefix", "replacepath", "buffering"];
        self.may_restrict_access() && !only_edits.iter().any(|kind| self.kind.starts_with(kind))
    }

    pub(super) fn redirects_to_https(&self) -> bool {
        let target = self.options.text("scheme").or(self.options.text("replacement"));
        // Any other expression also applies over TLS, as one for a single path does.
        let regex = self.options.text("regex").map(|regex| regex.trim_start_matches('^'));
        let is_for_http = regex.is_none_or(|regex| regex.starts_with("http:"));
        self.kind.starts_with("redirect")
            && is_for_http
            && target.is_some_and(|to| to.starts_with("https"))
    }
}

impl<'c> Catalog<'c> {
    pub(super) fn new(docker: &'c Docker) -> Self {
        let mut entries = HashMap::<_, Entry<'_>>::new();
        for (label, value) in &docker.middlewares {
            let (name, key) = label.split_once('.').unwrap_or_default();
            let entry = entries.entry(qualified(name, "file")).or_default();
            entry.keys.insert(key.to_ascii_lowercase(), value);
        }
        Self(entries)
    }

    /// Ready containers must come first. The others only fill gaps, so that a route keeps its
    /// middlewares while its container starts.
    pub(super) fn add(
        &mut self,
        container: &'c Json,
        labels: &ContainerLabels<'c>,
        is_ready: bool,
    ) {
        for (name, keys) in &labels.middlewares {
            let is_ambiguous = labels.unknown.is_some();
            let new = Entry { keys: keys.clone(), author: Some(container), is_ambiguous };
            let entry = self.0.entry(format!("{name}@docker")).or_insert(new);
            entry.is_ambiguous |= is_ready && entry.author.is_some() && entry.keys != *keys;
        }
    }

    /// The middlewares of a router in their order. Each chain is followed by its members.
    pub(super) fn resolve(&self, list: Option<&str>) -> Result<Vec<Middleware<'c>>, Unsupported> {
        let names = list.into_iter().flat_map(|list| list.rsplit(','));
        let mut pending: Vec<_> = names.map(|name| qualified(name, "docker")).collect();

        let mut all = Vec::new();
        while let Some(name) = pending.pop() {
            if all.len() == MAX_MIDDLEWARES {
                return Err(Unsupported::feature("a recursive or very long chain"));
            }

            let middleware = self.find(&name).map_err(|why| why.in_middleware(&name))?;
            let provider = name.rsplit('@').next().unwrap_or_default();
            let members = middleware.options.list("middlewares");
            pending.extend(members.iter().rev().map(|member| qualified(member, provider)));

            // Chains and entry points often repeat a guard that decides the same each time.
            let checks_password =
                middleware.kind == "basicauth" && !middleware.options.flag("removeheader");
            let is_repeated = (middleware.kind.starts_with("ip") || checks_password)
                && all.iter().any(|one: &Middleware<'_>| one.name == name);
            if !is_repeated {
                all.push(middleware);
            }
        }
        Ok(all)
    }

    fn find(&self, name: &str) -> Result<Middleware<'c>, Unsupported> {
        let missing = Unsupported::NeedsDefinition(match name.ends_with("@docker") {
            true => "no enabled container defines it",
            false => "the configuration does not have it",
        });
        let Entry { keys, author, is_ambiguous } = self.0.get(&escape_name(name)).ok_or(missing)?;
        if *is_ambiguous {
            return Err(Unsupported::NeedsDefinition(
                "containers define it differently, or have an unknown label",
            ));
        }
        if let Some((key, _)) =
            keys.iter().find(|(key, value)| !known_keys::of_middleware(key, value))
        {
            return Err(Unsupported::Feature(format!("the key `{key}`, or its value,")));
        }

        let mut kinds: Vec<_> = keys.keys().filter_map(|key| key.split('.').next()).collect();
        kinds.dedup();
        kinds.retain(|kind| keys.get(*kind).is_none_or(|value| flag(value) != Some(false)));
        let [kind] = kinds[..] else {
            return Err(Unsupported::feature("a middleware without exactly one type"));
        };

        let options = Options::below(keys, kind);
        Ok(Middleware { name: name.to_owned(), kind: kind.to_owned(), options, author: *author })
    }
}

fn qualified(name: &str, provider: &str) -> String {
    let name = name.trim();
    if name.contains('@') { name.to_owned() } else { format!("{name}@{provider}") }
}
