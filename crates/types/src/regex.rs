//! Regular expressions of bounded size, compared by their text.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::ops::Range;

/// The longest expression, in bytes.
pub const MAX_REGEX_BYTES: usize = 1_024;

/// The most memory that one compiled expression may take, in bytes: repetitions of repetitions grow
/// quickly.
const MAX_COMPILED_BYTES: usize = 256 << 10;

/// A regular expression. Matching is linear in the input length for every pattern; `\d`, `\w` and
/// `(?i)` are ASCII-only.
#[derive(Clone)]
pub struct Regex {
    pattern: Box<str>,
    matcher: regex::bytes::Regex,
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
    /// An expression that the whole text must match.
    ///
    /// # Errors
    /// If it is invalid or too large.
    pub fn whole(text: &str) -> Result<Self, RegexError> {
        // Compile the bare pattern first: `a)|(b` would be valid inside the parentheses below, with
        // a different meaning.
        compile(text, false)?;
        Ok(Self { pattern: text.into(), matcher: build(&format!("^(?:{text})$"), false)? })
    }

    /// Like [`Regex::whole`], but case-insensitive.
    ///
    /// # Errors
    /// If it is invalid or too large.
    pub fn whole_ignore_case(text: &str) -> Result<Self, RegexError> {
        compile(text, true)?;
        Ok(Self { pattern: text.into(), matcher: build(&format!("^(?:{text})$"), true)? })
    }

    /// An expression that matches anywhere in a text, unless anchored with `^` or `$`.
    ///
    /// # Errors
    /// If it is invalid or too large.
    pub fn anywhere(text: &str) -> Result<Self, RegexError> {
        Ok(Self { pattern: text.into(), matcher: compile(text, false)? })
    }

    /// A case-sensitive expression that prints like this one, but matches what `translate` makes of
    /// its text.
    ///
    /// # Errors
    /// If the result is invalid or too large.
    pub fn translated(self, translate: impl FnOnce(&str) -> String) -> Result<Self, RegexError> {
        let text = translate(self.matcher.as_str());
        if text == self.matcher.as_str() {
            return Ok(self);
        }
        Ok(Self { pattern: self.pattern, matcher: build(&text, false)? })
    }

    /// The original pattern.
    pub fn as_str(&self) -> &str {
        &self.pattern
    }

    /// Whether both have the same groups, by number and by name.
    pub fn has_same_groups(&self, other: &Self) -> bool {
        self.matcher.capture_names().eq(other.matcher.capture_names())
    }

    /// Whether the text matches.
    pub fn matches(&self, text: &[u8]) -> bool {
        self.matcher.is_match(text)
    }

    /// Where the first match and its groups are, if there is one.
    pub fn groups(&self, text: &[u8]) -> Option<CaptureGroups> {
        let mut found = self.matcher.capture_locations();
        self.matcher.captures_read(&mut found, text).map(|_| CaptureGroups(found))
    }

    /// The number of a group, by its number or name.
    pub fn group_index(&self, name: &str) -> Option<usize> {
        match name.parse::<usize>() {
            Ok(number) => Some(number).filter(|number| *number < self.matcher.captures_len()),
            Err(_) => self.matcher.capture_names().position(|known| known == Some(name)),
        }
    }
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
