//! Explains which target of a pool would serve a request, and why.

use std::sync::Arc;
use std::time::{Duration, Instant};

use evenkeel_admin_api::{Candidate, ExplainedPool, Explanation, Outcome, Setting};
use evenkeel_balance::Algorithm;
use evenkeel_config::{RequestTimeouts, Retry, Service, duration_text};
use evenkeel_http1::Method;
use evenkeel_state::{
    AffinityKey, AttemptFailure, Availability, Pool, RetryDecision, SelectionCause, SendState,
    Target, TargetSelector, TargetStatus, decide_retry, uptime,
};
use evenkeel_types::Reason;

use super::ExplainContext;

/// Maximum number of targets listed, to keep the output readable.
const MAX_TARGETS: usize = 16;

/// The properties of a request that affect target selection. The default stands for a plain
/// connection.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct SelectionInput {
    /// See [`evenkeel_state::TargetSelector::set_affinity_key`].
    pub(super) affinity_key: Option<AffinityKey>,
    pub(super) method: Option<Method>,
    /// The index of the request's route.
    pub(super) route: Option<usize>,
}

pub(super) fn explain(
    context: &ExplainContext<'_>,
    pool: &Arc<Pool>,
    input: SelectionInput,
    explanation: &mut Explanation,
) {
    let mut selector = TargetSelector::new(context.worker.hold(pool), context.client);
    input.affinity_key.into_iter().for_each(|affinity_key| selector.set_affinity_key(affinity_key));
    let availability = selector.preview(context.worker, Instant::now());
    let timeout = duration_text(pool.config.limits.queue_timeout);
    let (chosen, why) = match &availability {
        Availability::Target(target, by) => {
            explanation.outcome = Outcome::Forward;
            explanation.summary = format!("{} of pool {} gets it", target.address, pool.name());
            (Some(target), why(pool, target, *by).to_owned() + &auto_inputs(pool, target, *by))
        }
        Availability::Wait if pool.awaits_start() => {
            explanation.outcome = Outcome::Wait;
            explanation.summary =
                format!("pool {} gets it, and wakes if it is asleep", pool.name());
            (None, "the target is chosen once the application is ready".to_owned())
        }
        Availability::Wait => {
            explanation.outcome = Outcome::Wait;
            explanation.summary =
                format!("it waits for a target of pool {}, at most {timeout}", pool.name());
            (None, "every target that is available is at its limit".to_owned())
        }
        Availability::Unavailable(reason) => {
            context.reject(*reason, explanation);
            (None, explanation.summary.clone())
        }
    };
    // The chosen one is listed in any case.
    let is_chosen = |target: &Arc<Target>| chosen.is_some_and(|chosen| chosen.id == target.id);
    let (mut listed, rest) = pool.targets.split_at(pool.targets.len().min(MAX_TARGETS));
    let late = rest.iter().find(|target| is_chosen(target));
    if late.is_some() {
        listed = &listed[..MAX_TARGETS - 1];
    }
    explanation.pool = Some(ExplainedPool {
        name: pool.name().to_string(),
        algorithm: pool.config.algorithm_name().to_owned(),
        chosen: chosen.map(|target| target.address.to_string()),
        why,
        targets: listed.iter().chain(late).map(|target| candidate(target)).collect(),
        more_targets: pool.targets.len() - listed.len() - usize::from(late.is_some()),
    });
    if let Some(subset) = pool.subset() {
        let value = format!("only the targets with {subset}");
        explanation.effects.push(Setting { key: "subset".to_owned(), value });
    }
    if pool.config.discover.is_some() {
        explanation
            .assumed
            .push(format!("pool {} has not discovered any other targets", pool.name()));
    }
    explanation.limits = limits(context, pool, input);
}

fn candidate(target: &Target) -> Candidate {
    let status = target.status();
    let reason =
        if target.is_in_maintenance() { Some(Reason::Maintenance) } else { status.reason() };
    Candidate {
        address: target.address.to_string(),
        state: status.as_str().parse().ok(),
        reason: reason.map(|reason| reason.as_str().to_owned()),
        weight: target.weight.as_u16(),
        priority: target.priority,
        emergency: target.emergency,
        in_flight: target.live.in_flight().into(),
    }
}

