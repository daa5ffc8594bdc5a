//! The texts from which a node of a fleet has loaded its configuration.

use std::collections::HashSet;
use std::fmt;
use std::sync::Arc;

use evenkeel_types::PoolName;

/// What messages call the shared configuration.
pub const SHARED_ORIGIN: &str = "<fleet>";

/// A node keeps the texts of its own files, so that a new shared configuration does not also apply
/// what an operator is editing there. Outside of a fleet, this is empty.
#[derive(Clone, Default)]
pub struct FleetTexts {
    /// The node's own part.
    pub own: Option<Arc<OwnFiles>>,
    /// The shared configuration; `None` if the node has had none yet.
    pub shared: Option<Arc<str>>,
}

/// The files of one node.
pub struct OwnFiles {
    /// The name and text of the main file, and then those of the included files.
    pub files: Vec<(String, String)>,
    /// The pools that they define.
    pub pools: HashSet<PoolName>,
}

/// Configurations are compared by their meaning, not by their texts.
impl PartialEq for FleetTexts {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for FleetTexts {}

impl fmt::Debug for FleetTexts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FleetTexts")
    }
}
