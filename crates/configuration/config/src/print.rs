//! Prints a checked configuration as TOML, or converts it to a value tree.

mod deferred;

use std::fmt::Write as _;
use std::sync::Arc;

use evenkeel_types::ListenerName;

use crate::sections::pool::pools::POOL;
use crate::{Config, Pool, Route};
pub use deferred::{DeferredText, print_unshared};
use evenkeel_schema::entries::{TableEntries, Value, key_text, value_text};
use evenkeel_schema::tree;

/// TOML that [`load`](crate::load) reads back as the same configuration. Defaults are left out, and
/// included files are merged. For a secret, this has the place where it is stored, never its value.
/// Contributed routes and pools are left out too.
pub fn to_toml(config: &Config) -> String {
    let mut out = String::new();
    for part in parts(config) {
        append(&mut out, &part.text());
    }
    out
}

/// Whether [`to_toml`] returns the same text for both. Routes and pools that are equal are not
/// printed.
pub fn prints_alike(one: &Config, other: &Config) -> bool {
    let (one, other) = (parts(one), parts(other));
    let is_alike = |pair| match pair {
        (Part::Route(of_one, one), Part::Route(of_other, other))
            if of_one == of_other && one == other =>
        {
            true
        }
        (Part::Pool(one), Part::Pool(other)) if one == other => true,
        (one, other) => one.text() == other.text(),
    };
    one.len() == other.len() && one.into_iter().zip(other).all(is_alike)
}

/// The same keys as [`to_toml`], as a value tree.
pub fn to_tree(config: &Config) -> tree::Table {
    let mut top = tree::Table::new();
    for (block, pool) in parts(config).into_iter().flat_map(Part::blocks) {
        let table = top.table_at(&block.path, block.is_entry);
        for entry in block.entries {
            table.set(entry.key.name, entry.value);
        }
        if let Some(pool) = pool {
            let targets: Vec<_> = pool.targets.iter().map(crate::Target::to_value).collect();
            table.set(POOL.targets.name(), targets);
        }
    }
    top
}

/// A piece of a configuration that is printed on its own.
enum Part<'c> {
    Tables(Vec<TableEntries>),
    Route(&'c ListenerName, &'c Arc<Route>),
    Pool(&'c Arc<Pool>),
}

/// The parts of a configuration, in the order in which they are printed.
fn parts(config: &Config) -> Vec<Part<'_>> {
    let mut parts = vec![Part::Tables(config.tables())];

    for listener in &config.listeners {
        parts.push(Part::Tables(listener.tables()));

        let routes = listener.routes().iter().filter(|route| route.origin.is_none());
        parts.extend(routes.map(|route| Part::Route(&listener.name, route)));
    }

    parts.extend(config.pools.iter().filter(|pool| pool.origin.is_none()).map(Part::Pool));
    parts.extend(config.scripts.iter().map(|script| Part::Tables(script.tables())));
    parts.extend(config.lists.iter().map(|list| Part::Tables(list.tables())));
    parts.extend(config.logins.iter().map(|login| Part::Tables(login.tables())));
    parts.extend(config.firewalls.iter().map(|firewall| Part::Tables(firewall.tables())));
    parts.extend(config.issuers.iter().map(|issuer| Part::Tables(issuer.tables())));
    parts.extend(config.routers.iter().map(|router| Part::Tables(router.tables())));
    parts
}

impl<'c> Part<'c> {
    /// The tables to write, without default values. A pool's own table comes with the pool, for its
    /// targets.
    fn blocks(self) -> Vec<(TableEntries, Option<&'c Pool>)> {
        let (tables, mut pool) = match self {
            Self::Tables(tables) => (tables, None),
            Self::Route(listener, route) => (vec![route.table(listener.as_str())], None),
            Self::Pool(pool) => (pool.tables(), Some(&**pool)),
        };

        let mut blocks = Vec::new();
        for mut block in tables {
            block.entries.retain(|entry| !entry.is_default);
            if !block.entries.is_empty() || block.is_always_written {
                blocks.push((block, pool.take()));
            }
        }
        blocks
    }

    fn text(self) -> String {
        let mut out = String::new();
        for (block, pool) in self.blocks() {
            write_block(&mut out, &block);
            out.extend(pool.map(targets_line));
        }
        out
    }
}

/// Appends the text of a part, after a blank line.
fn append(out: &mut String, text: &str) {
    if !out.is_empty() && !text.is_empty() {
        out.push('\n');
    }
    out.push_str(text);
}

fn write_block(out: &mut String, block: &TableEntries) {
    if !block.path.is_empty() {
        let path: Vec<String> = block.path.iter().map(|part| key_text(part)).collect();
        let (open, close) = if block.is_entry { ("[[", "]]") } else { ("[", "]") };
        let gap = if out.is_empty() { "" } else { "\n" };
        let _ = writeln!(out, "{gap}{open}{}{close}", path.join("."));
    }
    for entry in &block.entries {
        let _ = writeln!(out, "{} = {}", entry.key.name, value_text(&entry.value));
    }
}

/// A few plain addresses share a line; otherwise, each target has its own.
fn targets_line(pool: &Pool) -> String {
    const SHORT_LIST: usize = 4;
    let values: Vec<Value> = pool.targets.iter().map(crate::Target::to_value).collect();
    if values.len() <= SHORT_LIST && values.iter().all(|value| matches!(value, Value::Text(_))) {
        return format!("targets = {}\n", value_text(&Value::List(values)));
    }
    let lines: String =
        values.iter().map(|value| format!("    {},\n", value_text(value))).collect();
    format!("targets = [\n{lines}]\n")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::{EmptySource, load};

    #[test]
    fn configurations_print_alike_only_if_their_texts_are_equal() {
        let listener = "[listener.web]\nbind = ':80'\nprotocol = 'http'\n";
        let site = "[site.'a.test']\nlistener = 'web'\ntargets = ['10.0.0.1:80']\n";
        let additions = [
            "",
            "# A comment.",
            "max_requests = 1",
            "algorithm = 'maglev'",
            "[pool.b]\ntargets = []",
        ];
        let read = |more| load(&format!("{listener}{site}{more}"), "", &EmptySource).unwrap();

        for one in additions.map(read) {
            for other in additions.map(read) {
                assert_eq!(prints_alike(&one, &other), to_toml(&one) == to_toml(&other));
            }
        }
    }

    proptest! {
        #[test]
        fn any_text_prints_as_toml_that_reads_the_same(
            body in "\\PC{0,20}|[\"'\\\\\n\t\u{0}-\u{1f}\u{7f}#={}]{0,12}",
            query in "[a-z\"'.= é]{1,8}",
            pid_file in "[a-z/ \"'\\\\é]{1,12}",
        ) {
            let quoted = |text: &str| value_text(&Value::Text(text.to_owned()));
            let text = format!(
                "pid_file = {}\n[listener.\"a.b\"]\nbind = \":80\"\nprotocol = \"http\"\n\
                 [[listener.\"a.b\".route]]\nwhen = {{ query = {{ {} = {} }} }}\n\
                 respond = {{ status = 200, body = {} }}\n",
                quoted(&pid_file), key_text(&query), quoted(&format!("={body}")), quoted(&body),
            );
            let config = load(&text, "x.toml", &EmptySource).unwrap_or_else(|problems| panic!("{problems}"));
            let printed = to_toml(&config);
            let again = load(&printed, "x.toml", &EmptySource);
            prop_assert_eq!(again.as_ref(), Ok(&config), "{}", printed);
        }
    }
}
