//! Checks whether the peers of an attempt that has to wait are still there.

use evenkeel_net::rt::Instant;
use evenkeel_types::Reason;

use super::{Attempt, AttemptError};
use crate::upstream::peer_checks::{CHECK_INTERVAL, check_client};

impl Attempt<'_> {
    #[cold]
    pub(super) fn check_peers(&mut self) -> Result<(), AttemptError> {
        let now = Instant::now();
        if let Some(client) = self.requester.client() {
            check_client(client.socket(), self.timeouts.listener.client_ack_timeout)
                .ok_or(AttemptError::ClientGone(Reason::ClientVanished))?;
        }

        self.checks.schedule(now + CHECK_INTERVAL, self.requester.deadline());
        Ok(())
    }
}
