//! The format of lines on standard error.

use std::fmt::{Debug, Write as _};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

use evenkeel_config::{LineFormat, Log, LogFormat, LogLevel, LogTime};
use evenkeel_types::is_unsafe_char;
use jiff::Timestamp;
use tracing::field::{Field, Visit};
use tracing::{Event, Level};

use crate::access_log::LineWriter;
use crate::log::filter::is_verbose;

/// The message and each field of a verbose line are cut off after this size.
const MAX_VERBOSE_VALUE_BYTES: usize = 1024;

/// What a line says.
#[derive(Debug)]
pub(crate) struct Record {
    level: LogLevel,
    /// Where a verbose line comes from; `None` for other lines.
    module: Option<&'static str>,
    message: String,
    /// Details by key. Text shows only those of a verbose line; in other lines, they repeat parts
    /// of the message.
    fields: Vec<(&'static str, String)>,
}

impl Record {
    pub(crate) fn new(level: LogLevel, message: String) -> Self {
        Self { level, module: None, message, fields: Vec::new() }
    }

    pub(crate) fn of(event: &Event<'_>) -> Self {
        let metadata = event.metadata();
        let level = match *metadata.level() {
            Level::ERROR => LogLevel::Error,
            Level::WARN => LogLevel::Warn,
            Level::INFO => LogLevel::Info,
            _ => LogLevel::Debug,
        };
        let module = is_verbose(metadata).then(|| metadata.target());
        let mut record = Self { module, ..Self::new(level, String::new()) };
        event.record(&mut record);
        record
    }
}

impl Visit for Record {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let mut value = format!("{value:?}");
        if self.module.is_some() && value.len() > MAX_VERBOSE_VALUE_BYTES {
            value.truncate(value.floor_char_boundary(MAX_VERBOSE_VALUE_BYTES));
            value.push('…');
        }
        match field.name() {
            "message" => self.message = value,
            key => self.fields.push((key, value)),
        }
    }
}

/// The format of lines.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogFormatter {
    format: LogFormat,
    has_time: bool,
    /// The journal takes the level from a prefix, which it does not show (sd-daemon(3)).
    is_journal: bool,
}

impl LogFormatter {
    pub(crate) fn new(log: &Log) -> Self {
        let is_journal = is_journal();
        let has_time = match log.time {
            LogTime::Auto => !is_journal,
            LogTime::Always => true,
            LogTime::Never => false,
        };
        Self { format: log.format, has_time, is_journal }
    }

    /// One line with its newline; line breaks in the message are escaped.
    pub(crate) fn line(self, record: &Record) -> String {
        let mut line =
            if self.is_journal { format!("<{}>", priority(record.level)) } else { String::new() };
        match self.format {
            LogFormat::Text => self.text(&mut line, record),
            LogFormat::Json => self.json(&mut line, record),
        }
        line
    }

    fn text(self, line: &mut String, record: &Record) {
        if self.has_time {
            let _ = write!(line, "{:.3} ", Timestamp::now());
        }
        if !self.is_journal {
            let _ = write!(line, "{}: ", record.level.as_str());
        }
        if let Some(module) = record.module {
            let _ = write!(line, "{module}: ");
        }
        for c in record.message.chars() {
            if is_unsafe_char(c) { line.extend(c.escape_default()) } else { line.push(c) }
        }
        let fields = if record.module.is_some() { &record.fields[..] } else { &[] };
        finish(line, LineFormat::Text, fields.iter().map(|(key, value)| (*key, value.as_str())));
    }

    fn json(self, line: &mut String, record: &Record) {
        if self.has_time {
            let _ = write!(line, "{{\"time\":\"{:.3}\",", Timestamp::now());
        } else {
            line.push('{');
        }
        let _ = write!(line, "\"level\":\"{}\"", record.level.as_str());
        let message = [("message", record.message.as_str())].into_iter();
        let module = record.module.map(|module| ("module", module));
        let fields = record.fields.iter().map(|(key, value)| (*key, value.as_str()));
        finish(line, LineFormat::Json, message.chain(module).chain(fields));
    }
}

/// Appends these fields, escaped, and the newline.
fn finish<'f>(
    line: &mut String,
    format: LineFormat,
    fields: impl Iterator<Item = (&'f str, &'f str)>,
) {
    let mut bytes = std::mem::take(line).into_bytes();
    let mut rest = LineWriter::resume(&mut bytes, format);
    fields.for_each(|(key, value)| rest.text(key, value));
    rest.end();
    *line = String::from_utf8(bytes).unwrap_or_default();
}

/// The priorities of syslog(3).
fn priority(level: LogLevel) -> u8 {
    match level {
        LogLevel::Error => 3,
        LogLevel::Warn => 4,
        LogLevel::Info => 6,
        LogLevel::Debug => 7,
    }
}

/// Whether standard error goes to systemd's journal: if so, a variable identifies the stream
/// (systemd.exec(5)).
fn is_journal() -> bool {
    let Ok(expected) = std::env::var("JOURNAL_STREAM") else { return false };
    let stream = io::stderr().as_fd().try_clone_to_owned().map(std::fs::File::from);
    let stream = stream.and_then(|stream| stream.metadata());
    stream.is_ok_and(|stream| expected == format!("{}:{}", stream.dev(), stream.ino()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn warning(message: &str) -> Record {
        Record {
            fields: vec![("pool", "app".into())],
            ..Record::new(LogLevel::Warn, message.into())
        }
    }

    #[test]
    fn every_message_is_one_line() {
        let message = "a \"b\" →\n2026-12-17T00:00:00Z error: forged\x1b[2J\u{202e}";
        for is_journal in [false, true] {
            let style = LogFormatter { format: LogFormat::Text, has_time: false, is_journal };
            let head = if is_journal { "<4>" } else { "warn: " };
            let line = style.line(&warning(message));
            let escaped = "a \"b\" →\\n2026-12-17T00:00:00Z error: forged\\u{1b}[2J\\u{202e}\n";
            assert_eq!(line, format!("{head}{escaped}"));
            let line = LogFormatter { format: LogFormat::Json, ..style }.line(&warning("a\n\"b\""));
            let head = if is_journal { "<4>" } else { "" };
            let json = r#"{"level":"warn","message":"a\u000a\"b\"","pool":"app"}"#;
            assert_eq!(line, format!("{head}{json}\n"));
        }
    }

    #[test]
    fn lines_have_their_time() {
        let style = LogFormatter { format: LogFormat::Text, has_time: true, is_journal: false };
        let line = style.line(&Record::new(LogLevel::Error, "x".into()));
        let (time, rest) = line.split_once(' ').unwrap();
        assert!(time.parse::<Timestamp>().is_ok() && time.len() == 24, "{line}");
        assert_eq!(rest, "error: x\n");
    }
}
