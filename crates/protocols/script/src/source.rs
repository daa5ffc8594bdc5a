//! What is read from the code of a script without running it.

mod tokens;
pub(crate) mod unsupported;
