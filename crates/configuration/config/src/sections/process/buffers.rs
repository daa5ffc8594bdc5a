//! `[buffers]`.

use std::path::PathBuf;

use evenkeel_schema::prelude::*;

section! {
    /// Where [buffered bodies](../guides/buffering.md) are held.
    BUFFERS: BuffersKeys = "buffers";
    pub struct BufferStorage: Default, validate;

    /// The folder for their files, relative to the working directory. Without this key, `TMPDIR` or
    /// `/tmp`.
    pub folder: Option<PathBuf> = text("a folder such as \"/var/tmp\"", MAX_PATH_BYTES).privileged();
    /// The most bytes in all those files. Beyond it, requests get `buffer-failed` (507).
    /// Why this default: Clients must not fill the disk, and it allows four bodies of the largest size.
    pub max_bytes: u64 = size(1, MAX_BODY_BYTES).or(4 << 30);
}

impl BufferStorage {
    /// Only a hint: a service manager may create the folder, and it may be inside of `privileges.chroot`.
    fn validate(&self, reader: &Reader<'_, BuffersKeys>) {
        let Some(folder) = &self.folder else { return };
        let Some(cause) = reader.cx.source().folder_problem(folder) else { return };

        reader.cx.hint(
            &reader.key_position(BUFFERS.folder),
            format!("the folder {folder:?} cannot be opened: {cause}"),
            "create it; until then, large uploads that are buffered get 507",
        );
    }
}
