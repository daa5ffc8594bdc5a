//! `--keep-original`: the copy of the original's configuration.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use evenkeel_import::{COPY_HEADER, Dialect, KeptOriginal, Note};
use evenkeel_telemetry::humanize::cause;

use crate::output::{self, CliError};

/// The copy has the content of included files, which may be secret.
const MODE: u32 = 0o600;

/// The copy that an earlier import has written to `path`, or an empty text. [`write_copy`] reports a file
/// that is unreadable or not a copy.
pub(super) fn earlier_copy(path: &Path) -> String {
    let bytes = fs::read(path).ok().filter(|bytes| bytes.starts_with(COPY_HEADER.as_bytes()));
    String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
}

/// Writes the copy to `path`, and prints what is left to the original.
pub(super) fn write_copy(
    kept: &KeptOriginal,
    dialect: Dialect,
    path: &Path,
) -> Result<(), CliError> {
    let program = dialect.program();
    if kept.servers.is_empty() {
        output::eprint(&format!("no server is left to {program}, so no copy was written\n"));
        return Ok(());
    }

    output::eprint(&remaining_work(kept, program));
    let Some(copy) = &kept.copy else {
        output::eprint("no copy was written, since a line is marked `closed`\n");
        return Ok(());
    };

    write(path, copy)?;
    output::eprint(&format!("wrote {}\n", path.display()));
    Ok(())
}

/// Writes a text that begins with [`COPY_HEADER`]. Replaces only a file of an earlier import.
pub(super) fn write(path: &Path, text: &str) -> Result<(), CliError> {
    let replace = || {
        match fs::read(path) {
            Ok(earlier) if earlier.starts_with(COPY_HEADER.as_bytes()) => {}
            Ok(_) => return Err(io::Error::other("it exists, and is not from an earlier import")),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }

        let mut file =
            OpenOptions::new().write(true).create(true).truncate(true).mode(MODE).open(path)?;
        file.write_all(text.as_bytes())
    };
    replace().map_err(|error| {
        CliError::failed(format!("cannot write {}: {}", path.display(), cause(&error)))
    })
}

fn remaining_work(kept: &KeptOriginal, program: &str) -> String {
    let mut text = String::new();
    for server in &kept.servers {
        let place = if server.is_forwarded { "forwarded to" } else { "on its own port in" };
        let _ = writeln!(text, "{place} {program}: {}", server.name);

        for (_, paragraph) in Note::paragraphs(&server.decisions) {
            text.extend(paragraph.lines().flat_map(|line| ["  ", line, "\n"]));
        }
    }
    text
}
