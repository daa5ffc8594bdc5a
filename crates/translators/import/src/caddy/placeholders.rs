//! The syntax and the names of placeholders.

use crate::values::{is_bare, verbatim};

/// The beginnings of full names, and those of their shorthands.
const SHORTHANDS: [(&str, &str); 15] = [
    ("http.request.uri.path", "path"),
    ("http.request.uri.query", "query"),
    ("http.request.uri.prefixed_query", "?query"),
    ("http.request.orig_uri.path", "orig_path"),
    ("http.request.orig_uri.query", "orig_query"),
    ("http.request.orig_uri.prefixed_query", "orig_?query"),
    ("http.request.remote.", "remote_"),
    ("http.request.", ""),
    ("http.vars.client_ip", "client_ip"),
    ("http.vars.", "vars."),
    ("http.regexp.", "re."),
    ("http.error.", "err."),
    ("http.matchers.file.", "file_match."),
    ("http.reverse_proxy.upstream.", "upstream_"),
    ("http.reverse_proxy.", "rp."),
];

/// The shorthands without a dot, and the beginnings of their families.
const NAMES: &str = "client_ip dir file host hostport local local_host local_port method path port query \
    remote remote_host remote_port scheme upstream_hostport uri uuid";
const FAMILIES: [&str; 2] = ["orig_", "tls_"];

/// Whether this is a plain word that Caddy does not define. In a header, Caddy leaves it as it is.
pub(super) fn is_unknown_word(name: &str) -> bool {
    let is_word = !name.is_empty() && name.chars().all(is_bare);
    let is_defined = NAMES.split(' ').any(|known| known == name)
        || FAMILIES.iter().any(|start| name.starts_with(start));
    is_word && !is_defined
}

/// Converts a text to one of our templates. `value` gets the short name of each placeholder and the
/// template so far, which it extends. Other braces, as in JSON, stand for themselves.
pub(super) fn expand(
    mut text: &str,
    mut value: impl FnMut(&str, &mut String) -> Option<()>,
) -> Option<String> {
    let is_name = |c: char| c.is_ascii_alphanumeric() || "._-?%/".contains(c);
    let literal = |text: &str| verbatim(&text.replace(r"\}", "}"));
    let mut template = String::new();

    while let Some((before, after)) = text.split_once('{') {
        let (name, rest) = after.split_at(after.find(|c| !is_name(c)).unwrap_or(after.len()));
        template.push_str(&literal(before.strip_suffix('\\').unwrap_or(before)));

        if let Some(rest) =
            rest.strip_prefix('}').filter(|_| !name.is_empty() && !before.ends_with('\\'))
        {
            value(&short_name(name), &mut template)?;
            text = rest;
        } else {
            template.push_str("{{");
            text = after;
        }
    }

    Some(template + &literal(text))
}

/// The text that a template stands for, if it has no variables.
pub(super) fn constant(template: &str) -> Option<String> {
    let text = template.replace("{{", "{").replace("}}", "}").replace("$$", "$");
    (verbatim(&text) == template).then_some(text)
}

fn short_name(name: &str) -> String {
    let shortened =
        |(full, short): &(&str, &str)| Some(format!("{short}{}", name.strip_prefix(full)?));
    SHORTHANDS.iter().find_map(shortened).unwrap_or_else(|| name.to_owned())
}
