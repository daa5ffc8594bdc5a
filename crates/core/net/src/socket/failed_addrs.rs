//! Addresses that recently failed to connect. The set is process-wide: otherwise every worker would
//! lose a request to find out that an address is down.

use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use evenkeel_health::FailedAddrs;
use evenkeel_types::Reason;
use parking_lot::{Mutex, MutexGuard};

/// A dial abandoned after this long counts as failed. A connect takes milliseconds on a local
/// network, and less than this across the world (RFC 8305 §5 moves on to the next address after the
/// same time).
const ABANDONED_DIAL_THRESHOLD: Duration = Duration::from_millis(250);

static FAILED_ADDRS: LazyLock<(Instant, Mutex<FailedAddrs<SocketAddr>>)> =
    LazyLock::new(|| (Instant::now(), Mutex::default()));

/// Lets workers skip the lock while no address has failed. Written under the lock.
static IS_EMPTY: AtomicBool = AtomicBool::new(true);

/// Locked only for a few look-ups, and only when connecting to a name with several addresses.
fn failed_addrs() -> MutexGuard<'static, FailedAddrs<SocketAddr>> {
    // A panic cannot leave it half-changed.
    FAILED_ADDRS.1.lock()
}

fn update(edit: impl FnOnce(&mut FailedAddrs<SocketAddr>)) {
    let mut memory = failed_addrs();
    edit(&mut memory);
    IS_EMPTY.store(memory.is_empty(), Relaxed);
}

fn now() -> Duration {
    FAILED_ADDRS.0.elapsed()
}

/// The addresses in the order in which to try them.
pub fn sorted(addresses: &[SocketAddr]) -> Cow<'_, [SocketAddr]> {
    if addresses.len() < 2 || IS_EMPTY.load(Relaxed) {
        return addresses.into();
    }
    let mut sorted = addresses.to_vec();
    failed_addrs().sort(&mut sorted, now());
    sorted.into()
}

/// A dial in progress to one of several addresses. Dropping it unfinished marks it as abandoned, so
/// that after one client gives up, the next does not wait for the same address.
#[derive(Debug)]
pub struct DialAttempt {
    address: SocketAddr,
    started_at: Instant,
    has_ended: bool,
}

impl DialAttempt {
    /// Starts an attempt.
    pub fn new(address: SocketAddr) -> Self {
        Self { address, started_at: Instant::now(), has_ended: false }
    }

    /// Records the result; `None`: connected.
    pub fn finish(mut self, reason: Option<Reason>) {
        self.has_ended = true;
        match reason {
            None if IS_EMPTY.load(Relaxed) => {}
            None => update(|failed_addrs| failed_addrs.record_success(&self.address)),
            // A local error says nothing about the address.
            Some(reason)
                if reason.is_local_exhaustion()
                    || matches!(reason, Reason::SourceNotLocal | Reason::SourceForbidden) => {}
            Some(_) => update(|failed_addrs| failed_addrs.record_failure(self.address, now())),
        }
    }
}

impl Drop for DialAttempt {
    fn drop(&mut self) {
        if !self.has_ended && self.started_at.elapsed() >= ABANDONED_DIAL_THRESHOLD {
            update(|failed_addrs| failed_addrs.record_failure(self.address, now()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Addresses that no other test uses.
    fn pair(network: u8) -> [SocketAddr; 2] {
        [1, 2].map(|host| SocketAddr::from(([127, 77, network, host], 9)))
    }

    #[test]
    fn failed_address_sorts_last_until_it_connects() {
        let [first, second] = pair(1);
        assert_eq!(*sorted(&[first, second]), [first, second]);
        DialAttempt::new(first).finish(Some(Reason::ConnectTimeout));
        assert_eq!(*sorted(&[first, second]), [second, first]);
        DialAttempt::new(first).finish(None);
        assert_eq!(*sorted(&[first, second]), [first, second]);
        DialAttempt::new(first).finish(Some(Reason::LocalPortsExhausted));
        assert_eq!(*sorted(&[first, second]), [first, second], "that is no fault of the address");
    }

    #[test]
    fn abandoned_dial_counts_as_failed_after_the_threshold() {
        let [first, second] = pair(2);
        drop(DialAttempt::new(first));
        assert_eq!(*sorted(&[first, second]), [first, second], "it had hardly begun");
        let mut attempt = DialAttempt::new(first);
        attempt.started_at = attempt.started_at.checked_sub(ABANDONED_DIAL_THRESHOLD).unwrap();
        drop(attempt);
        assert_eq!(*sorted(&[first, second]), [second, first]);
    }
}
