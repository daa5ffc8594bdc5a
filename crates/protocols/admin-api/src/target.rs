//! One target and its counters.

use serde::{Deserialize, Serialize};

use crate::history::{Answers, Traffic};
use crate::keywords::keyword_enum;

keyword_enum! {
    /// Whether a target may be chosen, and if not, why.
    TargetState {
        /// It is available, and has responded to a probe or a client.
        Up "up",
        /// No probe and no client has tried it yet. It is used like one that is up; but if it was
        /// added to a pool with probes that was already serving, only if no other target is
        /// available.
        Unknown "unknown",
        /// It finishes its work, and gets nothing new.
        Draining "draining",
        /// An operator has disabled it.
        Disabled "disabled",
        /// Its name has no address.
        Unresolved "unresolved",
        /// It fails in real traffic, but is still used, because too few other targets are left.
        Failing "failing",
        /// Probes found it down.
        Down "down",
        /// It failed in real traffic, and will be tried again later.
        Ejected "ejected",
        /// Its breaker is open, because it failed or was too slow: it gets nothing, even if no
        /// other target is left.
        Open "open",
        /// Its breaker is half-open: a few requests test it.
        HalfOpen "half-open",
        /// Its application is stopped until a client needs it, or is starting.
        Asleep "asleep",
    }
}

keyword_enum! {
    /// What the application of a pool with `sleep` is doing.
    SleepStatus {
        /// It runs.
        Awake "awake",
        /// It is being stopped.
        Stopping "stopping",
        /// It is stopped until a client needs it.
        Asleep "asleep",
        /// It is starting, and clients wait for it.
        Starting "starting",
        /// Its start has failed; a problem says why.
        Failed "failed",
    }
}

keyword_enum! {
    /// What targets are sorted by. Stats are those of the last second, and the largest comes first.
    TargetOrder {
        /// Those that do not work first, those that are up last.
        State "state",
        /// The lowest address first.
        Address "address",
        /// By name, and those without one by address.
        Name "name",
        /// Their weight.
        Weight "weight",
        /// Requests.
        Requests "requests",
        /// Failed requests.
        Errors "errors",
        /// The median latency.
        P50 "p50",
        /// The 99th percentile of latencies.
        P99 "p99",
        /// What is in flight.
        InFlight "in-flight",
    }
}

keyword_enum! {
    /// Where the list of a pool's targets is kept.
    TargetStore {
        /// In a configuration file. A reload undoes an edit that was not saved.
        File "file",
        /// With the pool's deployment. Every edit is stored there, and the file is not changed.
        Deployment "deployment",
        /// In the shared configuration of a fleet. Every edit is stored there, for all nodes.
        Fleet "fleet",
        /// At a source, such as Docker or the agents of an endpoint. Only states can be changed here.
        Source "source",
        /// Only in this process, since no file has the pool.
        Process "process",
    }
}

keyword_enum! {
    /// What has put a target into its pool.
    ListedBy {
        /// The pool's list of targets. Only these targets can be removed.
        Pool "pool",
        /// The pool's discovery source.
        Discovery "discovery",
        /// It is a connected agent, whose state and weight apply only to this node.
        Agent "agent",
        /// A deployment that has yet to switch.
        Deployment "deployment",
        /// The pool's key `emergency`.
        Emergency "emergency",
        /// Nothing lists it any more, and it finishes its work.
        Nothing "nothing",
    }
}

/// What decides whether an edit of a pool's targets works, and how long it lasts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct TargetOrigin {
    /// Where the list of the pool's targets is kept.
    pub store: TargetStore,
    /// What lists the target; omitted if the pool does not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub listed_by: Option<ListedBy>,
    /// The state that an operator has given this target, apart from that of its pool; omitted if the
    /// pool does not have it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(nullable = false))]
    pub state: Option<crate::Duty>,
    /// The target's weight in the configuration file, as it was last applied or saved; null if the
    /// file does not have the target.
    pub file_weight: Option<u16>,
}

impl TargetState {
    /// The states in which a target does not work, regardless of its admin state.
    pub const UNHEALTHY: [Self; 6] =
        [Self::Failing, Self::Down, Self::Ejected, Self::Open, Self::HalfOpen, Self::Unresolved];
}

