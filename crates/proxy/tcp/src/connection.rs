//! One TCP connection.

use std::borrow::Cow;
use std::future::Future;
use std::rc::Rc;
use std::sync::Arc;

use evenkeel_net::{
    Buffer, DialError, DrainSignal, Relay, RelayDirection, RelayTimeouts, ResumedRelay, Stream,
    Throttle, dial_with_tls, rt,
};
use evenkeel_outcomes::Phase;
use evenkeel_state::{
    AdmittedConnection, AttemptFailure, ByteMeter, ClientInfo, ErrorDetail, FailedAttempt, Lease,
    Pool, RetryDecision, SendState, TargetSelector, bandwidth_client,
};
use evenkeel_types::{AgentKind, ClientAddr, Destination, Reason};

use crate::context::WorkerContext;
use crate::early_data::send_early_data;
use crate::log::{self, ConnectionStats};
use crate::outcome::PendingOutcome;
use crate::{peek, postgres};

/// A target reads nothing before its connection is established, so a failed attempt can always be
/// retried.
const UNSENT: SendState = SendState { is_whole: true, is_idempotent: false, is_unread: true };

/// The pool that another part has chosen for a client, and the bytes that it has read for that.
#[derive(Debug)]
pub struct Routed {
    /// The client's pool.
    pub pool: Arc<Pool>,
    /// What the target gets first.
    pub ahead: Buffer,
    /// The traffic in the connection, which decides which agents can serve it.
    pub kind: AgentKind,
}

/// Serves one client from its first byte to its last. `wanted`: its pool, if that is not up to the
/// listener.
pub(crate) async fn serve(
    shared: Rc<WorkerContext>,
    admitted: AdmittedConnection,
    client: Stream,
    mut wanted: Option<Box<Routed>>,
    drain: DrainSignal,
) {
    let mut connection = ClientConnection {
        admitted,
        client,
        stats: ConnectionStats::default(),
        started: rt::Instant::now(),
    };
    let ClientConnection { admitted, client, stats, .. } = &mut connection;
    let mut ahead = shared.buffers.buffer();
    let kind = wanted.as_ref().map_or(AgentKind::Streams, |routed| routed.kind);
    let mut postgres_hello = None;
    let pool = if let Some(routed) = &mut wanted {
        std::mem::swap(&mut ahead, &mut routed.ahead);
        Ok(&routed.pool)
    } else if admitted.view.routes.is_empty() {
        admitted.view.default_pool().ok_or(Reason::NoRoute)
    } else {
        // Boxed: rarely needed, and larger than the state of every connection.
        Box::pin(peek::pool(admitted, client, &mut ahead, &mut stats.hello, &mut postgres_hello))
            .await
    };
    let pool = match pool {
        Ok(pool) => pool,
        Err(reason) => {
            client.reset_on_drop(true);
            return admitted.set_close_reason(reason);
        }
    };
    stats.pool = Some(pool.name().clone());
    let mut selector = TargetSelector::new(admitted.worker.hold(pool), admitted.live.client);
    selector.set_traffic(kind);
    let mut begun = rt::Instant::now();
    stats.outcome = PendingOutcome::begin(admitted, selector.pool(), begun);
    let mut connected =
        connect(&shared, &mut selector, admitted, client, &mut ahead, stats, &mut begun).await;
    if let (Some(hello), Ok((_, target))) = (postgres_hello, &connected) {
        let granted = Box::pin(postgres::request_tls(target, &mut ahead)).await;
        connected = granted.and(connected);
        ahead = *hello;
    }
    let reason = match connected {
        Ok((lease, target)) => {
            log::record(admitted, pool, stats, begun.elapsed(), Reason::Finished);
            let config = &admitted.view.config;
            let timeout = RelayTimeouts {
                idle: config.idle_timeout(),
                probed_idle: config.probed_idle_timeout(),
                abort_on_close: config.abort_on_close,
            };
            let direction = |buffer| RelayDirection::new(&shared.buffers, buffer, None, true);
            let down = direction(shared.buffers.buffer());
            let mut relay =
                Relay::new(&connection.client, &target, direction(ahead), down, timeout);
            connection.relay(&mut relay, Some(&lease), &ByteMeter::default(), &drain).await
        }
        Err(reason) => {
            log::record(admitted, pool, stats, begun.elapsed(), reason);
            client.reset_on_drop(true);
            reason
        }
    };
    connection.admitted.set_close_reason(reason);
}

