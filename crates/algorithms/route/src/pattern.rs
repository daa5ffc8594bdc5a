//! Host and path patterns as written by an operator.

use std::fmt;
use std::str::FromStr;

use evenkeel_types::{CaptureGroups, Regex, RegexError};

use crate::path::RequestPath;
use crate::path::case::caseless_hash;
use crate::path::loose::LoosePath;
use crate::path::spellings::{
    canonical_segment, for_lower_case, unescaped_segment, with_path_spellings,
};
use crate::path::variants::with_single_slashes;
use crate::path_regex::literal_prefix_segments;
use crate::whole_folders::WholeFolders;

/// The most segments in a path pattern, which limits how deep the table's search goes.
pub const MAX_PATTERN_SEGMENTS: usize = 64;

/// The longest pattern in bytes: the same as the default limit on request targets.
pub const MAX_PATTERN_BYTES: usize = 8192;

/// The longest host name that DNS allows (RFC 1035 §2.3.4); a longer one matches no pattern.
pub(crate) const MAX_HOST_BYTES: usize = 255;

const IDN_ADVICE: &str = "; write international names in their xn-- form";

/// Why a pattern was rejected. The message says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum PatternError {
    /// It is empty.
    #[error("the pattern is empty; remove the key to match everything")]
    Empty,
    /// It is longer than [`MAX_PATTERN_BYTES`], or has more than [`MAX_PATTERN_SEGMENTS`] segments.
    #[error(
        "a pattern can have at most {MAX_PATTERN_BYTES} bytes and {MAX_PATTERN_SEGMENTS} segments"
    )]
    TooLong,
    /// It is a URL, or has a path; this is its host.
    #[error("a host pattern must not have a scheme or a path; write only the host: {0}")]
    HostOfUrl(String),
    /// The host has a port.
    #[error("a host pattern must not have a port; write only the name")]
    HostPort,
    /// The host has a character that is not allowed in host names.
    #[error("{0:?} cannot be in a host name{advice}", advice = if .0.is_ascii() { "" } else { IDN_ADVICE })]
    HostCharacter(char),
    /// In a host, `*` is allowed only as the first label, before a name.
    #[error("a wildcard host is written *.example.com")]
    HostWildcard,
    /// A host label is empty.
    #[error("a host name cannot have an empty part between dots")]
    HostLabel,
    /// The path does not begin with `/`.
    #[error("a path must start with /")]
    PathStart,
    /// The path has a `?`, but queries have a condition of their own.
    #[error("a path pattern must not have a query; use query = {{ name = \"value\" }}")]
    PathQuery,
    /// `**` is allowed only at the end.
    #[error("** is only allowed at the end of a path, as in /v1/**")]
    DoubleStar,
    /// It ends with a `*` that is a part of a segment; this is what comes before.
    #[error("* matches one whole segment; write {0}/** for {0} and everything below it")]
    StarAtEnd(String),
    /// `*` must be a whole segment.
    #[error(
        "* matches one whole segment, as in /users/*/orders, and not a part of one, as in {0:?}"
    )]
    Star(String),
    /// `//` is pointless, since every pattern treats it as `/`.
    #[error("write a single /: it also matches repeated slashes in requests")]
    EmptySegment,
    /// A character or escape that cannot occur in a request path.
    #[error(
        "no request path can match: the pattern has a dot segment, an invalid % escape or a \
         character that must be escaped"
    )]
    PathCharacter,
    /// After the `~`, there is no valid regular expression.
    #[error(transparent)]
    Regex(RegexError),
    /// No path can match this regular expression.
    #[error("the whole path must match, and it begins with a slash: write \"~/.*{0}\"")]
    RegexStart(String),
}

/// Matches host names: `api.example.com` exactly, `*.example.com` for every name below it, at any
/// depth (but not `example.com` itself), or `~` and a regular expression for the whole name.
/// Ignores case, the port, and a final dot.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct HostPattern {
    /// In a list, that of the first entry.
    matcher: HostMatcher,
    /// The entries, if there are several.
    list: Box<[Self]>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum HostMatcher {
    /// In lower case, without a final dot.
    Exact(Box<str>),
    /// The `example.com` of `*.example.com`.
    Below(Box<str>),
    Regex(Regex),
}