/// A target of a pool. Its counters start when it is added, and survive reloads.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Target {
    /// Its pool.
    pub pool: String,
    /// As written in the configuration.
    pub address: String,
    /// Its `name`, or that of its agent, container or Consul instance.
    #[serde(default)]
    pub name: Option<String>,
    /// What routes, scripts and filters select it by.
    #[serde(default)]
    pub labels: std::collections::BTreeMap<String, String>,
    /// Its number, which is unique in this process.
    pub id: u32,
    /// Whether it may be chosen.
    pub state: TargetState,
    /// The named reason if it is not `up`.
    pub reason: Option<String>,
    /// Its share of the traffic, 0 to 1000.
    pub weight: u16,
    /// Lower numbers are preferred.
    pub priority: u16,
    /// The most concurrent requests or connections; null if unlimited.
    pub max_connections: Option<u32>,
    /// Whether it is the pool's emergency target.
    pub emergency: bool,
    /// Whether it is `unknown` and held back from traffic until its first probe or name resolution.
    #[serde(default)]
    pub pending: bool,
    /// Whether it is `down` only because it has another replication role than the pool wants
    /// (`probe-wrong-role`). Its server works, so this is no problem.
    #[serde(default)]
    pub standby: bool,
    /// The addresses of its name, or the address itself.
    pub resolved: Vec<String>,
    /// Since when no name server has confirmed these addresses (RFC 3339, UTC); null if they are
    /// confirmed. They stay in use.
    #[serde(default)]
    pub stale_since: Option<String>,
    /// The named reason for `stale_since`.
    #[serde(default)]
    pub stale_reason: Option<String>,
    /// A description of its current problem, such as an expired certificate or a malformed response.
    #[serde(default)]
    pub fault: Option<String>,
    /// Requests (HTTP) or connections (TCP) in flight.
    pub in_flight: u64,
    /// The HTTP requests among them that end by themselves, unlike WebSockets and event streams.
    #[serde(default)]
    pub finite_requests: u64,
    /// Requests (HTTP) or connections (TCP) that were sent to it, including retries.
    pub requests: u64,
    /// Connections opened.
    pub connects: u64,
    /// Failed connection attempts.
    pub connect_errors: u64,
    /// Requests over reused connections.
    pub reused: u64,
    /// Responses by status class (HTTP).
    pub answers: Answers,
    /// Requests or connections without a valid response.
    pub failures: u64,
    /// Failed attempts that were retried with another target.
    pub retries: u64,
    /// Current number of consecutive failures.
    pub failures_in_a_row: u32,
    /// Bytes sent to the target.
    pub bytes_to: u64,
    /// Bytes received from the target.
    pub bytes_from: u64,
    /// Time to the response head (HTTP) or to connect (TCP).
    pub latency: Latency,
    /// What happened during the last second.
    #[serde(default)]
    pub recent: Traffic,
}

impl Target {
    /// Whether it does not work. A standby does.
    pub fn is_unhealthy(&self) -> bool {
        TargetState::UNHEALTHY.contains(&self.state) && !self.standby
    }

    /// Its address, followed by its name if it has one: `10.0.0.1:80 (web1)`.
    pub fn label(&self) -> String {
        match &self.name {
            Some(name) => format!("{} ({name})", self.address),
            None => self.address.clone(),
        }
    }
}

/// Latencies in microseconds. A timeout counts with the time that was waited. Percentiles are at
/// most 3.1% too low, and never too high; they are 0 if nothing was measured.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Latency {
    /// Number of measurements.
    pub count: u64,
    /// The mean; 0 if nothing was measured.
    pub mean_us: u64,
    /// The median.
    pub p50_us: u64,
    /// The 99th percentile.
    pub p99_us: u64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_the_same_in_json_and_in_text() {
        for word in TargetState::WORDS {
            let state: TargetState = word.parse().unwrap();
            assert_eq!(state.to_string(), *word);
            assert_eq!(serde_json::to_string(&state).unwrap(), format!("{word:?}"));
        }
        let error = "healthy".parse::<TargetState>().unwrap_err();
        assert_eq!(
            error.to_string(),
            "unknown value \"healthy\"; valid values: up, unknown, draining, disabled, unresolved, failing, down, ejected, open, half-open, asleep"
        );
    }
}