/// Continues a connection that the old process of an upgrade has relayed so far.
pub(crate) async fn resume(
    shared: Rc<WorkerContext>,
    admitted: AdmittedConnection,
    resumed: ResumedRelay,
    drain: DrainSignal,
) {
    let ResumedRelay { client, target, mut record } = resumed;
    let lease = Lease::resume(&admitted.worker, &record);
    let now = rt::Instant::now();
    let started = now.checked_sub(record.duration("total_us").unwrap_or_default()).unwrap_or(now);
    let mut connection =
        ClientConnection { admitted, client, stats: ConnectionStats::default(), started };
    let mut relay = Relay::resume(&connection.client, &target, &mut record, &shared.buffers);
    connection.stats = ConnectionStats::resume(record);
    let meter = ByteMeter::starting_at(target.received(), target.sent());
    let reason = connection.relay(&mut relay, lease.as_ref(), &meter, &drain).await;
    drop(relay);
    connection.admitted.set_close_reason(reason);
}

/// An admitted client. It gets its log line however it ends, even if an operator closes it.
struct ClientConnection {
    admitted: AdmittedConnection,
    client: Stream,
    stats: ConnectionStats,
    started: rt::Instant,
}

impl Drop for ClientConnection {
    fn drop(&mut self) {
        let reason = self.admitted.reason();
        let outcome = if reason.is_failure() { reason } else { Reason::NoReply };
        self.stats.outcome.end(&self.admitted, self.stats.queued, outcome);

        if reason == Reason::HandedOver {
            // The new process writes the line.
            return self.admitted.set_moved();
        }
        let mut client_info = self.admitted.client_info();
        client_info.tls_info = client_info.tls_info.or(self.stats.hello.take());
        let stats = (&self.stats, self.started.elapsed());
        log::line(&client_info, Some(stats), &self.client, self.admitted.reason());
    }
}

/// Rejects a client that was not admitted with a reset, since there is no message that every
/// protocol would understand.
pub(crate) fn reject(client_info: &ClientInfo, client: &Stream, reason: Reason) {
    client.reset_on_drop(true);
    log::line(client_info, None, client, reason);
}

