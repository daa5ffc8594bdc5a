//! `http3`: tells clients where they can use HTTP/3 (RFC 7838), in place of what targets say.

use std::io::Write;

use evenkeel_http1::{Head, without_port};

use crate::filters::{
    CompileContext, Filter, FilterState, Flow, Phase, RequestContext, ResponseInfo, Stop,
};

const ALT_SVC: &str = "alt-svc";
const HTTPS_PORT: u16 = 443;
const MAX_AGE_SECONDS: u32 = 24 * 60 * 60;

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let port = ctx.input.listener.http3.as_ref()?.advertise;
    let is_advertised = !ctx.input.listener.has_optional_client_certificates();

    // An explicit rule for this header takes precedence.
    let has_rule =
        ctx.policies_or_listeners().response.drops(|name| name.eq_ignore_ascii_case(ALT_SVC));
    (!has_rule).then(|| Box::new(AltSvc { port, is_advertised }) as _)
}

#[derive(Debug)]
struct AltSvc {
    /// Without it, that of the request, which is also right behind a port mapping.
    port: Option<u16>,
    /// Not with optional client certificates: Chromium sends none over QUIC, and would turn anonymous.
    is_advertised: bool,
}

impl Filter for AltSvc {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::ResponseHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        if !self.is_advertised {
            if ctx.parse_ctx.is_http3 {
                // The client may remember an advertisement from an earlier configuration.
                state.response_fields(ctx.parse_ctx.buffers).add(ALT_SVC, b"clear");
            }
            return Ok(Flow::Continue);
        }

        let host = ctx.request.host;
        let of_request = || host[without_port(host).len()..].strip_prefix(':')?.parse().ok();
        let port = self.port.or_else(of_request).unwrap_or(HTTPS_PORT);
        state.response_fields(ctx.parse_ctx.buffers).add_with(ALT_SVC, |out| {
            let _ = write!(out, "h3=\":{port}\"; ma={MAX_AGE_SECONDS}");
        });
        Ok(Flow::Continue)
    }

    fn response_head(&self, head: &mut Head, _: ResponseInfo<'_>, _: &FilterState) {
        head.remove(ALT_SVC);
    }
}
