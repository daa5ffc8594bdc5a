//! Merges snippets into the table that names them. Short forms are normalized first, so that they
//! combine as their tables would.

use crate::sections::pool::health::settings::HEALTH;
use crate::sections::pool::pools::POOL;
use crate::sections::pool::tls::POOL_TLS;
use crate::short_forms;
use evenkeel_policy::model::merge::{Layer, add_missing};
use evenkeel_policy::policies::guard::tables::jwt::JWT;
use evenkeel_policy::policies::privacy::tables::cache::CACHE;
use evenkeel_policy::route_keys::ROUTE;
use evenkeel_schema::tree::{Data, Table, Value};

/// `jwt = true` asks for a check, so it must not take the key of a snippet that waives this check.
static WAIVERS: [Waiver; 3] = [
    Waiver { table: ROUTE.jwt.name(), key: JWT.optional.name(), strict: Data::Boolean(false) },
    Waiver { table: POOL.tls.name(), key: POOL_TLS.verify.name(), strict: Data::Boolean(true) },
    Waiver {
        table: ROUTE.cache.name(),
        key: CACHE.store_despite.name(),
        strict: Data::Array(Vec::new()),
    },
];

/// The lists in which each entry restricts access, so that replacing one would lift a guard.
pub(crate) const JOINED_LISTS: [&str; 4] =
    [ROUTE.deny.name(), ROUTE.ban_on.name(), ROUTE.scripts.name(), ROUTE.filters.name()];

/// The state of one table's merge. A key that is there already stays, so the last snippet goes first.
#[derive(Default)]
pub(crate) struct SnippetMerge {
    /// For each of [`WAIVERS`], whether its table was switched on with `true`.
    is_switched_on: [bool; WAIVERS.len()],
    /// The waivers that a snippet had, and that `true` has overridden.
    overridden: Vec<&'static Waiver>,
    /// `health` was a path, although a later snippet may have made it a table since.
    has_probe_path: bool,
    /// The same for `health = true`.
    has_connection_probe: bool,
}

/// A result of a merge that its author may not expect.
pub(crate) struct MergeHint {
    pub(crate) message: String,
    pub(crate) advice: String,
}

/// A key that turns off a check of its table.
pub(crate) struct Waiver {
    pub(crate) table: &'static str,
    pub(crate) key: &'static str,
    /// The value that waives nothing.
    pub(crate) strict: Data,
}

impl SnippetMerge {
    /// Adds the keys of `snippet` that `own` lacks.
    pub(crate) fn add(&mut self, own: &mut Table, mut snippet: Table) -> Vec<MergeHint> {
        let mut hints = Vec::new();

        for (waiver, is_switched_on) in WAIVERS.iter().zip(&mut self.is_switched_on) {
            *is_switched_on |= is_true(own, waiver.table);
            if *is_switched_on && let Some(hint) = waiver.remove_from(&mut snippet) {
                hints.push(hint);
                self.overridden.push(waiver);
            }
        }
        hints.extend(hint_at_other_tokens(own, &snippet));

        self.has_probe_path |= has_probe_path(own);
        if self.has_probe_path {
            hints.extend(remove_other_probe(&mut snippet));
        }
        self.has_connection_probe |= is_true(own, POOL.health.name());
        if self.has_connection_probe {
            hints.extend(remove_probe_path(&mut snippet));
        }

        let expanded =
            short_forms::expand(own, &snippet).or_else(|| short_forms::expand(&mut snippet, own));
        hints.extend(expanded.map(|key| MergeHint {
            message: format!(
                "`{key}` is set both here and in this snippet, and the keys of both apply"
            ),
            advice: format!("write `{key}` as a table in both places if this is intended"),
        }));

        hints.extend(JOINED_LISTS.into_iter().filter_map(|key| join_lists(own, &snippet, key)));
        add_missing(own, &snippet, Layer::Snippet);
        hints
    }

    /// The keys of the snippets so far that `true` has overridden.
    pub(crate) fn into_overridden(self) -> Vec<&'static Waiver> {
        self.overridden
    }
}

impl Waiver {
    fn remove_from(&self, snippet: &mut Table) -> Option<MergeHint> {
        let Self { table, key, strict } = self;
        let value = snippet.get(table)?.data.as_table()?.get(key)?;
        if value.data == *strict {
            return None;
        }

        let keys = snippet.table_mut(table);
        keys.remove(key);
        if keys.members().is_empty() {
            snippet.remove(table);
        }

        Some(MergeHint {
            message: format!("`{table} = true` overrides this snippet's `{table}.{key}`"),
            advice: format!(
                "write `{table}.{key}` with the value that you want, instead of `{table} = true`"
            ),
        })
    }
}

