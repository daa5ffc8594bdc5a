//! Static files.
//!
//! The `files` filter turns a URL into a path below the root. [`lookup`] finds and opens the file
//! on a disk thread, unless it is in the worker's [`cache`]. [`conditions`] evaluates the request's
//! validators and range, and [`body`] yields the bytes.

pub(crate) mod body;
pub(crate) mod cache;
pub(crate) mod conditions;
pub(crate) mod lookup;