impl HostPattern {
    /// A list that matches what one of `patterns` matches; `None` if there are none.
    pub fn any_of(patterns: &[Self]) -> Option<Self> {
        let list: Box<[Self]> = patterns.iter().flat_map(Self::entries).cloned().collect();
        let first = list.first()?.clone();
        Some(if list.len() == 1 { first } else { Self { list, ..first } })
    }

    /// The entries of a list, or else the pattern itself.
    pub fn entries(&self) -> &[Self] {
        if self.list.is_empty() { std::slice::from_ref(self) } else { &self.list }
    }

    /// The host, if it matches only one.
    pub fn exact(&self) -> Option<&str> {
        match &self.matcher {
            HostMatcher::Exact(name) if self.list.is_empty() => Some(name),
            _ => None,
        }
    }

    /// Whether it matches this host (without a port; IPv6 addresses in brackets).
    pub fn matches(&self, host: &str) -> bool {
        self.entries().iter().any(|entry| entry.entry_matches(host))
    }

    fn single(matcher: HostMatcher) -> Self {
        Self { matcher, list: Box::default() }
    }

    fn entry_matches(&self, host: &str) -> bool {
        let host = host.strip_suffix('.').unwrap_or(host);
        if host.len() > MAX_HOST_BYTES {
            return false;
        }
        match &self.matcher {
            HostMatcher::Exact(name) => name.eq_ignore_ascii_case(host),
            HostMatcher::Regex(regex) => regex.matches(host.as_bytes()),
            HostMatcher::Below(parent) => host
                .len()
                .checked_sub(parent.len() + 1)
                .filter(|cut| *cut > 0)
                .and_then(|cut| host.as_bytes().split_at_checked(cut))
                .is_some_and(|(_, tail)| {
                    tail[0] == b'.' && tail[1..].eq_ignore_ascii_case(parent.as_bytes())
                }),
        }
    }

    /// Whether the pattern, or the first entry of a list, is a regular expression.
    pub fn is_regex(&self) -> bool {
        matches!(self.matcher, HostMatcher::Regex(_))
    }

    pub(crate) fn host(&self) -> &HostMatcher {
        &self.matcher
    }
}

impl FromStr for HostPattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        if text.is_empty() {
            return Err(PatternError::Empty);
        }
        if text.len() > MAX_PATTERN_BYTES {
            return Err(PatternError::TooLong);
        }
        if let Some(regex) = text.strip_prefix('~') {
            return Regex::whole_ignore_case(regex)
                .map(HostMatcher::Regex)
                .map(Self::single)
                .map_err(PatternError::Regex);
        }
        if let Some(host) = host_of_url(text) {
            return Err(PatternError::HostOfUrl(host.to_owned()));
        }
        if let Some(inner) = text.strip_prefix('[') {
            let Some((address, after)) = inner.split_once(']') else {
                return Err(PatternError::HostCharacter('['));
            };
            if !after.is_empty() {
                return Err(PatternError::HostPort);
            }
            let address: std::net::Ipv6Addr =
                address.parse().map_err(|_| PatternError::HostCharacter('['))?;
            return Ok(Self::single(HostMatcher::Exact(format!("[{address}]").into())));
        }
        let (name, wildcard) = text.strip_prefix("*.").map_or((text, false), |name| (name, true));
        let name = name.strip_suffix('.').unwrap_or(name);
        for c in name.chars() {
            match c {
                '*' => return Err(PatternError::HostWildcard),
                ':' => return Err(PatternError::HostPort),
                c if c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.') => {}
                c => return Err(PatternError::HostCharacter(c)),
            }
        }
        if name.split('.').any(str::is_empty) {
            return Err(PatternError::HostLabel);
        }
        let name = name.to_ascii_lowercase().into();
        Ok(Self::single(if wildcard { HostMatcher::Below(name) } else { HostMatcher::Exact(name) }))
    }
}

/// The host, without its port, of a text with a scheme or a path.
fn host_of_url(text: &str) -> Option<&str> {
    let authority = text.split_once("://").map_or(text, |(_, rest)| rest).split('/').next()?;
    let host = match authority.find(']') {
        Some(end) => &authority[..=end],
        None => authority.split(':').next()?,
    };
    (text.contains('/') && !host.is_empty()).then_some(host)
}

