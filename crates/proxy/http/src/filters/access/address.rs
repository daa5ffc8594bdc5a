//! `allow` and `deny`: admits clients by their address.

use evenkeel_config::AccessList;
use evenkeel_http1::Head;
use evenkeel_types::Reason;

use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestContext, Stop,
};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let list = &ctx.policies()?.access_control.access;
    (*list != AccessList::default()).then(|| Box::new(AddressRules(list.clone())) as _)
}

#[derive(Debug)]
struct AddressRules(AccessList);

impl Filter for AddressRules {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        _: &mut FilterState,
    ) -> Result<Flow, Stop> {
        if self.0.admits(ctx.client_ip()) {
            Ok(Flow::Continue)
        } else {
            Err(Reason::AddressDenied.into())
        }
    }

    fn explain(&self, ctx: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        if let Some(ip) = ctx.client_ip() {
            out.require("access", self.0.admits(Some(ip)), self.0.rule(ip));
        }
    }
}
