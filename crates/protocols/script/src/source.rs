//! What is read from the code of a script without running it.

pub(crate) mod concatenation;
mod tokens;
pub(crate) mod unsupported;
