//! `filters`: the filters of the embedding application.

pub(crate) mod observed;

use std::future::poll_fn;
use std::pin::pin;
use std::task::{Context, Poll, ready};

use evenkeel_config::NamedExtension;
use evenkeel_http_filters::filter::{
    BodyEdits, BodyTooLarge, BoxError, Choices, Decision, DynFilter, FilterChainState,
    LocalResponse, RequestFacts, Tls, Transform, TransformStep,
};
use evenkeel_http1::{FieldName, Framing, Head};
use evenkeel_net::rt::{self, Either};
use evenkeel_state::TlsInfo;
use evenkeel_types::Reason;

use super::choices::{facts_of, keep_received};
use crate::body::filter::{BodyFilter, Frame};
use crate::filters::{
    CacheRequest, CompileContext, Explanation, Filter, FilterState, Flow, Interrupt, Phase,
    RequestBody, RequestBodyPlan, RequestContext, ResponseBodyPlan, ResponseInfo, Resumed, Stop,
    SuspendedRequest,
};
use crate::message::response::Response;
use crate::sources::origin::Origin;
use crate::upstream::subrequest::SubrequestResponse;

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let policies = ctx.policies()?;
    if policies.filters.is_empty() {
        return None;
    }

    let serves_files = policies.files.is_some() || policies.fastcgi.is_some();
    Some(Box::new(LibraryFilters { filters: policies.filters.clone(), serves_files }))
}

#[derive(Debug)]
struct LibraryFilters {
    filters: Vec<NamedExtension<dyn DynFilter>>,
    serves_files: bool,
}

/// The transformations of a request's body, in order.
struct RequestTransforms(Vec<Transform>);

impl LibraryFilters {
    /// Passes the request to each filter in turn, until one responds or fails.
    async fn run(&self, request: &mut SuspendedRequest<'_>) -> Result<(), Interrupt> {
        let state: &mut FilterChainState =
            request.state.get_mut().ok_or(Interrupt::Reject(Reason::Internal))?;
        let edits = BodyEdits::new(request.body.exists());
        for filter in &self.filters {
            let call = filter.call(request.head, state, &edits);
            let decision = drive(&**filter, call, &edits, &mut request.body).await?;

            match decision {
                // A filter that has made a response may have meant to stop the request.
                Decision::Pass if state.choices().response.is_some() => {
                    let error = "it has called `respond` without returning the result".into();
                    return Err(Interrupt::Reject(reason_of(&error)));
                }
                Decision::Pass => {}
                Decision::Respond { status: 200..=599, .. }
                    if let Some(own) =
                        state.choices().response.take_if(|own| own.decision() == decision) =>
                {
                    return Err(send(own, request));
                }
                Decision::Respond { status: status @ 200..=599, body } => {
                    return Err(Interrupt::Respond {
                        reason: Reason::FilterAnswered,
                        status,
                        body,
                    });
                }
                Decision::Respond { .. } => return Err(Interrupt::Reject(Reason::FilterFailed)),
            }
        }
        let edited = edits.finish().map_err(|error| Interrupt::Reject(reason_of(&error)))?;
        if let Some(body) = edited.replacement {
            request.body.replace(&body, request.head).await?;
        }
        request.state.insert(&request.shared.state, RequestTransforms(edited.transforms));
        Ok(())
    }
}

fn send(own: LocalResponse, request: &SuspendedRequest<'_>) -> Interrupt {
    let (own_head, body) = own.into_parts();
    let mut head = request.shared.buffers.head();
    head.copy_from(&own_head);

    let response = Response::local(own_head.status(), head, Framing::None, false);
    Interrupt::Forward(Reason::FilterAnswered, Box::new(SubrequestResponse { response, body }))
}

fn tls_of(info: &TlsInfo) -> Option<Tls> {
    let of_route = info.route_client.as_ref().is_some_and(|client| client.identity.is_some());

    let mut tls = Tls::default();
    tls.version = info.version?;
    tls.server_name.clone_from(&info.server_name);
    tls.protocol.clone_from(&info.protocol);
    tls.has_client_certificate = info.identity.is_some() || of_route;
    Some(tls)
}

/// Waits for a filter's `call`, and receives the body if it asks for that.
async fn drive(
    filter: &dyn DynFilter,
    mut call: impl Future<Output = Result<Decision, BoxError>> + Unpin,
    edits: &BodyEdits,
    body: &mut RequestBody<'_>,
) -> Result<Decision, Interrupt> {
    let result = loop {
        let step = poll_fn(|cx| match pin!(&mut call).poll(cx) {
            Poll::Ready(result) => Poll::Ready(Either::Left(result)),
            Poll::Pending => {
                edits.wanted().map_or(Poll::Pending, |max| Poll::Ready(Either::Right(max)))
            }
        });
        let step = rt::timeout(filter.call_timeout(), rt::either(step, body.client.disconnected()));
        let max_bytes = match step.await {
            Some(Either::Left(Either::Left(result))) => break result,
            Some(Either::Left(Either::Right(max_bytes))) => max_bytes,
            Some(Either::Right(())) => return Err(Interrupt::ClientAbort),
            None => break Err("it has timed out".into()),
        };
        // The filter keeps running, since it may wait for other things too.
        let mut reading = pin!(body.read(max_bytes));
        match rt::either(&mut reading, &mut call).await {
            Either::Left(whole) => edits.handle_body(whole?),
            Either::Right(result) => {
                if matches!(result, Ok(Decision::Pass)) {
                    // The filter has given up its read, but part of the body may be consumed.
                    edits.handle_body(reading.await?);
                }
                break result;
            }
        }
    };
    result.map_err(|error| Interrupt::Reject(reason_of(&error)))
}

