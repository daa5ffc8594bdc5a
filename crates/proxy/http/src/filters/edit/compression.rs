//! `compress`: compresses responses for clients that accept it.

mod compressor;

use std::sync::Arc;

use evenkeel_http_filters::{AcceptedEncoding, Compression, CompressionDecision};
use evenkeel_http1::Head;

use self::compressor::CompressorPool;
use crate::filters::{
    CompileContext, Explanation, Filter, FilterChain, FilterState, Flow, Phase, RequestContext,
    ResponseBodyPlan, Stop,
};
use crate::message::event_stream::is_stream_type;

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    Some(Box::new(CompressionFilter(Arc::clone(ctx.policies()?.compress.on()?))))
}

/// The settings of a route that compresses, and what its client accepts.
pub(crate) fn negotiated_compression<'c>(
    chain: &'c FilterChain,
    state: &FilterState,
) -> Option<(&'c Compression, AcceptedEncoding)> {
    let accepted = *state.get()?;
    chain.find().map(|CompressionFilter(config)| (&**config, accepted))
}

#[derive(Debug)]
struct CompressionFilter(Arc<Compression>);

impl Filter for CompressionFilter {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::ResponseBody]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let fields = &ctx.request.fields;
        let accepted = self.0.accepted(fields.find_all("accept-encoding"));
        state.insert(
            ctx.parse_ctx.worker_state,
            accepted.revalidating(fields.find("if-none-match")),
        );
        Ok(Flow::Continue)
    }

    fn response_body(&self, body: &mut ResponseBodyPlan<'_>, state: &mut FilterState) {
        let Some(accepted) = state.get::<AcceptedEncoding>() else { return };
        // An event stream would hold its compressor for hours, and leave none for pages.
        let is_stream = body.head.get("content-type").is_some_and(is_stream_type);
        if is_stream && body.head.get("content-length").is_none() {
            return;
        }

        let mut decision = self.0.decide(*accepted, body.head);
        // A response to HEAD has the headers that GET would have.
        if let CompressionDecision::Compressed(coding) = decision
            && body.has_body
        {
            let worker = &body.admitted.worker;
            let compressors = body.shared.state.get::<CompressorPool>();
            match if worker.is_memory_scarce() {
                None
            } else {
                compressors.take(coding, self.0.level)
            } {
                Some(compressor) => {
                    body.transform(Box::new(compressor.counted_for(body.view, worker.id)));
                }
                None => {
                    if !worker.is_memory_scarce() {
                        worker.report_limit(evenkeel_state::Limit::Compressors);
                    }
                    decision = CompressionDecision::Uncompressed;
                }
            }
        }
        decision.update_head(body.head);
    }

    fn explain(&self, _: &RequestContext<'_>, state: &FilterState, out: &mut Explanation) {
        let accepted = state.get::<AcceptedEncoding>();
        out.effects.extend(accepted.map(|accepted| ("compress", describe(&self.0, *accepted))));
    }
}

fn describe(compression: &Compression, accepted: AcceptedEncoding) -> String {
    let Some(coding) = accepted.coding else {
        let codings: Vec<_> = compression.codings.iter().map(|coding| coding.as_str()).collect();
        return format!("no: accept-encoding accepts none of {}", codings.join(", "));
    };
    let min_size = if accepted.needs_coding {
        String::new()
    } else {
        format!(" and at least {} bytes", compression.min_bytes)
    };
    format!("with {coding}, if the response has one of the `types`{min_size}")
}