/// Gets a lease and a connection, trying further targets after failures that the client never sees.
/// Stops if the client disconnects. `ahead` is left with the bytes that the client has sent and the
/// target has not received. `begun` is advanced by the time during which an agent was already
/// serving the client.
async fn connect(
    shared: &WorkerContext,
    selector: &mut TargetSelector,
    admitted: &AdmittedConnection,
    client: &Stream,
    ahead: &mut Buffer,
    stats: &mut ConnectionStats,
    begun: &mut rt::Instant,
) -> Result<(Lease, Stream), Reason> {
    loop {
        stats.outcome.enter(Phase::Queue);
        let found = {
            let now = rt::Instant::now().into_std();
            let mut gone = std::pin::pin!(client_gone(admitted, client, ahead));
            selector.next(&admitted.worker, now, rt::sleep, |cx| gone.as_mut().poll(cx)).await
        };
        stats.queued = selector.queued();
        let found = found?;
        let lease = found.ok_or(Reason::ClientReset)?;
        stats.attempts += 1;
        stats.last_target = Some(lease.id());
        stats.outcome.enter(Phase::Connect);
        let dialled = rt::Instant::now();
        let dialling = async {
            let to = destination(admitted, &lease, client);
            if shared.own_listeners.loops_back(&admitted.view.config.name, &to) {
                return Err(Reason::Loop.into());
            }
            let target = lease.target();
            dial_with_tls(&*shared.dial, &to, target.peer.as_deref(), &shared.buffers).await
        };
        let stream = match rt::either(dialling, client_gone(admitted, client, ahead)).await {
            rt::Either::Left(stream) => stream,
            rt::Either::Right(()) => return Err(Reason::ClientReset),
        };
        let error = match stream {
            Ok(stream) => {
                stats.connected = dialled.elapsed();
                stats.target = Some(Arc::clone(lease.target()));
                let mut is_taken = true;
                if stream.is_tunnelled() {
                    admitted.live.set_target(Some(lease.id()));
                    // Boxed, so that it does not enlarge the state of every connection.
                    is_taken = Box::pin(send_early_data(admitted, client, ahead, &stream)).await?;
                    if is_taken {
                        *begun += dialled.elapsed().saturating_sub(stats.connected);
                    }
                }
                if is_taken {
                    // After a TLS handshake, the kernel would delay the acknowledgement for which
                    // the second part of a greeting may wait.
                    if lease.target().peer.is_some() {
                        stream.quick_ack();
                    }

                    lease.connected(stats.connected.as_micros() as u64);
                    return Ok((lease, stream));
                }
                stats.target = None;
                DialError::from(Reason::ConnectRefused)
            }
            Err(error) => error,
        };
        let reason = error.reason;
        stats.failed_attempts.push(FailedAttempt {
            target: lease.id(),
            reason,
            after: begun.elapsed(),
        });
        let detail = error.target_detail(lease.destination());
        lease.set_protocol_error(detail.map(|what| ErrorDetail { reason, what }));
        lease.counters().connect_errors.add(1);
        lease.record_if_timeout(reason, dialled.elapsed());

        // The client has chosen a closed port. A retry would move its affinity away from its session.
        if reason == Reason::ConnectRefused && has_chosen_port(admitted, &lease, client) {
            lease.excuse_failures();
            lease.failed(reason);
            return Err(reason);
        }
        if selector.failed(&lease, UNSENT, AttemptFailure::Dial, reason)
            != RetryDecision::OtherTarget
        {
            return Err(reason);
        }
        selector.allow_redial();
    }
}

/// Waits until the client disconnects. If a half-close counts as that, what it sends meanwhile is
/// read into `ahead`.
async fn client_gone(admitted: &AdmittedConnection, client: &Stream, ahead: &mut Buffer) {
    if admitted.view.config.abort_on_close {
        client.ended(ahead).await;
    } else if admitted.live.client == ClientAddr::Unix {
        rt::either(client.broken(), client.hung_up()).await;
    } else {
        client.broken().await;
    }
}

