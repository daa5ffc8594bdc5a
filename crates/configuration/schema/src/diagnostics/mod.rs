//! Errors and hints about a configuration, with positions and suggestions.

pub mod problem;
pub mod suggest;
pub mod value_error;
