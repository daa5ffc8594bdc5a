//! The implementations for Linux. Their comments describe the interface that `posix` has, too.

pub(crate) mod channel;
pub mod files;
pub(crate) mod named_socket;
pub(crate) mod pipe;
pub(crate) mod privileges;
pub(crate) mod process;
mod seccomp;
pub(crate) mod socket;
pub(crate) mod stack;
pub(crate) mod udp;
pub(crate) mod usage;
