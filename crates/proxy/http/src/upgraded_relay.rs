//! The relay of a connection that has switched protocols, usually to WebSocket. It may move to the
//! new process in an upgrade, and a WebSocket that we end gets a close frame.

use std::future::pending;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_net::rt::{self, Instant};
use evenkeel_net::{DrainSignal, Relay, ResumedRelay, Socket, Stream};
use evenkeel_state::{AdmittedConnection, ByteMeter, Lease, ListenerView};
use evenkeel_types::{HandoverRecord, Reason};

use crate::filters::{FilterChain, SessionWatch, throttle};
use crate::telemetry::log_line::LogLine;
use crate::telemetry::tail;
use crate::upstream::peer_checks::client_vanished;
use crate::worker_context::WorkerContext;

const OFFSET_IN: &str = "request.offset_in";
const OFFSET_OUT: &str = "request.offset_out";
/// How often a stopping worker checks whether its WebSockets have closed.
const CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What such a relay belongs to.
pub(crate) struct UpgradedRelay<'a> {
    pub(crate) shared: &'a WorkerContext,
    pub(crate) admitted: &'a AdmittedConnection,
    /// `None` if the connection has moved here in an upgrade that removed its target.
    pub(crate) lease: Option<&'a Lease>,
    pub(crate) drain: &'a DrainSignal,
    /// It is one stream of an HTTP/2 connection.
    pub(crate) is_stream: bool,
    pub(crate) client_socket: Option<&'a Socket>,
    pub(crate) session: SessionWatch,
}

impl UpgradedRelay<'_> {
    /// Runs the relay, and returns why it ended. `count` counts the target's bytes, and `describe`
    /// returns the fields of the request's log line.
    pub(crate) async fn run(
        &self,
        mut relay: Relay<'_>,
        count: impl Fn(),
        describe: impl FnOnce() -> HandoverRecord,
    ) -> Reason {
        self.lease.iter().for_each(|lease| lease.set_upgraded());
        let client = relay.client();
        let count = || {
            self.admitted.count_bytes(client.received(), client.sent());
            count();
        };
        let describe = || {
            let mut record = describe();
            record.set("protocol", "http");
            self.admitted.describe(&mut record);
            self.lease.iter().for_each(|lease| lease.describe(&mut record));
            self.session.describe(&mut record);
            record
        };
        let is_websocket = relay.is_websocket();
        let _open = is_websocket.then(|| Rc::clone(&self.shared.open_websockets));
        let target = relay.target();
        let relaying = relay.run_until_moved(self.drain, &count, describe);
        let reason = match rt::either(relaying, self.must_end(target, is_websocket)).await {
            rt::Either::Left(Reason::IdleTimeout) => Reason::IdleTimeout,
            rt::Either::Left(reason) | rt::Either::Right(reason @ Reason::ClientVanished) => {
                return reason;
            }
            rt::Either::Right(reason) => reason,
        };
        relay.close_websocket(count).await;
        reason
    }

    /// Waits until the relay must end, in the cases in which its task is not simply dropped.
    async fn must_end(&self, target: &Stream, is_websocket: bool) -> Reason {
        let closed = async {
            if !is_websocket {
                return pending().await;
            }
            let (close, mut closed) = rt::mpsc::channel(1);
            // Closing an HTTP/2 connection must still end all its streams.
            if !self.is_stream {
                let close = close.clone();
                self.admitted.live.on_close(move || _ = close.try_send(()));
            }
            match rt::either(closed.recv(), self.shared.stop.signal().started()).await {
                rt::Either::Left(_) => Reason::ClosedByAdmin,
                rt::Either::Right(()) => Reason::Draining,
            }
        };
        let timeout = self.admitted.view.http.settings.client_ack_timeout;
        let vanished = pin!(client_vanished(self.client_socket, timeout));

        let went_down = Lease::relay_must_end(self.lease, async |live, timeout| {
            target.is_gone_while(|| live.is_down(), timeout).await
        });

        let lost_access = Box::pin(self.session.ended(self.admitted));

        match rt::either(rt::either(closed, lost_access), rt::either(went_down, vanished)).await {
            rt::Either::Left(rt::Either::Left(reason) | rt::Either::Right(reason))
            | rt::Either::Right(rt::Either::Left(reason)) => reason,
            rt::Either::Right(rt::Either::Right(())) => Reason::ClientVanished,
        }
    }
}

