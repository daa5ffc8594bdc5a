//! Who the client is, for the access log and for a fair queue.

use std::rc::Rc;

use evenkeel_state::{Consumer, QueueClient, VerifiedToken};

use super::login;
use crate::filters::FilterState;
use crate::type_map::WorkerState;

/// The user of a request's session, or the subject of its verified token.
pub(crate) fn authenticated_user(state: &FilterState) -> Option<&str> {
    login::user(state).or_else(|| state.get::<Rc<VerifiedToken>>()?.claims.subject())
}

/// What the filters have found out about the client.
pub(crate) fn queue_client(state: &FilterState) -> QueueClient {
    match authenticated_user(state) {
        Some(name) => known(Consumer::of_identity(name)),
        None => state.get().copied().unwrap_or_default(),
    }
}

/// Also true for a verified token without a subject, which has no place of its own in a queue.
pub(super) fn is_authenticated(state: &FilterState) -> bool {
    queue_client(state).known.is_some() || state.get::<Rc<VerifiedToken>>().is_some()
}

/// Gives a request of the cache the place in a fair queue that its client has.
pub(crate) fn copy_queue_client(from: &FilterState, to: &mut FilterState, worker: &WorkerState) {
    to.insert(worker, queue_client(from));
}

pub(super) fn known(consumer: Consumer) -> QueueClient {
    QueueClient { known: Some(consumer), can_be_challenged: false }
}
