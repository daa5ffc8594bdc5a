//! An editable head: the start line and fields of a message that is about to be sent.
//!
//! The storage is HTTP/1 text in canonical form, so that HTTP/1 sends it as it is. An index of the
//! lines serves lookups, edits and the encoders of other versions, which never parse the text.

use std::fmt;

use evenkeel_types::scan::{end_of_word, eq_ignore_case, eq_ignore_case_and_punctuation};

use crate::char_class::{TOKEN, all_in, first_colon, trim};
use crate::fields::{FieldSpan, classify};
use crate::head_writer::{push_digits, write_request_line, write_status_line, write_text};
use crate::{FieldKinds, Fields, HeaderScratch};

/// The head of a request or a response. Without a start line, it is a list of fields, such as
/// trailers.
///
/// No edit can make it malformed: control characters in values become spaces, and a field whose
/// name is not a token is left out. Names are compared without regard to case.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Head {
    /// The start line, each field as `name: value CRLF`, and the blank line; or nothing.
    text: Vec<u8>,
    lines: Vec<Line>,
}

/// The position of a field. 32 bits are enough because a head is smaller than 4 GiB.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Line {
    at: u32,
    colon: u32,
    /// After the CRLF.
    end: u32,
}

/// The name of a field, as it is written.
#[derive(Debug, Clone, Copy)]
pub struct FieldName<'h>(&'h [u8]);

impl FieldName<'_> {
    /// Whether it is this name.
    #[inline]
    pub fn is(self, name: &str) -> bool {
        self.0.len() == name.len() && eq_ignore_case(self.0, name.as_bytes())
    }

    /// Whether it begins like this.
    #[inline]
    pub fn begins_with(self, prefix: &str) -> bool {
        let prefix = prefix.as_bytes();
        let Some(own) = self.0.get(..prefix.len()) else { return false };

        // Most names differ already in their first letter.
        let first = |text: &[u8]| text.first().map(|byte| byte | 0x20);
        first(own) == first(prefix) && eq_ignore_case(own, prefix)
    }

    /// Whether a target may take it for this name: many programs read `_` as `-`, PHP also `.`, and
    /// some CGI servers any punctuation.
    #[inline]
    pub fn is_read_as(self, name: &str) -> bool {
        let name = name.as_bytes();
        // Most names of one length differ in their last letter.
        let may_end_alike =
            |(own, other): (&u8, &u8)| own | 0x20 == other | 0x20 || !other.is_ascii_alphanumeric();
        self.0.len() == name.len()
            && self.0.last().zip(name.last()).is_none_or(may_end_alike)
            && eq_ignore_case_and_punctuation(self.0, name)
    }
}

impl<'h> FieldName<'h> {
    /// The name that these bytes, a token, spell.
    #[inline]
    pub fn new(token: &'h [u8]) -> Self {
        Self(token)
    }

    /// Its first `length` bytes, or all of it.
    #[must_use]
    pub fn truncated(self, length: usize) -> Self {
        Self(self.0.get(..length).unwrap_or(self.0))
    }

    /// Its bytes, which are a token.
    #[inline]
    pub fn as_bytes(self) -> &'h [u8] {
        self.0
    }
}

/// Making a head.
impl Head {
    /// An empty head with room for `bytes` of text.
    pub fn with_capacity(bytes: usize) -> Self {
        Self { text: Vec::with_capacity(bytes), lines: Vec::with_capacity(bytes / 32) }
    }

    /// How many bytes of text fit without an allocation.
    pub fn capacity(&self) -> usize {
        self.text.capacity()
    }

    /// Removes everything, and keeps the memory.
    #[inline]
    pub fn clear(&mut self) {
        self.text.clear();
        self.lines.clear();
    }

    /// Makes this a copy of `other`, and keeps the memory.
    #[inline]
    pub fn copy_from(&mut self, other: &Self) {
        self.text.clone_from(&other.text);
        self.lines.clone_from(&other.lines);
    }

    /// Makes this a request head without fields. Both parts must come from a parsed head, or be as
    /// strict.
    #[inline]
    pub fn start_request(&mut self, method: &str, target: impl AsRef<[u8]>) {
        self.clear();
        write_request_line(&mut self.text, method, target);
        self.text.extend_from_slice(b"\r\n");
    }

    /// Makes this a response head without fields.
    #[inline]
    pub fn start_response(&mut self, status: u16, reason: &[u8]) {
        self.clear();
        if status == 200 && reason == b"OK" {
            // Most responses; a copy of a fixed size is much cheaper than formatting.
            return self.text.extend_from_slice(b"HTTP/1.1 200 OK\r\n\r\n");
        }
        write_status_line(&mut self.text, status, reason);
        self.text.extend_from_slice(b"\r\n");
    }

