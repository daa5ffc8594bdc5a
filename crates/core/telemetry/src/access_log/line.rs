//! Writes a line of the access log, in any of its formats.

use std::cell::RefCell;
use std::fmt::{self, Display, Write as _};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use evenkeel_config::LineFormat;
use evenkeel_types::is_unsafe_char;
use jiff::Timestamp;

/// Writes one line, field by field.
#[derive(Debug)]
pub struct LineWriter<'o> {
    out: &'o mut Vec<u8>,
    format: LineFormat,
    clf: ClfFields,
}

/// The fields of the Common and Combined Log Formats.
const CLF_FIELDS: [&str; 9] =
    ["client", "method", "path", "version", "status", "bytes_out", "referer", "user_agent", "user"];

/// The positions of the [`CLF_FIELDS`] values in the buffer. They are reordered once the line is
/// complete.
#[derive(Debug, Default)]
struct ClfFields {
    begin: usize,
    ranges: [(usize, usize); CLF_FIELDS.len()],
    /// The one that is being written.
    open: Option<usize>,
}

impl<'o> LineWriter<'o> {
    /// Starts a line with the time, in the format of RFC 3339.
    pub fn begin(out: &'o mut Vec<u8>, format: LineFormat) -> Self {
        let clf = ClfFields { begin: out.len(), ..ClfFields::default() };
        match format {
            LineFormat::Json => {
                out.extend_from_slice(b"{\"time\":\"");
                write_time(out);
                out.push(b'"');
            }
            LineFormat::Text => {
                out.extend_from_slice(b"time=");
                write_time(out);
            }
            LineFormat::Common | LineFormat::Combined => {}
        }
        Self { out, format, clf }
    }

    /// Continues a line that has at least one key.
    pub fn resume(out: &'o mut Vec<u8>, format: LineFormat) -> Self {
        Self { out, format, clf: ClfFields::default() }
    }

    /// Writes a key without a value, so that every line has the same keys.
    #[inline(always)]
    pub fn absent(&mut self, key: &str) {
        self.key(key);
        match self.format {
            LineFormat::Json => self.out.extend_from_slice(b"null"),
            _ => self.out.push(b'-'),
        }
    }

    // Keys are constants, and a copy of a known length needs no call.
    #[inline(always)]
    fn key(&mut self, key: &str) {
        match self.format {
            LineFormat::Json => {
                self.out.extend_from_slice(b",\"");
                self.out.extend_from_slice(key.as_bytes());
                self.out.extend_from_slice(b"\":");
            }
            LineFormat::Text => {
                self.out.push(b' ');
                self.out.extend_from_slice(key.as_bytes());
                self.out.push(b'=');
            }
            LineFormat::Common | LineFormat::Combined => self.clf.start(key, self.out.len()),
        }
    }

    /// The HTTP version, which only the Common and Combined formats have.
    pub fn version(&mut self, version: &str) {
        if matches!(self.format, LineFormat::Common | LineFormat::Combined) {
            self.text("version", version);
        }
    }

    /// The bytes of a response. The Common and Combined formats leave out those of its head.
    #[inline(always)]
    pub fn response_bytes(&mut self, total: u64, head: u64) {
        let is_clf = matches!(self.format, LineFormat::Common | LineFormat::Combined);
        self.number("bytes_out", if is_clf { total.saturating_sub(head) } else { total });
    }

    /// Fields that were written before, in the same format.
    pub fn append_raw(&mut self, fields: &[u8]) {
        self.out.extend_from_slice(fields);
    }

    /// A number.
    #[inline(always)]
    pub fn number(&mut self, key: &str, value: u64) {
        self.key(key);
        write_number(self.out, value);
    }

    /// A duration, in microseconds.
    #[inline(always)]
    pub fn micros(&mut self, key: &str, value: Duration) {
        self.number(key, u64::try_from(value.as_micros()).unwrap_or(u64::MAX));
    }

    /// Text from anywhere, hostile text included: quotes, backslashes, and control and invisible
    /// characters are escaped, and bytes that are not UTF-8 are shown as U+FFFD. The Common and Combined
    /// formats have the escapes of nginx instead.
    #[inline(always)]
    pub fn bytes(&mut self, key: &str, value: &[u8]) {
        self.key(key);
        self.value(value);
    }

    /// [`LineWriter::bytes`], or [`LineWriter::absent`].
    #[inline(always)]
    pub fn maybe_bytes(&mut self, key: &str, value: Option<&[u8]>) {
        match value {
            Some(value) => self.bytes(key, value),
            None => self.absent(key),
        }
    }

