//! Tests of routes that need a whole configuration.

mod errors;
mod path_bypass;
mod reader;
