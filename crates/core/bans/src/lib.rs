//! Bans of clients, by an operator or for their offences.
//!
//! Owns: the [`Bans`] of a process and every change to them, the set that workers read, the merging
//! of [`BanRecord`]s from other processes, and the text forms of records and networks.
//!
//! Does not know: how offences are counted, how records reach another process, or the time. The
//! [`Clock`] is an argument.

mod ban;
mod bans;
mod network;
mod record;
mod set;
#[cfg(test)]
mod simulation;
mod table;

pub use ban::{Ban, BanKey, Cause};
pub use bans::{Bans, ChangeCursor, Clock, Offender, TableFull};
pub use network::{NetworkError, client_network, display_network, parse_network};
pub use record::{BanRecord, MalformedRecord};
