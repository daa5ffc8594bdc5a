//! One access log line per connection, and a record of those that waited long for a target, or in
//! vain.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use evenkeel_net::Stream;
use evenkeel_state::{
    AdmittedConnection, ClientInfo, FailedAttempt, Pool, RecordKind, RequestLine, RequestRecord,
    Target, TlsInfo,
};
use evenkeel_types::{HandoverRecord, PoolName, Reason, TargetId};

use crate::outcome::PendingOutcome;

/// What a connection did, for the access log.
#[derive(Debug, Default)]
pub(crate) struct ConnectionStats {
    /// The ClientHello information, if TLS is passed through.
    pub(crate) hello: Option<Rc<TlsInfo>>,
    pub(crate) pool: Option<PoolName>,
    pub(crate) target: Option<Arc<Target>>,
    pub(crate) attempts: u32,
    pub(crate) queued: Duration,
    pub(crate) connected: Duration,
    pub(crate) last_target: Option<TargetId>,
    pub(crate) failed_attempts: Vec<FailedAttempt>,
    pub(crate) outcome: PendingOutcome,
    /// What the old process knew, if the connection has moved here in an upgrade.
    pub(crate) inherited: Option<Box<HandoverRecord>>,
}

impl ConnectionStats {
    /// The fields of the log line, for the new process of an upgrade.
    pub(crate) fn describe(&self, total: Duration) -> HandoverRecord {
        let mut record = self.inherited.as_deref().cloned().unwrap_or_default();
        record.set("protocol", "tcp");
        self.hello.iter().for_each(|hello| hello.describe(&mut record));
        record.set("attempts", self.attempts);
        record.set_duration("queue_us", self.queued);
        record.set_duration("connect_us", self.connected);
        record.set_duration("total_us", total);
        record
    }

    /// The reverse of [`ConnectionStats::describe`].
    pub(crate) fn resume(record: HandoverRecord) -> Self {
        Self {
            pool: record.get("pool"),
            attempts: record.get("attempts").unwrap_or_default(),
            queued: record.duration("queue_us").unwrap_or_default(),
            connected: record.duration("connect_us").unwrap_or_default(),
            inherited: Some(Box::new(record)),
            ..Self::default()
        }
    }
}

/// Reports the outcome of target selection, also to the flight recorder if its sampler wants it.
pub(crate) fn record(
    admitted: &AdmittedConnection,
    pool: &Arc<Pool>,
    stats: &mut ConnectionStats,
    total: Duration,
    reason: Reason,
) {
    stats.outcome.end_wait(total, stats.queued);
    if reason != Reason::Finished {
        stats.outcome.end(admitted, stats.queued, reason);
    }

    let failed_attempts = std::mem::take(&mut stats.failed_attempts);
    let kind = RecordKind::of(reason.is_failure(), None, total);
    if !pool.live.sampler.should_record(total, kind) {
        return;
    }
    let record = RequestRecord {
        ended: SystemTime::now(),
        listener: admitted.live.listener.clone(),
        client: admitted.live.client,
        line: RequestLine::of(b""),
        status: 0,
        reason,
        detail: None,
        target: stats.last_target,
        failed_attempts,
        authentication: Duration::ZERO,
        request_scripts: Duration::ZERO,
        response_scripts: Duration::ZERO,
        throttled: Duration::ZERO,
        queued: stats.queued,
        connected: None,
        responded: None,
        total,
    };
    admitted.worker.recorder.submit(Some(pool), record);
}

/// Logs a client, if the access log is on. `served` is `None` for one that was not admitted.
pub(crate) fn line(
    client_info: &ClientInfo,
    served: Option<(&ConnectionStats, Duration)>,
    client: &Stream,
    reason: Reason,
) {
    client_info.worker.log.line(&client_info.view.live, |out, format| {
        let mut line = client_info.line(out, format, "tcp");
        match served.and_then(|(stats, _)| stats.pool.as_ref()) {
            Some(pool) => line.text("pool", pool.as_str()),
            None => line.absent("pool"),
        }
        match served.and_then(|(stats, _)| stats.target.as_ref()) {
            Some(target) => line.display("target", &target.address),
            None => {
                let inherited = served.and_then(|(stats, _)| stats.inherited.as_ref());
                line.maybe_bytes("target", inherited.and_then(|record| record.bytes("target")));
            }
        }
        if let Some((stats, total)) = served {
            line.number("attempts", u64::from(stats.attempts));
            line.micros("queue_us", stats.queued);
            line.micros("connect_us", stats.connected);
            line.micros("total_us", total);
        } else {
            ["attempts", "queue_us", "connect_us", "total_us"]
                .iter()
                .for_each(|key| line.absent(key));
        }
        line.number("bytes_in", client.received());
        line.number("bytes_out", client.sent());
        line.text("end", reason.as_str());
        line.end();
    });
}
