//! Conditional requests and ranges (RFC 9110 §13, §14).
//!
//! ```text
//! If-Match, or else If-Unmodified-Since ──fails──▶ 412
//! If-None-Match, or else If-Modified-Since ──the client's copy is current──▶ 304
//! If-Range ──the client's part is outdated──▶ 200
//! Range ──▶ 206, or 416 if it lies beyond the end
//! ```
//!
//! Tags take precedence over dates, which cannot tell two versions within one second apart.

use std::cmp::Ordering;
use std::ops::Range;
use std::time::{SystemTime, UNIX_EPOCH};

use evenkeel_http1::Head;
use evenkeel_types::ContentCoding;
use httpdate::HttpDate;

/// Reproducible builds date all files to 1970 or to 1 January 1980. Such a time identifies no
/// version.
const MIN_MODIFIED_SECONDS: u64 = 315_619_200;

/// What identifies a version of a file.
#[derive(Debug)]
pub(crate) struct Validators {
    etag: String,
    modified: HttpDate,
}

impl Validators {
    /// The tag has no inode number, so that copies on several machines agree.
    pub(super) fn new(
        modified: SystemTime,
        length: u64,
        coding: Option<ContentCoding>,
        now: SystemTime,
    ) -> Option<Self> {
        let time = modified.duration_since(UNIX_EPOCH).ok()?;
        let coding = coding.map(|coding| format!("-{coding}")).unwrap_or_default();
        (time.as_secs() >= MIN_MODIFIED_SECONDS).then(|| Self {
            etag: format!("\"{:x}-{length:x}{coding}\"", time.as_nanos()),
            modified: modified.min(now).into(),
        })
    }

    pub(super) fn add_to(&self, head: &mut Head) {
        head.add("etag", &self.etag);
        head.add("last-modified", self.modified.to_string());
    }
}

/// What a request gets of a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Selection {
    Whole,
    Part(Range<u64>),
    NotModified,
    PreconditionFailed,
    Unsatisfiable,
}

impl Selection {
    /// Evaluates the conditions of a `GET` or `HEAD` in the order of RFC 9110 §13.2.2.
    pub(crate) fn of(request: &Head, validators: Option<&Validators>, length: u64) -> Self {
        if !has_conditions(request) {
            return Self::Whole;
        }

        let etag = validators.map(|own| own.etag.as_bytes());
        let modified = validators.map(|own| own.modified);
        Self::evaluate(&Conditions { request, etag, modified }, length)
    }

    /// The same for a response from the cache (RFC 9111 §4.3.2).
    pub(crate) fn of_stored(request: &Head, response: &Head, length: u64) -> Self {
        if response.status() != 200 || !has_conditions(request) {
            return Self::Whole;
        }

        let modified = date_of(response, "last-modified");
        Self::evaluate(&Conditions { request, etag: response.get("etag"), modified }, length)
    }

    fn evaluate(conditions: &Conditions<'_>, length: u64) -> Self {
        if conditions.precondition_fails() {
            return Self::PreconditionFailed;
        }
        if conditions.has_current_copy() {
            return Self::NotModified;
        }
        if length == 0 || !conditions.allows_range() {
            return Self::Whole;
        }

        match conditions.request.get("range").and_then(|range| single_range(range, length)) {
            None => Self::Whole,
            Some(range) if range.is_empty() => Self::Unsatisfiable,
            Some(range) => Self::Part(range),
        }
    }

    pub(crate) fn status(&self) -> u16 {
        match self {
            Self::Whole => 200,
            Self::Part(_) => 206,
            Self::NotModified => 304,
            Self::PreconditionFailed => 412,
            Self::Unsatisfiable => 416,
        }
    }
}

/// The conditions of a request, applied to one version of a file.
struct Conditions<'c> {
    request: &'c Head,
    etag: Option<&'c [u8]>,
    modified: Option<HttpDate>,
}

/// How tags are compared (§8.8.3.2).
#[derive(Clone, Copy)]
enum Comparison {
    Strong,
    Weak,
}

impl Conditions<'_> {
    fn precondition_fails(&self) -> bool {
        match self.lists_tag("if-match", Comparison::Strong) {
            Some(is_listed) => !is_listed,
            None => self.compare_modified("if-unmodified-since").is_some_and(Ordering::is_gt),
        }
    }

    fn has_current_copy(&self) -> bool {
        match self.lists_tag("if-none-match", Comparison::Weak) {
            Some(is_listed) => is_listed,
            None => self.compare_modified("if-modified-since").is_some_and(Ordering::is_le),
        }
    }

    /// Parts of two versions must not be combined, so only an exact match counts (§13.1.5).
    fn allows_range(&self) -> bool {
        let Some(value) = self.request.get("if-range") else { return true };
        self.is_own_tag(value) || self.compare_modified("if-range").is_some_and(Ordering::is_eq)
    }

    /// `None` without such a field.
    fn lists_tag(&self, field: &str, comparison: Comparison) -> Option<bool> {
        self.request.get(field)?;

        let lists = self.request.get_all(field);
        let mut tags = lists.flat_map(|list| list.split(|byte| *byte == b','));
        Some(tags.any(|tag| match (tag.trim_ascii(), comparison) {
            (b"*", _) => true,
            (tag, Comparison::Weak) => self.etag.map(opaque_tag) == Some(opaque_tag(tag)),
            (tag, Comparison::Strong) => self.is_own_tag(tag),
        }))
    }

    fn is_own_tag(&self, tag: &[u8]) -> bool {
        self.etag == Some(tag) && !tag.starts_with(b"W/")
    }

    /// Compares the file's date to that of a field. An invalid date counts as absent (§13.1.3).
    fn compare_modified(&self, field: &str) -> Option<Ordering> {
        Some(self.modified?.cmp(&date_of(self.request, field)?))
    }
}

fn has_conditions(request: &Head) -> bool {
    request.iter().any(|(name, _)| name.begins_with("if-") || name.is("range"))
}

fn date_of(head: &Head, field: &str) -> Option<HttpDate> {
    str::from_utf8(head.get(field)?).ok()?.parse().ok()
}

fn opaque_tag(tag: &[u8]) -> &[u8] {
    tag.strip_prefix(b"W/").unwrap_or(tag)
}

/// `None` for an invalid range and for several, which a server may ignore.
fn single_range(value: &[u8], length: u64) -> Option<Range<u64>> {
    let (unit, range) = str::from_utf8(value).ok()?.split_once('=')?;
    if !unit.eq_ignore_ascii_case("bytes") {
        return None;
    }

    // A number that overflows lies beyond the end of any file.
    let number = |digits: &str| {
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| digits.parse().unwrap_or(u64::MAX))
    };

    match range.trim().split_once('-')? {
        ("", suffix) => Some(length.saturating_sub(number(suffix)?)..length),
        (first, "") => Some(number(first)?..length),
        (first, last) => {
            let first = number(first)?;
            let last = number(last).filter(|last| *last >= first)?;
            Some(first..last.saturating_add(1).min(length))
        }
    }
}