fn why(pool: &Pool, target: &Target, by: SelectionCause) -> &'static str {
    match by {
        SelectionCause::Binding => return "the client is bound to it by a cookie",
        SelectionCause::AffinityTable => return "the client is in the affinity table",
        SelectionCause::FailBack => {
            return "it was the client's first target, and is available again";
        }
        SelectionCause::Header => return "by the value of the affinity header",
        SelectionCause::Algorithm => {}
    }
    if target.emergency {
        return "no other target is available";
    }
    match target.status() {
        TargetStatus::Down(_) if pool.available() > 0 => {
            return "too few others are left (fail_open_below_percent)";
        }
        TargetStatus::Ejected(_) | TargetStatus::Down(_) => return "no better target is left",
        _ if pool.available() == 1 => return "it is the only one available",
        _ => {}
    }
    match pool.config.algorithm {
        _ if pool.config.custom_algorithm.is_some() => "by the custom algorithm",
        Algorithm::RoundRobin => "it is its turn; the next request gets another one",
        Algorithm::LeastConnections => "it has the fewest connections for its weight",
        Algorithm::Random => "drawn at random; the next request may get another one",
        Algorithm::P2c => "the less busy one of two drawn at random",
        Algorithm::PeakEwma => "the faster one of two drawn at random",
        Algorithm::Auto => "it should respond soonest, by load, latency and failures",
        Algorithm::IpPortHash => "by a hash of the client's address and port",
        Algorithm::IpHash
        | Algorithm::ConsistentHash
        | Algorithm::Maglev
        | Algorithm::Rendezvous => "by a hash of the client's address",
        Algorithm::First => "it is the first one available",
    }
}

/// What `auto` knows of the chosen target, and of the first few that it avoids.
fn auto_inputs(pool: &Pool, chosen: &Target, by: SelectionCause) -> String {
    const MAX_AVOIDED: usize = 3;
    if pool.config.algorithm != Algorithm::Auto || by != SelectionCause::Algorithm {
        return String::new();
    }
    let millis = |latency: Duration| format!("{:.1} ms", latency.as_secs_f64() * 1e3);
    let own = chosen.live.history.typical_latency();
    let others =
        pool.targets.iter().filter(|other| other.id != chosen.id && pool.may_choose(other));
    let avoided = others.filter_map(|other| {
        let history = &other.live.history;
        let what = if history.is_failing() {
            "fails often".to_owned()
        } else if history.is_stalled(uptime()) {
            "has stopped responding".to_owned()
        } else {
            let slow = own? * 3 / 2 + Duration::from_millis(1);
            format!("takes {}", millis(history.typical_latency().filter(|theirs| *theirs > slow)?))
        };
        Some(format!("; {} {what}", other.address))
    });
    let latency = own.map(|own| format!(", usually {}", millis(own))).unwrap_or_default();
    format!(
        ": {} in flight{latency}{}",
        chosen.live.in_flight(),
        avoided.take(MAX_AVOIDED).collect::<String>()
    )
}

/// The timeouts and the retry policy that apply.
fn limits(context: &ExplainContext<'_>, pool: &Pool, input: SelectionInput) -> Vec<Setting> {
    let setting = |key: &str, value| Setting { key: key.to_owned(), value };
    let mut all = vec![setting("connect_timeout", duration_text(pool.config.connect_timeout))];
    if let Service::Http(http) = &context.view.config.service {
        let route = input.route.and_then(|index| context.view.config.routes().get(index));
        let route = route.map(|route| &route.policies.timeouts);
        let timeouts = RequestTimeouts { listener: &http.settings, route, grpc: None };
        all.push(setting("timeouts.response", duration_text(timeouts.response())));
        all.push(setting("timeouts.body", duration_text(timeouts.body())));
        let text = |time| if time == Duration::MAX { "none".into() } else { duration_text(time) };
        all.extend(timeouts.stream_idle().map(|idle| setting("timeouts.stream_idle", text(idle))));
        all.extend(timeouts.total().map(|total| setting("timeouts.total", text(total))));
    } else if let Some(idle) = context.view.config.idle_timeout() {
        all.push(setting("idle_timeout", duration_text(idle)));
    }
    if pool.config.has_limit() || pool.targets.iter().any(|target| target.max_connections.is_some())
    {
        all.push(setting("limits.queue_timeout", duration_text(pool.config.limits.queue_timeout)));
    }
    all.push(setting("retry", retries(&pool.config.retry, input.method)));
    all
}

/// The failures after which another target is tried, according to the real retry logic.
fn retries(retry: &Retry, method: Option<Method>) -> String {
    let is_idempotent = method.is_some_and(Method::is_idempotent);
    let repeats = |failure, is_unread| {
        let sent = SendState { is_whole: true, is_idempotent, is_unread };
        let next = decide_retry(retry, sent, failure, || retry.attempts > 0, || true);
        matches!(next, RetryDecision::OtherTarget | RetryDecision::SameTarget)
    };
    let mut causes: Vec<String> = Vec::new();
    causes.extend(repeats(AttemptFailure::Dial, true).then(|| "connect".to_owned()));
    if method.is_some() {
        causes.extend(repeats(AttemptFailure::Stale, false).then(|| "stale".to_owned()));
        causes.extend(repeats(AttemptFailure::Broken, false).then(|| "failure".to_owned()));
        causes.extend(repeats(AttemptFailure::Timeout, false).then(|| "timeout".to_owned()));
        let statuses = retry
            .on_status
            .iter()
            .filter(|status| repeats(AttemptFailure::Status(**status), false));
        causes.extend(statuses.map(u16::to_string));
    }
    match causes.is_empty() {
        true => "none".to_owned(),
        false => format!("up to {} after {}", retry.attempts, causes.join(", ")),
    }
}