    /// [`LineWriter::bytes`] for a string.
    #[inline(always)]
    pub fn text(&mut self, key: &str, value: &str) {
        self.bytes(key, value.as_bytes());
    }

    /// The same as [`LineWriter::display`], and several times faster.
    pub fn address(&mut self, key: &str, address: SocketAddr) {
        let SocketAddr::V4(address) = address else { return self.display(key, &address) };
        self.key(key);
        self.quote_for_json();
        for (octet, separator) in address.ip().octets().into_iter().zip(*b"...:") {
            write_number(self.out, octet.into());
            self.out.push(separator);
        }
        write_number(self.out, address.port().into());
        self.quote_for_json();
    }

    /// Anything that implements `Display`, escaped like [`LineWriter::bytes`].
    pub fn display(&mut self, key: &str, value: &dyn Display) {
        self.key(key);
        let begin = self.out.len();
        self.quote_for_json();
        let text = self.out.len();
        let _ = write!(self.out, "{value}");
        if treatment(&self.out[text..]) == PLAIN {
            self.quote_for_json();
        } else {
            self.out.truncate(begin);
            self.escaped(value);
        }
    }

    fn value(&mut self, value: &[u8]) {
        match (treatment(value), self.format) {
            (PLAIN | QUOTE, LineFormat::Json) | (QUOTE, LineFormat::Text) => {
                self.out.push(b'"');
                self.out.extend_from_slice(value);
                self.out.push(b'"');
            }
            (PLAIN | QUOTE, _) => self.out.extend_from_slice(value),
            (_, LineFormat::Common | LineFormat::Combined) => self.hex_escaped(value),
            _ => self.escaped(&String::from_utf8_lossy(value)),
        }
    }

    #[inline]
    fn quote_for_json(&mut self) {
        if self.format == LineFormat::Json {
            self.out.push(b'"');
        }
    }

    /// Writes any value, character by character.
    #[cold]
    fn escaped(&mut self, value: &dyn Display) {
        let is_quoted = match self.format {
            LineFormat::Json => true,
            LineFormat::Text => !QuotingCheck::is_plain(value),
            LineFormat::Common | LineFormat::Combined => {
                return self.hex_escaped(value.to_string().as_bytes());
            }
        };
        if is_quoted {
            self.out.push(b'"');
        }
        let _ = write!(EscapingWriter(self.out), "{value}");
        if is_quoted {
            self.out.push(b'"');
        }
    }

    /// Writes quotes, backslashes and bytes outside of printable ASCII as `\xHH`, like nginx. Parsers
    /// of its logs end a field at the next quotation mark.
    #[cold]
    fn hex_escaped(&mut self, value: &[u8]) {
        for &byte in value {
            if treatment(&[byte]) == ESCAPE {
                let _ = write!(self.out, "\\x{byte:02X}");
            } else {
                self.out.push(byte);
            }
        }
    }

    /// Ends the line.
    pub fn end(self) {
        match self.format {
            LineFormat::Json => self.out.extend_from_slice(b"}\n"),
            LineFormat::Text => self.out.push(b'\n'),
            LineFormat::Common => self.clf.rewrite(self.out, false),
            LineFormat::Combined => self.clf.rewrite(self.out, true),
        }
    }
}

impl ClfFields {
    /// The value of `key` begins `at` this position.
    fn start(&mut self, key: &str, at: usize) {
        self.close(at);
        self.open = CLF_FIELDS.iter().position(|clf| *clf == key);
        if let Some(open) = self.open {
            self.ranges[open].0 = at;
        }
    }

    fn close(&mut self, end: usize) {
        if let Some(open) = self.open.take() {
            self.ranges[open].1 = end;
        }
    }

