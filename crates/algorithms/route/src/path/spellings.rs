//! Makes patterns match a path however its characters were written: `/büro` or `/b%C3%BCro`,
//! `/a[1]` or `/a%5B1%5D`.

use std::borrow::Cow;
use std::ops::Range;

use evenkeel_types::{Regex, RegexError};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode, utf8_percent_encode};
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{Ast, Literal};

use super::canonical::canonical_path;
use super::variants::{decode_if, escaped, is_plain};

/// Besides all that is not ASCII, people write this unescaped in a path.
const SPACE: &AsciiSet = &AsciiSet::EMPTY.add(b' ');

/// The canonical form of a path as people write it, with spaces and any letters; `None` if no
/// request has this path.
pub fn canonical_text(path: &str) -> Option<String> {
    let escaped = utf8_percent_encode(path, SPACE).to_string();
    canonical_path(&escaped).ok().map(Cow::into_owned)
}

/// Adapts a regular expression to canonical paths: each character that they only have escaped also
/// matches its escape, and each escape also matches its character. Groups keep their numbers.
///
/// # Errors
/// If the result is too large.
pub fn with_path_spellings(regex: Regex) -> Result<Regex, RegexError> {
    regex.translated(text_with_path_spellings)
}

/// [`with_path_spellings`] for the text of an expression.
pub(crate) fn text_with_path_spellings(text: &str) -> String {
    let mut replacements = Vec::new();
    if let Ok(ast) = Parser::new().parse(text) {
        collect_replacements(&ast, &mut replacements);
    }

    let mut text = text.to_owned();
    for Replacement { span, alternatives } in replacements.into_iter().rev() {
        let group = format!("(?:{}|{alternatives})", &text[span.clone()]);
        text.replace_range(span, &group);
    }
    text
}

/// The same expression for paths in lower case; `None` if it has no capitals. Its classes stay as
/// they are, so that a rule against capitals does not match every path.
pub(crate) fn for_lower_case(regex: &Regex) -> Option<Regex> {
    let lower = regex.clone().translated(|text| {
        let mut capitals = Vec::new();
        if let Ok(ast) = Parser::new().parse(text) {
            collect_capitals(&ast, &mut capitals);
        }

        let mut text = text.to_owned();
        for Literal { span, c, .. } in capitals.into_iter().rev() {
            let letter = c.to_ascii_lowercase().to_string();
            text.replace_range(span.start.offset..span.end.offset, &letter);
        }
        text
    });
    lower.ok().filter(|lower| lower != regex)
}

/// [`canonical_text`] for one segment.
pub(crate) fn canonical_segment(segment: &str) -> Option<String> {
    let is_word = segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte));
    if is_word && !segment.is_empty() {
        return Some(segment.to_owned());
    }

    let path = canonical_text(&format!("/{segment}"))?;
    Some(path.strip_prefix('/').filter(|segment| !segment.is_empty())?.to_owned())
}

/// A canonical segment without the escapes that a client may omit, such as `%40` for `@`.
pub(crate) fn unescaped_segment(segment: &str) -> String {
    let decoded = decode_if(segment, |value| value != b'%' && is_plain(value));
    String::from_utf8_lossy(&decoded).into_owned()
}

/// Escapes each `%` that does not begin an escape.
pub(super) fn with_valid_escapes(path: &str) -> String {
    let mut valid = String::with_capacity(path.len());
    for (at, character) in path.char_indices() {
        valid.push(character);
        if character == '%' && escaped(&path.as_bytes()[at..]).is_none() {
            valid.push_str("25");
        }
    }
    valid
}

/// Further spellings for a part of a regular expression.
struct Replacement {
    span: Range<usize>,
    alternatives: String,
}

/// Adds replacements in the order of the text. The parser limits the depth.
fn collect_replacements(ast: &Ast, out: &mut Vec<Replacement>) {
    match ast {
        Ast::Literal(literal) => out.extend(for_character(literal)),
        Ast::Repetition(repetition) => collect_replacements(&repetition.ast, out),
        Ast::Group(group) => collect_replacements(&group.ast, out),
        Ast::Alternation(all) => all.asts.iter().for_each(|ast| collect_replacements(ast, out)),
        Ast::Concat(all) => {
            for (at, ast) in all.asts.iter().enumerate() {
                out.extend(for_escape(&all.asts[at..]));
                collect_replacements(ast, out);
            }
        }
        // Classes see the characters of an escape. The table also tries them on the decoded path.
        _ => {}
    }
}

/// Adds the capital letters outside of classes, in the order of the text.
fn collect_capitals(ast: &Ast, out: &mut Vec<Literal>) {
    match ast {
        Ast::Literal(literal) if literal.c.is_ascii_uppercase() => out.push((**literal).clone()),
        Ast::Repetition(repetition) => collect_capitals(&repetition.ast, out),
        Ast::Group(group) => collect_capitals(&group.ast, out),
        Ast::Alternation(all) => all.asts.iter().for_each(|ast| collect_capitals(ast, out)),
        Ast::Concat(all) => all.asts.iter().for_each(|ast| collect_capitals(ast, out)),
        _ => {}
    }
}

fn for_character(literal: &Literal) -> Option<Replacement> {
    let bytes =
        literal.byte().map_or_else(|| literal.c.to_string().into_bytes(), |byte| vec![byte]);
    if bytes.iter().all(|byte| *byte == b'/' || is_plain(*byte)) {
        return None;
    }
    Some(Replacement {
        span: literal.span.start.offset..literal.span.end.offset,
        alternatives: percent_encode(&bytes, NON_ALPHANUMERIC).to_string(),
    })
}

/// For a sequence that begins with `%XX`.
fn for_escape(sequence: &[Ast]) -> Option<Replacement> {
    let [Ast::Literal(first), Ast::Literal(high), Ast::Literal(low), ..] = sequence else {
        return None;
    };
    let value = escaped(String::from_iter([first.c, high.c, low.c]).as_bytes())?;

    let alternatives = match value {
        // A rule that names one of these escapes is about the escape, and not about every slash.
        b'/' | b'.' | b'%' => format!("%{value:02X}"),
        _ => format!(r"%{value:02X}|(?-u:\x{value:02X})"),
    };
    Some(Replacement { span: first.span.start.offset..low.span.end.offset, alternatives })
}