    /// The head at the start of `text`, without validation of its start line. For tests and tools;
    /// what comes from the network goes through the strict parser.
    pub fn from_text(text: impl AsRef<[u8]>) -> Self {
        let text = text.as_ref();
        let first = text.split_inclusive(|byte| *byte == b'\n').next().unwrap_or_default();
        let mut head = Self { text: [first, b"\r\n"].concat(), lines: Vec::new() };
        head.add_lines(&text[first.len()..]);
        head
    }
}

/// Reading.
impl Head {
    /// The HTTP/1 text, with the blank line.
    #[inline]
    pub fn as_bytes(&self) -> &[u8] {
        if self.text.is_empty() { b"\r\n" } else { &self.text }
    }

    /// The text of the fields alone.
    pub fn field_text(&self) -> &[u8] {
        &self.text[self.fields_at()..self.fields_end()]
    }

    /// The method of a request.
    pub fn method(&self) -> &str {
        self.request_line().0
    }

    /// The target of a request: usually path and query.
    pub fn target(&self) -> &str {
        self.request_line().1
    }

    /// The method and the target of a request.
    #[inline]
    pub fn request_line(&self) -> (&str, &str) {
        let end = self.fields_at().saturating_sub(" HTTP/1.1\r\n".len());
        let line = str::from_utf8(&self.text[..end]).unwrap_or_default();
        let space = line.bytes().position(|byte| byte == b' ');
        space.map_or(("", ""), |at| (&line[..at], &line[at + 1..]))
    }

    /// The status of a response; 0 for any other head.
    #[inline]
    pub fn status(&self) -> u16 {
        let digits = self.text.strip_prefix(b"HTTP/1.1 ").and_then(<[u8]>::first_chunk::<3>);
        digits.into_iter().flatten().fold(0, |sum, digit| sum * 10 + u16::from(digit & 15))
    }

    /// Whether it has any field.
    #[inline]
    pub fn has_fields(&self) -> bool {
        !self.lines.is_empty()
    }

    /// The names and values of all fields, in order.
    #[inline]
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (FieldName<'_>, &[u8])> + Clone {
        self.lines.iter().map(|line| (line.name(&self.text), line.value(&self.text)))
    }

    /// The value of the first field with this name.
    #[inline]
    pub fn get(&self, name: &str) -> Option<&[u8]> {
        self.get_all(name).next()
    }

    /// The values of all fields with this name, in order.
    #[inline]
    pub fn get_all<'h, 'n>(
        &'h self,
        name: &'n str,
    ) -> impl Iterator<Item = &'h [u8]> + use<'h, 'n> {
        let named = self.lines.iter().filter(move |line| line.is_named(&self.text, name));
        named.map(|line| line.value(&self.text))
    }

    /// The fields in the form that the parser gives, for code that reads both kinds of head.
    pub fn as_fields<'h>(&'h self, scratch: &'h mut HeaderScratch) -> Fields<'h> {
        scratch.entries.clear();
        scratch.entries.extend(self.lines.iter().map(|line| FieldSpan {
            name_at: line.at,
            name_end: line.colon,
            value_at: line.colon + 2,
            value_end: line.end - 2,
            line_end: line.end,
            kind: classify(line.name(&self.text).0),
            hop: false,
        }));
        Fields { buf: &self.text, entries: &scratch.entries }
    }

    fn fields_at(&self) -> usize {
        self.lines.first().map_or(self.fields_end(), |line| line.at as usize)
    }

    #[inline]
    fn fields_end(&self) -> usize {
        self.text.len().saturating_sub(2)
    }
}

/// Editing.
impl Head {
    /// Adds a field behind the others.
    #[inline]
    pub fn add(&mut self, name: &str, value: impl AsRef<[u8]>) {
        if !name.is_empty() && all_in(name.as_bytes(), TOKEN) {
            self.push(name.as_bytes(), |out| write_text(out, value.as_ref()));
        }
    }

    /// Spells the names of all fields as HTTP/1 clients usually do, such as `Content-Length`.
    pub fn capitalize_names(&mut self) {
        for line in &self.lines {
            let mut word_at = line.at as usize;
            while word_at < line.colon as usize {
                let end = end_of_word(&self.text, word_at);
                capitalize(&mut self.text[word_at..end]);
                word_at = end + 1;
            }
        }
    }

    /// Adds a field whose value is a decimal number.
    pub fn add_number(&mut self, name: &str, number: u64) {
        self.add_with(name, |out| push_digits::<10>(out, number));
    }

