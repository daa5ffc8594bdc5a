//! `--keep-original`: the copy of the original's configuration, and how to switch to it.

use std::fmt::Write as _;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{self, Path};

use evenkeel_import::{COPY_HEADER, Dialect, KeptOriginal, Note};
use evenkeel_telemetry::humanize::cause;

use crate::output::{self, CliError};

/// The copy has the content of included files, which may be secret.
const MODE: u32 = 0o600;

/// The copy that an earlier import has written to `path`, or an empty text. [`finish`] reports a file
/// that is unreadable or not a copy.
pub(super) fn earlier_copy(path: &Path) -> String {
    let bytes = fs::read(path).ok().filter(|bytes| bytes.starts_with(COPY_HEADER.as_bytes()));
    String::from_utf8_lossy(&bytes.unwrap_or_default()).into_owned()
}

/// Writes the copy to `path`, and prints what the user has to do.
pub(super) fn finish(
    kept: &KeptOriginal,
    dialect: Dialect,
    folder: &Path,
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

    let failed = |error: io::Error| {
        CliError::failed(format!("cannot write {}: {}", path.display(), cause(&error)))
    };
    let path = path::absolute(path).map_err(failed)?;
    write(&path, copy).map_err(failed)?;

    if dialect == Dialect::Nginx && !kept.is_partial && !is_in_folder(&path, folder) {
        output::eprint(&format!(
            "warning: nginx looks for relative files beside the copy; move it to {} if it misses one\n",
            folder.display()
        ));
    }
    output::eprint(&commands(dialect, kept.is_partial, &path.to_string_lossy()));
    Ok(())
}

fn is_in_folder(file: &Path, folder: &Path) -> bool {
    file.parent().and_then(|own| own.canonicalize().ok()) == folder.canonicalize().ok()
}

/// Replaces only an earlier copy.
fn write(path: &Path, copy: &str) -> io::Result<()> {
    match fs::read(path) {
        Ok(earlier) if earlier.starts_with(COPY_HEADER.as_bytes()) => {}
        Ok(_) => return Err(io::Error::other("it exists, and is not from an earlier import")),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }

    let mut file =
        OpenOptions::new().write(true).create(true).truncate(true).mode(MODE).open(path)?;
    file.write_all(copy.as_bytes())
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

/// For the systemd units of the usual packages.
fn commands(dialect: Dialect, is_partial: bool, copy: &str) -> String {
    // After an earlier import, Evenkeel is already running, and needs a reload.
    const START: &str = "systemctl enable evenkeel && systemctl reload-or-restart evenkeel";
    const STOP: &str = "systemctl disable --now evenkeel";

    let program = dialect.program();
    let heading =
        format!("wrote {copy}\nto switch, with the result in /etc/evenkeel/evenkeel.toml:");
    if is_partial {
        return format!(
            "{heading}\n  let nginx include the copy in place of the original file\n  \
             nginx -t && systemctl restart nginx\n  {START}\n\
             to go back:\n  {STOP}\n  let nginx include the original file again\n  systemctl restart nginx\n"
        );
    }

    let (check, settings) = match dialect {
        Dialect::Haproxy => {
            (format!("haproxy -c -f '{copy}'"), format!("'Environment=CONFIG={copy}'"))
        }
        Dialect::Caddy => {
            let config = format!("--adapter caddyfile --config {copy}");
            (
                format!("chown caddy '{copy}' && caddy adapt {config} >/dev/null"),
                format!(
                    "ExecStart= 'ExecStart=caddy run {config}' ExecReload= 'ExecReload=caddy reload {config}'"
                ),
            )
        }
        Dialect::Nginx | Dialect::Pen => {
            (format!("nginx -t -c '{copy}'"), format!("ExecStart= 'ExecStart=nginx -c {copy}'"))
        }
    };

    let folder = format!("/etc/systemd/system/{program}.service.d");
    let restart = format!("systemctl daemon-reload && systemctl restart {program}");
    format!(
        "{heading}\n  {check}\n  mkdir -p {folder}\n  \
         printf '%s\\n' '[Service]' {settings} > {folder}/evenkeel.conf\n  {restart}\n  {START}\n\
         to go back:\n  {STOP}\n  rm {folder}/evenkeel.conf\n  {restart}\n"
    )
}
