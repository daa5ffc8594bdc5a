//! `[pool.NAME.retry]`.

use std::fmt;
use std::time::Duration;

use evenkeel_schema::diagnostics::suggest::nearest;
use evenkeel_schema::prelude::*;

section! {
    /// Retries failed attempts, with another target if there is one.
    RETRY: RetryKeys = "pool.NAME.retry", alone attempts;
    pub struct Retry: Default, read(reader);

    /// The maximum number of retries after the first attempt.
    /// Why this default: With three attempts in total, clients do not notice one dead target among
    /// many.
    pub attempts: u8 = count(0, MAX_ATTEMPTS).or(2);
    /// `connect`: no connection could be established. `stale`: a reused connection was already
    /// closed. `failure`: the target closed before it responded to an idempotent request.
    /// `timeout`: it did not respond to one within `timeouts.response`. A status from 400 to 599:
    /// the response to an idempotent request had this status; if there is no other target, the same
    /// one is retried.
    /// Why this default: These retries are safe by RFC 9110 §9.2.2: an idempotent request,
    /// including `PUT` and `DELETE`, may be executed twice, but no other request is repeated once a
    /// target may have read it. A request that timed out is often slow everywhere, and may still be
    /// running. Add statuses only if you know what they mean in your application.
    on: Vec<Condition> = one_or_list(
        &ValueKind::CustomSyntax { what: "\"connect\", \"stale\", \"failure\", \"timeout\" or a status such as \"503\"" }, MAX_ENTRIES)
        .or_texts(&["connect", "stale", "failure"]),
        print |retry, out| out.put(RETRY.on, &retry.conditions());
    /// Also repeat requests that a target may have carried out already, although carrying them out
    /// twice may do harm (`POST`, `PATCH`).
    /// Why this default: A `POST` that is executed twice may place two orders. Enable it for
    /// services that detect duplicates.
    pub non_idempotent: bool = flag(false);
    /// HTTP: how much of a request's body is kept, so that it can be sent again. If more has been
    /// forwarded, the request is not repeated.
    /// Why this default: It is enough for forms and most API calls.
    pub body_bytes: u32 = size(0, MAX_REPLAY_BYTES).or(16 << 10);
    /// The longest pause before the first retry because of a status. It doubles with each further
    /// one, up to ten times this. The pause itself is random, so that clients do not return all at
    /// once.
    /// Why this default: It lets a queue shrink without a noticeable delay. Envoy uses the same.
    pub backoff: Duration = wait(Duration::from_millis(25)).zero_is("no pause");
    /// HTTP: also send the request to a second target if it takes longer than 95 % of all requests,
    /// and use the first response. Only for `GET`, `HEAD` and `OPTIONS` without a body, and not for
    /// clients that `affinity` binds to a target.
    /// Why this default: It adds about 5 % more requests, and helps only if individual responses
    /// are slow at random.
    pub hedge: bool = flag(false);
    /// HTTP: if a connection [acknowledges nothing](liveness.md#a-target-vanishes) for this long, its
    /// requests are repeated as after `stale` or `failure`, as soon as a target accepts a new connection.
    /// Why this default: A working machine acknowledges within a round trip, however busy its
    /// application is. It equals the default of `connect_timeout`.
    pub ack_timeout: Duration = wait(seconds(2)).zero_is("connections are neither probed nor given up");
    /// HTTP: on a quiet tunnel, wait for the reply to a ping before a request such as a `POST` is
    /// sent, even if its agent is the only target. `false`
    /// [saves that round trip](agents.md#requests-that-do-not-wait-for-the-ping).
    /// Why this default: If the agent has vanished, the request can still go to its replacement.
    pub ping_sole_agent: bool = flag(true);
    /// Retries for `failure`, `timeout` and statuses, and hedged attempts, may add at most this
    /// share to the pool's requests.
    /// Why this default: Retries add load when servers are weakest, and a fifth more is tolerable.
    /// Finagle and Linkerd use the same.
    pub budget_percent: u8 = count(0, 100).or(20);

    let on = reader.get(RETRY.on);
    /// After a failed dial, try another target.
    pub on_connect: bool => on.contains(&Condition::Connect);
    /// If a reused connection turns out to be closed, try again.
    pub on_stale: bool => on.contains(&Condition::Stale);
    /// If the target closes before responding, retry an idempotent request on another target.
    pub on_failure: bool => on.contains(&Condition::Failure);
    /// The same if it does not respond within the response timeout.
    pub on_timeout: bool => on.contains(&Condition::Timeout);
    /// If the response has one of these statuses, retry an idempotent request on another target.
    pub on_status: Vec<u16> => statuses(&on);
}

impl Retry {
    fn conditions(&self) -> Vec<Condition> {
        let is_on = [self.on_connect, self.on_stale, self.on_failure, self.on_timeout];
        let named =
            NAMED.iter().zip(is_on).filter_map(|((_, named), is_on)| is_on.then_some(*named));
        named.chain(self.on_status.iter().copied().map(Condition::Status)).collect()
    }
}

/// An entry of `on`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Condition {
    Connect,
    Stale,
    Failure,
    Timeout,
    Status(u16),
}

const NAMED: [(&str, Condition); 4] = [
    ("connect", Condition::Connect),
    ("stale", Condition::Stale),
    ("failure", Condition::Failure),
    ("timeout", Condition::Timeout),
];

text_value!(Condition, condition);

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Status(status) => status.fmt(f),
            _ => NAMED
                .iter()
                .filter(|(_, named)| named == self)
                .try_for_each(|(word, _)| word.fmt(f)),
        }
    }
}

fn condition(word: &str) -> Result<Condition, ValueError> {
    let named = NAMED.iter().find(|(name, _)| *name == word).map(|(_, named)| *named);
    let status = word.parse().ok().filter(|status| word.len() == 3 && (400..600).contains(status));
    named.or(status.map(Condition::Status)).ok_or_else(|| {
        let choices = "it may be \"connect\", \"stale\", \"failure\", \"timeout\" or a status from \"400\" to \"599\"";
        let near = nearest(word, NAMED.map(|(name, _)| name));
        let advice = near.map_or_else(|| choices.to_owned(), |near| format!("did you mean {near:?}?"));
        ValueError::new(format!("{word:?} is not a condition for retries"), advice)
    })
}

/// The statuses among `conditions`, each once.
fn statuses(conditions: &[Condition]) -> Vec<u16> {
    let mut statuses = Vec::new();
    for condition in conditions {
        if let Condition::Status(status) = condition
            && !statuses.contains(status)
        {
            statuses.push(*status);
        }
    }
    statuses
}