impl fmt::Display for HostPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [first, rest @ ..] = &*self.list {
            write!(f, "{first}")?;
            return rest.iter().try_for_each(|entry| write!(f, ",{entry}"));
        }
        match &self.matcher {
            HostMatcher::Exact(name) => f.write_str(name),
            HostMatcher::Below(parent) => write!(f, "*.{parent}"),
            HostMatcher::Regex(regex) => write!(f, "~{regex}"),
        }
    }
}

/// Matches paths: `/v1/x` exactly; `/v1/**` for `/v1` and everything below it; `*` for any single
/// segment. `~` and a regular expression for the whole path. Compares the canonical form
/// ([`canonical_path`](crate::canonical_path)), and treats repeated slashes as one. An escape in
/// a pattern, such as `%40`, also matches its character.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct PathPattern {
    /// `None` for `*`.
    segments: Vec<Option<Box<str>>>,
    end: PathEnd,
    /// With a regex, `segments` are those with which every match begins.
    regex: Option<Regex>,
    /// `regex` for paths in lower case, if it has capitals.
    lower_case_regex: Option<Box<Regex>>,
    /// The folders in which `regex` matches everything.
    whole_folders: WholeFolders,
    /// The same without the escapes that a client may omit, if `segments` have any.
    unescaped: Option<Box<Self>>,
    /// The entries, if there are several. The other fields are then those of the first.
    list: Box<[Self]>,
}

/// How a pattern ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum PathEnd {
    /// Exactly there: `/a`.
    Here,
    /// With a slash: `/a/`.
    Slash,
    /// Anywhere below: `/a/**`.
    Below,
}

impl PathPattern {
    /// A list that matches what one of `patterns` matches; `None` if there are none.
    pub fn any_of(patterns: &[Self]) -> Option<Self> {
        let list: Box<[Self]> = patterns.iter().flat_map(Self::entries).cloned().collect();
        let first = list.first()?.clone();
        Some(if list.len() == 1 { first } else { Self { list, ..first } })
    }

    /// The entries of a list, or else the pattern itself.
    pub fn entries(&self) -> &[Self] {
        if self.list.is_empty() { std::slice::from_ref(self) } else { &self.list }
    }

    /// Whether it matches this canonical path.
    pub fn matches(&self, path: &str) -> bool {
        self.entries().iter().any(|entry| {
            let mut spellings = std::iter::once(entry).chain(entry.unescaped());
            entry.matches_regex(path) && spellings.any(|spelling| spelling.matches_segments(path))
        })
    }

    /// The most specific entry of a list that matches this canonical path. `None` also if the
    /// pattern is not a list.
    pub fn entry_for(&self, path: &str) -> Option<&Self> {
        let matching = self.list.iter().rev().filter(|entry| entry.matches(path));
        matching.max_by_key(|entry| entry.rank())
    }

    /// Whether `is_wanted` holds for an entry that some reading of `path` selects. The caller knows
    /// that the pattern matches one of those readings.
    pub fn any_entry_for(&self, path: &str, is_wanted: &dyn Fn(&Self) -> bool) -> bool {
        if self.list.is_empty() {
            return is_wanted(self);
        }

        let variants = RequestPath::parse(path, true).and_then(|path| path.variants());
        let Ok(variants) = variants else { return self.list.iter().any(is_wanted) };

        let readings = std::iter::once(path).chain(variants.iter().map(String::as_str));
        let loose =
            self.list.iter().filter(|entry| !entry.matches(path) && entry.matches_loosely(path));
        let mut selected =
            readings.filter_map(|reading| self.entry_for(reading)).chain(loose).peekable();

        if selected.peek().is_none() {
            return self.list.iter().any(is_wanted);
        }
        selected.any(is_wanted)
    }

    /// Whether the pattern matches everything in this folder, whose path ends with a slash. It need
    /// not match the folder itself. Returns false if unsure, such as for a regex with a look-ahead.
    pub fn matches_all_in(&self, folder: &str) -> bool {
        if !self.list.is_empty() {
            return false;
        }

        match &self.regex {
            Some(regex) => self.whole_folders.contains(regex, folder),
            None => self.end == PathEnd::Below && self.matches(folder),
        }
    }

