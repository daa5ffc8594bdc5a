//! What needs an operator's attention.

use serde::{Deserialize, Serialize};

use crate::keywords::keyword_enum;

keyword_enum! {
    /// How urgent a problem is.
    Severity {
        /// Clients are affected, or a machine is lost.
        Critical "critical",
        /// Clients are still served.
        Warning "warning",
        /// Nothing is broken.
        Notice "notice",
    }
}

keyword_enum! {
    /// How a site serves its clients.
    SiteState {
        /// Its clients are served.
        Working "working",
        /// Several of its clients suffer.
        Degraded "degraded",
        /// All its requests fail, or all those for some of its pages.
        Down "down",
        /// No client has shown yet whether it works.
        Unknown "unknown",
    }
}

keyword_enum! {
    /// What a problem is about. Problems of the same severity that affect equally many requests are
    /// listed in this order. Later versions may add kinds.
    ProblemKind {
        /// A pool has no available target.
        PoolUnavailable "pool-unavailable",
        /// More than a few requests or connections fail.
        RequestsFailing "requests-failing",
        /// Requests of real clients get a 4xx response, or their connections are not accepted.
        RequestsRejected "requests-rejected",
        /// A full pool rejects or challenges strangers and heavy users in favour of other clients.
        RequestsShed "requests-shed",
        /// Redirects lead back to where they began.
        RedirectLoop "redirect-loop",
        /// Requests take long, or get no response.
        RequestsSlow "requests-slow",
        /// A worker has no time to spare.
        WorkerSaturated "worker-saturated",
        /// One client sends most of the requests.
        BusyClient "busy-client",
        /// Several targets of a pool claim to be the primary.
        SeveralPrimaries "several-primaries",
        /// Another machine has the addresses of a virtual router, and no election decides between the two.
        RouterConflict "router-conflict",
        /// A listener that is an agent has no tunnel.
        AgentDisconnected "agent-disconnected",
        /// A node of the cluster is unreachable.
        NodeDown "node-down",
        /// The process has ended without a shutdown three times within an hour.
        ProcessCrashing "process-crashing",
        /// No process was running. Only the stored history has this kind.
        ProcessStopped "process-stopped",
        /// An idle application cannot be stopped.
        StopFailed "stop-failed",
        /// This machine cannot hold the addresses of a virtual router.
        RouterFault "router-fault",
        /// The last reload of the configuration file was rejected.
        ReloadRejected "reload-rejected",
        /// This node cannot use the store of its fleet, or rejects the shared configuration.
        FleetFailing "fleet-failing",
        /// Another node has other routes, guards, deployments or drains than this one.
        NodeDiffers "node-differs",
        /// A certificate in use has expired.
        CertificateExpired "certificate-expired",
        /// A name has no valid automatic certificate, and ordering one has failed.
        CertificateMissing "certificate-missing",
        /// Half of the time for renewing an automatic certificate is gone.
        RenewalOverdue "renewal-overdue",
        /// An automatic certificate cannot be renewed or stored.
        RenewalFailing "renewal-failing",
        /// A certificate file cannot be used.
        CertificateBroken "certificate-broken",
        /// The keys for tokens cannot be read.
        KeysFailing "keys-failing",
        /// A list of addresses or a database of countries cannot be read.
        ListFailing "list-failing",
        /// Users cannot log in at a login provider.
        LoginFailing "login-failing",
        /// An application firewall gives no valid responses.
        FirewallFailing "firewall-failing",
        /// An application firewall that only observes would have rejected requests.
        FirewallWouldReject "firewall-would-reject",
        /// The receiver of notifications or of the heartbeat fails.
        NotificationsFailing "notifications-failing",
        /// The history cannot be written.
        HistoryFailing "history-failing",
        /// Some targets of a pool do not work.
        TargetsDown "targets-down",
        /// A TCP target accepts connections but has stopped replying, and no probe can tell why.
        TargetSilent "target-silent",
        /// A pool has `keep_port`, but one of its agents sends all clients to one port.
        AgentWithoutPorts "agent-without-ports",
        /// A pool's discovery source fails, or no name server confirms its addresses.
        DiscoveryFailing "discovery-failing",
        /// The folder of the cache is full, slow, read-only or damaged.
        CacheDiskFailing "cache-disk-failing",
        /// A limit has recently made the balancer drop or ignore something.
        LimitReached "limit-reached",
        /// A node of the cluster is overloaded, or agents do not arrive there.
        NodeDegraded "node-degraded",
        /// A certificate in use expires within 21 days, or proportionally less if it lasts under 90 days.
        CertificateExpiring "certificate-expiring",
        /// The targets of a pool differ widely in latency, and its algorithm ignores that.
        UnevenLatency "uneven-latency",
        /// The running configuration has changes that the file does not have.
        UnsavedChanges "unsaved-changes",
    }
}

keyword_enum! {
    /// What kind of event a reason names.
    ReasonClass {
        /// A connection, request or tunnel ended as intended.
        Normal "normal",
        /// A client or an API request was rejected.
        Rejection "rejection",
        /// A target or the balancer failed.
        Failure "failure",
        /// A state changed, for better or worse.
        Change "change",
    }
}

/// Something that needs attention.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Problem {
    /// What it is about.
    // Text, so that clients can read the kinds of later versions.
    #[cfg_attr(feature = "openapi", schema(value_type = ProblemKind))]
    pub kind: String,
    /// How urgent it is.
    pub severity: Severity,
    /// The name of the pool, site, listener, node, virtual router, certificate file or key source;
    /// null for the process.
    pub subject: Option<String>,
    /// The sites whose requests suffer, or that use the pool; at most 100.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sites: Vec<String>,
    /// One sentence for display.
    pub message: String,
    /// Sentences that support the message, and that describe its consequences. They may quote the
    /// path of a request, so display them as text.
    #[serde(default)]
    pub evidence: Vec<String>,
    /// Sentences about the targets and their errors. They quote no request, so notifications have them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub details: Vec<String>,
    /// What to do; null if the message says it.
    #[serde(default)]
    pub fix: Option<String>,
    /// When the problem began (RFC 3339, UTC).
    #[serde(default)]
    pub since: Option<String>,
    /// When the problem ended; null while it lasts.
    #[serde(default)]
    pub until: Option<String>,
}