/// Records the client's byte counts before the request, which its log line excludes.
pub(crate) fn set_start_offsets(record: &mut HandoverRecord, (received, sent): (u64, u64)) {
    record.set(OFFSET_IN, received);
    record.set(OFFSET_OUT, sent);
}

/// Sends every WebSocket of the worker a close frame, and waits until they have ended.
pub(crate) async fn close_websockets(shared: &WorkerContext) {
    shared.stop.start();
    // Each of them ends within `Relay::CLOSE_TIMEOUT`.
    while Rc::strong_count(&shared.open_websockets) > 1 {
        rt::sleep(CLOSE_POLL_INTERVAL).await;
    }
}

/// Continues a connection that the old process of an upgrade has relayed so far.
pub(crate) async fn resume(
    shared: Rc<WorkerContext>,
    admitted: AdmittedConnection,
    resumed: ResumedRelay,
    drain: DrainSignal,
) {
    let ResumedRelay { client, target, record } = resumed;
    let lease = Lease::resume(&admitted.worker, &record);
    lease.iter().for_each(|lease| lease.set_awaits_head(false));
    admitted.live.set_target(lease.as_ref().map(Lease::id));
    let _held = route_filters(&admitted.view, &record).map(FilterChain::inherit_request);
    let mut request = ResumedRequest { admitted, client, record, resumed: Instant::now() };
    let mut relay = Relay::resume(&request.client, &target, &mut request.record, &shared.buffers);
    let chain = route_filters(&request.admitted.view, &request.record);
    relay.limit(|direction| throttle(chain, direction, || request.admitted.live.client));
    let meter = ByteMeter::starting_at(target.received(), target.sent());
    let lease = lease.as_ref();
    let count = || {
        lease.iter().for_each(|lease| lease.count_bytes(&meter, target.received(), target.sent()));
    };
    let describe = || {
        let mut record = request.record.clone();
        request.log_line().describe(&mut record);
        record
    };
    let admitted = &request.admitted;
    let upgraded = UpgradedRelay {
        shared: &shared,
        admitted,
        lease,
        drain: &drain,
        is_stream: false,
        client_socket: request.client.transport_socket(),
        session: SessionWatch::resume(&request.record),
    };
    let reason = upgraded.run(relay, count, describe).await;
    request.admitted.set_close_reason(reason);
}

/// The filters of the route that the request has taken.
fn route_filters<'v>(view: &'v ListenerView, record: &HandoverRecord) -> Option<&'v FilterChain> {
    let plan = match record.text("route") {
        Some(label) => {
            let index = view.config.routes().iter().position(|route| *route.label == *label)?;
            view.routes.get(index)
        }
        None => view.default.as_ref(),
    };
    FilterChain::within(plan?.filters.as_ref()?)
}

/// A request that began in an earlier process. It is counted and logged however it ends.
struct ResumedRequest {
    admitted: AdmittedConnection,
    client: Stream,
    record: HandoverRecord,
    resumed: Instant,
}

impl ResumedRequest {
    fn log_line(&self) -> LogLine<'_> {
        let offset = |name| self.record.get(name).unwrap_or(0);
        let mut line = LogLine::resume(&self.record);
        line.bytes_in = self.client.received().saturating_sub(offset(OFFSET_IN));
        line.bytes_out = self.client.sent().saturating_sub(offset(OFFSET_OUT));
        line.timings.iter_mut().for_each(|timings| timings.total += self.resumed.elapsed());
        line
    }
}

impl Drop for ResumedRequest {
    fn drop(&mut self) {
        let reason = self.admitted.reason();
        if reason == Reason::HandedOver {
            return self.admitted.set_moved();
        }
        let line = self.log_line();
        let client_info = self.admitted.client_info();
        line.write(&client_info, reason);
        tail::report(&line, &client_info, reason);
        self.admitted.counters().request_ends.count(reason);
        self.admitted.count_bytes(self.client.received(), self.client.sent());
    }
}