    /// Whether the pattern matches a path that a server may read `path` as.
    pub fn matches_any_reading(&self, path: &str) -> bool {
        let Ok(path) = RequestPath::parse(path, true) else { return true };
        let Ok(variants) = path.variants() else { return true };

        let mut readings = std::iter::once(&*path).chain(variants.iter().map(String::as_str));
        readings.any(|reading| self.matches_loosely(reading))
    }

    /// Whether it matches this canonical path for a server that decodes it, and ignores letter case
    /// and a final slash.
    pub fn matches_loosely(&self, path: &str) -> bool {
        let loose = LoosePath::new(path);
        self.entries().iter().any(|entry| {
            entry.matches_segments_loosely(path) && entry.matches_regex_loosely(&loose)
        })
    }

    /// Whether it lists its paths, without a wildcard or a regular expression.
    pub fn is_exact(&self) -> bool {
        self.entries().iter().all(|entry| {
            entry.regex.is_none()
                && entry.end != PathEnd::Below
                && entry.segments.iter().all(Option::is_some)
        })
    }

    /// The segments with which every path of its first entry begins, such as `/v1` for `/v1/*/a`.
    pub fn literal_prefix(&self) -> String {
        let literal: Vec<&str> = self.segments.iter().map_while(Option::as_deref).collect();
        format!("/{}", literal.join("/"))
    }

    fn single(segments: Vec<Option<Box<str>>>, end: PathEnd, regex: Option<Regex>) -> Self {
        let whole_folders = WholeFolders::default();
        let lower_case_regex = regex.as_ref().and_then(for_lower_case).map(Box::new);
        let written = Self {
            segments,
            end,
            regex,
            lower_case_regex,
            whole_folders,
            unescaped: None,
            list: Box::default(),
        };
        if !written.segments.iter().flatten().any(|segment| segment.contains('%')) {
            return written;
        }

        let mut unescaped = written.clone();
        for segment in unescaped.segments.iter_mut().flatten() {
            *segment = unescaped_segment(segment).into();
        }
        Self { unescaped: (unescaped != written).then(|| Box::new(unescaped)), ..written }
    }

    pub(crate) fn unescaped(&self) -> Option<&Self> {
        self.unescaped.as_deref()
    }

    /// Whether it is `/**`, or a list with that.
    pub(crate) fn matches_any_path(&self) -> bool {
        self.entries().iter().any(|entry| {
            entry.segments.is_empty() && entry.end == PathEnd::Below && entry.regex.is_none()
        })
    }

    /// Whether its regular expression matches the decoded path, as `\s` matches a space.
    pub(crate) fn matches_decoded(&self, decoded: &[u8]) -> bool {
        self.regex.as_ref().is_some_and(|regex| regex.matches(decoded))
    }

    fn matches_segments(&self, path: &str) -> bool {
        let mut rest = path.as_bytes();
        if rest.first() != Some(&b'/') {
            return self.segments.is_empty() && self.end == PathEnd::Below;
        }
        for wanted in &self.segments {
            let Some((segment, tail)) = next_segment(rest) else { return false };
            if wanted.as_deref().is_some_and(|w| w.as_bytes() != segment) {
                return false;
            }
            rest = tail;
        }
        match self.end {
            PathEnd::Below => true,
            PathEnd::Here => rest.is_empty(),
            PathEnd::Slash => next_segment(rest).is_none() && !rest.is_empty(),
        }
    }

    fn matches_segments_loosely(&self, path: &str) -> bool {
        let mut segments = path.split('/').filter(|segment| !segment.is_empty());
        let has_all = self.segments.iter().all(|wanted| match (wanted, segments.next()) {
            (Some(wanted), Some(segment)) => {
                caseless_hash(wanted.as_bytes()) == caseless_hash(segment.as_bytes())
            }
            (_, segment) => segment.is_some(),
        });
        has_all && (self.end == PathEnd::Below || segments.next().is_none())
    }

    /// The regex of this entry, whatever the other entries of its list have.
    pub(crate) fn own_regex(&self) -> Option<&Regex> {
        self.regex.as_ref()
    }

    pub(crate) fn lower_case_regex(&self) -> Option<&Regex> {
        self.lower_case_regex.as_deref()
    }

