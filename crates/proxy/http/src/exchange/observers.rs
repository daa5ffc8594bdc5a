//! Keeps the observers of custom filters from route to route, and ends them.

use evenkeel_http_filters::filter::RequestEnd;
use evenkeel_types::Reason;

use super::Exchange;
use crate::filters::{FilterChain, FilterState, observed};
use crate::message::request::Request;

impl Exchange<'_> {
    /// The state of the route that the request leaves. Its observers stay with the request.
    pub(super) fn take_filter_state(&mut self) -> FilterState {
        let mut state = std::mem::take(&mut self.request.filter_state);
        observed::move_observers(&mut state, &mut self.request.filter_state, &self.shared.state);
        state
    }

    /// Tells the custom filters that the request has ended. Call it once.
    #[inline(never)]
    pub(crate) fn report_end_to_filters(&mut self, reason: Reason) {
        let client_ip = self.client_addr().ip();
        let Self { request, stats, client, start_offsets, started, view, .. } = self;
        let Request { outgoing, filter_state, route_match, .. } = &mut **request;

        observed::report_end(FilterChain::of(*route_match, view), filter_state, || {
            let mut end = RequestEnd::new(outgoing);
            end.reason = reason.as_str();
            end.status = (stats.status != 0).then_some(stats.status);
            end.client = client_ip;
            end.pool = stats.pool.as_ref().map(|pool| pool.name().as_str());
            end.target = stats.target.as_deref().map(observed::describe);
            end.attempts = stats.attempts;

            end.bytes_in = client.bytes_consumed() - start_offsets.0;
            end.bytes_out = client.transport.sent() - start_offsets.1;
            end.queued = stats.queued;
            end.connected = stats.connected;
            end.first_byte = (!stats.first_byte.is_zero()).then_some(stats.first_byte);
            end.total = started.elapsed();
            end
        });
    }
}
