//! Process-wide settings: top-level keys, privileges and telemetry.

pub(crate) mod telemetry;
pub(crate) mod top_level;