    /// The part of [`Self::matches_loosely`] that the table does not look up.
    pub(crate) fn matches_regex_loosely(&self, path: &LoosePath<'_>) -> bool {
        self.regex
            .as_ref()
            .is_none_or(|regex| path.matches(regex, self.lower_case_regex.as_deref()))
    }

    /// Whether it can loosely match a path in lower case and without a final slash that it does not
    /// match as it is.
    pub(crate) fn has_capitals_or_final_slash(&self) -> bool {
        let has_capital = |text: &str| text.contains(|c: char| c.is_ascii_uppercase());
        self.lower_case_regex.is_some()
            || self.segments.iter().flatten().any(|segment| has_capital(segment))
            || (self.end == PathEnd::Slash && !self.segments.is_empty())
    }

    pub(crate) fn matches_regex(&self, path: &str) -> bool {
        self.regex.as_ref().is_none_or(|regex| regex.matches(with_single_slashes(path).as_bytes()))
    }

    /// What the groups of the regular expression match; empty without one. In a list, the most
    /// specific entry that matches counts.
    pub fn groups(&self, path: &str) -> Vec<String> {
        let entry = self.entry_for(path).unwrap_or(self);
        let path = with_single_slashes(path);
        let ranges = entry
            .regex
            .iter()
            .filter_map(|regex| regex.groups(path.as_bytes()))
            .flat_map(CaptureGroups::all);
        ranges.map(|range| path.get(range).unwrap_or_default().to_owned()).collect()
    }

    /// The regular expression, if it is one. For a list, the first, if all entries have its groups.
    pub fn regex(&self) -> Option<&Regex> {
        let first = self.regex.as_ref()?;
        let agrees = |entry: &Self| entry.regex().is_some_and(|own| own.has_same_groups(first));
        self.list.iter().all(agrees).then_some(first)
    }

    pub(crate) fn segments(&self) -> &[Option<Box<str>>] {
        &self.segments
    }

    pub(crate) fn end(&self) -> PathEnd {
        self.end
    }

    pub(crate) fn rank(&self) -> PathRank {
        PathRank {
            literal_prefix: self.segments.iter().take_while(|s| s.is_some()).count(),
            is_regex: self.regex.is_some(),
            is_exact: self.end != PathEnd::Below,
            literals: self.segments.iter().flatten().count(),
            segments: self.segments.len(),
        }
    }
}

/// How specific a path pattern is. Fields are compared in this order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PathRank {
    literal_prefix: usize,
    is_regex: bool,
    is_exact: bool,
    literals: usize,
    segments: usize,
}

/// The first non-empty segment of a path that begins with `/`, and what follows it; `None` if there
/// are only slashes, or nothing.
#[inline]
pub(crate) fn next_segment(path: &[u8]) -> Option<(&[u8], &[u8])> {
    let start = path.iter().position(|b| *b != b'/')?;
    let path = &path[start..];
    let end = path.iter().position(|b| *b == b'/').unwrap_or(path.len());
    Some(path.split_at(end))
}

impl FromStr for PathPattern {
    type Err = PatternError;

    fn from_str(text: &str) -> Result<Self, PatternError> {
        if text.is_empty() {
            return Err(PatternError::Empty);
        }
        if text.len() > MAX_PATTERN_BYTES {
            return Err(PatternError::TooLong);
        }
        if let Some(regex) = text.strip_prefix('~') {
            return path_regex(regex);
        }
        let Some(inner) = text.strip_prefix('/') else { return Err(PatternError::PathStart) };
        if inner.contains('?') {
            return Err(PatternError::PathQuery);
        }
        let before = text.strip_suffix('*').filter(|before| !before.ends_with(['/', '*']));
        if let Some(before) = before.filter(|before| !before.contains('*')) {
            return Err(PatternError::StarAtEnd(before.to_owned()));
        }
        let mut parts: Vec<&str> = inner.split('/').collect();
        let end = match parts.last() {
            Some(&"**") => PathEnd::Below,
            Some(&"") => PathEnd::Slash,
            _ => PathEnd::Here,
        };
        if end != PathEnd::Here {
            parts.pop();
        }
        if parts.len() > MAX_PATTERN_SEGMENTS {
            return Err(PatternError::TooLong);
        }
        let segments = parts.into_iter().map(segment).collect::<Result<_, _>>()?;
        Ok(Self::single(segments, end, None))
    }
}

