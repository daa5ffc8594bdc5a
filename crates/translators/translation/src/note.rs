//! What a translator says about each part of the original that it has not translated exactly.

use std::fmt::{self, Write as _};

/// What became of a part of the original; the most severe first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// Not translated, and it may restrict access: all requests that it may apply to are rejected.
    Closed,
    /// Not translated, and clients or targets would see the difference.
    Required,
    /// Not translated, but requests and responses stay the same.
    Missing,
    /// Translated into something similar.
    Changed,
    /// It tunes the other program, says what we do anyway, or has no effect.
    Unneeded,
}

/// A part of the original that was not translated exactly. Its texts are safe to print.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note {
    /// What became of it.
    pub status: Status,
    /// Why, and what to do.
    pub why: String,
    /// The part, without its secrets: `FILE:LINE: TEXT`, or the name of an object.
    pub quote: String,
}

impl Status {
    /// The name used in reports.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Closed => "closed",
            Self::Required => "required",
            Self::Missing => "missing",
            Self::Changed => "changed",
            Self::Unneeded => "not needed",
        }
    }

    /// Whether the result cannot replace the original before the user has looked at it. An import
    /// with such a note fails.
    pub const fn needs_decision(self) -> bool {
        matches!(self, Self::Closed | Self::Required)
    }
}

impl Note {
    /// One paragraph for each run of notes with the same reason: the reason, and then the quotes.
    pub fn paragraphs(notes: &[Self]) -> impl Iterator<Item = (Status, String)> {
        notes.chunk_by(|a, b| (a.status, &a.why) == (b.status, &b.why)).map(|alike| {
            let Self { status, why, .. } = &alike[0];
            let mut text = format!("{}: {why}\n", status.as_str());
            for note in alike.iter().filter(|note| !note.quote.is_empty()) {
                let _ = writeln!(text, "  {}", note.quote);
            }
            (*status, text)
        })
    }
}

/// On one line, without the status.
impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.quote.is_empty() { "" } else { ": " };
        write!(f, "{}{separator}{}", self.quote, self.why)
    }
}
