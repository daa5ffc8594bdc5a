//! Translates Go's regular expressions and replacements.

use std::ops::Range;

use evenkeel_config::contribution::escape_template;
use evenkeel_translation::syntax::split_variable;
use evenkeel_types::Regex;
use regex_syntax::ast::parse::Parser;
use regex_syntax::ast::{Ast, RepetitionKind};

use super::unsupported::Unsupported;

/// A character beyond ASCII in a canonical path.
const ESCAPED_CHARACTER: &str = "%[C-F].(?:%[89AB].)+";

/// Fails for syntax that has another meaning in Go.
pub(super) fn compile(regex: &str) -> Result<Regex, Unsupported> {
    let has_nested_class = regex.split(']').any(|part| part.matches('[').count() > 1);
    let differs = ["&&", "--", "~~", "\\<", "\\>"].iter().any(|syntax| regex.contains(syntax));
    // Go also folds the case of letters beyond ASCII.
    let folds_unicode = !regex.is_ascii() && regex.contains("(?i");

    let compiled =
        Regex::anywhere(regex).ok().filter(|_| !(has_nested_class || differs || folds_unicode));
    compiled.ok_or_else(|| Unsupported::Feature(format!("the regular expression {regex:?}")))
}

/// The pattern for texts that contain a match.
pub(super) fn search(regex: &str) -> Result<String, Unsupported> {
    compile(regex)?;

    // With a literal beginning, routes can be compared and looked up by it.
    if regex.starts_with("^/") && matches_once(regex) {
        return Ok(format!("~{regex}.*"));
    }
    Ok(format!("~.*(?:{regex}).*"))
}

/// Adapts an expression for decoded paths to canonical ones, where a character may be several escapes.
pub(super) fn for_canonical_path(regex: &str) -> String {
    replace_nodes(regex, is_wildcard, ESCAPED_CHARACTER)
}

/// Traefik merges slashes before any middleware. We ignore them in conditions, but not in rewrites.
pub(super) fn with_repeated_slashes(regex: &str) -> String {
    replace_nodes(regex, |ast| matches!(ast, Ast::Literal(literal) if literal.c == '/'), "/+")
}

/// Whether no text has two matches, since a match reaches its beginning or its end.
pub(super) fn matches_once(regex: &str) -> bool {
    let Ok(ast) = Parser::new().parse(regex) else { return false };
    !matches!(ast, Ast::Alternation(_))
        && (regex.starts_with('^')
            || ["$", "/.*", "/.*)", "(.*)", "(.+)"].iter().any(|end| regex.ends_with(end)))
}

/// In Go, a name is as long as possible, so `$1x` is the group `1x`. An unknown group is empty.
pub(super) fn template(replacement: &str, regex: &Regex) -> String {
    let is_name = |c: char| c.is_ascii_alphanumeric() || c == '_';
    let mut template = String::new();
    let mut rest = replacement;
    while let Some((text, tail)) = rest.split_once('$') {
        template.push_str(&escape_template(text));

        let (name, after) = split_variable(tail).unwrap_or_default();
        if name.is_empty() || !name.chars().all(is_name) {
            template.push_str("$$");
            rest = tail.strip_prefix('$').unwrap_or(tail);
        } else {
            template.extend(regex.group_index(name).map(|group| format!("${{{group}}}")));
            rest = after;
        }
    }
    template + &escape_template(rest)
}

/// Gives each selected node an alternative, which is preferred.
fn replace_nodes(regex: &str, is_selected: fn(&Ast) -> bool, alternative: &str) -> String {
    let mut spans = Vec::new();
    if let Ok(ast) = Parser::new().parse(regex) {
        collect_spans(&ast, is_selected, &mut spans);
    }

    let mut adapted = regex.to_owned();
    for span in spans.into_iter().rev() {
        let group = format!("(?:{alternative}|{})", &regex[span.clone()]);
        adapted.replace_range(span, &group);
    }
    adapted
}

/// The parser limits the depth.
fn collect_spans(ast: &Ast, is_selected: fn(&Ast) -> bool, out: &mut Vec<Range<usize>>) {
    match ast {
        _ if is_selected(ast) => out.push(ast.span().start.offset..ast.span().end.offset),
        Ast::Repetition(repeated) => {
            // Without a count, the length of one match makes no difference.
            let is_unbounded =
                matches!(repeated.op.kind, RepetitionKind::ZeroOrMore | RepetitionKind::OneOrMore);
            if !(is_unbounded && is_selected(&repeated.ast)) {
                collect_spans(&repeated.ast, is_selected, out);
            }
        }
        Ast::Group(group) => collect_spans(&group.ast, is_selected, out),
        Ast::Alternation(all) => {
            all.asts.iter().for_each(|one| collect_spans(one, is_selected, out));
        }
        Ast::Concat(all) => all.asts.iter().for_each(|one| collect_spans(one, is_selected, out)),
        _ => {}
    }
}

/// Whether it matches any character beyond ASCII.
fn is_wildcard(ast: &Ast) -> bool {
    match ast {
        Ast::Dot(_) => true,
        Ast::ClassBracketed(class) => class.negated,
        Ast::ClassPerl(class) => class.negated,
        _ => false,
    }
}