fn path_regex(text: &str) -> Result<PathPattern, PatternError> {
    let regex = Regex::whole(text).and_then(with_path_spellings).map_err(PatternError::Regex)?;
    if text.starts_with(|c: char| c.is_ascii_alphanumeric()) || text.starts_with("\\.") {
        return Err(PatternError::RegexStart(text.to_owned()));
    }
    let segments = literal_prefix_segments(text)
        .into_iter()
        .take(MAX_PATTERN_SEGMENTS)
        .map(|part| Some(part.into()))
        .collect();
    Ok(PathPattern::single(segments, PathEnd::Below, Some(regex)))
}

fn segment(text: &str) -> Result<Option<Box<str>>, PatternError> {
    match text {
        "" => Err(PatternError::EmptySegment),
        "*" => Ok(None),
        "**" => Err(PatternError::DoubleStar),
        part if part.contains('*') => Err(PatternError::Star(part.to_owned())),
        part => Ok(Some(canonical_segment(part).ok_or(PatternError::PathCharacter)?.into())),
    }
}

impl fmt::Display for PathPattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let [first, rest @ ..] = &*self.list {
            write!(f, "{first}")?;
            return rest.iter().try_for_each(|entry| write!(f, ",{entry}"));
        }
        if let Some(regex) = &self.regex {
            return write!(f, "~{regex}");
        }
        for segment in &self.segments {
            write!(f, "/{}", segment.as_deref().unwrap_or("*"))?;
        }
        f.write_str(match self.end {
            PathEnd::Here => "",
            PathEnd::Slash => "/",
            PathEnd::Below => "/**",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn path(text: &str) -> PathPattern {
        text.parse().unwrap()
    }

    #[test]
    fn prefix_ends_at_a_segment() {
        let v1 = path("/v1/**");
        assert!(["/v1", "/v1/", "/v1/x", "/v1//x", "//v1/x"].iter().all(|p| v1.matches(p)));
        assert!(["/v1x", "/v", "/", "/x/v1"].iter().all(|p| !v1.matches(p)));
        assert!(path("/**").matches("/") && path("/**").matches("*"));
    }

    #[test]
    fn a_regex_matches_a_whole_folder_only_without_exceptions() {
        for whole in [
            "/(app|internal)/.*",
            "^/app(/.*)?$",
            "/app/(.*)?",
            "/app(/|$)(.*)",
            "(?i)/APP/.*|/b",
            "/app/.+",
            "/app(/.+)?",
            r"/app\b.*",
            "/app/[^?]*",
            r"/app/\S*",
            "/app/(.*)/?",
            "/app(/[^/]*)*",
            "/app/.*?",
            "/app/.{1,}",
            "/app/[^/].*",
            "/app/[^/]+(/.*)?",
            "/app(/[^/]+)*/?",
        ] {
            assert!(path(&format!("~{whole}")).matches_all_in("/app/"), "{whole}");
        }
        assert!(path("~/privé/.+").matches_all_in("/priv%C3%A9/"));

        for narrower in [
            "/app/(admin/.*)?",
            "/app/(|[^p].*)",
            "/app/[^/]+",
            "/app/[^.]*",
            "/app/..+",
            "/app/.{1,300}",
            r"/app/.*\.php",
            "/app/.*a.{20}",
            "/app/|/internal/.*",
            "/app/($|admin).*",
            r"/app/\.*",
            r"/app/\B.*",
            "(?!/app/public)/app/.*",
        ] {
            assert!(!path(&format!("~{narrower}")).matches_all_in("/app/"), "{narrower}");
        }
    }

    #[test]
    fn exact_and_star_segments() {
        assert!(path("/a/b").matches("/a/b") && !path("/a/b").matches("/a/b/"));
        assert!(
            path("/a/").matches("/a/") && path("/a/").matches("/a//") && !path("/a/").matches("/a")
        );
        assert!(path("/").matches("/") && !path("/").matches("/a") && !path("/").matches("*"));
        let orders = path("/users/*/orders");
        assert!(orders.matches("/users/7/orders") && !orders.matches("/users//orders"));
        assert!(path("/%7eme").matches("/~me"));
    }

    #[test]
    fn hosts_ignore_case_and_final_dot() {
        let exact: HostPattern = "API.example.com".parse().unwrap();
        assert!(exact.matches("api.EXAMPLE.com.") && !exact.matches("x.api.example.com"));
        let below: HostPattern = "*.Example.com".parse().unwrap();
        assert!(below.matches("a.example.com") && below.matches("a.b.example.com"));
        assert!(!below.matches("example.com") && !below.matches("badexample.com"));
        assert!(!below.matches(".example.com"));
        assert!("[2001:DB8::1]".parse::<HostPattern>().unwrap().matches("[2001:db8::1]"));
    }

    #[test]
    fn mistakes_are_named() {
        let host = |text: &str| text.parse::<HostPattern>().unwrap_err();
        assert_eq!(host(""), PatternError::Empty);
        assert_eq!(host("a:80"), PatternError::HostPort);
        assert_eq!(host("[::1]:80"), PatternError::HostPort);
        assert_eq!(host("a.*.b"), PatternError::HostWildcard);
        assert_eq!(host("*"), PatternError::HostWildcard);
        assert_eq!(host("a..b"), PatternError::HostLabel);
        assert_eq!(host("bücher.de"), PatternError::HostCharacter('ü'));
        let path = |text: &str| text.parse::<PathPattern>().unwrap_err();
        assert_eq!(path("v1"), PatternError::PathStart);
        assert_eq!(path("/**/x"), PatternError::DoubleStar);
        assert_eq!(path("/a*"), PatternError::StarAtEnd("/a".into()));
        assert_eq!(path("/a*/b"), PatternError::Star("a*".into()));
        assert_eq!(path("/a?b=c"), PatternError::PathQuery);
        assert_eq!(path("/a//b"), PatternError::EmptySegment);
        assert_eq!(path("/a/../b"), PatternError::PathCharacter);
        assert_eq!(path(&"/x".repeat(65)), PatternError::TooLong);
    }

    #[test]
    fn regular_expressions_match_the_whole_and_know_their_beginning() {
        let users = path("~/users/(\\d+)");
        assert!(users.matches("/users/7") && users.matches("//users//7"));
        assert!(
            ["/users/7/", "/users/a", "/x/users/7", "/users"].iter().all(|p| !users.matches(p))
        );
        let host: HostPattern = "~(www|api)\\d*\\.example\\.com".parse().unwrap();
        assert!(host.matches("API7.example.com.") && !host.matches("api.example.com.evil.example"));
        assert!("~\\.php".parse::<PathPattern>().unwrap_err().to_string().contains("~/.*\\.php"));
        assert!("~(".parse::<HostPattern>().is_err() && "~/(".parse::<PathPattern>().is_err());
    }

    proptest! {
        #[test]
        fn a_whole_folder_has_no_exception(
            regex in r"~/(a|/|\.[*+]|\((a|/|\.\*|\||\$|\^|\[\^b\]){0,3}\)[?*+]?){1,3}",
            rest in "[ab]{1,2}/?[ab]?",
        ) {
            let pattern = path(&regex);
            for folder in ["/", "/a/"].into_iter().filter(|folder| pattern.matches_all_in(folder)) {
                prop_assert!(pattern.matches(&[folder, &rest].concat()));
            }
        }

        #[test]
        fn patterns_read_as_they_print(path in "/[ab*/%2]{0,12}", host in "(\\*\\.)?[ab.]{1,8}") {
            if let Ok(pattern) = path.parse::<PathPattern>() {
                prop_assert_eq!(pattern.to_string().parse::<PathPattern>(), Ok(pattern));
            }
            if let Ok(pattern) = host.parse::<HostPattern>() {
                prop_assert_eq!(pattern.to_string().parse::<HostPattern>(), Ok(pattern));
            }
        }

        #[test]
        fn no_text_panics(text in ".{0,40}", host in ".{0,20}") {
            if let Ok(pattern) = text.parse::<PathPattern>() {
                pattern.matches(&text);
            }
            if let Ok(pattern) = text.parse::<HostPattern>() {
                pattern.matches(&host);
            }
        }
    }
}
