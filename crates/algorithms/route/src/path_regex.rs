//! Analyses path regexes for route lookup.

use regex_syntax::ParserBuilder;
use regex_syntax::hir::{Class, Dot, Hir, HirKind, Look};

use crate::path::spellings::canonical_segment;

/// The whole segments with which every match of a regular expression begins. Returning too few is
/// harmless.
pub(crate) fn literal_prefix_segments(regex: &str) -> Vec<String> {
    let mut rest = regex.strip_prefix('^').unwrap_or(regex).as_bytes();
    let is_one = !regex.contains('|') || has_only_inner_alternatives(regex);
    let mut literal = Vec::new();
    loop {
        let (byte, length) = match *rest {
            // `\<` and `\>` are word boundaries.
            [b'\\', byte, ..] if byte.is_ascii_punctuation() && !b"<>".contains(&byte) => (byte, 2),
            [byte, ..] if byte.is_ascii_graphic() && !br"\.+*?()|[]{}^$".contains(&byte) => {
                (byte, 1)
            }
            [byte @ (b' ' | 0x80..), ..] => (byte, 1),
            _ => break,
        };
        literal.push(byte);
        rest = &rest[length..];
    }
    if let [b'*' | b'?' | b'+' | b'{', ..] = rest {
        literal.pop();
    }

    let literal = String::from_utf8_lossy(&literal);
    let whole = literal.rsplit_once('/').filter(|_| is_one).map_or("", |(whole, _)| whole);
    let segments = whole.split('/').filter(|segment| !segment.is_empty());
    // A segment without a canonical form ends the prefix.
    segments.map_while(canonical_segment).collect()
}

/// Whether every match that ends with a slash ends in `.*`, so that any text may follow it. Returns
/// `false` if unsure, such as with a look-ahead.
pub(crate) fn has_open_end(regex: &str) -> bool {
    if !regex.contains(".*") {
        return false;
    }

    let parsed = ParserBuilder::new().unicode(false).utf8(false).build().parse(regex);
    parsed.is_ok_and(|whole| may_end_at_slash(&whole, false) == Some(false))
}

/// Whether a match up to the end of `part` may end with a slash that no `.*` follows. `is_at_slash`
/// is the same for the start of `part`. `None` if an assertion may depend on what follows a folder.
fn may_end_at_slash(part: &Hir, is_at_slash: bool) -> Option<bool> {
    if matches_any_text(part) {
        return Some(false);
    }

    match part.kind() {
        HirKind::Empty | HirKind::Look(Look::Start) => Some(is_at_slash),
        HirKind::Look(Look::End) if !is_at_slash => Some(false),
        HirKind::Look(_) => None,
        HirKind::Literal(literal) => Some(literal.0.ends_with(b"/")),
        HirKind::Class(Class::Bytes(class)) => {
            Some(class.iter().any(|range| (range.start()..=range.end()).contains(&b'/')))
        }
        HirKind::Class(Class::Unicode(class)) => {
            Some(class.iter().any(|range| (range.start()..=range.end()).contains(&'/')))
        }
        HirKind::Capture(group) => may_end_at_slash(&group.sub, is_at_slash),
        HirKind::Repetition(repetition) => {
            // An earlier round may have ended with a slash.
            let may_repeat = repetition.max != Some(1);
            let after_round = may_end_at_slash(&repetition.sub, is_at_slash || may_repeat)?;
            Some(after_round || (repetition.min == 0 && is_at_slash))
        }
        HirKind::Concat(parts) => {
            parts.iter().try_fold(is_at_slash, |before, part| may_end_at_slash(part, before))
        }
        HirKind::Alternation(choices) => choices
            .iter()
            .try_fold(false, |any, choice| Some(may_end_at_slash(choice, is_at_slash)? || any)),
    }
}

/// Whether `part` is `.*`, perhaps in an optional group. No path has a line feed.
fn matches_any_text(part: &Hir) -> bool {
    match part.kind() {
        HirKind::Capture(group) => matches_any_text(&group.sub),
        HirKind::Repetition(repetition) => {
            let is_star = repetition.min == 0 && repetition.max.is_none();
            let is_dot =
                [Dot::AnyByteExceptLF, Dot::AnyByte].map(Hir::dot).contains(&repetition.sub);
            (is_star && is_dot) || matches_any_text(&repetition.sub)
        }
        _ => false,
    }
}

/// Whether each `|` is in parentheses. Returns `false` if unsure, such as with an escape or a
/// class.
fn has_only_inner_alternatives(regex: &str) -> bool {
    let mut depth = 0_u32;
    !regex.contains(['\\', '['])
        && regex.bytes().all(|byte| {
            match byte {
                b'(' => depth += 1,
                b')' => depth = depth.saturating_sub(1),
                b'|' if depth == 0 => return false,
                _ => {}
            }
            true
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_literal_prefix_is_never_too_long() {
        for (regex, beginning) in [
            ("/users/\\d+", &["users"][..]),
            ("^/a/b/.*$", &["a", "b"]),
            ("/a/b", &["a"]),
            ("/a/b/?", &["a"]),
            ("/v1\\.0/a.*", &["v1.0"]),
            ("/a/v1\\.?0/b", &["a"]),
            ("/a/v1.0/b", &["a"]),
            (r"/@a:b/c\+d\/e", &["@a:b", "c+d"]),
            (r"/a/b\d/c", &["a"]),
            (r"/a/b\>/c", &["a"]),
            ("/privé/a b/%c3%a9/é?", &["priv%C3%A9", "a%20b", "%C3%A9"]),
            ("/a/?b", &[]),
            ("/a/(b|c)", &["a"]),
            ("/a/b|/c/d", &[]),
            ("/a/[|]|/c/d", &[]),
            ("/a/{2}", &[]),
            ("(?i)/a/b", &[]),
            (".*/a/", &[]),
        ] {
            assert_eq!(literal_prefix_segments(regex), beginning, "{regex}");
        }
    }
}
