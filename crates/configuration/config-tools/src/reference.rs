//! Generates the manual's page of keys from their definitions.

use std::fmt::Write as _;

use evenkeel_config::{
    DefaultValue, KeyDefinition, RATIONALE_MARKER, Section, ValueKind, all_sections, duration_text,
    grouped, limits, size_text,
};

/// `docs/reference/configuration.md`: every key with its meaning, unit, default and limits.
pub fn reference_markdown() -> String {
    let mut page = PREFACE.to_owned();
    for section in all_sections() {
        write_section(&mut page, section);
    }
    page.push_str(&totals());
    page
}

const PREFACE: &str = r#"# Configuration reference

<!-- Generated from crates/configuration/config and crates/configuration/policy. To update: UPDATE_GOLDEN=1 cargo test -p evenkeel-config-tools -->

This page lists every configuration key with its allowed values, its default and the reason for that
default. For complete files, see the [examples](../getting-started/examples.md). For values that
cannot be configured, see the [fixed limits](limits.md).

A configuration is one [TOML](https://toml.io) file, plus any files that it includes.
`evenkeel check FILE` reports every problem with its position and a suggested fix. Unknown keys are
errors. Hints on standard error point out likely mistakes in a valid configuration, such as an
unused pool or an `include` pattern that matches no file; they have no other effect. A
[reload](../operations/reload.md) applies a new configuration completely or not at all.

## Value syntax

* **Durations** are strings with a unit: `"500ms"`, `"2s"`, `"5m"`, `"1h"`, `"1d"`, or a sum such as
  `"1h30m"`.
* **Sizes** are bytes, or strings with a unit: `16384`, `"16KiB"`, `"1MiB"`, `"1GiB"`.
* **Whole numbers** may have separators: `50_000`.
* **Addresses** are `HOST:PORT`, `[IPV6]:PORT` or `unix:/absolute/path`. For listeners, `:PORT`
  means all IPv4 and IPv6 addresses. Listen addresses must not overlap: `:80` and `127.0.0.1:80` do,
  `0.0.0.0:80` and `[::]:80` do not.
* **Networks** are `10.0.0.0/8`, `2001:db8::/32` or a single address.
* **Names** of listeners and pools have 1 to 64 letters, digits, `-`, `_` and `.`. Quote a name with
  a dot in its header: `[pool."a.b"]`.
* **Strings** must not contain control characters, invisible characters or characters that change
  the writing direction, since logs and terminals would show different text. The exceptions are the
  body of a response, the text that a probe expects, and the values of `query` in a route's `when`.
* **Files** named in a configuration must be regular files, not pipes, sockets or devices.
* **Text** is UTF-8, with or without a byte order mark, or UTF-16 with one. This applies to the
  configuration, the files that it names, discovery responses and API bodies. A saved change writes
  the file as UTF-8.

In the tables, a default of – means that the key is unset; its description says what happens then.
"#;

fn write_section(page: &mut String, section: &Section) {
    let heading = match section.path {
        "" => "Top-level keys".to_owned(),
        path => format!("`{}`", header(path)),
    };
    let _ = write!(page, "\n## {heading}\n\n{}\n", section.doc);
    let own = || {
        section
            .keys
            .iter()
            .filter(|key| !key.doc.is_empty() && !matches!(key.kind, ValueKind::Unsupported))
    };
    if own().next().is_some() {
        page.push_str("\n| key | value | default | meaning |\n|---|---|---|---|\n");
        for key in own() {
            let meaning = meaning(key).replace('|', "\\|");
            let _ = writeln!(
                page,
                "| `{}` | {} | {} | {meaning} |",
                key.name,
                value(&key.kind),
                default(key)
            );
        }
    }
    let later: Vec<String> = later(section);
    if !later.is_empty() {
        let _ =
            write!(page, "\nNot supported by this version, and rejected: {}.\n", later.join(", "));
    }
}

/// The key's description, and on a new line the reason for its default.
fn meaning(key: &KeyDefinition) -> String {
    match key.default_rationale() {
        Some(rationale) => format!("{}<br>*{RATIONALE_MARKER}* {rationale}", key.description()),
        None => key.description().into_owned(),
    }
}

/// The table's header as written in a file: `listener.NAME.route` has double brackets, and inline
/// tables have braces.
fn header(path: &str) -> String {
    match path {
        "listener.NAME.route" | "site.\"HOST\".route" => format!("[[{path}]]"),
        "pool.NAME.targets" => "targets = [{ … }] in [pool.NAME]".into(),
        "admin.token" => "token = { … } in [admin]".into(),
        "pool.NAME.health.expect" => "expect = { … } in [pool.NAME.health]".into(),
        path => match path.strip_prefix("listener.NAME.route.") {
            Some(inline) => format!("{inline} = {{ … }} in [[listener.NAME.route]]"),
            None => format!("[{path}]"),
        },
    }
}

fn later(section: &Section) -> Vec<String> {
    let keys = section.keys.iter().flat_map(|key| match &key.kind {
        ValueKind::Unsupported => vec![format!("`{}`", key.name)],
        ValueKind::Keyword { later, .. } => {
            // With advice, it is only written differently.
            let planned = later.iter().filter(|(_, instead)| instead.is_empty());
            planned.map(|(word, _)| format!("`{} = \"{word}\"`", key.name)).collect()
        }
        _ => Vec::new(),
    });
    keys.collect()
}

fn value(kind: &ValueKind) -> String {
    match kind {
        ValueKind::Flag => "`true` or `false`".into(),
        ValueKind::FlagOr(list) => format!("`true` or `false`; or {}", value(list)),
        ValueKind::Duration { min, max, zero } => {
            let zero = zero.map_or(String::new(), |meaning| format!(", or `\"0\"`: {meaning}"));
            format!("duration, {} to {}{zero}", duration_text(*min), duration_text(*max))
        }
        ValueKind::Count { min, max } => format!("{} to {}", grouped(*min), grouped(*max)),
        ValueKind::CountOr { word, min, max } => {
            format!("`\"{word}\"`, or {} to {}", grouped(*min), grouped(*max))
        }
        ValueKind::Size { min, max } => format!("size, {} to {}", size_text(*min), size_text(*max)),
        ValueKind::SizeOr { word, min, max } => {
            format!("`\"{word}\"`, or a size, {} to {}", size_text(*min), size_text(*max))
        }
        ValueKind::Text { what, max } => format!("{what}, at most {}", bytes(*max)),
        ValueKind::MultilineText { max } => format!("a string, at most {}", bytes(*max)),
        ValueKind::CustomSyntax { what } | ValueKind::KeywordOr { what, .. } => (*what).into(),
        ValueKind::Keyword { words, .. } => {
            words().iter().map(|word| format!("`\"{word}\"`")).collect::<Vec<_>>().join(", ")
        }
        ValueKind::List { of, max, alone } => {
            let list =
                format!("a list of at most {}", grouped(u64::try_from(*max).unwrap_or(u64::MAX)));
            if *alone {
                format!("{}; or {list}", value(of))
            } else {
                format!("{list}: {}", value(of))
            }
        }
        ValueKind::CustomSyntaxOr { what, .. } => format!("{what}, or a table"),
        ValueKind::ListMap => "a table of names and strings or lists".into(),
        ValueKind::SecretMap => "a table of names and strings or secrets".into(),
        ValueKind::Map => "a table of names and strings".into(),
        ValueKind::Counts { what, min, max } => {
            format!("{what}, {} to {}", grouped(*min), grouped(*max))
        }
        ValueKind::Table(_)
        | ValueKind::Switch { .. }
        | ValueKind::Tables(_)
        | ValueKind::Named(_)
        | ValueKind::Unsupported => "a table".into(),
    }
}

fn default(key: &KeyDefinition) -> String {
    match key.default_value {
        DefaultValue::Required => "required".into(),
        DefaultValue::Absent => "–".into(),
        DefaultValue::Flag(flag) => format!("`{flag}`"),
        DefaultValue::Number(bytes) if matches!(key.kind, ValueKind::Size { .. }) => {
            format!("`\"{}\"`", size_text(bytes))
        }
        DefaultValue::Number(number) => format!("`{}`", grouped(number)),
        DefaultValue::Time(time) => format!("`\"{}\"`", duration_text(time)),
        DefaultValue::Text(text) => format!("`\"{text}\"`"),
        DefaultValue::Texts(texts) => {
            format!(
                "`[{}]`",
                texts.iter().map(|t| format!("\"{t}\"")).collect::<Vec<_>>().join(", ")
            )
        }
    }
}

fn bytes(count: u64) -> String {
    if count < 1024 { format!("{count} bytes") } else { size_text(count) }
}

fn totals() -> String {
    let count = |limit: usize| grouped(u64::try_from(limit).unwrap_or(u64::MAX));
    let rows = [
        ("bytes of one file", size_text(u64::try_from(limits::MAX_FILE_BYTES).unwrap_or(u64::MAX))),
        ("included files", count(limits::MAX_INCLUDED_FILES)),
        (
            "bytes of all included files",
            size_text(u64::try_from(limits::MAX_INCLUDED_BYTES).unwrap_or(u64::MAX)),
        ),
        ("listeners", count(limits::MAX_LISTENERS)),
        ("pools", count(limits::MAX_POOLS)),
        ("targets of one pool", count(limits::MAX_TARGETS)),
        ("routes over all listeners", count(limits::MAX_ROUTES)),
    ];
    let mut text =
        "\n## Size limits of a configuration\n\n| limit | maximum |\n|---|---|\n".to_owned();
    for (what, max) in rows {
        let _ = writeln!(text, "| {what} | {max} |");
    }
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods, reason = "a test may look at the world")]

    use std::fs;

    #[test]
    fn the_manual_lists_every_key() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../docs/reference/configuration.md");
        let page = super::reference_markdown();
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            fs::write(path, &page).unwrap();
        }
        assert!(
            fs::read_to_string(path).unwrap() == page,
            "docs/reference/configuration.md is not what the keys say; run with UPDATE_GOLDEN=1"
        );
    }
}
