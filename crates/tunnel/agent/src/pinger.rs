//! Pings that show that a tunnel may be dead, long before its ping timeout.
//!
//! A tunnel in use is pinged after [`PING_AFTER`]. The idle tunnels of a process to one balancer
//! mostly fail together, so they take turns with that ping. If one of them is late with its pong or
//! is lost, all are pinged.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::pending;
use std::sync::{Arc, Weak};
use std::time::Duration;

use evenkeel_net::rt::{self, Instant, Notify};
use evenkeel_tunnel_io::{Liveness, Tunnel};
use parking_lot::Mutex;

/// After this much silence, the agent sends a ping. Only that reveals a new address of a NAT.
const PING_AFTER: Duration = Duration::from_secs(3);
/// An idle tunnel waits no longer for its turn. Some proxies and NATs time out after 30 seconds.
const MAX_SILENCE: Duration = Duration::from_secs(25);
/// Allows for one retransmission on a distant line.
const PONG_TIMEOUT: Duration = Duration::from_secs(2);
/// Two losses of an idle tunnel within this time suggest a short idle timeout on its path.
const LOSS_WINDOW: Duration = Duration::from_secs(300);
/// How long the tunnels of its group are then pinged as if they were in use.
const FREQUENT_PING_PERIOD: Duration = Duration::from_secs(3600);

/// By the configured address of the balancer.
static GROUPS: Mutex<BTreeMap<String, Weak<PingGroup>>> = Mutex::new(BTreeMap::new());

/// Pings one tunnel, and those that replace it.
#[derive(Debug)]
pub(crate) struct Pinger {
    group: Arc<PingGroup>,
    /// Whether the current ping was left to wait for its turn.
    is_taking_turns: Cell<bool>,
    last_idle_loss: Cell<Option<Instant>>,
}

/// The tunnels of all workers to one balancer or cluster.
#[derive(Debug)]
struct PingGroup {
    /// When an idle tunnel was last pinged.
    last_ping: Mutex<Instant>,
    /// Until when no tunnel waits for a turn.
    frequent_until: Mutex<Instant>,
    /// Has one permit, which goes to the tunnel that has waited longest.
    turn: Notify,
    alarm: Notify,
}

/// Passes the turn on when it is dropped.
struct Turn<'g>(&'g Notify);

impl Pinger {
    pub(crate) fn new(balancer: String) -> Self {
        Self {
            group: PingGroup::of(balancer),
            is_taking_turns: Cell::new(false),
            last_idle_loss: Cell::new(None),
        }
    }

    /// Waits until the peer leaves a ping unanswered.
    pub(crate) async fn unresponsive(&self, tunnel: &Tunnel, liveness: &Liveness) {
        loop {
            self.ping_due(tunnel, liveness).await;

            let since = Instant::now();
            let mut heard = rt::timeout(PONG_TIMEOUT / 2, liveness.wait_heard(since)).await;
            if heard.is_none() {
                self.check_all();
                heard = rt::timeout(PONG_TIMEOUT / 2, liveness.wait_heard(since)).await;
            }
            match heard {
                Some(true) => {}
                // The end of a tunnel is reported with its reason.
                Some(false) => return pending().await,
                None => return,
            }
        }
    }

    /// Makes the idle tunnels of the group send their next ping without waiting for a turn.
    pub(crate) fn check_all(&self) {
        self.group.alarm.notify_waiters();
    }

    /// The tunnel has ended, although neither side had planned that.
    pub(crate) fn handle_loss(&self) {
        self.check_all();

        let now = Instant::now();
        if self.is_taking_turns.take()
            && let Some(previous) = self.last_idle_loss.replace(Some(now))
            && now < previous + LOSS_WINDOW
        {
            *self.group.frequent_until.lock() = now + FREQUENT_PING_PERIOD;
        }
    }

    async fn ping_due(&self, tunnel: &Tunnel, liveness: &Liveness) {
        loop {
            self.is_taking_turns.set(false);
            let alarm = self.group.alarm.notified();
            while liveness.silence() < PING_AFTER {
                rt::sleep(PING_AFTER.saturating_sub(liveness.silence())).await;
            }
            if !tunnel.is_idle() || Instant::now() < *self.group.frequent_until.lock() {
                return;
            }

            self.is_taking_turns.set(true);
            let waiting = async {
                while tunnel.is_idle() && liveness.silence() < MAX_SILENCE {
                    rt::sleep(MAX_SILENCE.saturating_sub(liveness.silence()).min(PING_AFTER)).await;
                }
            };
            rt::either(rt::either(alarm, self.group.next_turn()), waiting).await;
            if tunnel.is_idle() {
                *self.group.last_ping.lock() = Instant::now();
                return;
            }
        }
    }
}

impl PingGroup {
    fn of(balancer: String) -> Arc<Self> {
        let mut groups = GROUPS.lock();
        if let Some(group) = groups.get(&balancer).and_then(Weak::upgrade) {
            return group;
        }

        let group = Arc::new(Self {
            last_ping: Mutex::new(Instant::now()),
            frequent_until: Mutex::new(Instant::now()),
            turn: Notify::new(),
            alarm: Notify::new(),
        });
        group.turn.notify_one();

        groups.retain(|_, group| group.strong_count() > 0);
        groups.insert(balancer, Arc::downgrade(&group));
        group
    }

    /// Waits until the caller is first in line, and the group's next ping is due.
    async fn next_turn(&self) {
        self.turn.notified().await;
        let _turn = Turn(&self.turn);
        loop {
            let left = PING_AFTER.saturating_sub(self.last_ping.lock().elapsed());
            if left.is_zero() {
                break;
            }
            rt::sleep(left).await;
        }

        // The next tunnel may be on another thread, and reads this as soon as it has the turn.
        *self.last_ping.lock() = Instant::now();
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        self.0.notify_one();
    }
}

#[cfg(test)]
mod tests;
