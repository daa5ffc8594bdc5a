//! Compresses responses for clients that accept it.

use evenkeel_http_filters::CompressionDecision;
use evenkeel_http1::Framing;

use super::Exchange;
use crate::message::response::Response;

impl Exchange<'_> {
    /// Decides whether to compress a target's response, and updates its head. This runs last, so
    /// that it sees all changes that the route's filters made to the head.
    #[inline]
    pub(super) fn compress(&self, response: &mut Response) {
        let Some(accepted) = self.request.filter_state.accepted_codings else { return };
        let filters = self.request.route_match.filters(self.view);
        let Some(compression) = filters.and_then(|it| it.policies.compress.on()) else { return };
        let mut decision = compression.decide(accepted, &response.head);
        // A response to HEAD has the headers that GET would have.
        if let CompressionDecision::Compressed(coding) = decision
            && response.framing != Framing::None
        {
            let saves_memory = self.admitted.worker.is_memory_scarce();
            let compressor = if saves_memory { None } else { self.shared.compressors.take(coding) };
            match compressor {
                Some(compressor) => {
                    let compressor = compressor.counted_for(self.view, self.admitted.worker.id);
                    response.body_filters.push(Box::new(compressor));
                    response.reframe(self.request.version);
                }
                None => decision = CompressionDecision::Uncompressed,
            }
        }
        decision.update_head(&mut response.head);
    }
}
