//! Regular expressions of bounded size, compared by their text.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;

/// The longest expression, in bytes.
pub const MAX_REGEX_BYTES: usize = 1_024;

/// The most memory that one compiled expression may take, in bytes: repetitions of repetitions grow
/// quickly.
const MAX_COMPILED_BYTES: usize = 256 << 10;

const MAX_LOOK_AHEADS: usize = 8;

/// A regular expression. Matching is linear in the input length for every pattern; `\d`, `\w` and
/// `(?i)` are ASCII-only.
#[derive(Clone)]
pub struct Regex {
    pattern: Box<str>,
    matcher: regex::bytes::Regex,
    look_aheads: Box<[LookAhead]>,
}

/// `(?=…)` or `(?!…)` at the beginning of an expression. There it is one more pass over the text, so
/// matching stays linear. Its groups have no numbers.
#[derive(Clone)]
struct LookAhead {
    matcher: regex::bytes::Regex,
    is_negative: bool,
}

/// Where a match and its groups are in a text.
#[derive(Debug)]
pub struct CaptureGroups(regex::bytes::CaptureLocations);

impl CaptureGroups {
    /// Group 0 is the whole match. A group that took no part in it, or does not exist, is empty.
    #[inline]
    pub fn get(&self, number: usize) -> Range<usize> {
        self.0.get(number).map_or(0..0, |(start, end)| start..end)
    }

    /// All groups, starting with group 0.
    pub fn all(self) -> impl Iterator<Item = Range<usize>> {
        (0..self.0.len()).map(move |number| self.get(number))
    }
}

/// Why a pattern is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("not a regular expression: {0}")]
pub struct RegexError(String);

impl Regex {
    /// An expression that the whole text must match. It may begin with look-aheads.
    ///
    /// # Errors
    /// If it is invalid or too large.
    pub fn whole(text: &str) -> Result<Self, RegexError> {
        Self::anchored(text, false)
    }

    /// Like [`Regex::whole`], but case-insensitive.
    ///
    /// # Errors
    /// If it is invalid or too large.
    pub fn whole_ignore_case(text: &str) -> Result<Self, RegexError> {
        Self::anchored(text, true)
    }

    /// An expression that matches anywhere in a text, unless anchored with `^` or `$`.
    ///
    /// # Errors
    /// If it is invalid or too large.
    pub fn anywhere(text: &str) -> Result<Self, RegexError> {
        Ok(Self {
            pattern: text.into(),
            matcher: compile(text, false)?,
            look_aheads: Box::default(),
        })
    }

    /// A case-sensitive expression that prints like this one, but matches what `translate` makes of
    /// its text.
    ///
    /// # Errors
    /// If the result is invalid or too large.
    pub fn translated(mut self, translate: impl Fn(&str) -> String) -> Result<Self, RegexError> {
        let look_aheads = self.look_aheads.iter_mut().map(|ahead| &mut ahead.matcher);
        for matcher in look_aheads.chain([&mut self.matcher]) {
            let text = translate(matcher.as_str());
            if text != matcher.as_str() {
                *matcher = build(&text, false)?;
            }
        }
        Ok(self)
    }

    /// The original pattern.
    pub fn as_str(&self) -> &str {
        &self.pattern
    }

    /// The compiled expression, with its anchors and without its look-aheads. Unless this one ignores
    /// case, that expression matches every text that this one matches.
    pub fn compiled_text(&self) -> &str {
        self.matcher.as_str()
    }

    /// Whether both have the same groups, by number and by name.
    pub fn has_same_groups(&self, other: &Self) -> bool {
        self.matcher.capture_names().eq(other.matcher.capture_names())
    }

    /// Whether the text matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        self.matcher.is_match(text) && self.passes_look_aheads(text)
    }

    /// Where the first match and its groups are, if there is one.
    pub fn groups(&self, text: &[u8]) -> Option<CaptureGroups> {
        let mut found = self.matcher.capture_locations();
        self.matcher.captures_read(&mut found, text)?;
        self.passes_look_aheads(text).then_some(CaptureGroups(found))
    }

    /// The number of a group, by its number or name.
    pub fn group_index(&self, name: &str) -> Option<usize> {
        match name.parse::<usize>() {
            Ok(number) => Some(number).filter(|number| *number < self.matcher.captures_len()),
            Err(_) => self.matcher.capture_names().position(|known| known == Some(name)),
        }
    }

    fn anchored(text: &str, ignore_case: bool) -> Result<Self, RegexError> {
        let mut look_aheads = Vec::new();
        let mut rest = text;
        while let Some(inner) = rest.strip_prefix("(?=").or(rest.strip_prefix("(?!"))
            && let Some(end) = find_at_top_level(inner, ')')
            && look_aheads.len() < MAX_LOOK_AHEADS
        {
            compile(&inner[..end], ignore_case)?;
            let matcher = build(&format!("^(?:{})", &inner[..end]), ignore_case)?;
            look_aheads.push(LookAhead { matcher, is_negative: rest.starts_with("(?!") });
            rest = &inner[end + 1..];
        }
        if !look_aheads.is_empty() && find_at_top_level(rest, '|').is_some() {
            return Err(RegexError("after a look-ahead, alternatives need parentheses".to_owned()));
        }

        // Compile the bare pattern first: `a)|(b` would be valid inside the parentheses below, with
        // a different meaning.
        compile(rest, ignore_case)?;
        let matcher = build(&format!("^(?:{rest})$"), ignore_case)?;
        Ok(Self { pattern: text.into(), matcher, look_aheads: look_aheads.into() })
    }

    fn passes_look_aheads(&self, text: &[u8]) -> bool {
        self.look_aheads.iter().all(|ahead| ahead.matcher.is_match(text) != ahead.is_negative)
    }

    fn look_ahead_texts(&self) -> impl Iterator<Item = (&str, bool)> {
        self.look_aheads.iter().map(|ahead| (ahead.matcher.as_str(), ahead.is_negative))
    }
}

