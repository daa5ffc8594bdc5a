//! The choice of a TCP congestion control algorithm.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// Linux's `TCP_CA_NAME_MAX`, less the final zero.
const MAX_ALGORITHM_BYTES: usize = 15;

/// The algorithm that paces what a TCP connection sends.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum CongestionControl {
    /// The default of the system.
    System,
    /// The algorithm that has this name in the kernel.
    Named(Arc<str>),
}

/// A text cannot be the name of an algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("an algorithm's name has 1 to {MAX_ALGORITHM_BYTES} lower-case letters, digits or '_'")]
pub struct CongestionControlError;

impl CongestionControl {
    /// The name to give to the kernel; `None` leaves a socket as it is.
    pub fn name(&self) -> Option<&str> {
        match self {
            Self::System => None,
            Self::Named(name) => Some(name),
        }
    }
}

impl FromStr for CongestionControl {
    type Err = CongestionControlError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let is_plain = text.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        if !is_plain || text.is_empty() || text.len() > MAX_ALGORITHM_BYTES {
            return Err(CongestionControlError);
        }

        Ok(if text == "system" { Self::System } else { Self::Named(text.into()) })
    }
}

impl fmt::Display for CongestionControl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name().unwrap_or("system"))
    }
}
