//! Operating system resources of a test: processes, directories, namespaces and mounts.

pub(crate) mod admission;
pub(crate) mod bpf_fs;
pub(crate) mod external;
pub(crate) mod netns;
pub(crate) mod process;
pub(crate) mod programs;
pub(crate) mod small_disk;
pub(crate) mod temp_dir;
