//! Whether the peer of a tunnel still responds.
//!
//! Opening a stream takes no handshake, so it succeeds even if the peer has lost its network. A
//! ping takes the place of that handshake: [`Liveness::wait_heard`] sends one unless something has
//! arrived anyway. Silence here never ends a tunnel, so its streams survive a short outage.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed, Ordering::SeqCst};
use std::task::Poll;
use std::time::Duration;

use evenkeel_net::Stream;
use evenkeel_net::rt::{self, Instant, Notify};

use crate::driver::Tunnel;

/// A peer that has left a ping unanswered for this long may be gone.
const OVERDUE_AFTER: Duration = Duration::from_millis(250);
/// From this round trip on, saving one is worth some CPU time.
const DISTANT_ROUND_TRIP: Duration = Duration::from_millis(20);
/// How often the progress of transfers is checked.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// More bytes than this between two checks are a transfer, not only pings and window updates.
const TRANSFER_BYTES: u64 = 1024;
/// [`Stream::delivered`] is one byte short on a connection that we have accepted.
const UNCOUNTED_BYTES: u64 = 1;

/// When the peer of one tunnel last showed a sign of life. Clones share the same state, and may be
/// used on any thread.
#[derive(Debug, Clone)]
pub struct Liveness(Arc<SharedLiveness>);

/// Times are microseconds since `started_at`; 0 means never.
#[derive(Debug)]
struct SharedLiveness {
    started_at: Instant,
    heard_us: AtomicU64,
    /// Since when a sign of life has been wanted.
    asked_us: AtomicU64,
    is_closed: AtomicBool,
    is_distant: AtomicBool,
    is_full: AtomicBool,
    /// Wakes those that wait for a sign of life.
    heard: Notify,
    /// Wakes [`Liveness::monitor`].
    asked: Notify,
}

impl Default for Liveness {
    fn default() -> Self {
        Self(Arc::new(SharedLiveness {
            started_at: Instant::now(),
            heard_us: AtomicU64::new(0),
            asked_us: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
            is_distant: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
            heard: Notify::new(),
            asked: Notify::new(),
        }))
    }
}

impl Liveness {
    /// Whether there has been a sign of life at or after this time.
    pub fn is_heard_since(&self, since: Instant) -> bool {
        self.time(&self.0.heard_us).is_some_and(|heard| heard >= since)
    }

    /// The time since the last sign of life, or since the tunnel was opened.
    pub fn silence(&self) -> Duration {
        self.time(&self.0.heard_us).unwrap_or(self.0.started_at).elapsed()
    }

    /// Whether a ping has been waiting for its response for longer than usual.
    pub fn is_overdue(&self) -> bool {
        self.time(&self.0.asked_us).is_some_and(|asked| asked.elapsed() > OVERDUE_AFTER)
    }

    /// Whether the peer is known to be so far away that clients notice the wait for a pong.
    pub fn is_distant(&self) -> bool {
        self.0.is_distant.load(Relaxed)
    }

    /// Whether the tunnel had no room for another stream when its task last ran.
    pub fn is_full(&self) -> bool {
        self.0.is_full.load(Relaxed)
    }

    /// Has a ping sent, unless one is outstanding.
    pub fn ask(&self) {
        if self.0.asked_us.compare_exchange(0, self.now_us(), SeqCst, SeqCst).is_ok() {
            self.0.asked.notify_one();
        }
    }

    /// Waits for a sign of life at or after this time. Returns `false` if the tunnel ends first.
    pub async fn wait_heard(&self, since: Instant) -> bool {
        loop {
            let heard = self.0.heard.notified();
            if self.is_closed() || self.is_heard_since(since) {
                return !self.is_closed();
            }
            self.ask();
            heard.await;
        }
    }

    /// Gives the peer up, which makes [`Liveness::monitor`] return.
    pub fn close(&self) {
        self.0.is_closed.store(true, SeqCst);
        self.0.heard.notify_waiters();
        self.0.asked.notify_one();
    }

    /// Whether the tunnel has ended, or was given up.
    pub fn is_closed(&self) -> bool {
        self.0.is_closed.load(SeqCst)
    }

    /// Records signs of life and sends pings, until [`Liveness::close`]. It learns of received
    /// bytes only by being polled, so it must run in the task of [`Tunnel::drive`], after that.
    pub async fn monitor(&self, tunnel: &Tunnel, connection: &Stream) {
        let _closed = CloseOnDrop(self);
        let mut received = connection.received();
        let listening = poll_fn(|_| {
            self.0.is_full.store(tunnel.is_full(), Relaxed);
            if std::mem::replace(&mut received, connection.received()) != received {
                self.0
                    .is_distant
                    .store(tunnel.min_round_trip() >= Some(DISTANT_ROUND_TRIP), Relaxed);
                self.record();
            }
            Poll::<()>::Pending
        });
        let pinging = async {
            while !self.is_closed() {
                if self.0.asked_us.load(SeqCst) != 0 {
                    tunnel.probe();
                }
                self.0.asked.notified().await;
            }
        };
        rt::either(listening, rt::either(pinging, self.watch_transfers(tunnel, connection))).await;
    }

