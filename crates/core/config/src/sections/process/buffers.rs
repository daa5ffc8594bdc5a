//! `[buffers]`.

use std::path::PathBuf;

use crate::schema::prelude::*;

section! {
    /// Where [buffered bodies](../guides/buffering.md) are held.
    BUFFERS: BuffersKeys = "buffers";
    pub struct BufferStorage: Default;

    /// The folder for their files, relative to the working directory. Without this key, `TMPDIR` or
    /// `/tmp`.
    pub folder: Option<PathBuf> = text("a folder such as \"/var/tmp\"", MAX_PATH_BYTES).privileged();
    /// The most bytes in all those files. Beyond it, requests get `buffer-failed` (507).
    /// Why this default: Clients must not fill the disk, and it allows four bodies of the largest size.
    pub max_bytes: u64 = size(1, MAX_BODY_BYTES).or(4 << 30);
}
