//! Writes an exported certificate, with the rights of the caller.

use std::fs;
use std::path::Path;

use evenkeel_admin_api::ExportedCertificate;
use evenkeel_disk::{FileAccess, ReplaceOptions, replace_file};
use evenkeel_telemetry::humanize::cause;
use evenkeel_types::decode_text;

use crate::cli::ExportArgs;
use crate::exit::Exit;
use crate::output::{self, CliError};

pub(super) fn write(args: &ExportArgs, exported: &ExportedCertificate) -> Result<Exit, CliError> {
    // Postfix requires the key before its chain.
    let both = format!("{}{}", exported.key, exported.chain);

    match (&args.cert, &args.key) {
        (None, _) => output::print(&both),
        (Some(cert), Some(key)) if cert != key => {
            update(key, &exported.key, FileAccess::Owner)?;
            update(cert, &exported.chain, FileAccess::Umask)
        }
        (Some(file), _) => update(file, &both, FileAccess::Owner),
    }
}

/// Leaves an equal file alone, so that a program that watches it reloads only after a renewal.
fn update(path: &Path, text: &str, access: FileAccess) -> Result<Exit, CliError> {
    let file = path.display();
    // Renaming would destroy a device, or a link such as `/dev/stdout`.
    if path.symlink_metadata().is_ok_and(|found| !found.is_file()) {
        return Err(CliError::failed(format!("{file} is not a regular file")));
    }

    let old = fs::read(path).unwrap_or_default();
    if decode_text(&old).is_ok_and(|old| old == text) {
        return output::print(&format!("{file} is up to date\n"));
    }

    let options = ReplaceOptions { access, ..ReplaceOptions::default() };
    replace_file(path, text, &options)
        .map_err(|error| CliError::failed(format!("cannot write {file}: {}", cause(&error))))?;
    output::print(&format!("{file} was written\n"))
}
