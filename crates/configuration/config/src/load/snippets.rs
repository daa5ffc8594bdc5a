//! Copies the keys of each `[snippet.NAME]` into the sites and routes that name it.
//!
//! This happens before anything is read, so a snippet's keys mean exactly what they would mean in place.

pub(crate) mod merge;

use std::collections::BTreeMap;

use self::merge::SnippetMerge;
use crate::sections::top_level::TOP;
use evenkeel_policy::route_keys::ROUTE;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::diagnostics::suggest::nearest;
use evenkeel_schema::limits::MAX_INCLUDED_VALUES;
use evenkeel_schema::read::ReadContext;
use evenkeel_schema::tree::{Data, Member, Table, Value};
use evenkeel_schema::values::variables;

struct Snippet {
    keys: Table,
    position: Position,
    values: usize,
    is_used: bool,
}

struct Expansion<'c> {
    cx: &'c ReadContext<'c>,
    snippets: BTreeMap<String, Snippet>,
    copied_values: usize,
}

/// Each of these files can name the snippets of all of them. Afterwards, they have neither key.
pub(super) fn expand(cx: &ReadContext<'_>, files: &mut [(usize, Table)]) {
    let mut expansion = Expansion { cx, snippets: BTreeMap::new(), copied_values: 0 };
    for (file, top) in &mut *files {
        expansion.collect(*file, top);
    }

    for (file, top) in files {
        for Member { name, value, .. } in top.members_mut() {
            let is_site = name == TOP.site.name();
            if let (true, Data::Table(all)) =
                (is_site || name == TOP.listener.name(), &mut value.data)
            {
                for one in all.members_mut() {
                    expansion.fill_with_routes(*file, &mut one.value, is_site);
                }
            }
        }
    }

    for (name, snippet) in expansion.snippets.iter().filter(|(_, snippet)| !snippet.is_used) {
        let advice = format!("add snippets = [{name:?}] to a site or a route, or remove it");
        cx.hint(
            &snippet.position,
            format!("nothing uses the snippet {name:?}, so it is not checked"),
            advice,
        );
    }
}

impl Expansion<'_> {
    fn collect(&mut self, file: usize, top: &mut Table) {
        let Some(all) = top.remove(TOP.snippet.name()) else { return };
        let Data::Table(tables) = &all.data else {
            let position = Position { file, span: all.span };
            return self.cx.problem(
                &position,
                "`snippet` must have tables such as [snippet.NAME]",
                None,
            );
        };

        for Member { name, span, value } in tables.members() {
            let position = Position { file, span: span.clone() };
            let problem = match value.data.as_table() {
                None => "must be a table",
                Some(keys) if keys.contains_key(ROUTE.snippets.name()) => {
                    "cannot have `snippets` itself"
                }
                Some(_) if self.snippets.contains_key(name) => "is defined twice",
                Some(keys) => {
                    let (keys, values) = (keys.clone(), count_values(value));
                    self.snippets
                        .insert(name.clone(), Snippet { keys, position, values, is_used: false });
                    continue;
                }
            };
            self.cx.problem(&position, format!("the snippet {name:?} {problem}"), None);
        }
    }

    /// `owner` is a site or a listener.
    fn fill_with_routes(&mut self, file: usize, owner: &mut Value, is_site: bool) {
        let Data::Table(owner) = &mut owner.data else { return };
        if is_site {
            self.fill(file, owner);
        }

        for member in owner.members_mut().iter_mut().filter(|member| member.name == "route") {
            let Data::Array(routes) = &mut member.value.data else { continue };
            for route in routes {
                if let Data::Table(keys) = &mut route.data {
                    self.fill(file, keys);
                }
            }
        }
    }

    fn fill(&mut self, file: usize, table: &mut Table) {
        let Some(names) = table.remove(ROUTE.snippets.name()) else { return };
        let names = names.data.as_array().unwrap_or(std::slice::from_ref(&names));

        let mut merge = SnippetMerge::default();
        for name in names.iter().rev() {
            let position = Position { file, span: name.span.clone() };
            let Some(keys) = self.keys(name, &position) else { continue };

            self.expand_switches(table, &keys);
            for hint in merge.add(table, keys) {
                self.cx.hint(&position, hint.message, hint.advice);
            }
        }
    }

    /// Variables are expanded after snippets, but `cache = "${CACHE}"` must merge as its value does.
    fn expand_switches(&self, own: &mut Table, snippet: &Table) {
        for Member { name, value, .. } in own.members_mut() {
            if let Data::String(text) = &value.data
                && text.contains('$')
                && snippet.get(name).is_some_and(|outer| outer.data.is_table())
                && let Ok(text) = variables::expand(text, &[], |name| self.cx.source().env(name))
                && text == "true"
            {
                value.data = Data::Boolean(true);
            }
        }
    }

    fn keys(&mut self, name: &Value, position: &Position) -> Option<Table> {
        let Some(name) = name.data.as_str() else {
            self.cx.problem(position, "`snippets` must be a name, or a list of names", None);
            return None;
        };
        let Some(snippet) = self.snippets.get_mut(name) else {
            let advice = match nearest(name, self.snippets.keys().map(String::as_str)) {
                Some(near) => format!("did you mean {near:?}?"),
                None => "add a table [snippet.NAME] with keys of a route".to_owned(),
            };
            self.cx.problem(position, format!("there is no snippet {name:?}"), Some(advice));
            return None;
        };
        snippet.is_used = true;

        let was_within_limit = self.copied_values <= MAX_INCLUDED_VALUES;
        self.copied_values = self.copied_values.saturating_add(snippet.values);
        if self.copied_values > MAX_INCLUDED_VALUES {
            if was_within_limit {
                let message =
                    format!("snippets add more than {MAX_INCLUDED_VALUES} keys and values");
                self.cx.problem(position, message, None);
            }
            return None;
        }

        // A value has a span, but no file of its own.
        let keys = snippet.keys.clone();
        Some(if snippet.position.file == position.file {
            keys
        } else {
            keys.placed_at(&position.span)
        })
    }
}

