//! `evenkeel password`: adds, changes or removes one user of a password file.

use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Read as _};
use std::path::Path;

use evenkeel_auth::login::Seed;
use evenkeel_auth::{Users, hash_password};
use evenkeel_disk::{FileAccess, ReplaceOptions, replace_file, rewrite_file};
use evenkeel_types::decode_text;
use ratatui::crossterm::terminal::{disable_raw_mode, enable_raw_mode};

use crate::cli::password::PasswordArgs;
use crate::exit::Exit;
use crate::output::{self, CliError};

/// Far more than a password may have, so that a long one is rejected and not cut.
const MAX_INPUT_BYTES: u64 = 4_096;
/// A new password file can be read by those who can read this file in its folder.
const CONFIGURATION_FILE: &str = "evenkeel.toml";

pub(crate) fn run(PasswordArgs { file, user, remove }: &PasswordArgs) -> Result<Exit, CliError> {
    let is_plain = !user.contains(|own: char| own == ':' || own.is_control());
    if !is_plain || user.is_empty() || user.trim() != user || user.starts_with('#') {
        let message = "a name cannot be empty, begin with #, or have a colon or spaces around it";
        return Err(CliError::usage(message));
    }
    let hash = if *remove { None } else { Some(new_hash(user)?) };

    let failed = |what: &dyn std::fmt::Display| {
        CliError::failed(format!("{}: {what}; nothing was changed", file.display()))
    };
    // A symbolic link must stay, and a second command must not undo this one.
    let path = fs::canonicalize(file).unwrap_or_else(|_| file.clone());
    let folder = File::open(path.with_file_name(".")).map_err(|error| failed(&error))?;
    let _ = folder.lock();

    let bytes = match fs::read(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && !remove => None,
        read => Some(read.map_err(|error| failed(&error))?),
    };
    let old = decode_text(bytes.as_deref().unwrap_or_default()).map_err(|error| failed(&error))?;

    let (new, was_listed) = with_user(&old, user, hash.as_deref());
    let done = match (was_listed, remove) {
        (false, true) => return Err(failed(&format!("there is no user {user:?}"))),
        (true, true) => "Removed the user",
        (true, false) => "Changed the password of",
        (false, false) => "Added the user",
    };
    // A balancer would keep the last valid content, so the change would have no effect.
    Users::parse(&new).map_err(|bad| failed(&format!("line {}: {}", bad.line, bad.what)))?;

    let written = if bytes.is_some() { rewrite_file(&path, &new) } else { create(&path, &new) };
    written.map_err(|error| failed(&error))?;
    output::print(&format!("{done} {user}.\n"))
}

/// The text with a new hash for this user, or without the user, and whether the user was listed. All
/// other lines, and the user's comment, stay as they are.
fn with_user(text: &str, user: &str, hash: Option<&str>) -> (String, bool) {
    let mut new = String::new();
    let mut was_listed = false;
    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };

    for line in text.lines().flat_map(|line| line.split('\r')) {
        let mut fields = line.trim_start_matches('\u{feff}').trim().splitn(3, ':');
        if fields.next() != Some(user) {
            new.extend([line, line_end]);
            continue;
        }

        if !was_listed && let Some(hash) = hash {
            let comment = fields.nth(1).map(|comment| format!(":{comment}")).unwrap_or_default();
            new.extend([user, ":", hash, &comment, line_end]);
        }
        was_listed = true;
    }

    if !was_listed && let Some(hash) = hash {
        new.extend([user, ":", hash, line_end]);
    }
    (new, was_listed)
}

fn create(path: &Path, text: &str) -> io::Result<()> {
    let write = |access| replace_file(path, text, &ReplaceOptions { access, ..Default::default() });
    let model = path.with_file_name(CONFIGURATION_FILE);
    write(FileAccess::Like(model)).or_else(|_| write(FileAccess::Umask))
}

fn new_hash(user: &str) -> Result<String, CliError> {
    let unreadable = |error| CliError::failed(format!("cannot read the password: {error}"));
    let password = if io::stdin().is_terminal() {
        let first = ask(&format!("Password for {user}: ")).map_err(unreadable)?;
        if first != ask("Once more: ").map_err(unreadable)? {
            return Err(CliError::failed("the two passwords differ; nothing was changed"));
        }
        first
    } else {
        let mut bytes = Vec::new();
        io::stdin().take(MAX_INPUT_BYTES).read_to_end(&mut bytes).map_err(unreadable)?;
        let text = decode_text(&bytes).map_err(|error| unreadable(io::Error::other(error)))?;
        text.trim_end_matches(['\r', '\n']).to_owned()
    };

    let salt = Seed::generate().and_then(|Seed(bytes)| bytes.first_chunk().copied());
    let salt = salt.ok_or_else(|| CliError::failed("the system has no random numbers"))?;
    match hash_password(&password, salt) {
        Some(hash) if !password.contains(char::is_control) => Ok(hash),
        _ => Err(CliError::failed("a password must be one line of 1 to 72 bytes")),
    }
}

/// Reads a line from the terminal without showing it.
fn ask(prompt: &str) -> io::Result<String> {
    enable_raw_mode()?;
    output::eprint(prompt);
    let line = read_keys(io::stdin().lock());
    disable_raw_mode()?;
    output::eprint("\n");
    line
}

/// In raw mode, the terminal neither edits the line nor sends signals.
fn read_keys(keys: impl io::BufRead) -> io::Result<String> {
    const CTRL_C: u8 = 3;
    const CTRL_D: u8 = 4;
    const BACKSPACE: u8 = 8;
    const CTRL_U: u8 = 21;
    const DELETE: u8 = 127;

    let mut line = Vec::new();
    for key in keys.bytes() {
        match key? {
            b'\r' | b'\n' => return String::from_utf8(line).map_err(io::Error::other),
            CTRL_C | CTRL_D => break,
            CTRL_U => line.clear(),
            BACKSPACE | DELETE => {
                let is_first_byte = |byte: &u8| !(0x80..0xc0).contains(byte);
                line.truncate(line.iter().rposition(is_first_byte).unwrap_or(0));
            }
            byte => line.push(byte),
        }
    }
    Err(io::Error::other("cancelled"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_line_of_the_user_changes() {
        let text = "# anna:old\r\nanna:one:Anna: sales\r\n\r\nannabel:two";
        for (user, hash, expected) in [
            ("anna", Some("new"), "# anna:old\r\nanna:new:Anna: sales\r\n\r\nannabel:two\r\n"),
            ("anna", None, "# anna:old\r\n\r\nannabel:two\r\n"),
            ("ann", Some("new"), &format!("{text}\r\nann:new\r\n")),
        ] {
            assert_eq!(with_user(text, user, hash), (expected.to_owned(), user == "anna"));
        }
    }

    #[test]
    fn a_typed_password_can_be_corrected_and_cancelled() {
        assert_eq!(read_keys("no\x15grü\x7fün\rrest".as_bytes()).unwrap(), "grün");
        assert!(read_keys("half\x03\r".as_bytes()).is_err());
    }
}