impl ClientConnection {
    /// Relays between client and target. There is no lease if the connection has moved here in an
    /// upgrade that removed its target.
    async fn relay(
        &self,
        relay: &mut Relay<'_>,
        lease: Option<&Lease>,
        meter: &ByteMeter,
        drain: &DrainSignal,
    ) -> Reason {
        let Self { admitted, client, .. } = self;
        let target = relay.target();
        if let Some(limits) = &admitted.view.bandwidth {
            let client = bandwidth_client(admitted.live.client);
            relay.limit(|direction| Some(Throttle::new(limits, direction, client)));
        }
        admitted.live.set_target(lease.map(Lease::id));
        let is_resumed = self.stats.inherited.is_some();
        let measurement = lease.map_or(0, Lease::measurement);
        let mut has_responded = false;
        let mut awaits_reply = is_resumed;
        if let Some(lease) = lease.filter(|lease| !is_resumed && lease.expects_greeting()) {
            awaits_reply = true;
            lease.await_reply(admitted.live.client.ip());
        }
        let mut count = || {
            admitted.count_bytes(client.received(), client.sent());
            let Some(lease) = lease else { return };
            lease.count_bytes(meter, target.received(), target.sent());
            if !awaits_reply && target.received() == 0 && client.received() > 0 {
                awaits_reply = true;
                lease.await_reply(admitted.live.client.ip());
            }
            if !has_responded && target.received() > 0 {
                has_responded = true;
                self.stats.outcome.end(admitted, self.stats.queued, Reason::Finished);
                lease.set_protocol_error(None);
                if !is_resumed {
                    let is_greeting = client.received() == 0;
                    lease.record_reply(admitted.live.client.ip(), measurement, is_greeting);
                }
            }
        };
        let describe = || {
            let mut record = self.stats.describe(self.started.elapsed());
            admitted.describe(&mut record);
            lease.iter().for_each(|lease| lease.describe(&mut record));
            record
        };
        let relaying = relay.run_until_moved(drain, &mut count, describe);
        let must_end = Lease::relay_must_end(lease, async |live, timeout| {
            target.is_gone_while(|| live.is_down(), timeout).await
        });
        let reason = match rt::either(relaying, must_end).await {
            rt::Either::Left(reason) => reason,
            rt::Either::Right(reason) => {
                client.reset_on_drop(true);
                target.reset_on_drop(true);
                reason
            }
        };
        let Some(lease) = lease else { return reason };
        if target.is_tunnelled() {
            // The early data may have been all that the client sent.
            lease.count_bytes(meter, target.received(), target.sent());
        }
        if target.received() == 0 && !is_resumed {
            if !awaits_reply && matches!(reason, Reason::TargetReset | Reason::TargetClosed) {
                lease.await_reply(admitted.live.client.ip());
            }
            self.handle_no_reply(lease, reason);
        }

        // A TLS 1.3 server reports what is wrong with our certificate only after we consider the
        // handshake complete.
        match target.tls_error() {
            Some(what) => {
                lease.set_protocol_error(Some(ErrorDetail { reason: Reason::TlsBroken, what }));
                Reason::TlsBroken
            }
            None => reason,
        }
    }

    /// Reports a connection that has ended for this reason, without a byte from the target.
    fn handle_no_reply(&self, lease: &Lease, reason: Reason) {
        const MIN_REPLY_WAIT: std::time::Duration = std::time::Duration::from_millis(200);

        let failure = match reason {
            Reason::TargetReset => reason,
            Reason::TargetClosed => Reason::TargetClosedEarly,
            // A client that leaves without sending anything has only checked the port.
            _ if self.client.received() == 0 => return,
            // A client that closes at once may expect no reply.
            Reason::ClientClosed if self.started.elapsed() < MIN_REPLY_WAIT => return,
            Reason::ClientClosed => Reason::TargetClosedEarly,
            Reason::ClientReset | Reason::IdleTimeout => Reason::RequestTimeout,
            _ => return,
        };

        if lease.record_no_reply(self.admitted.live.client.ip(), failure) {
            self.stats.outcome.end(&self.admitted, self.stats.queued, failure);
        }
    }
}

/// With `keep_port`, the port that the client has connected to, here or at the balancer of this agent.
fn kept_port(admitted: &AdmittedConnection, lease: &Lease, client: &Stream) -> Option<u16> {
    // A client of `forward` has connected to the port for tunnels, which is not the one that it wants.
    if !lease.pool().config.keep_port || admitted.view.config.tunnel().is_some() {
        None
    } else if client.is_tunnelled() {
        client.requested_port()
    } else {
        client.local_addr().map(|local| local.port())
    }
}

/// Whether the client has chosen the target's port, which may be closed although the target works.
fn has_chosen_port(admitted: &AdmittedConnection, lease: &Lease, client: &Stream) -> bool {
    kept_port(admitted, lease, client)
        .is_some_and(|port| client.is_tunnelled() || lease.destination().is_other_port(port))
}

/// Where to connect for this client.
fn destination<'l>(
    admitted: &AdmittedConnection,
    lease: &'l Lease,
    client: &Stream,
) -> Cow<'l, Destination> {
    let to = admitted.destination_for(lease, || client.local_addr());
    if let Some(port) = kept_port(admitted, lease, client) {
        return Cow::Owned(to.with_port(port));
    }
    to
}
