//! Access to files, above all for workers, which must never wait for a disk.
//!
//! Owns: the disk threads, opening files below a folder, reading and sending them, the list of
//! files that are never served, queues that spill to a file, noticing that a file has changed,
//! replacing a file atomically, and a [store] of objects with a limited size.
//!
//! Does not know: HTTP, what a file contains, or which system calls a platform has (`evenkeel-net`).

mod acl;
mod folder;
mod known;
mod private;
mod reader;
mod replace;
mod spelling;
mod spool;
pub mod store;
mod threads;
mod watched;

pub use acl::has_acl;
pub use folder::{Folder, FolderEntry, leaves_folder, read_folder};
pub use known::KnownFile;
pub use private::{PrivatePath, is_private, mark_private};
pub use reader::{FileReader, SendFile, SharedFile};
pub use replace::{
    FileAccess, ReplaceOptions, is_protected, replace_file, rewrite_file, write_state,
};
pub use spelling::is_spelled_exactly;
pub use spool::{Spool, SpoolLimits};
pub use threads::{DiskTask, spawn};
pub use watched::{UnreadableChanges, WatchedFile, describe_io_error, file_version};
