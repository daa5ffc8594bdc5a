//! `headers.request`, and the request's side of `request_id`.

use evenkeel_config::HeaderPatterns;
use evenkeel_http_filters::{HeaderRules, Variable};
use evenkeel_http1::{FieldName, Head};

use crate::filters::{CompileContext, Filter, FilterState, Flow, Phase, RequestContext, Stop};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let rules = ctx.with_request_id(&ctx.policies()?.request)?;
    let variables = || rules.set.iter().chain(&rules.add).flat_map(|(_, value)| value.variables());
    let reads_headers = variables().any(|variable| matches!(variable, Variable::Header(_)));
    Some(Box::new(RequestHeaders {
        rules,
        reads_headers,
        verified: ctx.verified_headers().collect(),
    }))
}

#[derive(Debug)]
struct RequestHeaders {
    rules: HeaderRules,
    reads_headers: bool,
    /// The headers that authentication has added. No rule removes or repeats them.
    verified: HeaderPatterns,
}

impl Filter for RequestHeaders {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::RequestTrailers]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        _: &mut FilterState,
    ) -> Result<Flow, Stop> {
        if !self.reads_headers && self.verified.is_empty() {
            head.remove_if(|name| self.drops_trailer(name));
            self.rules.add_to(head, ctx);
            return Ok(Flow::Continue);
        }
        let mut added = ctx.parse_ctx.buffers.head();
        self.rules.add_to(&mut added, &ctx.with_head(head));
        added.remove_if(|name| {
            self.verified.matches(name)
                && head.iter().any(|(own, _)| own.as_bytes() == name.as_bytes())
        });
        head.remove_if(|name| self.drops_trailer(name) && !self.verified.matches(name));
        head.append(&added);
        Ok(Flow::Continue)
    }

    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        self.rules.drops(|dropped| HeaderRules::removes(dropped, name))
    }
}
