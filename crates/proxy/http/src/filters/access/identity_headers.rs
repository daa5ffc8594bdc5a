//! Removes the client's own copies of the headers that identify it to targets.

use evenkeel_http_filters::HeaderRules;
use evenkeel_http1::{FieldName, Head};

use super::credentials::identity_header_names;
use crate::filters::{CompileContext, Filter, FilterState, Flow, Phase, RequestContext, Stop};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let names = identity_header_names(ctx);
    (!names.is_empty()).then(|| Box::new(IdentityHeaders(names)) as _)
}

#[derive(Debug)]
struct IdentityHeaders(Vec<Box<str>>);

impl Filter for IdentityHeaders {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::RequestTrailers]
    }

    fn request_head(
        &self,
        _: &RequestContext<'_>,
        head: &mut Head,
        _: &mut FilterState,
    ) -> Result<Flow, Stop> {
        head.remove_if(|name| self.drops_trailer(name));
        Ok(Flow::Continue)
    }

    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        self.0.iter().any(|own| HeaderRules::removes(own, name))
    }
}
