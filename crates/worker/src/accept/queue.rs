//! Waits for a permit at a listener's `max_connections`.

use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

use evenkeel_net::Stream;
use evenkeel_net::rt::{self, Either};
use evenkeel_state::{AcceptedConnection, QueuedConnection};
use evenkeel_types::{ClientAddr, Reason};

use super::WorkerContext;
use crate::listener::WorkerListener;

/// How often one connection looks for room that no notification announces: a reload may raise
/// the limit, and connections may end in the old process of an upgrade.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

impl WorkerContext {
    pub(super) async fn admit_queued(
        self: Rc<Self>,
        listener: Rc<WorkerListener>,
        queued: QueuedConnection,
        stream: Stream,
        client: ClientAddr,
    ) {
        let permit = rt::timeout(queued.max_wait(), wait_for_permit(&queued)).await;
        let Some(entered) = permit.flatten() else {
            return self.reject(&listener, client, stream, queued.reject(Reason::ListenerFull));
        };

        // Otherwise the connection would count twice for its client.
        drop(queued);
        self.admit_behind_proxy(&listener, entered, stream, client);
    }
}

async fn wait_for_permit(queued: &QueuedConnection) -> Option<AcceptedConnection> {
    let Either::Left(accepted) = rt::either(queued.accept(), poll_for_room(queued)).await;
    accepted
}

async fn poll_for_room(queued: &QueuedConnection) -> Infallible {
    let _role = queued.become_poller().await;
    loop {
        rt::sleep(POLL_INTERVAL).await;
        queued.wake_first();
    }
}