    /// Adds a field whose value is what `write` appends, trimmed, unless that is blank.
    #[inline]
    pub fn add_with(&mut self, name: &str, write: impl FnOnce(&mut Vec<u8>)) {
        if name.is_empty() || !all_in(name.as_bytes(), TOKEN) {
            return;
        }
        let line = self.push(name.as_bytes(), |out| {
            let begin = out.len();
            write(out);
            let value = &out[begin..];
            // Avoids a branch per byte, since control characters are rare.
            let has_control = value.iter().fold(false, |any, byte| any | byte.is_ascii_control());
            if has_control || value.starts_with(b" ") || value.ends_with(b" ") {
                sanitize_value(out, begin);
            }
        });
        if line.end == line.colon + 4 {
            self.lines.pop();
            self.end_at(line.at as usize);
        }
    }

    /// Adds the fields of `lines`, up to a blank line. Lines that are no fields are left out.
    pub fn add_lines(&mut self, lines: &[u8]) {
        let lines = lines.split(|byte| *byte == b'\n');
        let lines = lines.map(|line| line.strip_suffix(b"\r").unwrap_or(line));
        for line in lines.take_while(|line| !line.is_empty()) {
            let Some((name, rest)) = first_colon(line).map(|at| line.split_at(at)) else {
                continue;
            };
            self.add(str::from_utf8(name).unwrap_or_default(), trim(&rest[1..]));
        }
    }

    /// Adds all fields of `other`.
    #[inline]
    pub fn append(&mut self, other: &Self) {
        let Some(first) = other.lines.first() else { return };
        let at = self.fields_end() as u32;
        self.text.truncate(at as usize);
        self.text.extend_from_slice(&other.text[first.at as usize..]);
        self.lines.extend(other.lines.iter().map(|line| line.moved(first.at, at)));
    }

