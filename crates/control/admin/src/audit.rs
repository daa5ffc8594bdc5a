//! The audit log: who changed what, and with what result. It records what changed, but no request
//! bodies, tokens or configuration texts.

use std::fmt;
use std::time::SystemTime;

use evenkeel_telemetry::log::Logs;
use evenkeel_types::{ClientAddr, is_unsafe_char};
use serde::Serialize;

use crate::time_format::rfc3339;

/// How many changes of a configuration are listed; for more, only their number is recorded.
const MAX_CHANGES: usize = 50;

/// Records changes. Implemented by the process that hosts the API.
pub trait AuditLog: Send + Sync + 'static {
    /// Records one change, successful or rejected. Must not block.
    fn record(&self, entry: &AuditEntry<'_>);

    /// How many entries were lost, because they could not be written.
    fn dropped(&self) -> u64;
}

/// Without an audit file, changes go to the process log.
impl AuditLog for Logs {
    fn record(&self, entry: &AuditEntry<'_>) {
        if !self.audit(entry.line()) {
            tracing::info!("{entry}");
        }
    }

    fn dropped(&self) -> u64 {
        self.audit_dropped()
    }
}

/// One requested change and its result. `Display` gives a human-readable form.
#[derive(Debug, Serialize)]
pub struct AuditEntry<'e> {
    time: String,
    who: String,
    what: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    subject: Option<&'e str>,
    #[serde(skip_serializing_if = "<[String]>::is_empty")]
    changes: &'e [String],
    #[serde(skip_serializing_if = "is_zero")]
    more_changes: usize,
    /// `done`, or the reason for the rejection.
    outcome: &'static str,
}

impl<'e> AuditEntry<'e> {
    pub(crate) fn new(who: ClientAddr, what: &'static str, outcome: &'static str) -> Self {
        let time = rfc3339(SystemTime::now());
        Self {
            time,
            who: who.to_string(),
            what,
            subject: None,
            changes: &[],
            more_changes: 0,
            outcome,
        }
    }

    /// Sets the object of the change.
    pub(crate) fn subject(mut self, subject: &'e str) -> Self {
        self.subject = Some(subject);
        self
    }

    pub(crate) fn changes(mut self, changes: &'e [String]) -> Self {
        let listed = changes.len().min(MAX_CHANGES);
        self.changes = &changes[..listed];
        self.more_changes = changes.len() - listed;
        self
    }

    /// The entry as one line of JSON, with its newline.
    pub fn line(&self) -> String {
        // Serialising text and numbers cannot fail.
        let json = serde_json::to_string(self).unwrap_or_default();
        let mut line = String::with_capacity(json.len() + 1);
        for character in json.chars() {
            // Unsafe characters can only occur inside strings here. They are valid JSON, but are
            // escaped so that they cannot spoof the log.
            if is_unsafe_char(character) {
                line.extend(
                    character.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")),
                );
            } else {
                line.push(character);
            }
        }
        line.push('\n');
        line
    }
}

impl fmt::Display for AuditEntry<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} by {}", self.what, self.who)?;
        if let Some(subject) = self.subject {
            write!(f, ": {subject}")?;
        }
        write!(f, ": {}", self.outcome)
    }
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands fields over by reference")]
fn is_zero(count: &usize) -> bool {
    *count == 0
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn large_change_is_truncated_with_a_count() {
        let changes: Vec<String> = (0..MAX_CHANGES + 7).map(|n| n.to_string()).collect();
        let entry = AuditEntry::new(ClientAddr::Unix, "replace-config", "done").changes(&changes);
        assert_eq!((entry.changes.len(), entry.more_changes), (MAX_CHANGES, 7));
    }

    #[test]
    fn entry_is_always_one_line() {
        let entry =
            AuditEntry::new(ClientAddr::Unix, "remove-target", "done").subject("first\n\"line\"");
        let text = entry.line();
        let shown = entry.to_string();
        assert_eq!((text.matches('\n').count(), text.ends_with("}\n")), (1, true), "{text}");
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(line["subject"], "first\n\"line\"");
        assert_eq!(shown, "remove-target by unix: first\n\"line\": done");
    }

    #[test]
    fn unsafe_chars_are_escaped() {
        let subject = "app unix:/run/\u{202e}kcos.a\u{7f}\u{e0041}é";
        let text = AuditEntry::new(ClientAddr::Unix, "add-target", "done").subject(subject).line();
        assert!(text.contains(r"unix:/run/\u202ekcos.a\u007f\udb40\udc41é"), "{text}");
        let line: serde_json::Value = serde_json::from_str(&text).unwrap();
        assert_eq!(line["subject"], subject);
    }
}
