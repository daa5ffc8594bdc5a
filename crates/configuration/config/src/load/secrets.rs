//! Finds secrets that are written in the configuration, so that no problem shows their lines.
//!
//! This does not depend on the checks: one that gives up early, or is about another key in the same
//! line, never sees them.

use std::ops::Range;

use crate::hidden_values::visible_start;
use crate::sections::listener::tunnel::{STATIC_TOKEN, StaticTokenKeys, TUNNEL};
use crate::sections::pool::affinity::AffinitySecretKeys;
use crate::sections::top_level::TopKeys;
use evenkeel_schema::definition::{Section, Table, ValueKind};
use evenkeel_schema::diagnostics::problem::{PendingDiagnostic, Position};
use evenkeel_schema::tree::{self, Data, Value};
use evenkeel_schema::values::secret::SecretKeys;

type Spans = Vec<Range<usize>>;

/// The values of a file that may be secrets.
pub(super) fn find(file: usize, top: &tree::Table) -> Vec<Position> {
    let mut spans = in_table(TopKeys::SECTION, top);
    add_hidden_values(&mut Vec::new(), top, &mut spans);

    spans.into_iter().map(|span| Position { file, span }).collect()
}

/// Marks the findings that share their line with one of `secrets`. `files` are names and texts.
pub(super) fn conceal(
    diagnostics: &mut [PendingDiagnostic],
    secrets: &[Position],
    files: &[(&str, &str)],
) {
    for diagnostic in diagnostics {
        let file = diagnostic.position.file;
        let (_, text) = files.get(file).copied().unwrap_or_default();
        let at = text.floor_char_boundary(diagnostic.position.span.start);
        let from = text[..at].rfind('\n').map_or(0, |before| before + 1);
        let to = text[at..].find('\n').map_or(text.len(), |rest| at + rest);
        diagnostic.is_secret |= assigns_secret(&text[from..to]);
        diagnostic.is_secret |= secrets
            .iter()
            .any(|secret| secret.file == file && secret.span.start < to && from < secret.span.end);
    }
}

/// Whether a key such as `api_token` has a value other than a table. This also works for an unknown
/// key, and in a line that is not TOML.
fn assigns_secret(line: &str) -> bool {
    line.match_indices('=').any(|(at, _)| {
        // Only the end is compared, since a line can have very many keys.
        let key = line[..at].trim_end().as_bytes();
        let ends_with = |word: &str| {
            key[key.len().saturating_sub(word.len())..].eq_ignore_ascii_case(word.as_bytes())
        };

        ["token", "secret", "password", "api_key"].into_iter().any(ends_with)
            && !line[at + 1..].trim_start().starts_with('{')
    })
}

/// Adds the values that plans hide. `path` leads to the table.
fn add_hidden_values<'t>(path: &mut Vec<&'t str>, table: &'t tree::Table, spans: &mut Spans) {
    for member in table.members() {
        path.push(&member.name);
        add_if_hidden(path, &member.value, spans);
        path.pop();
    }
}

fn add_if_hidden<'t>(path: &mut Vec<&'t str>, value: &'t Value, spans: &mut Spans) {
    match &value.data {
        Data::Table(table) => add_hidden_values(path, table, spans),
        Data::Array(entries) => entries.iter().for_each(|entry| add_if_hidden(path, entry, spans)),
        Data::String(text) if visible_start(path, text).is_some() => spans.push(value.span.clone()),
        _ => {}
    }
}

fn in_table(section: &Section, table: &tree::Table) -> Spans {
    table.members().iter().flat_map(|key| in_key(section, &key.name, &key.value)).collect()
}

fn in_key(section: &Section, name: &str, value: &Value) -> Spans {
    let Some(key) = section.key(name) else {
        let is_misplaced_token = name == TUNNEL.token.name() || name == TUNNEL.tokens.name();
        return if is_misplaced_token { suspects(None, value) } else { Vec::new() };
    };
    match (key.kind.section(), &value.data) {
        (Some(inner), Data::Table(named)) if matches!(key.kind, ValueKind::Named(_)) => {
            named.members().iter().flat_map(|one| in_value(inner, &one.value)).collect()
        }
        (Some(inner), _) => in_value(inner, value),
        (None, _) => Vec::new(),
    }
}

fn in_value(section: &Section, value: &Value) -> Spans {
    let of_secrets = [SecretKeys::SECTION, AffinitySecretKeys::SECTION, StaticTokenKeys::SECTION];
    if of_secrets.iter().any(|known| known.path == section.path) {
        return suspects(Some(section), value);
    }
    match &value.data {
        Data::Table(table) => in_table(section, table),
        Data::Array(entries) => entries.iter().flat_map(|entry| in_value(section, entry)).collect(),
        _ => Vec::new(),
    }
}

/// Everything in the place of a secret, except for the keys of its `section`. A hash counts, since
/// it may be the token itself.
fn suspects(section: Option<&Section>, value: &Value) -> Spans {
    let is_harmless = |name: &str| {
        name != STATIC_TOKEN.sha256.name() && section.is_some_and(|own| own.key(name).is_some())
    };
    match &value.data {
        Data::Table(table) => table
            .members()
            .iter()
            .filter(|key| !is_harmless(&key.name))
            .flat_map(|key| suspects(None, &key.value))
            .collect(),
        Data::Array(entries) => entries.iter().flat_map(|entry| suspects(section, entry)).collect(),
        _ => std::iter::once(value.span.clone()).collect(),
    }
}

#[cfg(test)]
mod tests {
    use crate::{EmptySource, load};

    #[test]
    fn a_problem_quotes_no_credential_of_its_line() {
        for keys in [
            "headers.request.set.authorization = 'Bearer a$good7f3a'",
            "headers.request = { set.x-api-key = 'good-7f3a', unknown = 1 }",
            "basic_auth.hashes.anna = 'good-7f3a'",
        ] {
            let text = format!("[site.'http://a.test']\nrespond.status = 200\n{keys}");
            let problems = load(&text, "a.toml", &EmptySource).unwrap_err();
            assert!(!format!("{problems} {:?}", problems.lines()).contains("7f3a"), "{problems}");
        }
    }

    #[test]
    fn a_pasted_token_is_not_printed() {
        for line in ["api_token = 'good-7f3a'", "token = good-7f3a", "token.env = 'good-7f3a'"] {
            let text = format!(
                "[issuer.a]\naccept_terms = true\n[issuer.a.dns]\nprovider = 'desec'\n{line}"
            );
            let problems = load(&text, "a.toml", &EmptySource).unwrap_err();
            assert!(!format!("{problems} {:?}", problems.lines()).contains("7f3a"), "{problems}");
        }
    }
}