    /// Adds the fields of `other` whose names are `wanted`.
    pub fn append_if(&mut self, other: &Self, wanted: impl Fn(FieldName<'_>) -> bool) {
        for (name, value) in other.iter().filter(|(name, _)| wanted(*name)) {
            self.push(name.0, |out| out.extend_from_slice(value));
        }
    }

    /// Adds the fields of a parsed head that may be forwarded and whose kind is not in `skip`.
    ///
    /// Adjacent fields that already have the canonical form are copied as one piece.
    pub fn add_received(&mut self, fields: &Fields<'_>, skip: FieldKinds) {
        self.text.truncate(self.fields_end());
        self.lines.reserve(fields.entries.len());
        let mut at = self.text.len() as u32;
        let mut pending = 0..0;
        for entry in fields.entries.iter().filter(|entry| !entry.hop && !skip.has(entry.kind)) {
            let is_canonical = entry.value_at == entry.name_end.wrapping_add(2)
                && entry.line_end == entry.value_end.wrapping_add(2)
                && fields.buf[entry.name_end as usize + 1] == b' ';
            if !is_canonical || entry.name_at as usize != pending.end {
                if !pending.is_empty() {
                    self.text.extend_from_slice(&fields.buf[pending]);
                }
                pending = entry.name_at as usize..entry.name_at as usize;
            }
            let colon = at.wrapping_add(entry.name_end).wrapping_sub(entry.name_at);
            let end =
                colon.wrapping_add(entry.value_end).wrapping_sub(entry.value_at).wrapping_add(4);
            self.lines.push(Line { at, colon, end });
            at = end;
            if is_canonical {
                pending.end = entry.line_end as usize;
            } else {
                for part in [entry.name(fields.buf), b": ", entry.value(fields.buf), b"\r\n"] {
                    self.text.extend_from_slice(part);
                }
            }
        }
        self.text.extend_from_slice(&fields.buf[pending]);
        self.text.extend_from_slice(b"\r\n");
    }

    /// Gives the first field with this name the value, in its place, and removes the others. Adds
    /// the field if there is none.
    pub fn set(&mut self, name: &str, value: impl AsRef<[u8]>) {
        let is_named = |line: &Line| line.is_named(&self.text, name);
        let Some(first) = self.lines.iter().position(is_named) else {
            return self.add(name, value);
        };
        self.replace_value(first, value.as_ref());
        let mut count = 0;
        self.remove_if(|own| {
            count += usize::from(own.is(name));
            count > 1 && own.is(name)
        });
    }

    /// Replaces the value of each field with this name by what `map` makes of it, in its place.
    /// With `None`, the field stays as it is.
    pub fn map_values(&mut self, name: &str, mut map: impl FnMut(&[u8]) -> Option<Vec<u8>>) {
        for index in 0..self.lines.len() {
            let line = self.lines[index];
            if line.is_named(&self.text, name)
                && let Some(value) = map(line.value(&self.text))
            {
                self.replace_value(index, &value);
            }
        }
    }

    /// Removes all fields with this name.
    #[inline]
    pub fn remove(&mut self, name: &str) {
        self.remove_if(|own| own.is(name));
    }

    /// Removes the fields whose names are `unwanted`, which is called once for each, in order.
    #[inline]
    pub fn remove_if(&mut self, mut unwanted: impl FnMut(FieldName<'_>) -> bool) {
        let text = &mut self.text;
        // Where the next line that stays belongs, once one has been removed.
        let mut gap = None;
        self.lines.retain_mut(|line| {
            if unwanted(line.name(text)) {
                gap.get_or_insert(line.at);
                return false;
            }
            if let Some(at) = &mut gap {
                text.copy_within(line.at as usize..line.end as usize, *at as usize);
                *line = line.moved(line.at, *at);
                *at = line.end;
            }
            true
        });
        if let Some(at) = gap {
            self.end_at(at as usize);
        }
    }

    /// Adds a field without any check: `name` must be a token, and `write` must append a valid
    /// value.
    #[inline(always)]
    pub(crate) fn add_unchecked(&mut self, name: &str, write: impl FnOnce(&mut Vec<u8>)) {
        self.push(name.as_bytes(), write);
    }

    #[inline(always)]
    fn push(&mut self, name: &[u8], write: impl FnOnce(&mut Vec<u8>)) -> Line {
        let at = self.fields_end();
        self.text.truncate(at);
        self.text.extend_from_slice(name);
        let colon = self.text.len() as u32;
        self.text.extend_from_slice(b": ");
        write(&mut self.text);
        self.text.extend_from_slice(b"\r\n\r\n");
        let line = Line { at: at as u32, colon, end: self.fields_end() as u32 };
        self.lines.push(line);
        line
    }

    fn replace_value(&mut self, index: usize, value: &[u8]) {
        let line = self.lines[index];
        let old = line.colon as usize + 2..line.end as usize - 2;
        let length = self.text.len();
        // The new value is written at the end, and rotated into its place.
        write_text(&mut self.text, trim(value));
        let added = self.text.len() - length;
        self.text[old.start..].rotate_right(added);
        self.text.drain(old.start + added..old.end + added);
        let end = (old.start + added + 2) as u32;
        self.lines[index].end = end;
        self.lines[index + 1..].iter_mut().for_each(|later| *later = later.moved(line.end, end));
    }

    /// Puts the blank line at `at`.
    fn end_at(&mut self, at: usize) {
        self.text.truncate(at);
        self.text.extend_from_slice(b"\r\n");
    }
}

/// Gives one word of a field's name its usual capitals.
#[inline(always)]
fn capitalize(word: &mut [u8]) {
    let Some(first) = word.first_mut() else { return };
    first.make_ascii_uppercase();

    let irregular: &[u8] = match (*first, word.len()) {
        (b'T', 2) => b"TE",
        (b'D', 3) => b"DNT",
        (b'M', 3) => b"MD5",
        (b'W', 9) => b"WebSocket",
        (b'S', 10) => b"SOAPAction",
        _ => return,
    };
    if eq_ignore_case(word, irregular) {
        word.copy_from_slice(irregular);
    }
}

impl Line {
    #[inline]
    fn name(self, text: &[u8]) -> FieldName<'_> {
        FieldName(&text[self.at as usize..self.colon as usize])
    }

    #[inline]
    fn value(self, text: &[u8]) -> &[u8] {
        &text[self.colon as usize + 2..(self.end as usize).wrapping_sub(2)]
    }

    #[inline]
    fn is_named(self, text: &[u8], name: &str) -> bool {
        self.colon.wrapping_sub(self.at) as usize == name.len() && self.name(text).is(name)
    }

    /// Its position after the text at `from` has moved `to`.
    #[inline]
    fn moved(self, from: u32, to: u32) -> Self {
        let shift = |position: u32| position.wrapping_sub(from).wrapping_add(to);
        Self { at: shift(self.at), colon: shift(self.colon), end: shift(self.end) }
    }
}

/// Makes sure that the value from `begin` on cannot end its line, and trims it.
#[cold]
fn sanitize_value(out: &mut Vec<u8>, begin: usize) {
    out[begin..].iter_mut().filter(|byte| byte.is_ascii_control()).for_each(|byte| *byte = b' ');
    out.truncate(begin + out[begin..].trim_ascii_end().len());
    out.drain(begin..out.len() - out[begin..].trim_ascii_start().len());
}

/// The text, with invalid UTF-8 replaced.
impl fmt::Display for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&String::from_utf8_lossy(self.as_bytes()))
    }
}

impl fmt::Debug for Head {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Head({})", self.as_bytes().escape_ascii())
    }
}

#[cfg(test)]
mod tests;
