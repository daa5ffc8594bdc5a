//! The lines of a text. All positions are byte offsets.

use std::ops::Range;

pub(super) const BLANKS: [char; 2] = [' ', '\t'];

#[derive(Clone, Copy)]
pub(super) struct Lines<'t>(pub(super) &'t str);

impl<'t> Lines<'t> {
    /// The start of the line that has this position.
    pub(super) fn start(self, at: usize) -> usize {
        self.0[..at].rfind('\n').map_or(0, |found| found + 1)
    }

    /// The start of the next line, or the end of the text.
    pub(super) fn end(self, at: usize) -> usize {
        self.0[at..].find('\n').map_or(self.0.len(), |found| at + found + 1)
    }

    pub(super) fn indent(self, at: usize) -> &'t str {
        let start = self.start(at);
        &self.0[start..self.skip_blanks(start)]
    }

    pub(super) fn skip_blanks(self, at: usize) -> usize {
        self.0.len() - self.0[at..].trim_start_matches(BLANKS).len()
    }

    /// Whether nothing but a comment follows on this line.
    pub(super) fn is_rest_empty(self, at: usize) -> bool {
        self.0[self.skip_blanks(at)..].starts_with(['#', '\r', '\n'])
    }

    /// The first position that is neither white space nor in a comment.
    pub(super) fn next_token(self, mut at: usize) -> usize {
        while self.is_rest_empty(at) {
            at = self.end(at);
        }
        self.skip_blanks(at)
    }

    /// The line before the one that begins at `start`.
    pub(super) fn previous(self, start: usize) -> Option<&'t str> {
        self.0[..start].split_inclusive('\n').next_back()
    }

    /// The start of the comments directly above the line that has this position.
    pub(super) fn start_with_comments(self, at: usize) -> usize {
        let mut start = self.start(at);
        // The last line of a multi-line string may look like a comment.
        while let Some(line) = self.previous(start)
            && line.trim_start().starts_with('#')
            && !line.contains("\"\"\"")
            && !line.contains("'''")
        {
            start -= line.len();
        }
        start
    }

    /// Inserts lines at the start of a line or the end of the text, with the line end that is used there.
    pub(super) fn insert(self, at: usize, lines: &[String]) -> String {
        let (before, after) = self.0.split_at(at);
        let nearest = before.rfind('\n').or(self.0.find('\n')).unwrap_or(0);
        let line_end = if self.0[..nearest].ends_with('\r') { "\r\n" } else { "\n" };

        let lines = lines.join(line_end);
        if before.is_empty() || before.ends_with('\n') {
            format!("{before}{lines}{line_end}{after}")
        } else {
            format!("{before}{line_end}{lines}")
        }
    }

    pub(super) fn replace(self, span: Range<usize>, new: &str) -> String {
        [&self.0[..span.start], new, &self.0[span.end..]].concat()
    }

    /// Removes spans, which may overlap.
    pub(super) fn remove(self, mut spans: Vec<Range<usize>>) -> String {
        spans.sort_by_key(|span| span.start);

        let mut kept = String::new();
        let mut at = 0;
        for span in spans {
            kept.push_str(&self.0[at..span.start.max(at)]);
            at = at.max(span.end);
        }
        kept + &self.0[at..]
    }
}