    /// Replaces what was written since the line began by the line itself.
    fn rewrite(mut self, out: &mut Vec<u8>, is_combined: bool) {
        let end = out.len();
        self.close(end);
        let copy = |out: &mut Vec<u8>, index: usize| {
            let (from, to) = self.ranges[index];
            if from == to { out.push(b'-') } else { out.extend_from_within(from..to) }
        };
        let client = &out[self.ranges[0].0..self.ranges[0].1];
        // Without the port: that of an IPv6 address follows a bracket.
        let host = client.iter().rposition(|byte| *byte == b':').unwrap_or(client.len());
        let is_v6 = client.first() == Some(&b'[');
        let host = if is_v6 { 1..host - 1 } else { 0..host };
        let host = self.ranges[0].0 + host.start..self.ranges[0].0 + host.end;
        out.extend_from_within(host);
        out.extend_from_slice(b" - ");

        // The user has no quotes, so a space would shift the later fields.
        let user = out.len();
        copy(out, 8);
        for byte in out[user..].iter_mut().filter(|byte| **byte == b' ') {
            *byte = b'_';
        }

        let now = Timestamp::now().strftime("%d/%b/%Y:%H:%M:%S +0000");
        // Writing to memory does not fail.
        let _ = write!(out, " [{now}] \"");
        copy(out, 1);
        // Connections of other protocols have no request.
        if self.ranges[1].0 < self.ranges[1].1 {
            [2, 3].into_iter().for_each(|index| {
                out.push(b' ');
                copy(out, index);
            });
        }
        out.extend_from_slice(b"\" ");
        copy(out, 4);
        out.push(b' ');
        copy(out, 5);
        if is_combined {
            out.extend_from_slice(b" \"");
            copy(out, 6);
            out.extend_from_slice(b"\" \"");
            copy(out, 7);
            out.push(b'"');
        }
        out.push(b'\n');
        out.drain(self.begin..end);
    }
}

/// Appends the time in UTC, with milliseconds: `2026-01-31T23:59:59.999Z`. Returns the time that it
/// wrote, since the Unix epoch.
fn write_time(out: &mut Vec<u8>) {
    thread_local! {
        /// The last second written, and its text: calendar arithmetic once a second is enough.
        static SECOND: RefCell<(u64, String)> = const { RefCell::new((0, String::new())) };
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    SECOND.with_borrow_mut(|(second, text)| {
        if text.is_empty() || *second != now.as_secs() {
            *second = now.as_secs();
            let time =
                i64::try_from(*second).ok().and_then(|second| Timestamp::from_second(second).ok());
            text.clear();
            let _ = fmt::Write::write_fmt(text, format_args!("{}", time.unwrap_or(Timestamp::MAX)));
        }
        out.extend_from_slice(text.strip_suffix('Z').unwrap_or(text).as_bytes());
    });
    let digit = |place: u32| b'0' + (now.subsec_millis() / place % 10) as u8;
    out.extend_from_slice(&[b'.', digit(100), digit(10), digit(1), b'Z']);
}

#[inline]
fn write_number(out: &mut Vec<u8>, number: u64) {
    match number {
        0..10 => out.push(b'0' + number as u8),
        _ => out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes()),
    }
}

const PLAIN: u8 = 0;
const QUOTE: u8 = 1;
const ESCAPE: u8 = 3;

/// Whether a value can be written as it is, needs quotes, or may need escapes.
#[inline]
fn treatment(value: &[u8]) -> u8 {
    static OF_BYTE: [u8; 256] = {
        let mut table = [ESCAPE; 256];
        let mut byte = b' ';
        while byte < 0x7f {
            table[byte as usize] = match byte {
                b' ' => QUOTE,
                b'"' | b'\\' => ESCAPE,
                _ => PLAIN,
            };
            byte += 1;
        }
        table
    };
    let least = if value.is_empty() { QUOTE } else { PLAIN };
    value.iter().fold(least, |so_far, byte| so_far | OF_BYTE[usize::from(*byte)])
}

/// Finds out whether a value can stand unquoted in a text line.
#[derive(Default)]
struct QuotingCheck {
    is_empty: bool,
}

impl QuotingCheck {
    fn is_plain(value: &dyn Display) -> bool {
        let mut seen = Self { is_empty: true };
        write!(seen, "{value}").is_ok() && !seen.is_empty
    }
}

impl fmt::Write for QuotingCheck {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.is_empty &= text.is_empty();
        let is_plain =
            |c: char| !c.is_whitespace() && !is_unsafe_char(c) && !matches!(c, '"' | '\\');
        if text.chars().all(is_plain) { Ok(()) } else { Err(fmt::Error) }
    }
}

/// Escapes what would end a quoted value or its line, or make it look like another one.
struct EscapingWriter<'o>(&'o mut Vec<u8>);

