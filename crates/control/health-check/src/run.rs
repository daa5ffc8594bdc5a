//! One probe, from the first packet to the outcome.

use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::atomic::Ordering::Relaxed;
use std::task::Poll;
use std::time::Duration;

use evenkeel_config::{Check, ProbeSpec};
use evenkeel_health::Outcome;
use evenkeel_http1::ResponseDefect;
use evenkeel_net::{DialError, RelayedStream, Socket, WorkerDialer, connect, connect_tls};
use evenkeel_state::{ErrorDetail, TargetLive};
use evenkeel_types::{Destination, Reason};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::checks::fastcgi::FastCgiProbe;
use crate::checks::http::{self, Http1Probe};
use crate::checks::http2::Http2Probe;
use crate::checks::line_protocol::close;
use crate::checks::mysql::MysqlCheck;
use crate::checks::postgres::PostgresCheck;
use crate::error::ProbeError;
use crate::server_report;
use crate::spec::{CheckDestination, TargetProbeSpec};
use crate::stall_timeout::timeout_excluding_stalls;
use crate::transport::Transport;
use crate::{
    checks::custom, checks::datagram, checks::exec, checks::grpc, checks::redis, checks::script,
    checks::smtp,
};

/// How often to repeat a probe that failed while this thread was stalled, before giving up without
/// an outcome.
const MAX_STALL_RETRIES: u32 = 3;

/// After this long without a response, or a quarter of its timeout, a probe may be waiting for a thread
/// that one of our own connections occupies.
const MAX_PROMPT_RESPONSE_TIME: Duration = Duration::from_millis(100);

/// The least time before a second connection attempt (RFC 8305 §5).
const MIN_RECONNECT_DELAY: Duration = Duration::from_millis(100);

/// Probes a target, again if we were stalled meanwhile. `None` if nothing can be said about the
/// target.
pub(crate) async fn run_probe(spec: &TargetProbeSpec, dialer: &WorkerDialer) -> Option<Outcome> {
    let mut may_have_moved = spec.is_agent();
    let mut may_switch_tls = true;
    for _ in 0..=MAX_STALL_RETRIES {
        // Done before the timeout starts: the time spent locating an agent says nothing about its
        // server.
        let streams = match open_streams(spec, dialer).await {
            Ok(streams) => Ok(streams),
            Err(Reason::ConnectTimeout) => Err(ProbeError::from(Reason::ProbeTimeout)),
            Err(_) => return None,
        };
        let checking = async { making_room(spec, run_checks(spec, streams?)).await };
        let checking = timeout_excluding_stalls(spec.timeout(), checking);
        let (waited, agent_line) = tokio::join!(checking, server_report::ask_agent(spec));
        let timeout_error = spec.take_timeout_error();
        let has_switched_tls = spec.take_switched_tls();
        let has_connected = spec.report_flags.has_connected.swap(false, Relaxed);
        let is_slow = has_connected && waited.output.is_none();
        let checks = waited.output.unwrap_or(Err(timeout_error));
        let result = server_report::apply(spec, agent_line.as_deref(), checks);
        let is_full = matches!(result, Err(ProbeError::Full { .. }));
        let (reason, detail) = match result {
            // If we were stalled, a healthy target looks just like this.
            Err(ProbeError::Target {
                reason: Reason::ProbeTimeout | Reason::ProbeFailed | Reason::TargetClosedEarly,
                ..
            }) if waited.stalled => {
                continue;
            }
            // The path to the agent may have closed meanwhile. If so, the next attempt finds
            // another path, or none.
            Err(ProbeError::Target { reason, .. }) if may_have_moved && is_no_response(reason) => {
                may_have_moved = false;
                continue;
            }
            Err(ProbeError::Target { .. }) if has_switched_tls && may_switch_tls => {
                may_switch_tls = false;
                continue;
            }
            Err(ProbeError::Local) => return None,
            Err(ProbeError::Target { reason, detail }) => (Some(reason), detail),
            Err(ProbeError::Full { detail }) => (Some(Reason::ProbeNotReady), Some(detail)),
            Ok(()) => (None, None),
        };

        let error = reason.zip(detail).map(|(reason, what)| ErrorDetail { reason, what });
        let server = spec.report_flags.server.take();
        for live in spec.lives() {
            live.set_server(server);
            live.set_failed_probe(reason.is_some());
            live.set_full(is_full);
            live.set_slow(is_slow && reason == Some(Reason::ProbeTimeout));

            // An error recorded by an earlier probe no longer applies.
            let is_old = live.error().is_some_and(|known| is_outdated(spec, live, &known));
            if error.is_some() || is_old {
                live.set_error(error.clone());
            }
        }
        return Some(reason.map_or(Outcome::ProbeOk, Outcome::ProbeFailed));
    }
    None
}