/// The position in an expression of the first `wanted` that is in no group or class, and not escaped.
pub fn find_at_top_level(regex: &str, wanted: char) -> Option<usize> {
    let mut groups = 0_usize;
    let mut classes = 0_usize;
    let mut chars = regex.char_indices().peekable();
    while let Some((at, c)) = chars.next() {
        match c {
            '\\' => drop(chars.next()),
            '[' => {
                classes += 1;
                // As the first member, `]` is itself.
                chars.next_if(|(_, c)| *c == '^');
                chars.next_if(|(_, c)| *c == ']');
            }
            ']' if classes > 0 => classes -= 1,
            _ if classes > 0 => {}
            _ if c == wanted && groups == 0 => return Some(at),
            '(' => groups += 1,
            ')' => groups = groups.checked_sub(1)?,
            _ => {}
        }
    }
    None
}

/// Compiles a user-supplied pattern, enforcing the length limit.
fn compile(text: &str, ignore_case: bool) -> Result<regex::bytes::Regex, RegexError> {
    if text.len() > MAX_REGEX_BYTES {
        return Err(RegexError(format!("it has more than {MAX_REGEX_BYTES} bytes")));
    }
    build(text, ignore_case)
}

fn build(text: &str, ignore_case: bool) -> Result<regex::bytes::Regex, RegexError> {
    let mut builder = regex::bytes::RegexBuilder::new(text);
    builder.unicode(false).case_insensitive(ignore_case).size_limit(MAX_COMPILED_BYTES);
    builder.build().map_err(|error| {
        let error = error.to_string();
        // The first lines repeat the expression, with a mark below the mistake.
        let last = error.lines().last().unwrap_or_default();
        RegexError(last.strip_prefix("error: ").unwrap_or(last).to_owned())
    })
}

impl fmt::Display for Regex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.pattern)
    }
}

impl fmt::Debug for Regex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "/{}/", self.pattern)
    }
}

impl PartialEq for Regex {
    fn eq(&self, other: &Self) -> bool {
        self.matcher.as_str() == other.matcher.as_str()
            && self.look_ahead_texts().eq(other.look_ahead_texts())
    }
}

impl Eq for Regex {}

impl Hash for Regex {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.matcher.as_str().hash(state);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whole_match_is_anchored_at_both_ends() {
        for (regex, text, is_match) in [
            ("/a", "/a", true),
            ("/a", "/ab", false),
            ("a|ab", "ab", true),
            ("/a|/b", "/bc", false),
            ("^/a$", "/a", true),
            ("/\\d+", "/12", true),
            ("/\\d+", "/\u{664}", false),
            ("", "", true),
        ] {
            assert_eq!(
                Regex::whole(regex).unwrap().matches(text.as_bytes()),
                is_match,
                "{regex} {text}"
            );
        }
        assert!(Regex::whole_ignore_case("a.*").unwrap().matches(b"ABC"));
        assert!(Regex::anywhere("b").unwrap().matches(b"abc"));
        assert_ne!(Regex::whole("b").unwrap(), Regex::anywhere("b").unwrap());
    }

    #[test]
    fn groups_are_found_by_number_and_name() {
        let regex = Regex::whole("/(\\w+)/(?<id>\\d+)(/x)?").unwrap();
        assert_eq!(
            regex.groups(b"/ab/12").unwrap().all().collect::<Vec<_>>(),
            [0..6, 1..3, 4..6, 0..0]
        );
        assert!(regex.groups(b"/ab/c").is_none());
        assert_eq!(
            ["0", "1", "id", "4", "x"].map(|name| regex.group_index(name)),
            [Some(0), Some(1), Some(2), None, None]
        );
    }

    #[test]
    fn an_expression_may_begin_with_look_aheads() {
        let regex = Regex::whole(r"(?!/(api|[)]))(?=.*\.js$)/(.*)").unwrap();
        let matches =
            ["/a.js", "/api.js", "/).js", "/a.css"].map(|path| regex.matches(path.as_bytes()));
        assert_eq!(matches, [true, false, false, false]);
        assert_eq!(regex.groups(b"/a.js").unwrap().get(1), 1..5);
        assert!(regex.groups(b"/api.js").is_none());

        assert_ne!(Regex::whole("(?=a).*"), Regex::whole("(?!a).*"));
        for text in ["(?!a)b|c", "a(?!b)", "(?!a", "(?!a)*", &"(?=a)".repeat(9)] {
            assert!(Regex::whole(text).is_err(), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_and_oversized_patterns() {
        let long = "a".repeat(MAX_REGEX_BYTES + 1);
        for text in ["(", "a)|(b", "[", "a**b(", "\\", "(\\w{500}){500}", &long] {
            for regex in [Regex::whole(text), Regex::whole_ignore_case(text), Regex::anywhere(text)]
            {
                assert!(regex.is_err(), "{text:.40}");
            }
        }
        assert_eq!(
            Regex::whole("(").unwrap_err().to_string(),
            "not a regular expression: unclosed group"
        );
    }
}
