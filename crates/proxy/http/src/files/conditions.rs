//! Conditional requests and ranges (RFC 9110 §13, §14).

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
        if !request.iter().any(|(name, _)| name.begins_with("if-") || name.is("range")) {
            return Self::Whole;
        }
        let etag = validators.map(|own| own.etag.as_bytes());
        // `None` without such a field.
        let lists_tag = |name, weak_prefix: &[u8]| {
            let tags = request.get_all(name).flat_map(|list| list.split(|byte| *byte == b','));
            let matches = |tag: &[u8]| {
                tag == b"*" || Some(tag.strip_prefix(weak_prefix).unwrap_or(tag)) == etag
            };
            tags.map(|tag| matches(tag.trim_ascii())).max()
        };
        let compare_date = |name| {
            let date: HttpDate = str::from_utf8(request.get(name)?).ok()?.parse().ok()?;
            Some(validators?.modified.cmp(&date))
        };
        let is_unchanged = |name| Some(compare_date(name)?.is_le());
        if lists_tag("if-match", b"").or_else(|| is_unchanged("if-unmodified-since")) == Some(false)
        {
            return Self::PreconditionFailed;
        }
        if lists_tag("if-none-match", b"W/").or_else(|| is_unchanged("if-modified-since"))
            == Some(true)
        {
            return Self::NotModified;
        }
        let is_same = request.get("if-range").is_none_or(|value| {
            Some(value) == etag || compare_date("if-range").is_some_and(std::cmp::Ordering::is_eq)
        });
        let range = request.get("range").filter(|_| is_same && length > 0);
        match range.and_then(|range| single_range(range, length)) {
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

/// `None` for an invalid range and for several, which a server may ignore.
fn single_range(value: &[u8], length: u64) -> Option<Range<u64>> {
    let (unit, range) = str::from_utf8(value).ok()?.split_once('=')?;
    let number = |digits: &str| {
        let is_number = !digits.is_empty() && digits.bytes().all(|byte| byte.is_ascii_digit());
        is_number.then(|| digits.parse().unwrap_or(u64::MAX))
    };
    match range.trim().split_once('-').filter(|_| unit.eq_ignore_ascii_case("bytes"))? {
        ("", suffix) => Some(length.saturating_sub(number(suffix)?)..length),
        (first, "") => Some(number(first)?..length),
        (first, last) => {
            let first = number(first)?;
            let last = number(last).filter(|last| *last >= first)?;
            Some(first..last.saturating_add(1).min(length))
        }
    }
}
