//! Compares the names of files with the patterns of an `.htaccess`, without regard to case.

use evenkeel_types::{Regex, find_at_top_level};

/// The text in lower case, except for escapes such as `\S`.
pub(super) fn lower_case_pattern(text: &str) -> String {
    let mut is_escaped = false;
    let mut lower = String::with_capacity(text.len());
    for own in text.chars() {
        lower.push(if is_escaped { own } else { own.to_ascii_lowercase() });
        is_escaped = own == '\\' && !is_escaped;
    }
    lower
}

/// Characters other than `*`, `?` and classes stand for themselves.
pub(super) fn regex_of_glob(glob: &str) -> String {
    let mut regex = String::from("^");
    let mut is_in_class = false;
    for byte in glob.bytes() {
        match (byte, is_in_class) {
            (b'[', false) | (b']', true) => {
                regex.push(byte.into());
                is_in_class = !is_in_class;
            }
            (b'!' | b'^', true) if regex.ends_with('[') => regex.push('^'),
            (b'-', true) => regex.push('-'),
            (b'*', false) => regex.push_str(".*"),
            (b'?', false) => regex.push('.'),
            _ => regex.push_str(&format!(r"\x{byte:02x}")),
        }
    }
    regex + "$"
}

/// Whether an expression is sure to match a name in lower case.
pub(super) fn surely_matches(pattern: &str, name: &str) -> bool {
    compile(pattern).is_some_and(|regex| regex.matches(name.as_bytes()))
}

/// Whether an expression may match the name of a script, in lower case.
pub(super) fn may_match_script(pattern: &str, name: &str) -> bool {
    match compile(pattern).or_else(|| compile(&without_negative_look_aheads(pattern))) {
        Some(regex) => regex.matches(name.as_bytes()),
        None => pattern.contains("ph"),
    }
}

/// `None` if the expression is invalid, or has a look-ahead after its beginning.
fn compile(pattern: &str) -> Option<Regex> {
    match pattern.strip_prefix("^(?!") {
        Some(rest) => Regex::whole(&format!("(?!{rest}.*")).ok(),
        None => Regex::anywhere(pattern).ok(),
    }
}

/// An expression that matches at least the same texts.
fn without_negative_look_aheads(mut pattern: &str) -> String {
    let mut kept = String::new();
    while let Some((before, inner)) = pattern.split_once("(?!")
        && let Some(end) = find_at_top_level(inner, ')')
    {
        kept.push_str(before);
        pattern = &inner[end + 1..];
    }
    kept + pattern
}