fn count_values(value: &Value) -> usize {
    1 + match &value.data {
        Data::Table(table) => table.members().iter().map(|one| count_values(&one.value)).sum(),
        Data::Array(entries) => entries.iter().map(count_values).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use crate::{Config, EmptySource, load, load_with_hints};

    const LISTENER: &str = "listener.web = { bind = ':80', protocol = 'http' }\n";

    fn site(text: &str) -> Result<Config, String> {
        let text =
            format!("{LISTENER}[site.'a.test']\nlistener = 'web'\ntargets = ['a:1']\n{text}");
        load(&text, "", &EmptySource).map_err(|problems| problems.lines().join("\n"))
    }

    #[test]
    fn the_keys_of_a_snippet_count_as_written_in_place() {
        let with_snippets = site(
            "snippets = ['a', 'b']\nheaders.response.set.own = 'site'
             route = [{ when.path = '/a', snippets = 'office' }]
             [snippet.a]\nheaders.response.set = { own = 'a', both = 'a', a = 'a' }
             [snippet.b]\nheaders.response.set.both = 'b'\ncompress = true
             [snippet.office]\nallow = '10.0.0.0/8'",
        );
        let in_place = site(
            "headers.response.set = { own = 'site', a = 'a', both = 'b' }\ncompress = true
             route = [{ when.path = '/a', allow = '10.0.0.0/8' }]",
        );
        assert_eq!(with_snippets.unwrap(), in_place.unwrap());
    }

    #[test]
    fn true_takes_no_key_that_waives_its_check() {
        let snippets = "[snippet.lax]\ncache = { store_despite = 'cookie', wait = '1s' }
             [snippet.users]\ncache.session_cookies = 'id'
             [snippet.on]\ncache = true";

        for (written, meant) in [
            ("cache = true\nsnippets = 'lax'", "cache.wait = '1s'"),
            ("snippets = ['lax', 'on']", "cache.wait = '1s'"),
            (
                "cache = true\nsnippets = ['lax', 'users']",
                "cache = { wait = '1s', session_cookies = 'id' }",
            ),
            ("snippets = ['on', 'lax']", "cache = { store_despite = 'cookie', wait = '1s' }"),
        ] {
            let merged = site(&format!("{written}\n{snippets}")).unwrap();
            assert_eq!(merged, site(meant).unwrap(), "{written}");
        }
    }

    #[test]
    fn short_forms_merge_as_their_long_forms() {
        let both = "health = { check = 'http', path = '/up', rise = 5 }";

        for (own, snippet, meant) in [
            ("health = '/up'", "health.rise = 5", both),
            ("health.rise = 5", "health = '/up'", both),
            (
                "health = '/up'",
                "health = { check = 'http', path = '/a', port = 9, rise = 5 }",
                both,
            ),
            ("health = true", "health = '/up'", "health = true"),
            ("health = '/up'", "health = { check = 'redis', user = 'a' }", "health = '/up'"),
            ("health = '/up'", "health = { check = 'http', port = 9 }", "health = '/up'"),
            ("health = '/up'", "health = { check = 'http', expect.body = 'a' }", "health = '/up'"),
            ("health = '/up'", "health.send = 'a'", "health = '/up'"),
            ("health.check = 'tcp'", "health = '/up'", "health = true"),
            (
                "cache = '${UNSET:-true}'",
                "cache.session_cookies = 'id'",
                "cache.session_cookies = 'id'",
            ),
            (
                "headers.response.add.vary = 'Origin'",
                "headers.response.add.Vary = 'Cookie'",
                "headers.response.add = { vary = 'Origin', Vary = 'Cookie' }",
            ),
            (
                "headers.request.set.X-A = '1'",
                "headers.request.set.x-a = '2'",
                "headers.request.set.x-a = '1'",
            ),
        ] {
            let merged = site(&format!("{own}\nsnippets = 'a'\n[snippet.a]\n{snippet}")).unwrap();
            assert_eq!(merged, site(meant).unwrap(), "{own} beside {snippet}");
        }
    }

    #[test]
    fn mistakes_are_reported() {
        for (text, expected) in [
            ("snippets = 'ofice'\n[snippet.office]", "did you mean \"office\""),
            ("snippets = 'a'\n[snippet.a]\nsnippets = 'a'", "cannot have `snippets` itself"),
            ("snippets = 'a'\n[snippet.a]\nalow = []", ":7:1: "),
            ("snippets = [1]", "must be a name"),
        ] {
            let problems = site(text).unwrap_err();
            assert!(problems.contains(expected), "{problems}");
        }

        let unused = format!(
            "{LISTENER}[snippet.a]\n[site.'a.test']\nlistener = 'web'\nrespond.status = 200"
        );
        let (_, hints) = load_with_hints(&unused, "", &EmptySource).unwrap();
        assert!(hints.lines().concat().contains("nothing uses the snippet"));
    }
}
