//! `external`: lets another program edit each request, or respond to it.

use evenkeel_config::OnFilterError;
use evenkeel_http_filters::RequestEdits;
use evenkeel_http1::{FieldName, Head, Method};
use evenkeel_net::Pooled;
use evenkeel_types::Reason;

use super::subrequest::{BODY_HEADER, HeaderEdits, Service, forward_cookies};
use crate::body::endpoints::Message;
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Interrupt, Phase, RequestContext,
    Resumed, Stop, SuspendedRequest,
};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let config = ctx.policies()?.subrequests.external.as_ref()?;
    Some(Box::new(External {
        service: Service::new(&config.pool, &config.path, config.timeout, &config.credentials, ctx),
        body_bytes: config.body_bytes as usize,
        on_error: config.on_error,
    }))
}

#[derive(Debug)]
struct External {
    service: Service,
    /// How much of the request's body the service gets.
    body_bytes: usize,
    on_error: OnFilterError,
}

/// The head of the subrequest for one request, without the fields about the body.
struct SubrequestHead(Pooled<Head>);

impl External {
    async fn call(&self, request: &mut SuspendedRequest<'_>) -> Result<(), Interrupt> {
        let SubrequestHead(mut head) =
            request.state.take().ok_or(Interrupt::Reject(Reason::Internal))?;
        if let Some(edits) = request.state.get::<HeaderEdits>() {
            edits.apply(&mut head);
        }
        let (body, is_complete) = request.body.peek(self.body_bytes).await?;
        head.add(BODY_HEADER, if is_complete { "whole" } else { "part" });
        head.add_number("content-length", body.len() as u64);
        let message = Message { head: &head, body: &body };
        let received = self.service.send(Method::Post, message, request).await?;
        let read = received.and_then(|received| {
            Some((RequestEdits::read(&received.response.head).ok()?, received))
        });
        let Some((edits, received)) = read
            .filter(|(edits, received)| edits.is_local_response || received.response.status < 500)
        else {
            return match self.on_error {
                OnFilterError::Pass => Ok(()),
                OnFilterError::Reject => Err(Interrupt::Reject(Reason::FilterFailed)),
            };
        };
        if edits.is_local_response || received.response.status >= 300 {
            return Err(Interrupt::Forward(Reason::FilterAnswered, Box::new(received)));
        }
        forward_cookies(&received.response.head, request);
        HeaderEdits { removed: edits.removed.into(), added: edits.added }.apply(request.head);
        Ok(())
    }
}

impl Filter for External {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::RequestTrailers]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        state.insert(
            ctx.parse_ctx.worker_state,
            SubrequestHead(self.service.head("POST", ctx.request.host, ctx, head)),
        );
        Ok(Flow::Suspend)
    }

    fn resume<'a>(&'a self, request: &'a mut SuspendedRequest<'_>) -> Resumed<'a> {
        Box::pin(self.call(request))
    }

    /// The service may protect any name, and never sees trailers.
    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        !name.is("content-digest")
    }

    fn explain(&self, _: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        out.require("external", true, self.service.describe());
    }
}
