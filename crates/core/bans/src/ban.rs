//! One ban.

use std::fmt;
use std::time::Duration;

use evenkeel_types::{ListenerName, Reason};
use ipnet::IpNet;

/// A ban as of some moment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ban {
    /// What it applies to.
    pub key: BanKey,
    /// How long it still lasts; zero if it was lifted.
    pub remaining: Duration,
    /// When it was added or last changed, in seconds since 1970.
    pub since: u64,
    /// The last offence; `None` for an operator's ban.
    pub cause: Option<Cause>,
}

/// What a ban applies to.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct BanKey {
    /// The clients, in the form that [`parse_network`](crate::parse_network) returns.
    pub network: IpNet,
    /// `None` for all.
    pub listener: Option<ListenerName>,
    /// Whether other nodes get it. They never see the versions of local bans, so these are apart.
    pub is_shared: bool,
}

/// The offence that has led to a ban.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// One that this release knows.
    Known(Reason),
    /// From a node with a newer release. Its ban applies, and is passed on unchanged.
    Unknown(Box<str>),
}

impl From<&str> for Cause {
    fn from(text: &str) -> Self {
        text.parse().map_or_else(|_| Self::Unknown(text.into()), Self::Known)
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Known(reason) => reason.fmt(f),
            Self::Unknown(text) => text.fmt(f),
        }
    }
}
