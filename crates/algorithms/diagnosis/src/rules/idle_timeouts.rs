//! Finds WebSockets and TCP connections that often end by our idle timeout. Whether their clients
//! still needed them is not known, so that is a notice.

use evenkeel_admin_api::{ProblemKind, Severity};
use evenkeel_outcomes::Outcome;
use evenkeel_types::Reason;

use crate::finding::{Cause, Finding};
use crate::traffic::{RouteTraffic, Traffic};

/// Fewer recent timeouts are those of clients that have disappeared.
const MIN_TIMEOUTS: u64 = 5;

pub(super) fn find(route: &RouteTraffic<'_>, _: &Traffic<'_>) -> Option<Finding> {
    let ended = &route.recent.ended;
    let (outcome, closed) = ended.most_frequent(|outcome| outcome.reason == Reason::IdleTimeout)?;
    let opened = ended.count(|other| other == Outcome::of_status(outcome.status));
    if closed < MIN_TIMEOUTS || closed * 4 < opened {
        return None;
    }

    let what = if outcome.status == 101 { "WebSockets" } else { "connections" };
    let text = format!("the balancer closes many {what}, because they are idle");
    let mut finding = route.finding(ProblemKind::RequestsFailing, Severity::Notice, &text);
    finding.key.variant = Reason::IdleTimeout.to_string();
    finding.cause = Some(Cause::Reason(Reason::IdleTimeout));

    finding.add_evidence(&format!(
        "Recently, {closed} were closed that way, and {opened} were opened"
    ));
    finding.fix = Some(
        "If clients still need them, raise the listener's `idle_timeout` or the route's \
         `timeouts.stream_idle`, or make clients send pings."
            .to_owned(),
    );
    Some(finding)
}
