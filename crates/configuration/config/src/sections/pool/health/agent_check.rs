//! `agent_check` in `[pool.NAME.health]`.

use evenkeel_schema::prelude::*;

section! {
    /// With each probe, asks a program on the server [for its weight and its
    /// state](../guides/health-checks.md#servers-that-report-their-own-state), like HAProxy's
    /// `agent-check`.
    AGENT_CHECK: AgentCheckKeys = "pool.NAME.health.agent_check";
    pub struct AgentCheck;

    /// The TCP port of that program, at the target's IP address.
    pub port?: u16 = count(1, 65_535).required();
    /// The text to send after connecting.
    pub send: Option<String> = prose(MAX_PROBE_BYTES);
}