    /// On a saturated line, a ping waits behind the data of its sender, which may hear nothing for
    /// many seconds. So the receiver sends heartbeats. For peers that do not, it also counts that
    /// TCP works off the backlog.
    async fn watch_transfers(&self, tunnel: &Tunnel, connection: &Stream) {
        let mut backlog = Backlog::default();
        loop {
            let received_before = connection.received();
            let sent_before = connection.sent();
            rt::sleep(POLL_INTERVAL).await;
            let received = connection.received() - received_before;
            let sent = connection.sent() - sent_before;
            if received + sent < TRANSFER_BYTES {
                tunnel.release_buffers();
            } else if sent == 0 {
                tunnel.heartbeat();
            }
            if backlog.is_moving(connection.mark(), || connection.delivered()) {
                tunnel.record_progress();
                self.record();
            }
        }
    }

    fn record(&self) {
        self.0.heard_us.store(self.now_us(), SeqCst);
        if self.0.asked_us.load(SeqCst) != 0 {
            self.0.asked_us.store(0, SeqCst);
            self.0.heard.notify_waiters();
        }
    }

    /// Rounded up, so that it is neither 0 nor before an earlier reading of the clock.
    fn now_us(&self) -> u64 {
        self.0.started_at.elapsed().as_micros() as u64 + 1
    }

    fn time(&self, micros: &AtomicU64) -> Option<Instant> {
        let micros = micros.load(SeqCst);
        (micros != 0).then(|| self.0.started_at + Duration::from_micros(micros))
    }
}

struct CloseOnDrop<'l>(&'l Liveness);

impl Drop for CloseOnDrop<'_> {
    fn drop(&mut self) {
        self.0.close();
    }
}

/// The bytes that had been sent and delivered at the previous check.
#[derive(Debug, Default)]
struct Backlog {
    sent: u64,
    delivered: u64,
}

impl Backlog {
    /// Whether some of the bytes that waited at the previous check have arrived, but not all. That
    /// all arrive proves nothing: a proxy in between takes them for a peer that is gone.
    /// `delivered` makes a system call, so it is skipped for idle tunnels.
    fn is_moving(&mut self, sent: u64, delivered: impl FnOnce() -> u64) -> bool {
        let Self { sent: sent_before, delivered: delivered_before } = *self;
        self.sent = sent;
        if sent > self.delivered + UNCOUNTED_BYTES {
            self.delivered = delivered();
        }
        self.delivered > delivered_before && self.delivered + UNCOUNTED_BYTES < sent_before
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_mux::{MuxLimits, Role};
    use evenkeel_net::{BufferPool, DuplexStream};

    use super::*;
    use crate::framing::Framing;

    #[test]
    fn only_a_backlog_that_shrinks_is_a_sign_of_life() {
        let mut backlog = Backlog::default();
        for (sent, delivered, is_moving, case) in [
            (100, 99, false, "the handshake has arrived"),
            (112, 111, false, "a proxy has taken a ping"),
            (9000, 500, false, "a transfer begins"),
            (9000, 4000, true, "a slow line"),
            (9012, 4000, false, "a dead line"),
            (9012, 9011, false, "all has arrived"),
        ] {
            assert_eq!(backlog.is_moving(sent, || delivered), is_moving, "{case}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_silent_peer_is_overdue_but_keeps_its_tunnel_as_long_as_without_pings() {
        let buffers = BufferPool::default();
        let (near, far) = DuplexStream::pair();
        let [near, far] = [near, far].map(|end| Stream::from_virtual(Box::new(end)));
        let [node, agent] =
            [Role::Server, Role::Client].map(|role| Tunnel::new(role, MuxLimits::default()));
        let liveness = Liveness::default();
        let driving = rt::either(
            node.drive(&near, Framing::none(), buffers.buffer(), &buffers, drop),
            liveness.monitor(&node, &near),
        );
        let testing = async {
            let responding = agent.drive(&far, Framing::none(), buffers.buffer(), &buffers, drop);
            let mut responding = std::pin::pin!(responding);
            let heard = rt::either(liveness.wait_heard(Instant::now()), responding.as_mut()).await;
            assert!(matches!(heard, rt::Either::Left(true)) && !liveness.is_overdue());
            let silent_since = Instant::now();
            rt::sleep(Duration::from_secs(1)).await;
            let since = Instant::now();
            assert_eq!(rt::timeout(Duration::from_secs(1), liveness.wait_heard(since)).await, None);
            assert!(liveness.is_overdue());
            assert!(!liveness.wait_heard(since).await);
            assert_eq!(silent_since.elapsed().as_secs(), 25);
        };
        tokio::join!(driving, testing);
    }
}
