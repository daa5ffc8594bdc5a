//! A problem as it is found at one moment, without its start and its end.

use std::ops::RangeInclusive;

use evenkeel_admin_api::{ProblemKind, Severity};
use evenkeel_outcomes::{Outcome, Phase, Scope};
use evenkeel_types::{PoolName, Reason, TargetId};

/// What makes the findings of two moments the same problem.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct FindingKey {
    /// What is wrong.
    pub kind: ProblemKind,
    /// The pool, site, file or node that the problem is about.
    pub subject: Option<String>,
    /// Tells apart the problems of one kind and subject.
    pub variant: String,
}

/// Why requests suffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The requests end for this reason.
    Reason(Reason),
    /// The requests spend their time in this phase.
    Phase(Phase),
}

/// A problem at one moment.
#[derive(Debug, Clone)]
pub struct Finding {
    /// Identifies the problem over time.
    pub key: FindingKey,
    /// How urgent the problem is.
    pub severity: Severity,
    /// One sentence. The log gets it, so it has no path of a request.
    pub message: String,
    /// Sentences that support the message.
    pub evidence: Vec<String>,
    /// Sentences about the targets and their errors, which quote no request.
    pub details: Vec<String>,
    /// What to do, in whole sentences.
    pub fix: Option<String>,
    /// What to do about the change that the problem began with.
    pub undo: Option<String>,
    /// Why requests suffer, if that is known.
    pub cause: Option<Cause>,
    /// What most of these requests get.
    pub outcome: Option<Outcome>,
    /// Whose requests suffer, the worst first.
    pub scopes: Vec<Scope>,
    /// The names of the sites that the problem concerns.
    pub sites: Vec<String>,
    /// The target that nearly all of these requests went to.
    pub target: Option<TargetId>,
    /// The pool, if its targets are unhealthy only for errors that a request can provoke.
    pub ejecting_pool: Option<PoolName>,
    /// An operator has ordered this state, such as a pause.
    pub is_ordered: bool,
    /// How many recent requests have suffered.
    pub affected: u64,
    /// How many other findings have been folded into this one.
    pub consequences: usize,
    /// The seconds in which these requests ended.
    pub seconds: Option<RangeInclusive<u64>>,
}

impl FindingKey {
    /// A key without a variant.
    pub fn new(kind: ProblemKind, subject: Option<&str>) -> Self {
        Self { kind, subject: subject.map(str::to_owned), variant: String::new() }
    }
}

impl Finding {
    /// A finding with the fix that its kind has in general.
    pub fn new(key: FindingKey, severity: Severity, message: &str) -> Self {
        Self {
            fix: general_fix(key.kind).map(str::to_owned),
            key,
            severity,
            message: sentence(message),
            evidence: Vec::new(),
            details: Vec::new(),
            undo: None,
            cause: None,
            outcome: None,
            scopes: Vec::new(),
            sites: Vec::new(),
            target: None,
            ejecting_pool: None,
            is_ordered: false,
            affected: 0,
            consequences: 0,
            seconds: None,
        }
    }

    /// Adds a sentence to the evidence, unless it is there already.
    pub fn add_evidence(&mut self, text: &str) {
        let text = sentence(text);

        // A detail after a colon may have been quoted in another sentence.
        let gist = text.split_once(": ").map_or(text.as_str(), |(_, detail)| detail);
        if !self.evidence.iter().any(|known| known.ends_with(gist)) {
            self.evidence.push(text);
        }
    }

    /// Adds a sentence to the details, unless it is there already.
    pub fn add_detail(&mut self, text: &str) {
        let text = sentence(text);
        if !self.details.contains(&text) {
            self.details.push(text);
        }
    }

    /// Sets the cause, and the fix that the reason declares.
    pub fn set_reason(&mut self, reason: Reason) {
        self.cause = Some(Cause::Reason(reason));
        if let Some(advice) = reason.advice() {
            self.fix = Some(advice.to_owned());
        }
    }

    /// The pool of the requests that suffer most.
    pub fn pool(&self) -> Option<&PoolName> {
        self.scopes.first()?.pool.as_ref()
    }
}

