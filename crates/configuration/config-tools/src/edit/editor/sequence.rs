//! Adds and removes entries between the brackets of a list or an inline table.

use std::ops::Range;

use super::lines::{BLANKS, Lines};

pub(super) struct Sequence<'t> {
    lines: Lines<'t>,
    /// The position after the opening bracket.
    start: usize,
    entries: Vec<Entry>,
}

struct Entry {
    /// In an inline table, this includes the key.
    span: Range<usize>,
    comma: Option<usize>,
}

impl Entry {
    fn end_with_comma(&self) -> usize {
        self.comma.map_or(self.span.end, |comma| comma + 1)
    }
}

impl<'t> Sequence<'t> {
    /// `ends` has the end of each value, in the order of the text.
    pub(super) fn new(lines: Lines<'t>, bracket: usize, ends: &[usize]) -> Self {
        let start = bracket + 1;

        let mut entries: Vec<Entry> = Vec::new();
        for &end in ends {
            let first = lines.next_token(entries.last().map_or(start, Entry::end_with_comma));
            let next = lines.next_token(end);
            let comma = lines.0[next..].starts_with(',').then_some(next);
            entries.push(Entry { span: first..end, comma });
        }
        Self { lines, start, entries }
    }

    /// The new entry gets a line of its own if the one before it has one.
    pub(super) fn insert(&self, index: usize, new: &str) -> String {
        let lines = self.lines;
        let Some(previous) = self.entries[..index].last() else { return self.prepend(new) };
        let end = previous.span.end;
        if !self.has_own_line(previous) {
            return lines.replace(end..end, &format!(", {new}"));
        }

        let line = format!("{}{new},", lines.indent(previous.span.start));
        let mut text = lines.insert(lines.end(end), &[line]);
        if previous.comma.is_none() {
            text.insert(end, ',');
        }
        text
    }

    fn prepend(&self, new: &str) -> String {
        let lines = self.lines;
        let first = self.entries.first().map(|first| first.span.start);
        if lines.is_rest_empty(self.start) {
            let indent = first.map_or("    ", |first| lines.indent(first));
            return lines.insert(lines.end(self.start), &[format!("{indent}{new},")]);
        }

        match first {
            Some(first) => lines.replace(first..first, &format!("{new}, ")),
            None => lines.replace(self.start..self.start, new),
        }
    }

    /// An entry on a line of its own goes with the comments above and after it.
    pub(super) fn remove(&self, index: usize) -> String {
        let lines = self.lines;
        let entry = &self.entries[index];
        let Range { start, end } = entry.span;
        if self.has_own_line(entry) {
            return lines.replace(lines.start_with_comments(start)..lines.end(end), "");
        }

        let previous_comma = self.entries[..index].last().and_then(|previous| previous.comma);
        match (entry.comma, previous_comma) {
            (Some(comma), _) => lines.remove(vec![start..end, comma..lines.skip_blanks(comma + 1)]),
            (None, Some(comma)) => {
                let with_blanks = lines.0[..start].trim_end_matches(BLANKS).len();
                lines.remove(vec![comma..comma + 1, with_blanks..end])
            }
            (None, None) => lines.replace(start..end, ""),
        }
    }

    fn has_own_line(&self, entry: &Entry) -> bool {
        let lines = self.lines;
        let is_first = lines.skip_blanks(lines.start(entry.span.start)) == entry.span.start;
        let has_comma_below = entry.end_with_comma() > lines.end(entry.span.end);
        is_first && !has_comma_below && lines.is_rest_empty(entry.end_with_comma())
    }
}
