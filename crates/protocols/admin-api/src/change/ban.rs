//! Bans.

use serde::{Deserialize, Serialize};

use crate::change::non_null;

/// A network whose clients are rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Ban {
    /// An address, or a network such as `192.0.2.0/24`.
    pub network: String,
    /// The listener; null for all.
    pub listener: Option<String>,
    /// Seconds until it ends.
    pub expires_in_s: u64,
    /// Seconds since it was added or last changed.
    #[serde(default)]
    pub age_s: u64,
    /// The reason of the last offence; null if an operator has added it.
    pub reason: Option<String>,
    /// Whether other nodes get it.
    pub shared: bool,
}

/// The body of `POST bans`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct NewBan {
    /// An address, or a network.
    #[cfg_attr(feature = "openapi", schema(examples("192.0.2.0/24")))]
    pub network: String,
    /// Only on this listener; on all by default.
    #[serde(default, deserialize_with = "non_null", skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub listener: Option<String>,
    /// How many seconds it lasts, up to a year.
    #[cfg_attr(feature = "openapi", schema(minimum = 1, maximum = 31_536_000))]
    pub expires_in_s: u64,
}
