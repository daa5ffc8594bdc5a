//! Output for the user: results on standard output, errors on standard error.

use std::io::{self, Write};

use evenkeel_server::LoadError;
use evenkeel_telemetry::humanize::cause;
use evenkeel_types::is_unsafe_char;

use crate::color;
use crate::exit::Exit;

pub(crate) const RED: &str = "\x1b[1;31m";
pub(crate) const YELLOW: &str = "\x1b[1;33m";
pub(crate) const PLAIN: &str = "\x1b[0m";

/// Why a subcommand failed: the message and the exit code. Never includes a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CliError {
    /// What the process ends with.
    pub(crate) exit: Exit,
    /// The cause and what to do, on one line without a full stop; further lines only for lists of
    /// problems.
    pub(crate) message: String,
}

impl CliError {
    /// A failure at run time.
    pub(crate) fn failed(message: impl Into<String>) -> Self {
        Self { exit: Exit::Failed, message: message.into() }
    }

    /// An invalid command line.
    pub(crate) fn usage(message: impl Into<String>) -> Self {
        Self { exit: Exit::Usage, message: message.into() }
    }
}

/// Prints a subcommand's error, if any, and returns the exit code.
pub(crate) fn report(outcome: Result<Exit, CliError>) -> Exit {
    outcome.unwrap_or_else(|failure| {
        error(&failure.message);
        failure.exit
    })
}

/// Ends a subcommand whose configuration is invalid, and prints every problem with its position.
pub(crate) fn config_error(error: LoadError) -> Result<Exit, CliError> {
    match error {
        LoadError::Problems(problems) => {
            eprint(&problems.render(color::stderr()));
            Ok(Exit::BadConfig)
        }
        unreadable => Err(CliError { exit: Exit::BadConfig, message: unreadable.to_string() }),
    }
}

/// Writes `error: …` to standard error.
pub(crate) fn error(message: &str) {
    let (on, off) = if color::stderr() { (RED, PLAIN) } else { ("", "") };
    eprint(&format!("{on}error{off}: {message}\n"));
}

/// Writes `warning: …` to standard error.
pub(crate) fn warning(message: &str) {
    let (on, off) = if color::stderr() { (YELLOW, PLAIN) } else { ("", "") };
    eprint(&format!("{on}warning{off}: {message}\n"));
}

/// Writes text to standard error unchanged. A failure to write cannot be reported, and is ignored.
pub(crate) fn eprint(text: &str) {
    let _ = io::stderr().lock().write_all(text.as_bytes());
}

/// Writes a result to standard output, and flushes it.
///
/// # Errors
/// If it cannot be written, for example because a disk is full. It is no error if the reader has
/// closed the pipe (`| head`), since it has what it wanted.
pub(crate) fn print(text: &str) -> Result<Exit, CliError> {
    print_more(text).map(|_| Exit::Ok)
}

/// Like [`print`], as JSON.
pub(crate) fn print_json(value: &impl serde::Serialize) -> Result<Exit, CliError> {
    let json =
        serde_json::to_string_pretty(value).map_err(|error| CliError::failed(error.to_string()))?;
    print(&terminal_json(&json))
}

/// Ends a JSON text with a line break, and escapes the characters that [`sanitize`] replaces. The
/// serializer escapes only those below U+0020, so a raw line break is not inside a string.
pub(crate) fn terminal_json(json: &str) -> String {
    let mut text = String::with_capacity(json.len() + 1);
    for character in json.chars() {
        if character == '\n' || !is_unsafe_char(character) {
            text.push(character);
            continue;
        }
        for unit in character.encode_utf16(&mut [0; 2]) {
            text += &format!("\\u{unit:04x}");
        }
    }
    text + "\n"
}

/// Like [`print`], for continuous output; `false` once the reader has closed the pipe.
pub(crate) fn print_more(text: &str) -> Result<bool, CliError> {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Ok(()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(false),
        Err(error) => {
            Err(CliError::failed(format!("cannot write to standard output: {}", cause(&error))))
        }
    }
}

/// Makes untrusted text safe for a terminal: control characters could move the cursor or change the
/// title, and others could spoof the text.
pub(crate) fn sanitize(text: &str) -> String {
    text.chars().map(|c| if is_unsafe_char(c) { ' ' } else { c }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn untrusted_escapes_do_not_reach_the_terminal() {
        assert_eq!(sanitize("a\x1b[2Jb\nc"), "a [2Jb c");
        assert_eq!(sanitize("a\u{202e}b"), "a b");
    }

    #[test]
    fn json_keeps_its_values_without_raw_control_or_direction_characters() {
        let value = ["é\n\x1b\x7f\u{9b}\u{202e}\u{e0041}"];
        let json = terminal_json(&serde_json::to_string_pretty(&value).unwrap());

        assert_eq!(json, "[\n  \"é\\n\\u001b\\u007f\\u009b\\u202e\\udb40\\udc41\"\n]\n");
        assert_eq!(serde_json::from_str::<[String; 1]>(&json).unwrap(), value);
    }
}
