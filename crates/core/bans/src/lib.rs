//! Bans of clients.
//!
//! Owns: the table of bans, its merging between processes, and the set that workers read.
//!
//! Does not know: how offences are counted, or how records reach another process.

mod network;
mod set;
#[cfg(test)]
mod simulation;
mod table;

pub use network::Network;
pub use set::BanSet;
pub use table::{Ban, BanKey, BanTable, MAX_BANS};