/// Awaits the checks. If they take long, a target at its `max_connections` closes one connection.
async fn making_room(
    spec: &TargetProbeSpec,
    checks: impl Future<Output = Result<(), ProbeError>>,
) -> Result<(), ProbeError> {
    let mut checks = pin!(checks);
    let prompt = MAX_PROMPT_RESPONSE_TIME.min(spec.health.connect_timeout() / 4);
    if let Ok(result) = timeout(prompt, &mut checks).await {
        return result;
    }

    let _waiting: Vec<_> = spec.lives().filter_map(TargetLive::add_waiting_probe).collect();
    checks.await
}

/// The kernel repeats a lost SYN only after a second, which is the usual timeout of a whole probe. So
/// a second connection attempt begins earlier.
async fn connect_despite_loss(to: &Destination) -> Result<Socket, DialError> {
    let second = async {
        tokio::time::sleep((to.timeout() / 3).max(MIN_RECONNECT_DELAY)).await;
        connect(to).await
    };

    tokio::select! {
        biased;
        result = connect(to) => result,
        Ok(socket) = Box::pin(second) => Ok(socket),
    }
}

/// Opens one stream per check for an agent, and none for other targets.
async fn open_streams(
    spec: &TargetProbeSpec,
    dialer: &WorkerDialer,
) -> Result<Vec<RelayedStream>, Reason> {
    let mut streams = Vec::new();
    if spec.is_agent() {
        for call in &spec.destinations {
            streams.push(dialer.dial(&call.destination).await?);
        }
    }
    Ok(streams)
}

/// Whether a probe can fail for this reason without any response from the server.
fn is_no_response(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::ProbeTimeout
            | Reason::ProbeRefused
            | Reason::ProbeFailed
            | Reason::TargetClosedEarly
            | Reason::TlsHandshakeFailed
    )
}

/// Whether a probe that did not find this error shows that it is gone.
fn is_outdated(spec: &TargetProbeSpec, live: &TargetLive, known: &ErrorDetail) -> bool {
    if known.is_of_response() || known.reason == Reason::ProtocolMismatch {
        // A good health page does not disprove what clients still get.
        let is_http = |probe: &ProbeSpec| matches!(probe.check, Check::Http(_));
        return spec.health.probes.iter().any(is_http) && live.failures_in_a_row() == 0;
    }
    if matches!(known.reason, Reason::TlsVerifyFailed | Reason::TlsHandshakeFailed) {
        // Then only a check that negotiates TLS can have reported it.
        return !spec.pool_uses_tls && spec.destinations.iter().all(|call| call.tls.is_none());
    }
    let is_of_socket = matches!(known.reason, Reason::ConnectRefused | Reason::ConnectForbidden);
    is_of_socket || is_probe_only_reason(known.reason)
}

/// Whether only probes report this reason.
fn is_probe_only_reason(reason: Reason) -> bool {
    matches!(
        reason,
        Reason::ProbeNotReady
            | Reason::ProbeStatus
            | Reason::ProbeBody
            | Reason::ProbeWrongRole
            | Reason::ProbeLogin
            | Reason::ProbeCommand
            | Reason::ProbeRefused
            | Reason::ProbeTimeout
            | Reason::ProbeFailed
    )
}

/// One check in progress.
type CheckFuture<'p> = Pin<Box<dyn Future<Output = Result<(), ProbeError>> + Send + 'p>>;

