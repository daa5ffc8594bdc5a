//! Replaces files safely, even in a folder in which others may write.

use std::fs::{File, Permissions};
use std::io::{self, Write};
use std::path::Path;

/// Replaces a file by renaming, so that readers see either the old text or the new one, never a
/// part. A symbolic link is replaced, not followed.
///
/// # Errors
/// If no file can be written in its folder, or put in its place.
pub fn replace_file(file: &Path, text: &str, permissions: Option<Permissions>) -> io::Result<()> {
    let temp_path = file.with_extension(format!("{}.new", std::process::id()));
    // Left over if a process with our id was killed here. Never write into it, whatever it is.
    let _ = std::fs::remove_file(&temp_path);
    let written = File::create_new(&temp_path).and_then(|mut out| {
        permissions.map_or(Ok(()), |permissions| out.set_permissions(permissions))?;
        out.write_all(text.as_bytes())?;
        std::fs::rename(&temp_path, file)
    });
    if written.is_err() {
        let _ = std::fs::remove_file(&temp_path);
    }
    written
}
