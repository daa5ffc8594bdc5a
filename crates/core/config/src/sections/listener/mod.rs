//! `[listener.NAME]` and its tables.

pub(crate) mod certificate_files;
pub(crate) mod tls;