impl fmt::Write for EscapingWriter<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        for c in text.chars() {
            match c {
                '"' | '\\' => self.0.extend_from_slice(&[b'\\', c as u8]),
                c if is_unsafe_char(c) => {
                    // As in JSON, a character beyond U+FFFF takes two.
                    for unit in c.encode_utf16(&mut [0; 2]) {
                        let _ = io::Write::write_fmt(self.0, format_args!("\\u{unit:04x}"));
                    }
                }
                c => self.0.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes()),
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A line, without its time.
    fn line(format: LineFormat, write: impl FnOnce(&mut LineWriter<'_>)) -> String {
        let mut out = b"before\n".to_vec();
        let mut line = LineWriter::begin(&mut out, format);
        write(&mut line);
        line.end();
        let text = String::from_utf8(out).unwrap();
        let text = text.strip_prefix("before\n").unwrap().strip_suffix('\n').unwrap();
        let (begin, rest) = text.split_once(" [").unwrap();
        let (time, rest) = rest.split_once("] ").unwrap();
        assert_eq!((time.len(), time.get(20..)), (26, Some(" +0000")), "{time}");
        format!("{begin} {rest}")
    }

    #[test]
    fn fast_paths_write_what_the_general_one_writes() {
        for format in [LineFormat::Json, LineFormat::Text, LineFormat::Combined] {
            let assert_same = |value: &dyn Display, write: &dyn Fn(&mut LineWriter<'_>)| {
                let [mut fast, mut general] = [Vec::new(), Vec::new()];
                write(&mut LineWriter::resume(&mut fast, format));
                let mut line = LineWriter::resume(&mut general, format);
                line.key("k");
                line.escaped(value);
                assert_eq!(fast, general, "{value}");
            };
            for value in (0..=255).map(|byte| vec![b'a', byte]).chain([Vec::new()]) {
                let text = String::from_utf8_lossy(&value);
                if format != LineFormat::Combined || value.is_ascii() {
                    assert_same(&text, &|line| line.bytes("k", &value));
                }
                assert_same(&text, &|line| line.display("k", &text));
            }
            for address in ["0.9.10.255:0", "127.0.0.1:65535", "[::1]:80"] {
                assert_same(&address, &|line| line.address("k", address.parse().unwrap()));
            }
        }
    }

    #[test]
    fn common_and_combined_formats_match_those_of_web_servers() {
        let request = |line: &mut LineWriter<'_>| {
            line.text("protocol", "http");
            line.display("client", &"10.0.0.1:4711");
            line.bytes("method", b"GET");
            line.bytes("host", b"a");
            line.bytes("path", b"/a\"b c");
            line.version("HTTP/1.1");
            line.absent("referer");
            line.bytes("user_agent", b"curl/8 (\"x\") \\\n\x7f\xc3\xa9\xff");
            line.number("status", 200);
            line.response_bytes(117, 100);
            line.text("end", "finished");
        };
        let common = r#"10.0.0.1 - - "GET /a\x22b c HTTP/1.1" 200 17"#;
        assert_eq!(line(LineFormat::Common, request), common);
        assert_eq!(
            line(LineFormat::Combined, request),
            format!(r#"{common} "-" "curl/8 (\x22x\x22) \x5C\x0A\x7F\xC3\xA9\xFF""#)
        );
        let connection = |line: &mut LineWriter<'_>| {
            line.display("client", &"[2001:db8::1]:4711");
            line.number("bytes_out", 17);
        };
        assert_eq!(line(LineFormat::Common, connection), r#"2001:db8::1 - - "-" - 17"#);
        let local = |line: &mut LineWriter<'_>| line.display("client", &"unix");
        assert_eq!(line(LineFormat::Common, local), r#"unix - - "-" - -"#);
    }

    #[test]
    fn a_line_of_text_begins_with_its_time_as_in_rfc_3339() {
        let mut out = Vec::new();
        let mut line = LineWriter::begin(&mut out, LineFormat::Text);
        line.number("status", 200);
        line.end();
        let shape = String::from_utf8(out).unwrap().replace(|c: char| c.is_ascii_digit(), "0");
        assert_eq!(shape, "time=0000-00-00T00:00:00.000Z status=000\n");
    }

    #[test]
    fn hostile_text_cannot_break_a_line() {
        for format in [LineFormat::Json, LineFormat::Text] {
            let mut out = Vec::new();
            let mut line = LineWriter::begin(&mut out, format);
            line.bytes("path", b"/a\"b\\c\r\n\x00\xff\x7f d");
            line.bytes("user_agent", "a\u{202e}b\u{e0041}".as_bytes());
            line.display("empty", &"");
            line.display("path", &"unix:/a\"b\n");
            line.absent("none");
            line.end();
            let text = String::from_utf8(out).unwrap();
            assert_eq!(text.matches('\n').count(), 1);
            assert!(text.contains(r#"\"b\\c\u000d\u000a\u0000"#), "{text}");
            assert!(text.contains(r#""a\u202eb\udb40\udc41""#), "{text}");
            if format == LineFormat::Json {
                assert!(text.starts_with("{\"time\":\"2") && text.ends_with("null}\n"), "{text}");
            }
        }
    }
}
