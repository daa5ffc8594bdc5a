//! What a request takes along from one route to its `next_route`.

use evenkeel_config::{MAX_CHAIN_ROUTES, Route};
use evenkeel_state::ListenerView;

use crate::telemetry::trace::Trace;

/// The routes of a request so far, and the identifiers that stay the same on all of them.
#[derive(Debug, Clone, Copy)]
pub(crate) struct HandOver {
    routes: [usize; MAX_CHAIN_ROUTES],
    /// The position of the current route in `routes`.
    current: usize,
    pub(crate) request_id: Option<[u8; 32]>,
    pub(crate) trace: Option<Trace>,
}

impl HandOver {
    /// For a request that is still on the route with this index.
    pub(crate) fn new(first: usize, trace: Option<Trace>) -> Self {
        Self { routes: [first; MAX_CHAIN_ROUTES], current: 0, request_id: None, trace }
    }

    /// `None` if the chain would be too long, which a valid configuration rules out.
    pub(crate) fn followed_by(mut self, next: usize) -> Option<Self> {
        self.current += 1;
        *self.routes.get_mut(self.current)? = next;
        Some(self)
    }

    pub(crate) fn current(&self) -> usize {
        self.routes[self.current]
    }

    pub(crate) fn earlier(&self) -> &[usize] {
        &self.routes[..self.current]
    }

    pub(crate) fn earlier_routes<'v>(
        &self,
        view: &'v ListenerView,
    ) -> impl Iterator<Item = &'v Route> {
        self.earlier().iter().map(|index| &*view.config.routes()[*index])
    }
}
