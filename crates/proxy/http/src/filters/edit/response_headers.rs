//! `headers.response`, and the response's side of `request_id`.

use evenkeel_http_filters::{HeaderRules, StatusRules};
use evenkeel_http1::Head;
use evenkeel_net::Pooled;

use crate::filters::{
    CompileContext, Filter, FilterState, Flow, Phase, RequestContext, ResponseInfo, Stop,
};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let mut rules = ctx.with_request_id(&ctx.policies_or_listeners().response)?;
    rules.keep_lifetimes_from_errors();
    if rules.by_status.is_empty() {
        return Some(Box::new(ResponseHeaders(rules)));
    }

    let mut entries = std::mem::take(&mut rules.by_status);
    entries.insert(0, StatusRules { statuses: vec![(0, u16::MAX)], from_target: None, rules });
    Some(Box::new(HeadersByStatus(entries)))
}

#[derive(Debug)]
struct ResponseHeaders(HeaderRules);

impl Filter for ResponseHeaders {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::ResponseHead]
    }

    /// The values may refer to the request.
    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let fields = state.response_fields(ctx.parse_ctx.buffers);
        self.0.add_to(fields, ctx);
        self.0.add_vary(fields);
        Ok(Flow::Continue)
    }

    fn response_head(&self, head: &mut Head, _: ResponseInfo<'_>, _: &FilterState) {
        head.remove_if(|name| self.0.drops(|dropped| HeaderRules::matches(dropped, name)));
    }
}

/// Applies the entries that match a response's status, in order. The first has the unconditional
/// rules. Those of a listener, a site and a route together are fewer than 256.
#[derive(Debug)]
struct HeadersByStatus(Vec<StatusRules>);

/// The fields of all entries, because the request is gone by the time that the status is known.
struct PreparedFields {
    fields: Pooled<Head>,
    /// For each field, the position of its entry.
    positions: Pooled<Vec<u8>>,
}

impl Filter for HeadersByStatus {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::ResponseHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let mut fields = ctx.parse_ctx.buffers.head();
        let mut positions = ctx.parse_ctx.buffers.byte_vec();
        for (entry, position) in self.0.iter().zip(0..=u8::MAX) {
            entry.rules.add_to(&mut fields, ctx);
            entry.rules.add_vary(&mut fields);
            positions.resize(fields.iter().len(), position);
        }

        state.insert(ctx.parse_ctx.worker_state, PreparedFields { fields, positions });
        Ok(Flow::Continue)
    }

    fn response_head(&self, head: &mut Head, response: ResponseInfo<'_>, state: &FilterState) {
        let status = head.status();
        let entries = self.0.iter().zip(0..=u8::MAX);
        let is_from_target = response.origin.is_from_target();
        let entries = entries.filter(|(entry, _)| entry.from_target != Some(!is_from_target));

        for (entry, position) in entries.filter(|(entry, _)| entry.covers(status)) {
            head.remove_if(|name| entry.rules.drops(|dropped| HeaderRules::matches(dropped, name)));

            let Some(PreparedFields { fields, positions }) = state.get() else { continue };
            for ((name, value), own) in fields.iter().zip(positions.iter()) {
                if *own == position
                    && let Ok(name) = str::from_utf8(name.as_bytes())
                {
                    head.add(name, value);
                }
            }
        }
    }
}