/// The reason to reject a request whose filter has failed.
fn reason_of(error: &BoxError) -> Reason {
    tracing::debug!("a filter has failed: {error}");
    if error.is::<BodyTooLarge>() { Reason::BodyTooLarge } else { Reason::FilterFailed }
}

impl Filter for LibraryFilters {
    fn phases(&self) -> &'static [Phase] {
        &[
            Phase::RequestHead,
            Phase::RequestBody,
            Phase::RequestTrailers,
            Phase::ResponseHead,
            Phase::ResponseBody,
        ]
    }

    /// They must not see a request before the suspended filters have let it pass.
    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        _: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let parse_ctx = ctx.parse_ctx;
        let tls = parse_ctx.tls.and_then(tls_of);
        state.insert(
            parse_ctx.worker_state,
            RequestFacts { tls, ..facts_of(ctx, self.serves_files) },
        );

        keep_received(ctx, state);
        Ok(Flow::Suspend)
    }

    fn resume<'a>(&'a self, request: &'a mut SuspendedRequest<'_>) -> Resumed<'a> {
        Box::pin(async {
            let written = CacheRequest::written_fields(request.state);
            let facts = RequestFacts { written, ..request.state.take().unwrap_or_default() };
            let mut state = FilterChainState::new(facts);
            if let Some(of_scripts) = request.state.take::<Choices>() {
                *state.choices() = of_scripts;
            }

            *state.observers() = request.state.take().unwrap_or_default();

            // This future may be dropped or may panic, and the observers must outlive it.
            request.state.insert(&request.shared.state, state);
            self.run(request).await
        })
    }

    fn request_body(&self, body: &mut RequestBodyPlan<'_>, state: &mut FilterState) {
        for transform in state.take().into_iter().flat_map(|RequestTransforms(all)| all) {
            body.transform(Box::new(TransformedBody::new(transform, Direction::Request)));
        }
    }

    /// They may protect any name, and never see trailers.
    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        !name.is("content-digest")
    }

    fn response_head(&self, head: &mut Head, info: ResponseInfo<'_>, state: &FilterState) {
        let Some(state) = state.get::<FilterChainState>() else { return };
        state.response(head, || match info.origin {
            Origin::Target(target) => Some(observed::describe(target)),
            Origin::Store(_) | Origin::File | Origin::Evenkeel(_) => None,
        });
    }

    fn response_body(&self, body: &mut ResponseBodyPlan<'_>, state: &mut FilterState) {
        let Some(state) = state.get_mut::<FilterChainState>() else { return };
        for transform in state.response_transforms(body.head) {
            body.transform(Box::new(TransformedBody::new(transform, Direction::Response)));
        }
    }

    fn explain(&self, _: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        for filter in &self.filters {
            out.require(
                "filters",
                true,
                format!("{} decides; explain does not call it", filter.name()),
            );
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Request,
    Response,
}

/// Passes the data of a body through a [`Transform`].
#[derive(Debug)]
struct TransformedBody {
    transform: Transform,
    direction: Direction,
    /// The output that was returned last.
    output: Vec<u8>,
    /// Held back until all output has been returned.
    trailers: Head,
    has_trailers: bool,
    has_ended: bool,
}

impl TransformedBody {
    fn new(transform: Transform, direction: Direction) -> Self {
        let trailers = Head::default();
        Self {
            transform,
            direction,
            output: Vec::new(),
            trailers,
            has_trailers: false,
            has_ended: false,
        }
    }
}

impl BodyFilter for TransformedBody {
    fn handle_frame(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        match frame {
            Frame::Data(data) => self.transform.handle_data(data),
            // The only trailer that a filtered request keeps is the digest of the old body.
            Frame::Trailers(_) if self.direction == Direction::Request => {}
            Frame::Trailers(trailers) => {
                self.trailers = std::mem::take(trailers);
                self.has_trailers = true;
            }
            Frame::End => {
                self.has_ended = true;
                self.transform.handle_end();
            }
        }
        Ok(())
    }

    fn poll_frame(&mut self, cx: &mut Context<'_>) -> Poll<Result<Option<Frame<'_>>, Reason>> {
        let step = ready!(self.transform.poll(cx)).map_err(|error| match reason_of(&error) {
            reason if self.direction == Direction::Request => reason,
            _ => Reason::FilterFailed,
        })?;
        Poll::Ready(Ok(match step {
            TransformStep::Output(output) => {
                self.output = output;
                Some(Frame::Data(&self.output))
            }
            TransformStep::Done if self.has_ended && self.has_trailers => {
                self.has_trailers = false;
                Some(Frame::Trailers(&mut self.trailers))
            }
            // `End` is returned only once.
            TransformStep::Done => std::mem::take(&mut self.has_ended).then_some(Frame::End),
            TransformStep::NeedsInput => None,
        }))
    }
}
