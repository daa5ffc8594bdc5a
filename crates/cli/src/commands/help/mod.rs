//! Descriptions of the command line, for other programs.

pub(crate) mod completions;
pub(crate) mod man;
