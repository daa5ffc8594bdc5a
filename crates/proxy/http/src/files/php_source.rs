//! Recognizes PHP source, which often has passwords. This blocks, and runs on a disk thread.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Last extensions after which `.php` is only part of a name, as in `highlight.php.min.js`.
const ASSET_EXTENSIONS: [&str; 8] = ["js", "css", "map", "svg", "png", "jpg", "gif", "webp"];

/// Whether a file is a script, or a copy of one that an editor or a backup has left.
pub(super) fn is_php_source(path: &Path, file: &File) -> io::Result<bool> {
    if has_script_name(path) {
        return Ok(true);
    }

    // Included files and links can have any name.
    let mut beginning = [0; 64];
    let length = file.read_at(&mut beginning, 0)?;
    let text = &beginning[..length];
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(text).trim_ascii_start();
    let code = match text {
        [b'#', b'!', ..] => text.split(|byte| *byte == b'\n').nth(1).unwrap_or_default(),
        _ => text,
    };
    Ok(code.get(..5).is_some_and(|tag| tag.eq_ignore_ascii_case(b"<?php")))
}

/// Whether the name alone shows that a file is such source.
pub(crate) fn has_script_name(path: &Path) -> bool {
    let name = path.file_name().unwrap_or_default().to_string_lossy().to_ascii_lowercase();
    let is_script = |extension: &str| {
        let word = extension.split(|c: char| !c.is_ascii_alphabetic()).next();
        matches!(word, Some("php" | "phps" | "pht" | "phtml" | "phar"))
    };
    let is_asset = name.rsplit('.').next().is_some_and(|last| ASSET_EXTENSIONS.contains(&last));
    !is_asset && name.split('.').skip(1).any(is_script)
}
