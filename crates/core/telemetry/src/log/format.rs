//! The format of lines on standard error.

use std::fmt::{Display, Write as _};
use std::io;
use std::os::fd::AsFd;
use std::os::unix::fs::MetadataExt;

use evenkeel_config::{LineFormat, Log, LogFormat, LogLevel, LogTime};
use evenkeel_telemetry::LineWriter;
use evenkeel_types::is_unsafe_char;
use jiff::Timestamp;

/// A message's details for programs, by key.
pub(crate) type Fields<'f> = &'f [(&'f str, &'f dyn Display)];

/// The format of lines, and which are written.
#[derive(Debug, Clone, Copy)]
pub(crate) struct LogFormatter {
    level: LogLevel,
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
        Self { level: log.level, format: log.format, has_time, is_journal }
    }

    pub(crate) fn is_enabled(self, level: LogLevel) -> bool {
        level <= self.level
    }

    /// One line with its newline; line breaks in the message are escaped.
    pub(crate) fn line(self, level: LogLevel, message: &str, fields: Fields<'_>) -> String {
        let mut line =
            if self.is_journal { format!("<{}>", priority(level)) } else { String::new() };
        match self.format {
            LogFormat::Text => self.text(&mut line, level, message),
            LogFormat::Json => self.json(&mut line, level, message, fields),
        }
        line
    }

    fn text(self, line: &mut String, level: LogLevel, message: &str) {
        if self.has_time {
            let _ = write!(line, "{:.3} ", Timestamp::now());
        }
        if !self.is_journal {
            let _ = write!(line, "{}: ", level.as_str());
        }
        for c in message.chars() {
            if is_unsafe_char(c) { line.extend(c.escape_default()) } else { line.push(c) }
        }
        line.push('\n');
    }

    fn json(self, line: &mut String, level: LogLevel, message: &str, fields: Fields<'_>) {
        if self.has_time {
            let _ = write!(line, "{{\"time\":\"{:.3}\",", Timestamp::now());
        } else {
            line.push('{');
        }
        let _ = write!(line, "\"level\":\"{}\"", level.as_str());
        let mut bytes = std::mem::take(line).into_bytes();
        let mut rest = LineWriter::resume(&mut bytes, LineFormat::Json);
        rest.text("message", message);
        for (key, value) in fields {
            rest.display(key, value);
        }
        rest.end();
        *line = String::from_utf8(bytes).unwrap_or_default();
    }
}

/// The priorities of syslog(3).
fn priority(level: LogLevel) -> u8 {
    match level {
        LogLevel::Error => 3,
        LogLevel::Warn => 4,
        LogLevel::Info => 6,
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

    #[test]
    fn every_message_is_one_line() {
        let message = "a \"b\" →\n2026-12-17T00:00:00Z error: forged\x1b[2J\u{202e}";
        for is_journal in [false, true] {
            let style = LogFormatter {
                level: LogLevel::Info,
                format: LogFormat::Text,
                has_time: false,
                is_journal,
            };
            let head = if is_journal { "<4>" } else { "warn: " };
            let line = style.line(LogLevel::Warn, message, &[("pool", &"app")]);
            let escaped = "a \"b\" →\\n2026-12-17T00:00:00Z error: forged\\u{1b}[2J\\u{202e}\n";
            assert_eq!(line, format!("{head}{escaped}"));
            let line = LogFormatter { format: LogFormat::Json, ..style }.line(
                LogLevel::Warn,
                "a\n\"b\"",
                &[("pool", &"app")],
            );
            let head = if is_journal { "<4>" } else { "" };
            let json = r#"{"level":"warn","message":"a\u000a\"b\"","pool":"app"}"#;
            assert_eq!(line, format!("{head}{json}\n"));
        }
    }

    #[test]
    fn lines_have_their_time_and_those_below_the_level_are_not_written() {
        let log = Log { level: LogLevel::Warn, format: LogFormat::Text, time: LogTime::Always };
        let style = LogFormatter::new(&log);
        let expected =
            [LogLevel::Error, LogLevel::Warn, LogLevel::Info].map(|level| style.is_enabled(level));
        assert_eq!(expected, [true, true, false]);
        let line = style.line(LogLevel::Error, "x", &[]);
        let (time, rest) = line.split_once(' ').unwrap();
        assert!(time.parse::<Timestamp>().is_ok() && time.len() == 24, "{line}");
        assert_eq!(rest, "error: x\n");
    }
}
