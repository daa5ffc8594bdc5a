//! The implementations for macOS and FreeBSD. The feature `portable` selects them on Linux, too.
//! Comments say only how they differ from those in `linux`.

pub(crate) mod channel;
pub mod files;
pub(crate) mod named_socket;
pub(crate) mod pipe;
pub(crate) mod privileges;
pub(crate) mod process;
pub(crate) mod socket;
pub(crate) mod stack;
pub(crate) mod udp;
pub(crate) mod usage;