/// Such as `31 %`. Only all is 100 %, and only nothing is 0 %.
pub(crate) fn percent(part: u64, whole: u64) -> String {
    let percent = match part {
        0 => 0,
        _ if part >= whole => 100,
        _ => ((part * 100 + whole / 2) / whole).clamp(1, 99),
    };
    format!("{percent} %")
}

/// Such as `with 503 (no-target)`, or `with the application's 500`.
pub(super) fn describe_outcome(Outcome { status, reason }: Outcome) -> String {
    match (status, reason) {
        (400.., Reason::Finished | Reason::ClientReset) => {
            format!("with the application's {status}")
        }
        (400.., _) => format!("with {status} ({reason})"),
        _ => format!("with {reason}"),
    }
}

/// The first line of a text, with one full stop.
fn sentence(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default().trim_end_matches('.');
    let full_stop = if line.ends_with('?') { "" } else { "." };
    format!("{line}{full_stop}")
}

/// `None` if the message has the fix, or if the fix depends on the cause.
fn general_fix(kind: ProblemKind) -> Option<&'static str> {
    use ProblemKind as Kind;

    Some(match kind {
        Kind::PoolUnavailable => "Add a target, or check the pool's discovery source or agents.",
        Kind::TargetsDown => "Run `evenkeel status targets`, and read the logs of these targets.",
        Kind::SeveralPrimaries => "Stop or demote all primaries but one.",
        Kind::AgentDisconnected => {
            "Check `agent.connect` and `agent.token`; the log has the error."
        }
        Kind::NodeDown => return Reason::NodeUnreachable.advice(),
        Kind::ProcessCrashing => {
            "Read the logs of the service and the kernel from before the last start, and check the \
             service's memory limit."
        }
        Kind::RouterFault => "Remove the cause; `evenkeel status vrrp` shows the router's state.",
        Kind::RouterConflict => {
            "Let both firewalls admit IP protocol 112, and compare `version`, `router_id` and \
             `unicast_peers` on both machines."
        }
        Kind::ReloadRejected => "Correct the file until `evenkeel check` passes, and reload.",
        Kind::FleetFailing => "Run `evenkeel fleet status`, and check the store and that node.",
        Kind::NodeDiffers => "Give both nodes the same configuration, deployments and drains.",
        Kind::CertificateExpired | Kind::CertificateExpiring | Kind::CertificateBroken => {
            "Replace the file with a valid certificate and its key."
        }
        Kind::CertificateMissing | Kind::RenewalOverdue | Kind::RenewalFailing => {
            return Reason::CertificateMissing.advice();
        }
        Kind::KeysFailing => return Reason::KeysMissing.advice(),
        Kind::NotificationsFailing => {
            "Check `[notify]` and the receiver, and run `evenkeel notify test`."
        }
        Kind::HistoryFailing => {
            "Make room on the disk, and keep the folder writable. Move a damaged file away, together with \
             its -wal and -shm files; a new one is then begun."
        }
        Kind::ListFailing => {
            "Check that this machine can read the file or the URL, or resolve the host names."
        }
        Kind::CacheDiskFailing => {
            "Check the disk of `cache.disk.folder`, its free space and its permissions. Until then, \
             more requests go to the targets."
        }
        Kind::LoginFailing => return Reason::LoginUnavailable.advice(),
        Kind::FirewallFailing => return Reason::FirewallFailed.advice(),
        Kind::FirewallWouldReject => {
            "Find the rules in the firewall's log, and add exclusions for real users. Then remove \
             `firewall.mode`."
        }
        Kind::DiscoveryFailing => "Check the pool's `discover` or `[resolver]`, and that server.",
        Kind::NodeDegraded => "Run `evenkeel status nodes`, and add nodes if all are busy.",
        Kind::UnsavedChanges => {
            "Make the same changes in the file, or repeat them with `--save`. After a rollback, the \
             file still has the change that was undone."
        }
        Kind::WorkerSaturated => {
            "Add cores and raise `workers.count`, or reduce costly work such as scripts, \
             compression and TLS handshakes. Check whether other processes take the CPU."
        }
        Kind::BusyClient => {
            "If that is not intended, set a `rate_limit`, or use `evenkeel ban add` for the address."
        }
        _ => return None,
    })
}
