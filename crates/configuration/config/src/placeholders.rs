//! Replaces the credentials in a printed configuration by placeholders, and back.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::Range;

use evenkeel_schema::entries::{self, value_text};
use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::hidden_values::visible_start;

const PREFIX: &str = "(hidden:";
const DIGITS: usize = 16;

/// A placeholder has a keyed hash of its value, so it reveals nothing, and stands for no other value.
#[derive(Debug, Clone)]
pub struct Placeholders(RandomState);

/// A string in a TOML text.
struct Text<'t> {
    /// The keys that lead to it.
    path: &'t [&'t str],
    value: &'t str,
    span: Range<usize>,
}

impl Placeholders {
    /// The key must be random.
    pub fn new(key: RandomState) -> Self {
        Self(key)
    }

    /// The text with a placeholder for each credential; `None` if it is not TOML.
    pub fn hide(&self, printed: &str) -> Option<String> {
        replace_strings(printed, &mut |text| {
            let start = visible_start(text.path, text.value)?;
            Some(format!("{start}{}", self.placeholder(text.value)))
        })
    }

    /// Gives the placeholders in `text` the values that they have in `printed`. Others stay, so that the
    /// loader reports them.
    pub fn restore(&self, text: String, printed: &str) -> String {
        if find(&text).is_none() {
            return text;
        }

        let mut secrets = HashMap::new();
        replace_strings(printed, &mut |text| {
            let start = visible_start(text.path, text.value)?;
            secrets.insert(self.placeholder(text.value), text.value[start.len()..].to_owned());
            None
        });
        let restored = replace_strings(&text, &mut |text| {
            let placeholder = &text.value[find(text.value)?];
            Some(text.value.replace(placeholder, secrets.get(placeholder)?))
        });
        restored.unwrap_or(text)
    }

    fn placeholder(&self, value: &str) -> String {
        format!("{PREFIX}{:0DIGITS$x})", self.0.hash_one(value))
    }
}

/// Where the first placeholder in a text is.
pub(crate) fn find(text: &str) -> Option<Range<usize>> {
    text.match_indices(PREFIX).find_map(|(start, _)| {
        let end = start + PREFIX.len() + DIGITS + 1;
        let digits = text.get(start + PREFIX.len()..end)?.strip_suffix(')')?;
        digits.bytes().all(|byte| byte.is_ascii_hexdigit()).then_some(start..end)
    })
}

/// The TOML text with each string for which `replace` returns another. `None` if it is not TOML.
fn replace_strings(
    toml: &str,
    replace: &mut dyn FnMut(&Text<'_>) -> Option<String>,
) -> Option<String> {
    let top = DeTable::parse(toml).ok()?;
    let mut edits = Vec::new();
    visit_table(top.get_ref(), &mut Vec::new(), &mut |text| {
        edits.extend(replace(&text).map(|value| (text.span, value)));
    });
    edits.sort_by_key(|(span, _)| span.start);

    let mut edited = String::with_capacity(toml.len());
    let mut copied = 0;
    for (span, value) in edits {
        edited.push_str(toml.get(copied..span.start)?);
        edited.push_str(&value_text(&entries::Value::Text(value)));
        copied = span.end;
    }
    edited.push_str(toml.get(copied..)?);
    Some(edited)
}

fn visit_table<'t>(
    table: &'t DeTable<'_>,
    path: &mut Vec<&'t str>,
    visit: &mut dyn FnMut(Text<'_>),
) {
    for (name, value) in table {
        path.push(name.get_ref());
        visit_value(value, path, visit);
        path.pop();
    }
}

fn visit_value<'t>(
    value: &'t Spanned<DeValue<'_>>,
    path: &mut Vec<&'t str>,
    visit: &mut dyn FnMut(Text<'_>),
) {
    match value.get_ref() {
        DeValue::String(text) => visit(Text { path, value: text, span: value.span() }),
        DeValue::Array(entries) => entries.iter().for_each(|entry| visit_value(entry, path, visit)),
        DeValue::Table(table) => visit_table(table, path, visit),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRINTED: &str = r#"[[listener.web.route]]
name = "shop"
headers = { request = { set = { x-api-key = 'k"7f3a', x-env = "live" } } }
basic_auth = { hashes = { anna = "$2y$04$7f3a" } }

[pool.app.discover]
http = "http://registry.test/app?env=a&token=7f3a"
"#;

    #[test]
    fn credentials_are_hidden_and_survive_an_edit() {
        let placeholders = Placeholders::new(RandomState::new());
        let hidden = placeholders.hide(PRINTED).unwrap();
        assert_eq!(hidden.matches(PREFIX).count(), 3, "{hidden}");
        assert!(
            !hidden.contains("7f3a\"")
                && !hidden.contains("7f3a'")
                && hidden.contains(r#"x-env = "live""#),
            "{hidden}"
        );

        let edit = |text: &str| text.replace("shop", "blog").replace("registry", "catalog");
        assert_eq!(placeholders.restore(edit(&hidden), PRINTED), edit(PRINTED));
    }

    #[test]
    fn a_placeholder_for_an_earlier_value_does_not_load() {
        let placeholders = Placeholders::new(RandomState::new());
        let hidden = placeholders.hide(PRINTED).unwrap();
        let restored = placeholders.restore(hidden.clone(), &PRINTED.replace("7f3a", "9c1b"));
        assert_eq!(restored, hidden);

        let problems = crate::load(&restored, "x", &crate::EmptySource).unwrap_err();
        assert!(problems.render(false).contains("?credentials=1"));
    }
}
