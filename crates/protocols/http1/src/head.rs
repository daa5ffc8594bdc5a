//! What request and response heads have in common: limits, lines, and progress through a head that
//! arrives in pieces.
//!
//! A head is read line by line. The first step is to find control characters, because a line is
//! complete only if its first one is the CR of its CRLF. What a complete line means is decided in
//! `request`, `response` and `fields`.

use evenkeel_types::Reason;
use evenkeel_types::scan::first_control;

use crate::fields::{self, FieldSpan, MAX_HEADERS};
use crate::framing_fields::FieldSummary;

/// How large a head may be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HeadLimits {
    /// First line, fields and blank line together, in bytes.
    pub head_bytes: usize,
    /// The number of fields; at most [`MAX_HEADERS`].
    pub headers: usize,
    /// The length of the request target as received, in bytes.
    pub target_bytes: usize,
}

/// The result of parsing the bytes so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParseStatus<T> {
    /// The head is complete.
    Complete(T),
    /// No error so far; call again with the same bytes and more after them.
    Partial,
}

/// How much of a head that arrives in pieces has been scanned. Use one per connection and
/// direction.
///
/// It keeps the cost of a head linear in its length, however it is split: each byte is scanned once
/// on arrival, and once more when the head is complete. Only the second scan decides what is
/// accepted, so a `ParseProgress` that belongs to other bytes can at worst cause a rejection. It
/// resets itself whenever a parser returns `Complete` or an error.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct ParseProgress {
    /// Where the first line begins that has not been accepted yet.
    pub(crate) line_at: usize,
    /// Up to here, that line has no control characters.
    pub(crate) scanned: usize,
    /// How many field lines were accepted before it.
    pub(crate) fields: usize,
    /// That line is a field line, not the first line.
    pub(crate) in_fields: bool,
}

impl ParseProgress {
    /// Nothing scanned yet.
    pub const fn new() -> Self {
        Self { line_at: 0, scanned: 0, fields: 0, in_fields: false }
    }

    fn has_begun(&self) -> bool {
        *self != Self::new()
    }

    /// Whether it can belong to these bytes.
    fn fits(&self, window: &[u8]) -> bool {
        self.line_at <= self.scanned && self.scanned <= window.len()
    }
}

/// The result of looking for a line.
pub(crate) enum Line<T> {
    /// The parsed line, and where the next one begins.
    Complete(T, usize),
    /// The blank line that ends the head.
    Blank,
    /// Incomplete; there is no control character before this index.
    Partial(usize),
}

impl<T> Line<T> {
    /// Drops the parsed value and keeps the position.
    pub(crate) fn without_value(self) -> Line<()> {
        match self {
            Self::Complete(_, next) => Line::Complete((), next),
            Self::Blank => Line::Blank,
            Self::Partial(index) => Line::Partial(index),
        }
    }
}

