//! `script` in `[pool.NAME.health]`: what a TCP probe sends and expects.

use std::sync::Arc;

use evenkeel_types::Regex;

use super::payload::{bytes, print_bytes, regex};
use evenkeel_schema::prelude::*;

table! {
    /// A step of a TCP probe: `{ send = "PING\r\n", expect = "+PONG" }`. It first sends, and then
    /// waits until the bytes received since the latest `send`, at most 64 KiB, match.
    STEP: StepKeys = "pool.NAME.health.script";

    /// The text to send.
    send: Text = prose(MAX_PROBE_BYTES);
    /// The bytes to send, in hexadecimal form.
    send_hex: Text = text("bytes such as \"0a ff\"", 4 * MAX_PROBE_BYTES);
    /// Text that the response must contain.
    expect: Text = prose(MAX_PROBE_BYTES);
    /// Bytes that the response must contain, in hexadecimal form.
    expect_hex: Text = text("bytes such as \"0a ff\"", 4 * MAX_PROBE_BYTES);
    /// A regular expression that must match somewhere in the response.
    expect_regex: Text = prose(1 << 10);
}

/// One step of a TCP probe. It has at least one of its parts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScriptStep {
    /// Sent first.
    pub send: Option<Arc<[u8]>>,
    /// The response must contain these bytes.
    pub expect: Option<Arc<[u8]>>,
    /// The response must match this.
    pub regex: Option<Regex>,
}

impl ScriptStep {
    pub(super) fn read(reader: &Reader<'_, StepKeys>) -> Option<Self> {
        let send = bytes(reader, STEP.send, STEP.send_hex);
        let expect = bytes(reader, STEP.expect, STEP.expect_hex);
        let regex = regex(reader, STEP.expect_regex);
        let keys = [STEP.send, STEP.send_hex, STEP.expect, STEP.expect_hex, STEP.expect_regex];
        if !keys.into_iter().any(|key| reader.has(key)) {
            reader.conflict(STEP.send, "this step does nothing", "add `send` or `expect`");
        }
        Some(Self { send: send?, expect: expect?, regex })
    }

    pub(super) fn print(&self, out: &mut TableEntries) {
        if let Some(send) = &self.send {
            print_bytes(out, STEP.send, STEP.send_hex, send);
        }
        if let Some(expect) = &self.expect {
            print_bytes(out, STEP.expect, STEP.expect_hex, expect);
        }
        out.maybe_text(STEP.expect_regex, self.regex.as_ref().map(Regex::as_str));
    }
}
