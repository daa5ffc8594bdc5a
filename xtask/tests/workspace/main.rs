//! Rules for the workspace as a whole.

#![allow(clippy::unwrap_used, reason = "test code")]

mod features;
mod tidy;
