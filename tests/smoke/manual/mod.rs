//! End to end: the manual agrees with the binary. Its examples work, and its generated pages are
//! current. `UPDATE_GOLDEN=1` rewrites those pages.

mod api;
mod commands;
mod config_blocks;
mod metrics;
mod scripts;