/// The common part of both parsers: applies the size limit, skips what was scanned before, and
/// updates `progress`.
///
/// `first` checks the first line and looks for its end from the given index. `parse_all` parses
/// everything from the start, and alone decides what is accepted.
#[inline]
pub(crate) fn read_head<'b, T>(
    buf: &'b [u8],
    limits: &HeadLimits,
    progress: &mut ParseProgress,
    first: impl Fn(&'b [u8], usize) -> Result<Line<()>, Reason>,
    parse_all: impl FnOnce(&'b [u8], &mut ParseProgress) -> Result<ParseStatus<T>, Reason>,
) -> Result<ParseStatus<T>, Reason> {
    // Offsets have 32 bits.
    let max = limits.head_bytes.min(u32::MAX as usize);
    let window = buf.get(..max).unwrap_or(buf);
    let seen = if progress.has_begun() && progress.fits(window) {
        resume(window, limits, progress, first)
    } else {
        Ok(true)
    };
    let result = match seen {
        Ok(true) => parse_all(window, progress),
        Ok(false) => Ok(ParseStatus::Partial),
        Err(reason) => Err(reason),
    };
    if let Ok(ParseStatus::Partial) = result {
        if window.len() < max {
            return result;
        }
        *progress = ParseProgress::new();
        return Err(Reason::HeadTooLarge);
    }
    *progress = ParseProgress::new();
    result
}

/// Looks for the end of the line from `from` on, and lets `read` parse the line `window[at..end]`.
#[inline]
pub(crate) fn first_line<'b, T>(
    window: &'b [u8],
    at: usize,
    from: usize,
    longest: usize,
    read: impl Fn(&'b [u8]) -> Result<T, Reason>,
) -> Result<Line<T>, Reason> {
    match line_end(window, from.max(at)) {
        LineEnd::Complete(cr) => Ok(Line::Complete(read(&window[at..cr])?, cr + 2)),
        // The line is too long whatever follows; `read` can name what is wrong with it.
        LineEnd::Partial(index) if index.saturating_sub(at) > longest => {
            Err(read(&window[at..index]).err().unwrap_or(Reason::HeadTooLarge))
        }
        LineEnd::Partial(index) => Ok(Line::Partial(index)),
        LineEnd::Invalid(index) => Err(bare_cr_or_lf_reason(window, index)
            .unwrap_or_else(|| read(&window[at..=index]).err().unwrap_or(Reason::BadRequestLine))),
    }
}

/// Parses all field lines from `at` on into `entries`. Returns where the head ends, or `None` if it
/// is incomplete.
#[inline(always)]
pub(crate) fn read_fields<'b>(
    window: &'b [u8],
    mut at: usize,
    limits: &HeadLimits,
    entries: &mut Vec<FieldSpan>,
    seen: &mut FieldSummary<'b>,
    progress: &mut ParseProgress,
) -> Result<Option<usize>, Reason> {
    let max = limits.headers.min(MAX_HEADERS);
    entries.clear();
    loop {
        match field_line(window, at, at)? {
            Line::Complete(entry, next) => {
                if entries.len() >= max {
                    return Err(Reason::TooManyHeaders);
                }
                seen.record(window, &entry, entries.len());
                entries.push(entry);
                at = next;
            }
            Line::Blank => return Ok(Some(at + 2)),
            Line::Partial(scanned) => {
                *progress =
                    ParseProgress { line_at: at, scanned, fields: entries.len(), in_fields: true };
                return Ok(None);
            }
        }
    }
}

/// Continues line by line where `progress` stopped. Returns whether the blank line was found.
fn resume<'b>(
    window: &'b [u8],
    limits: &HeadLimits,
    progress: &mut ParseProgress,
    first: impl Fn(&'b [u8], usize) -> Result<Line<()>, Reason>,
) -> Result<bool, Reason> {
    let max = limits.headers.min(MAX_HEADERS);
    loop {
        let line = if progress.in_fields {
            field_line(window, progress.line_at, progress.scanned)?.without_value()
        } else {
            first(window, progress.scanned)?
        };
        match line {
            Line::Complete((), _) if progress.in_fields && progress.fields >= max => {
                return Err(Reason::TooManyHeaders);
            }
            Line::Complete((), next) => {
                let fields = progress.fields + usize::from(progress.in_fields);
                *progress = ParseProgress { line_at: next, scanned: next, fields, in_fields: true };
            }
            Line::Blank => return Ok(true),
            Line::Partial(scanned) => {
                progress.scanned = scanned;
                return Ok(false);
            }
        }
    }
}

// Inlined into its loop, because this saves a quarter of the cost of a small head.
#[inline(always)]
fn field_line(window: &[u8], at: usize, from: usize) -> Result<Line<FieldSpan>, Reason> {
    match line_end(window, from) {
        LineEnd::Complete(cr) if cr == at => Ok(Line::Blank),
        LineEnd::Complete(cr) => Ok(Line::Complete(fields::read_line(window, at, cr)?, cr + 2)),
        LineEnd::Partial(index) => Ok(Line::Partial(index)),
        LineEnd::Invalid(index) => Err(bare_cr_or_lf_reason(window, index)
            .unwrap_or_else(|| fields::diagnose_line(&window[at..=index]))),
    }
}

enum LineEnd {
    /// A CRLF begins here.
    Complete(usize),
    /// The input ends before the line does, possibly after a CR.
    Partial(usize),
    /// Here is a control character that is not allowed in a line.
    Invalid(usize),
}

#[inline(always)]
fn line_end(window: &[u8], from: usize) -> LineEnd {
    let at = first_control(window, from);
    match window.get(at..) {
        Some([b'\r', b'\n', ..]) => LineEnd::Complete(at),
        Some([b'\r'] | []) | None => LineEnd::Partial(at),
        Some(_) => LineEnd::Invalid(at),
    }
}

/// The reason for a CR or LF that is not part of a CRLF.
#[cold]
fn bare_cr_or_lf_reason(window: &[u8], at: usize) -> Option<Reason> {
    match window.get(at) {
        Some(b'\n') => Some(Reason::BareLineFeed),
        Some(b'\r') => Some(Reason::BareCarriageReturn),
        _ => None,
    }
}
