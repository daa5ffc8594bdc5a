//! Reads files for workers, which must never wait for a disk.

mod folder;
mod private;
mod reader;
mod threads;

pub use folder::Folder;
pub use private::{PrivatePath, is_private, mark_private};
pub use reader::{FileReader, SendFile, SharedFile};
pub use threads::{DiskTask, spawn};