/// Runs all checks concurrently. The first failure decides, and cancels the others, except MySQL
/// checks: the server would count an unfinished login against our address.
async fn run_checks(
    spec: &TargetProbeSpec,
    mut streams: Vec<RelayedStream>,
) -> Result<(), ProbeError> {
    let mut open: Vec<(&Check, CheckFuture<'_>)> = Vec::new();
    for (probe, call) in spec.checks() {
        let future: CheckFuture<'_> = match streams.pop() {
            Some(stream) => Box::pin(check_via_agent(spec, probe, call, stream)),
            None => Box::pin(run_check(spec, probe, call)),
        };
        open.push((&probe.check, future));
    }
    let mut failure = None;
    poll_fn(|cx| {
        open.retain_mut(|(_, future)| match future.as_mut().poll(cx) {
            Poll::Pending => true,
            Poll::Ready(result) => {
                failure = failure.take().or(result.err());
                false
            }
        });
        open.retain(|(check, _)| failure.is_none() || matches!(check, Check::Mysql { .. }));
        if open.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    failure.map_or(Ok(()), Err)
}

async fn run_check(
    spec: &TargetProbeSpec,
    probe: &ProbeSpec,
    call: &CheckDestination,
) -> Result<(), ProbeError> {
    match &probe.check {
        Check::Exec { command } => return exec::run(command, &call.destination).await,
        Check::Custom(check) => return custom::check(&**check, &call.destination).await,
        Check::Dns { query, record, codes, address } => {
            let request = datagram::DnsCheck { query, record: *record, codes, address: *address };
            return datagram::dns(&call.destination, request).await;
        }
        Check::Udp { send, expect } => {
            return datagram::udp(&call.destination, send, expect.as_deref(), spec.timeout()).await;
        }
        Check::Tcp if spec.is_for_udp && probe.port.is_none() && call.tls.is_none() => {
            return check_udp_server(spec, call).await;
        }
        _ => {}
    }
    let kept = call.unanswered.as_ref().and_then(|unanswered| unanswered.take());
    let transport: Transport = match kept {
        Some(kept) => kept,
        None => Box::new(dial(call).await?),
    };
    check_over(spec, probe, call, transport).await
}

/// A `tcp` check of a target that may have no TCP port. It decides only where it has had a response before.
async fn check_udp_server(
    spec: &TargetProbeSpec,
    call: &CheckDestination,
) -> Result<(), ProbeError> {
    let flags = &spec.report_flags;
    let connect_timeout = spec.health.connect_timeout().min(spec.timeout() / 2);
    let dialled = timeout(connect_timeout, dial(call)).await;
    let Err(error) = dialled.unwrap_or_else(|_| Err(Reason::ProbeTimeout.into())) else {
        flags.has_accepted_tcp.store(true, Relaxed);
        return Ok(());
    };

    let is_refused = matches!(error, ProbeError::Target { reason: Reason::ProbeRefused, .. });
    let was_refused = flags.has_refused_tcp.fetch_or(is_refused, Relaxed);
    if flags.has_accepted_tcp.load(Relaxed) || (was_refused && !is_refused) {
        return Err(error);
    }

    // A refusal shows that the machine is on.
    let time = if is_refused { connect_timeout / 2 } else { spec.timeout() - connect_timeout };
    datagram::udp(&call.destination, &[], None, time).await
}

async fn check_via_agent(
    spec: &TargetProbeSpec,
    probe: &ProbeSpec,
    call: &CheckDestination,
    stream: RelayedStream,
) -> Result<(), ProbeError> {
    if matches!(probe.check, Check::Tcp) && call.tls.is_none() {
        let is_open = is_port_open(stream, spec.health.connect_timeout() / 2).await;
        return if is_open { Ok(()) } else { Err(Reason::ProbeRefused.into()) };
    }
    let response = check_over(spec, probe, call, Box::new(stream.clone())).await;
    if response.is_err() && stream.is_rejected() {
        // A handshake that never reached the server says nothing about its TLS.
        spec.set_error(None);
        return Err(Reason::ProbeRefused.into());
    }
    response
}

/// Whether the server behind an agent accepts connections; pending while that is unknown. The agent
/// protocol has no message for this, but the agent relays what the server does: its first byte, or
/// its close in response to ours. This works over every path to the agent.
async fn is_port_open(mut stream: RelayedStream, wait: Duration) -> bool {
    // Piko agents signal a refused connection with an ordinary close, which differs from the
    // server's close only while we have not closed our side.
    if let Ok(first) = timeout(wait, stream.read_u8()).await {
        return first.is_ok();
    }
    // If the shutdown fails, so does the read.
    let _ = stream.shutdown().await;
    stream.read_u8().await.is_ok() || !stream.is_rejected()
}

/// Runs a check over a new connection, with TLS if configured.
async fn check_over(
    spec: &TargetProbeSpec,
    probe: &ProbeSpec,
    call: &CheckDestination,
    transport: Transport,
) -> Result<(), ProbeError> {
    spec.report_flags.has_connected.store(true, Relaxed);
    let Some(peer) = &call.tls else {
        return check(spec, probe, call, transport, spec.protocol.requires_http2()).await;
    };
    let secured = connect_tls(transport, peer).await.map_err(|error| {
        let detail = error.detail().map(|what| ErrorDetail { reason: error.reason, what });
        spec.set_error(detail.as_ref());
        classify_dial_error(&error)
    });
    let secured = secured?;
    let is_http2 =
        spec.protocol.requires_http2() || secured.get_ref().1.alpn_protocol() == Some(b"h2");
    check(spec, probe, call, Box::new(secured), is_http2).await?;
    // With a bare handshake, the target may still reject our certificate.
    let has_received_data = !matches!(probe.check, Check::Tcp | Check::Tls);
    let is_disproved = |known: &ErrorDetail| {
        !known.is_of_response() && (has_received_data || known.reason != Reason::TlsBroken)
    };
    for live in spec.lives().filter(|live| live.error().is_some_and(|known| is_disproved(&known))) {
        live.set_error(None);
    }
    Ok(())
}

async fn check(
    spec: &TargetProbeSpec,
    probe: &ProbeSpec,
    call: &CheckDestination,
    mut transport: Transport,
    is_http2: bool,
) -> Result<(), ProbeError> {
    let server = &spec.report_flags.server;
    match &probe.check {
        // The connection is open by now, and the TLS handshake is done.
        Check::Tcp | Check::Tls => Ok(()),
        // These need no connection, and were handled earlier.
        Check::Exec { .. } | Check::Custom(_) | Check::Dns { .. } | Check::Udp { .. } => Ok(()),
        Check::Grpc { service, .. } => {
            let is_secure = call.tls.is_some();
            let head_bytes = spec.form.limits.head_bytes;
            let probe = grpc::GrpcCheck { service, authority: &call.host, is_secure, head_bytes };
            grpc::check(transport, probe).await.map_err(ProbeError::from)
        }
        Check::Http(check) if spec.protocol.is_cgi() => {
            let route = call.script_route.as_deref();
            let response = FastCgiProbe::run(transport, &call.host, route, check).await?;
            http::check_response(response, check, spec, None).await
        }
        Check::Http(check) if is_http2 => {
            let scheme = if call.tls.is_some() { "https" } else { "http" };
            let response = Http2Probe::send_request(transport, scheme, &call.host, check).await?;
            http::check_response(response, check, spec, None).await
        }
        Check::Http(check) => {
            let response = Http1Probe::send_request(transport, &call.host, check).await?;
            let silence = match call.tls {
                Some(_) => ResponseDefect::SilentAfterTls,
                None => ResponseDefect::Silent,
            };
            let is_suspect = !spec.is_agent() && !spec.live.has_responded();
            let if_silent = is_suspect.then_some(silence);
            http::check_response(response, check, spec, if_silent).await
        }
        Check::Redis { login, role } => {
            let result = redis::check(&mut transport, login, *role, server).await;
            close(&mut transport).await;
            result
        }
        Check::Postgres { login, database, role } => {
            let tls = call.starttls.as_deref();
            let check =
                PostgresCheck { login, database: database.as_deref(), role: *role, tls, server };
            check.run(transport).await
        }
        Check::Mysql { login, database, role } => {
            let check =
                MysqlCheck { login, database: database.as_deref(), role: *role, call, server };
            check.run(transport).await
        }
        Check::Script(steps) => {
            let result = script::check(&mut transport, steps, call).await;
            close(&mut transport).await;
            result
        }
        Check::Smtp => {
            let result = smtp::check(&mut transport).await;
            close(&mut transport).await;
            result
        }
    }
}

async fn dial(call: &CheckDestination) -> Result<Socket, ProbeError> {
    let socket =
        connect_despite_loss(&call.destination).await.map_err(
            |error| match classify_dial_error(&error) {
                ProbeError::Target { reason, .. } => {
                    ProbeError::Target { reason, detail: error.target_detail(&call.destination) }
                }
                other => other,
            },
        )?;
    if is_self_connection(call, &socket) {
        return Err(Reason::ProbeRefused.into());
    }
    Ok(socket)
}

/// Dialing a closed local port can connect the socket to itself, if the kernel picks the same port
/// as the source (TCP simultaneous open). This is rare, but probes run for weeks.
fn is_self_connection(call: &CheckDestination, socket: &Socket) -> bool {
    socket.local_addr().is_some_and(|local| call.destination.addresses().contains(&local))
}

fn classify_dial_error(error: &DialError) -> ProbeError {
    ProbeError::from(match error.reason {
        Reason::ConnectRefused => Reason::ProbeRefused,
        Reason::ConnectTimeout => Reason::ProbeTimeout,
        reason @ (Reason::TlsVerifyFailed
        | Reason::TlsHandshakeFailed
        | Reason::Unreachable
        | Reason::ConnectForbidden
        | Reason::SourceNotLocal) => reason,
        reason if reason.is_local_exhaustion() => return ProbeError::Local,
        _ => Reason::ProbeFailed,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;

    #[test]
    fn local_errors_do_not_count_against_the_target() {
        let error =
            |errno: i32| classify_dial_error(&DialError::from(io::Error::from_raw_os_error(errno)));
        // Linux: EMFILE, EADDRNOTAVAIL, ECONNRESET, ECONNREFUSED, ETIMEDOUT, EHOSTUNREACH.
        assert_eq!(error(24), ProbeError::Local);
        assert_eq!(error(99), ProbeError::Local);
        assert_eq!(error(104), Reason::ProbeRefused.into());
        assert_eq!(error(111), Reason::ProbeRefused.into());
        assert_eq!(error(110), Reason::ProbeTimeout.into());
        assert_eq!(error(113), Reason::Unreachable.into());
        // EACCES, ENOTCONN.
        assert_eq!(error(13), Reason::ConnectForbidden.into());
        assert_eq!(error(107), Reason::ProbeFailed.into());
    }
}
