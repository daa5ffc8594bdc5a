//! Sites as they are written in files, and the file that a new one belongs in.

use std::collections::BTreeMap;

use serde_json::{Map, Value as Json};
use toml_edit::DocumentMut;

use super::routes::{RouteKeys, json_of, json_of_value};
use super::waivers::snippets_of;
use crate::load::snippets::merge::SnippetMerge;
use crate::sections::site::names;
use crate::sections::top_level::TOP;
use crate::{Listener, Target};
use evenkeel_schema::tree::Table;

/// A `[site."HEADER"]` of a file.
#[derive(Debug, Clone, PartialEq)]
pub struct WrittenSite {
    /// Its address, such as `example.com` or `http://example.com:8080`.
    pub header: String,
    /// Its keys, with their variables unexpanded.
    pub keys: Map<String, Json>,
}

impl WrittenSite {
    /// The site of a file whose main route has this name.
    pub fn by_name(text: &str, name: &str) -> Option<Self> {
        let table = super::SiteTable::find(text, name).filter(|table| table.route.is_none())?;
        Self::by_header(text, &table.header)
    }

    /// The site of a file with this header.
    pub fn by_header(text: &str, header: &str) -> Option<Self> {
        // Parsing takes long, and a key is in the text as it is unless it has an escape.
        let has_escape = || ["\\u", "\\U", "\\x"].iter().any(|escape| text.contains(escape));
        if is_site_header(header) && !text.contains(header) && !has_escape() {
            return None;
        }

        let file: DocumentMut = text.parse().ok()?;
        let Json::Object(keys) = json_of(file.get(TOP.site.name())?.get(header)?) else {
            return None;
        };
        Some(Self { header: header.to_owned(), keys })
    }

    /// The keys to which snippets in these files contribute.
    pub fn snippet_keys(&self, texts: &[&str]) -> BTreeMap<String, SnippetKey> {
        let mut found = BTreeMap::<String, SnippetKey>::new();
        let mut keys = RouteKeys::of_json(self.keys.clone()).to_tree();
        let mut merge = SnippetMerge::default();
        for (name, snippet) in snippets_of(&self.keys, texts) {
            let before = keys.clone();
            merge.add(&mut keys, snippet);

            for key in keys.members().iter().filter(|key| before.get(&key.name) != Some(&key.value))
            {
                let entry = found.entry(key.name.clone()).or_default();
                entry.value = json_of_value((&key.value.data).into());
                entry.snippets.push(name.to_owned());
            }
        }
        found
    }
}

/// A key that a site has from snippets, wholly or in part.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SnippetKey {
    /// The value in effect, with its variables unexpanded.
    pub value: Json,
    /// The names of those snippets.
    pub snippets: Vec<String>,
}

/// A target as an entry of `targets`.
pub fn target_json(target: &Target) -> Json {
    let parsed = super::target_text(target).parse();
    parsed.map_or(Json::Null, |value| json_of(&toml_edit::Item::Value(value)))
}

/// Whether this can stand in `[site."HEADER"]`.
pub fn is_site_header(header: &str) -> bool {
    names::of_site(header, &Table::new()).is_some()
}

/// The name of the route for the `redirect_from` of the site with this name.
pub fn redirect_route_name(site: &str) -> String {
    names::of_redirect(site)
}

/// The keys of a listener's own table that do not have their defaults. Its guards among them apply
/// to all its sites.
pub fn listener_keys(listener: &Listener) -> Vec<&'static str> {
    let entries = listener.tables().into_iter().take(1).flat_map(|table| table.entries);
    entries.filter(|entry| !entry.is_default).map(|entry| entry.key.name).collect()
}

/// The file for a new site. `files` are names and texts, the main file first, and all names are
/// relative to its folder.
///
/// That is a file named after the site, if an `include` pattern has a folder for sites. Otherwise it
/// is the last file that has sites, or else the main file.
pub fn file_for_site(files: &[(&str, &str)], header: &str) -> Option<String> {
    let (main_name, main_text) = *files.first()?;
    let main = Table::parse(main_text).unwrap_or_default();
    let has_sites = |(name, text): &&(&str, &str)| {
        if *name == main_name {
            return main.contains_key(TOP.site.name());
        }
        Table::parse(text).is_ok_and(|file| file.contains_key(TOP.site.name()))
    };

    let patterns = main.get(TOP.include.name()).into_iter().flat_map(|value| value.data.strings());
    for pattern in patterns {
        let Some((start, end)) = pattern.trim_start_matches("./").split_once('*') else { continue };
        if end.contains('*') || pattern.contains('$') {
            continue;
        }

        let is_match = |(name, _): &&(&str, &str)| {
            *name != main_name && name.starts_with(start) && name.ends_with(end)
        };
        let last_folder = start.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
        if last_folder.contains("site")
            || files.iter().filter(is_match).any(|file| has_sites(&file))
        {
            return Some(format!("{start}{}{end}", site_file_stem(header)));
        }
    }

    Some(files.iter().rfind(has_sites).map_or(main_name, |(name, _)| name).to_owned())
}

/// What a file of its own is called: `_.example.com_8443` for `*.example.com:8443`.
pub fn site_file_stem(header: &str) -> String {
    let authority = header.split_once("://").map_or(header, |(_, rest)| rest);
    let is_safe = |letter: char| letter.is_ascii_alphanumeric() || matches!(letter, '.' | '-');
    authority.to_ascii_lowercase().replace(|letter| !is_safe(letter), "_")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_site_goes_where_the_others_are() {
        let site = "[site.'b.test']";
        for (main, included, expected) in [
            ("", None, "main.toml"),
            ("include = 'sites/*.toml'", None, "sites/_.a.test_8443.toml"),
            ("include = ['pools/*', './sites-on/*']", None, "sites-on/_.a.test_8443"),
            ("include = 'pools/*.toml'", Some(("pools/a.toml", "[pool.a]")), "main.toml"),
            ("include = 'd/*.toml'", Some(("d/b.toml", site)), "d/_.a.test_8443.toml"),
            ("include = 'all.toml'", Some(("all.toml", site)), "all.toml"),
            ("include = '*.toml'\n[site.'b.test']", None, "main.toml"),
            ("include = '${HOME}/sites/*.toml'", None, "main.toml"),
        ] {
            let files: Vec<_> = [("main.toml", main)].into_iter().chain(included).collect();
            let file = file_for_site(&files, "https://*.A.test:8443");
            assert_eq!(file.as_deref(), Some(expected), "{main}");
        }
    }
}
