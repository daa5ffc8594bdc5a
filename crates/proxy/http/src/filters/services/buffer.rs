//! `buffer`. The exchange [buffers the bodies](crate::body::spool) once all filters have let a request
//! pass, so this only carries the settings.

use evenkeel_config::Buffering;

use crate::filters::{
    CompileContext, Explanation, Filter, FilterChain, FilterState, Phase, RequestContext,
};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let config = ctx.policies()?.buffer.on()?;
    Some(Box::new(Buffer(Buffering::clone(config))))
}

/// The settings of a route that buffers.
#[inline]
pub(crate) fn buffering(chain: &FilterChain) -> Option<&Buffering> {
    if !chain.has(Phase::Buffering) {
        return None;
    }
    chain.find().map(|Buffer(config)| config)
}

#[derive(Debug)]
struct Buffer(Buffering);

impl Filter for Buffer {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::Buffering]
    }

    fn explain(&self, _: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        let bodies = [(self.0.request, "request"), (self.0.response, "response")];
        for (_, body) in bodies.into_iter().filter(|(is_on, _)| *is_on) {
            out.effects.push(("buffer", format!("holds the {body} of a slow client")));
        }
    }
}
