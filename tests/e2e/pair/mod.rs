//! Processes that take over from each other: shared affinity tables, upgrades, dropped privileges,
//! the watchdog, and systemd.

mod affinity_sync;
mod bans_and_limits;
mod drift;
pub(crate) mod helpers;
pub(crate) mod machines;
mod package;
mod privileges;
mod reload_parity;
mod systemd;
mod upgrade_program;
mod upgrade_relays;
mod upgrade_routes;
mod upgrade_state;
mod upgrade_under_load;
mod watchdog;