/// Puts the snippet's entries before those that are written. An empty list drops them on purpose.
fn join_lists(own: &mut Table, snippet: &Table, key: &str) -> Option<MergeHint> {
    fn entries(list: &Value) -> &[Value] {
        list.data.as_array().unwrap_or(std::slice::from_ref(list))
    }

    let written = entries(own.get(key)?);
    let is_missing = |entry: &&Value| written.iter().all(|own| own.data != entry.data);
    let mut joined: Vec<Value> =
        entries(snippet.get(key)?).iter().filter(is_missing).cloned().collect();
    if written.is_empty() || joined.is_empty() {
        return None;
    }

    joined.extend_from_slice(written);
    own.value_mut(key).data = Data::Array(joined);
    Some(MergeHint {
        message: format!("`{key}` is set both here and in this snippet, and both lists apply"),
        advice: "repeat the snippet's entries to confirm this, or stop using the snippet here"
            .to_owned(),
    })
}

/// `health = "/up"` describes a whole probe, and replaces a snippet's probe. The timing stays,
/// since it depends on the server: a slow one would otherwise be found down.
fn remove_other_probe(snippet: &mut Table) -> Option<MergeHint> {
    let table = POOL.health.name();
    let timing = [
        HEALTH.interval.name(),
        HEALTH.fast_interval.name(),
        HEALTH.down_interval.name(),
        HEALTH.timeout.name(),
        HEALTH.rise.name(),
        HEALTH.fall.name(),
    ];
    let keys = snippet.get(table)?.data.as_table()?.members();
    let key = keys.iter().find(|key| !timing.contains(&key.name.as_str()))?.name.clone();

    let others = keys.iter().map(|key| key.name.clone());
    let others: Vec<String> = others.filter(|name| !timing.contains(&name.as_str())).collect();
    let probe = snippet.table_mut(table);
    for name in &others {
        probe.remove(name);
    }
    if probe.members().is_empty() {
        snippet.remove(table);
    }

    Some(MergeHint {
        message: format!(
            "the path in `{table}` replaces this snippet's probe with its `{table}.{key}`"
        ),
        advice: format!("write `{table}` as a table to keep the snippet's other keys"),
    })
}

/// `health = true` is a probe by connection, and replaces a snippet's `health = "/up"`.
fn remove_probe_path(snippet: &mut Table) -> Option<MergeHint> {
    if !has_probe_path(snippet) {
        return None;
    }

    let table = POOL.health.name();
    snippet.remove(table);
    Some(MergeHint {
        message: format!("`{table} = true` replaces this snippet's path in `{table}`"),
        advice: format!("remove `{table} = true` to probe the snippet's path"),
    })
}

fn has_probe_path(table: &Table) -> bool {
    let probe = table.get(POOL.health.name()).and_then(|value| value.data.as_str());
    probe.is_some_and(|text| text.starts_with('/'))
}

/// `jwt = true` alone stands for the listener's tokens, whose rules a snippet may replace.
fn hint_at_other_tokens(own: &Table, snippet: &Table) -> Option<MergeHint> {
    if !is_true(own, ROUTE.jwt.name()) {
        return None;
    }

    let narrowing = [JWT.require.name(), JWT.headers.name(), JWT.optional.name()];
    let keys = snippet.get(ROUTE.jwt.name())?.data.as_table()?.members();
    let key = keys.iter().find(|key| !narrowing.contains(&key.name.as_str()))?;

    Some(MergeHint {
        message: format!(
            "this snippet's `jwt.{}` applies beside `jwt = true`, and decides which tokens are accepted",
            key.name
        ),
        advice: "remove `jwt = true` if this is intended".to_owned(),
    })
}

fn is_true(table: &Table, key: &str) -> bool {
    table.get(key).is_some_and(|value| value.data == Data::Boolean(true))
}

#[cfg(test)]
mod tests {
    use crate::{EmptySource, load};

    fn probe(health: &str, snippets: &str) -> String {
        let text = format!(
            "snippet.other.health = {{ check = 'http', path = '/ready', method = 'HEAD' }}
            snippet.quick.health = {{ check = 'http', path = '/ready', timeout = '250ms' }}
            snippet.path.health = '/ready'
            snippet.timing.health.interval = '7s'
            site.'http://a.test' = {{ targets = ['a:1'], health = {health}, snippets = {snippets} }}"
        );
        let config = load(&text, "test", &EmptySource).unwrap();
        format!("{:?}", config.pools[0].health)
    }

    #[test]
    fn a_short_form_replaces_another_probe_in_any_of_its_snippets() {
        let with_timeout = "{ check = 'http', path = '/up', timeout = '250ms' }";
        assert_eq!(probe("'/up'", "['quick']"), probe(with_timeout, "[]"));

        for (health, other) in [("'/up'", "other"), ("'/up'", "path"), ("true", "path")] {
            let with_timing = probe(health, "['timing']");
            assert_ne!(with_timing, probe(health, "[]"));

            assert_eq!(probe(health, &format!("['{other}']")), probe(health, "[]"), "{other}");
            assert_eq!(probe(health, &format!("['{other}', 'timing']")), with_timing, "{other}");
            assert_eq!(probe(health, &format!("['timing', '{other}']")), with_timing, "{other}");
        }
    }
}
