//! Waits for a permit at a listener's `max_connections`.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_net::{Stream, rt};
use evenkeel_state::{AcceptedConnection, QueuedConnection};
use evenkeel_types::{ClientAddr, Reason};

use super::WorkerContext;
use crate::listener::WorkerListener;

/// How often the first connection looks for room that no notification announces: a reload may raise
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
        let Some(entered) = rt::timeout(queued.max_wait(), wait_for_permit(&queued)).await else {
            return self.reject(&listener, client, stream, queued.reject(Reason::ListenerFull));
        };

        // Otherwise the connection would count twice for its client.
        drop(queued);
        self.admit_behind_proxy(&listener, entered, stream, client);
    }
}

async fn wait_for_permit(queued: &QueuedConnection) -> AcceptedConnection {
    let _place = queued.become_first().await;
    loop {
        if let Some(accepted) = queued.try_accept() {
            return accepted;
        }
        rt::timeout(POLL_INTERVAL, queued.permit_released()).await;
    }
}
