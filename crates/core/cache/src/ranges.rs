//! Requests for a part of a body, and which parts may be combined (RFC 9111 §3.4).

use std::ops::Range;
use std::time::Duration;

use evenkeel_http1::Head;

/// What a response has of a body.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Part {
    /// The bytes in the response.
    pub range: Range<u64>,
    /// The length of the whole body.
    pub total: u64,
}

impl Part {
    /// `None` unless it is a 200 or a 206 with one range, and states all lengths consistently.
    pub fn of(response: &Head) -> Option<Self> {
        let declared = response.get("content-length").and_then(|text| str::from_utf8(text).ok());
        let declared = declared.and_then(number);
        match response.status() {
            200 => return declared.map(|total| Self { range: 0..total, total }),
            206 => {}
            _ => return None,
        }

        let text = str::from_utf8(response.get("content-range")?).ok()?.strip_prefix("bytes ")?;
        let (range, total) = text.split_once('/')?;
        let (first, last) = range.split_once('-')?;
        let range = number(first)?..number(last)?.checked_add(1)?;
        let total = number(total)?;

        let is_valid = !range.is_empty()
            && range.end <= total
            && declared.is_none_or(|length| length == range.end - range.start);
        is_valid.then_some(Self { range, total })
    }

    /// The part in a response, if that is of the same version as the stored one.
    pub fn of_version(response: &Head, stored: &Head, total: u64) -> Option<Self> {
        let validator = if stored.get("etag").is_some() { "etag" } else { "last-modified" };
        // A 206 may leave out `Last-Modified`, and it shows by itself that `If-Range` has matched.
        let is_implied = response.status() == 206 && validator == "last-modified";
        let is_same_version = match response.get(validator) {
            Some(value) => stored.get(validator) == Some(value),
            None => is_implied,
        };

        let coding = response.get("content-encoding");
        let is_same_coding = coding == stored.get("content-encoding");
        Self::of(response).filter(|part| is_same_version && is_same_coding && part.total == total)
    }

    /// Whether it is the whole body.
    pub fn is_whole(&self) -> bool {
        self.range == (0..self.total)
    }
}

/// The value for `If-Range`, if a response has a strong validator (RFC 9110 §13.1.5).
pub fn range_validator(response: &Head) -> Option<&[u8]> {
    if response.status() != 200 {
        return None;
    }
    if let Some(tag) = response.get("etag") {
        return (!tag.starts_with(b"W/")).then_some(tag);
    }

    // A file can change twice within the second of its date (§8.8.2.2).
    let date = |name| httpdate::parse_http_date(str::from_utf8(response.get(name)?).ok()?).ok();
    let is_strong = date("last-modified")? + Duration::from_secs(1) <= date("date")?;
    response.get("last-modified").filter(|_| is_strong)
}

/// The whole blocks around a `Range`; the end is `u64::MAX` if it is open. `None` for several ranges
/// and for a suffix.
pub fn widen_range(value: &[u8], block_bytes: u64) -> Option<Range<u64>> {
    let (first, last) = str::from_utf8(value).ok()?.strip_prefix("bytes=")?.split_once('-')?;
    let first = number(first)?;
    let start = first - first % block_bytes;
    if last.is_empty() {
        return Some(start..u64::MAX);
    }

    let last = number(last).filter(|last| *last >= first)?;
    Some(start..last.checked_add(1)?.checked_next_multiple_of(block_bytes)?)
}

/// The head that the whole response has, for that of a 206.
pub fn complete_head(partial: &Head) -> Head {
    let of_part = ["content-range", "content-length", "content-md5", "content-digest"];

    let mut head = Head::default();
    head.start_response(200, b"OK");
    head.append_if(partial, |name| !of_part.iter().any(|known| name.is(known)));
    head
}

fn number(digits: &str) -> Option<u64> {
    digits.parse().ok().filter(|_| digits.bytes().all(|byte| byte.is_ascii_digit()))
}
