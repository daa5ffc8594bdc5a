//! A problem with an object.

use std::fmt;

use evenkeel_translation::{Note, Status};

use crate::kind::ObjectId;

/// A problem with an object, for an Event.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Notice {
    /// The object.
    pub object: ObjectId,
    /// One word, such as `HostTaken`.
    pub reason: &'static str,
    /// What is wrong, and what follows from it.
    pub message: String,
}

impl Notice {
    /// The same as all translators report it.
    pub fn note(&self) -> Note {
        let status = match self.reason {
            "Rejected" => Status::Closed,
            "PoliciesJoined" | "ForeignAddress" => Status::Changed,
            _ => Status::Required,
        };

        let why = self.message.escape_debug().to_string().replace("\\\"", "\"").replace("\\'", "'");
        Note { status, why, quote: self.object.to_string() }
    }
}

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.note().fmt(f)
    }
}
