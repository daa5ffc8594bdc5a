//! Looks at both connections of a request that has to wait.
//!
//! The checks have no timer of their own. They bring the deadline of the request's present phase
//! forward, and restore it when it has expired only for their sake.

use std::future::{pending, poll_fn};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_config::RequestTimeouts;
use evenkeel_net::rt::{Deadline, Instant, sleep};
use evenkeel_net::{Probing, Socket};
use evenkeel_types::Reason;

use crate::downstream::client::Downstream;
use crate::transport::Transport;

/// The time between checks while the request waits for its client, or for a late response.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// The time until the next check if there is nothing to find out.
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(3_600);
/// A connection that moves less within a timeout is stalled, and not on a slow line.
const MIN_PROGRESS_BYTES: u64 = 8 * 1024;

/// When the connections of a request are next checked.
#[derive(Debug)]
pub(crate) struct PeerChecks {
    next: Instant,
    /// The deadline of the phase, while the check comes first.
    phase_end: Option<Instant>,
    /// What the client's connection had moved when this phase was first checked, or last extended.
    progress: Option<u64>,
}

impl PeerChecks {
    #[inline]
    pub(crate) fn new(first: Instant) -> Self {
        Self { next: first, phase_end: None, progress: None }
    }

    /// Call this after setting the deadline for a new phase.
    #[inline]
    pub(crate) fn enter_phase(&mut self, deadline: &mut Deadline) {
        self.phase_end = deadline.bring_forward(self.next);
        self.progress = None;
    }

    /// Makes the next check come soon, as a wait for the client needs it.
    #[inline]
    pub(crate) fn check_soon(&mut self, now: Instant) {
        self.next = self.next.min(now + CHECK_INTERVAL);
    }

    /// Returns true if an upload waits only because its line is interrupted, or busy with other uploads.
    pub(crate) fn is_upload_delayed(&mut self, client: &Downstream) -> bool {
        let progress = match &client.transport {
            Transport::Http1(_) => None,
            Transport::Frames(stream) => Some(stream.upload_progress()),
        };
        self.has_advanced(progress) || is_interrupted(client)
    }

    /// Returns true if a response waits only because its line is interrupted, or busy with earlier data.
    pub(crate) fn is_download_delayed(&mut self, client: &Downstream) -> bool {
        let progress = match &client.transport {
            Transport::Http1(stream) => Some(stream.delivered()),
            Transport::Frames(stream) => stream.download_progress(),
        };
        self.has_advanced(progress) || is_interrupted(client)
    }

    fn has_advanced(&mut self, progress: Option<u64>) -> bool {
        let Some(progress) = progress else { return false };

        let has_advanced = progress >= *self.progress.get_or_insert(progress) + MIN_PROGRESS_BYTES;
        if has_advanced {
            self.progress = Some(progress);
        }
        has_advanced
    }

    /// Call this when the deadline has expired. Returns true if only a check is due.
    pub(crate) fn take_due(&mut self, deadline: &mut Deadline) -> bool {
        let Some(end) = self.phase_end.take() else { return false };
        deadline.set_from(end, Duration::ZERO);
        true
    }

    /// Call this after a check.
    pub(crate) fn schedule(&mut self, next: Instant, deadline: &mut Deadline) {
        self.next = next;
        self.phase_end = deadline.bring_forward(next);
    }
}

/// Waits for more of a body that the proxy reads itself, by the same rules as for one that it forwards.
///
/// # Errors
/// [`Reason::BodyTimeout`] or [`Reason::ClientVanished`].
pub(crate) async fn receive_from_client<T>(
    client: &mut Downstream,
    timeouts: RequestTimeouts<'_>,
    mut poll: impl FnMut(&mut Downstream, &mut Context<'_>) -> Poll<T>,
) -> Result<T, Reason> {
    let begun = Instant::now();
    let mut checks = PeerChecks::new(begun + CHECK_INTERVAL);
    client.set_deadline(begun, timeouts.body());
    checks.enter_phase(&mut client.deadline);

    poll_fn(|cx| {
        if let Poll::Ready(received) = poll(client, cx) {
            return Poll::Ready(Ok(received));
        }
        loop {
            ready!(client.deadline.poll_expired(cx));
            if !checks.take_due(&mut client.deadline) {
                return Poll::Ready(Err(Reason::BodyTimeout));
            }

            let now = Instant::now();
            check_client(client.socket(), timeouts.listener.client_ack_timeout)
                .ok_or(Reason::ClientVanished)?;
            if timeouts.is_body_default() && checks.is_upload_delayed(client) {
                client.set_deadline(now, timeouts.body());
            }
            checks.schedule(now + CHECK_INTERVAL, &mut client.deadline);
        }
    })
    .await
}

/// Probes a client from now on. Returns when to ask again, or `None` if the client has acknowledged
/// nothing for `timeout`.
pub(crate) fn check_client(socket: Option<&Socket>, timeout: Duration) -> Option<Duration> {
    let Some(socket) = socket.filter(|_| !timeout.is_zero()) else {
        return Some(MAX_CHECK_INTERVAL);
    };

    socket.set_probing(Probing::Within(timeout));
    socket.tcp_stats().map_or(Some(MAX_CHECK_INTERVAL), |stats| stats.time_until_gone(timeout))
}

/// Waits until a client has acknowledged nothing for `timeout`.
pub(crate) async fn client_vanished(socket: Option<&Socket>, timeout: Duration) {
    if socket.is_none() {
        return pending().await;
    }
    while let Some(delay) = check_client(socket, timeout) {
        sleep(delay).await;
    }
}

/// Only a client that is probed has a limit on its silence.
fn is_interrupted(client: &Downstream) -> bool {
    let socket = client.socket().filter(|socket| socket.is_probed());
    socket.and_then(Socket::tcp_stats).is_some_and(|stats| stats.is_interrupted())
}
