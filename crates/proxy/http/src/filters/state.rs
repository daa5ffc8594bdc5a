//! What filters keep about one request, until its response is sent.

use evenkeel_http1::Head;
use evenkeel_net::{BufferPool, Pooled};
use evenkeel_types::Reason;

use crate::sources::source::GeneratedResponse;
use crate::type_map::{TypeMap, WorkerState};

/// The state of one request in its filter chain. It takes its memory from the worker's pools.
#[derive(Debug, Default)]
pub(crate) struct FilterState {
    /// Set if a filter has stopped the request, which overrides the route's action.
    pub(crate) stop: Option<Stop>,
    /// The most payload bytes that may be read from the client.
    pub(crate) max_body_bytes: Option<u64>,
    /// The request's body has been charged to the bandwidth limits.
    pub(crate) is_body_charged: bool,
    /// Another route has handed the request over.
    pub(crate) is_handed_over: bool,
    /// The positions in the chain of the filters that are to resume, as a bit set.
    pub(super) suspended: u64,
    pub(super) response_fields: Option<Pooled<Head>>,
    values: Option<Pooled<TypeMap>>,
}

/// Why a request goes no further.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The filter responds with this status and no body.
    Respond(u16),
    /// The filter sends the `Box<GeneratedResponse>` that it has kept in the state.
    Generated(Reason),
    /// The request is rejected.
    Reject(Reason),
    /// The request is rejected for its credentials.
    Deny(Reason),
}

impl From<Reason> for Stop {
    fn from(reason: Reason) -> Self {
        Self::Reject(reason)
    }
}

impl FilterState {
    /// Why a filter has rejected the request's head, if one has.
    pub(crate) fn rejection(&self) -> Option<Reason> {
        match self.stop? {
            Stop::Reject(reason) | Stop::Deny(reason) => Some(reason),
            Stop::Respond(_) | Stop::Generated(_) => None,
        }
    }

    /// The response for [`Stop::Generated`].
    #[cold]
    pub(crate) fn generated(&self) -> Option<Box<GeneratedResponse>> {
        self.get().cloned()
    }

    /// Whether a filter is to resume.
    pub(crate) fn is_suspended(&self) -> bool {
        self.suspended != 0
    }

    /// Fields that are added to the response, whatever its source. No rule removes them.
    pub(super) fn response_fields(&mut self, buffers: &BufferPool) -> &mut Head {
        self.response_fields.get_or_insert_with(|| buffers.head())
    }

    /// Keeps a value for a later phase, under its type. A filter uses a private type for that.
    pub(super) fn insert<T: 'static>(&mut self, worker: &WorkerState, value: T) {
        self.values.get_or_insert_with(|| worker.map()).insert(value);
    }

    pub(super) fn get<T: 'static>(&self) -> Option<&T> {
        self.values.as_ref()?.get()
    }

    pub(super) fn get_mut<T: 'static>(&mut self) -> Option<&mut T> {
        self.values.as_mut()?.get_mut()
    }

    pub(super) fn take<T: 'static>(&mut self) -> Option<T> {
        self.values.as_mut()?.take()
    }
}
