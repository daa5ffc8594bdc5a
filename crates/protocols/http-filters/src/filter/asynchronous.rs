//! Filters that can wait and see bodies. A synchronous [`Filter`] runs as one of them.

use std::cell::RefCell;
use std::future::poll_fn;
use std::mem;
use std::ops::{Deref, DerefMut};
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use evenkeel_http1::Head;

use super::body::{Body, BodyTooLarge, BoxError, Transform, TransformStep};
use super::observer::{FilterId, RequestEnd, contain_panic};
use super::{Decision, Filter, FilterChainState, Request, Response};

/// The default of [`AsyncFilter::timeout`].
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Like a [`Filter`], but it can wait, and can read and replace bodies.
///
/// It runs on the worker's single-threaded tokio runtime and must not block; its futures need not
/// be `Send`. They are dropped if the client leaves. An error, a panic or a timeout fails only that
/// request.
///
/// It runs once per request. A retry sends what the filter has produced, without calling it again.
pub trait AsyncFilter: Send + Sync + 'static {
    /// Decides about a request. No target is selected before it returns.
    ///
    /// # Errors
    /// [`BodyTooLarge`] rejects the request with 413, any other error with 503 (`filter-failed`).
    fn request(
        &self,
        request: &mut AsyncRequest<'_>,
    ) -> impl Future<Output = Result<Decision, BoxError>>;

    /// How long [`request`](Self::request) may take before the request is rejected
    /// (`filter-failed`); 30 seconds by default. Waiting for the client's body does not count, and
    /// restarts the time.
    fn timeout(&self) -> Duration {
        DEFAULT_TIMEOUT
    }

    /// See [`Filter::skipped`].
    fn skipped(&self, _end: &RequestEnd<'_>) {}
}

/// A [`Request`] with its body.
///
/// `Content-Length` and `Transfer-Encoding` always match the body that is sent. Other headers that
/// describe it, such as `Content-Encoding` and `ETag`, are the filter's responsibility.
#[derive(Debug)]
pub struct AsyncRequest<'r> {
    request: Request<'r>,
    body: &'r BodyEdits,
}

impl AsyncRequest<'_> {
    /// Waits for the whole body, with the changes of earlier filters, and returns a copy. The
    /// target gets it with a `Content-Length`, and may not get its trailers.
    ///
    /// # Errors
    /// [`BodyTooLarge`] if it is longer than `max_bytes`, or the error of an earlier
    /// [transformation](Self::transform_body). The request is then rejected, unless the filter
    /// responds or [sets a body](Self::set_body).
    pub async fn read_body(&mut self, max_bytes: usize) -> Result<Vec<u8>, BoxError> {
        let edits = &self.body.0;
        let mut whole = poll_fn(|cx| edits.borrow_mut().poll_whole(cx, max_bytes)).await?;
        // If this future fails or is dropped from here on, the body is lost.
        let transforms = mem::take(&mut edits.borrow_mut().transforms);
        for transform in transforms {
            edits.borrow_mut().is_changed = true;
            whole = transform_whole(transform, &whole, max_bytes).await?;
        }
        if whole.len() > max_bytes {
            edits.borrow_mut().content = Content::TooLarge;
            return Err(BodyTooLarge.into());
        }
        edits.borrow_mut().content = Content::Whole(whole.clone());
        Ok(whole)
    }

    /// Replaces the body. What the client has yet to send is received and discarded.
    pub fn set_body(&mut self, body: impl Into<Vec<u8>>) {
        let mut edits = self.body.0.borrow_mut();
        edits.content = Content::Whole(body.into());
        edits.is_changed = true;
        edits.transforms.clear();
    }

    /// Streams the body through `transform` on its way to the target, which gets it in chunks and
    /// without trailers. For a request without a body, `transform` is not called.
    ///
    /// If it fails, the target gets an incomplete body. The route's timeouts limit how long it may
    /// stall.
    pub fn transform_body(
        &mut self,
        transform: impl AsyncFnOnce(&mut Body) -> Result<(), BoxError> + 'static,
    ) {
        let mut edits = self.body.0.borrow_mut();
        if edits.had_body || edits.is_changed {
            edits.transforms.push(Transform::new(transform));
        }
    }

    /// Calls `select` with the head of the target's response, after the route's header rules. If it
    /// returns a function, the body is streamed through that, and then compressed if the route says
    /// so. Trailers are passed on. Local responses and protocol upgrades are not transformed.
    ///
    /// The head is sent without waiting for the function. If that fails later, the client gets an
    /// incomplete response. The route's timeouts limit how long it may stall.
    pub fn transform_response<T>(
        &mut self,
        select: impl FnOnce(&mut Response<'_>) -> Option<T> + 'static,
    ) where
        T: AsyncFnOnce(&mut Body) -> Result<(), BoxError> + 'static,
    {
        let select = |response: &mut Response<'_>| select(response).map(Transform::new);
        self.request.filtering.transforms.push(Box::new(select));
    }
}

impl<'r> Deref for AsyncRequest<'r> {
    type Target = Request<'r>;

    fn deref(&self) -> &Request<'r> {
        &self.request
    }
}

impl DerefMut for AsyncRequest<'_> {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.request
    }
}

async fn transform_whole(
    mut transform: Transform,
    input: &[u8],
    max_bytes: usize,
) -> Result<Vec<u8>, BoxError> {
    transform.handle_data(input);
    transform.handle_end();
    let mut output = Vec::new();
    while output.len() <= max_bytes
        && let TransformStep::Output(mut piece) = poll_fn(|cx| transform.poll(cx)).await?
    {
        output.append(&mut piece);
    }
    if output.len() > max_bytes { Err(BodyTooLarge.into()) } else { Ok(output) }
}

/// A filter of either kind, as the configuration holds it.
pub trait DynFilter: Send + Sync {
    /// Calls [`AsyncFilter::request`].
    fn call<'a>(
        &'a self,
        head: &'a mut Head,
        state: &'a mut FilterChainState,
        body: &'a BodyEdits,
    ) -> Pin<Box<dyn Future<Output = Result<Decision, BoxError>> + 'a>>;

    /// See [`AsyncFilter::timeout`].
    fn call_timeout(&self) -> Duration;

    /// Calls [`AsyncFilter::skipped`], and contains its panic.
    fn call_skipped(&self, end: &RequestEnd<'_>);
}

impl<F: AsyncFilter> DynFilter for F {
    fn call<'a>(
        &'a self,
        head: &'a mut Head,
        filtering: &'a mut FilterChainState,
        body: &'a BodyEdits,
    ) -> Pin<Box<dyn Future<Output = Result<Decision, BoxError>> + 'a>> {
        filtering.current = FilterId::of(self);
        filtering.called += 1;
        Box::pin(async move {
            let request = filtering.request(head);
            self.request(&mut AsyncRequest { request, body }).await
        })
    }

    fn call_timeout(&self) -> Duration {
        self.timeout()
    }

    fn call_skipped(&self, end: &RequestEnd<'_>) {
        contain_panic(|| self.skipped(end));
    }
}

/// Runs a [`Filter`] as an [`AsyncFilter`] that never waits.
#[derive(Debug)]
pub struct SyncAdapter<F>(pub F);

impl<F: Filter> AsyncFilter for SyncAdapter<F> {
    async fn request(&self, request: &mut AsyncRequest<'_>) -> Result<Decision, BoxError> {
        Ok(self.0.request(request))
    }

    fn skipped(&self, end: &RequestEnd<'_>) {
        self.0.skipped(end);
    }
}

/// What the filters of a request do with its body. The proxy receives it when they ask for it.
#[derive(Debug)]
pub struct BodyEdits(RefCell<Edits>);

#[derive(Debug)]
struct Edits {
    had_body: bool,
    content: Content,
    /// `content` is not what the client has sent.
    is_changed: bool,
    /// `content` is to pass through these, in order.
    transforms: Vec<Transform>,
    /// Of the [`AsyncRequest::read_body`] that waits.
    waker: Option<Waker>,
}

#[derive(Debug)]
enum Content {
    Unread,
    /// A filter has asked for the body, if it has at most this many bytes.
    Wanted(usize),
    Whole(Vec<u8>),
    TooLarge,
    /// A transformation has failed, or was not completed.
    Lost,
}

/// The body of a request that has passed all filters.
#[derive(Debug)]
pub struct EditedBody {
    /// What replaces the client's body, if anything does.
    pub replacement: Option<Vec<u8>>,
    /// The body is to pass through these, in order.
    pub transforms: Vec<Transform>,
}

impl Edits {
    fn poll_whole(&mut self, cx: &Context<'_>, max: usize) -> Poll<Result<Vec<u8>, BoxError>> {
        match mem::replace(&mut self.content, Content::Lost) {
            Content::Whole(whole) => Poll::Ready(Ok(whole)),
            Content::Lost => Poll::Ready(Err("the body is lost".into())),
            Content::TooLarge => {
                self.content = Content::TooLarge;
                Poll::Ready(Err(BodyTooLarge.into()))
            }
            Content::Unread | Content::Wanted(_) => {
                self.content = Content::Wanted(max);
                self.waker = Some(cx.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl BodyEdits {
    /// For a request with or without a body.
    pub fn new(has_body: bool) -> Self {
        let content = if has_body { Content::Unread } else { Content::Whole(Vec::new()) };
        let transforms = Vec::new();
        Self(RefCell::new(Edits {
            had_body: has_body,
            content,
            is_changed: false,
            transforms,
            waker: None,
        }))
    }

    /// The limit of a filter that has asked for the body. Check it after each poll of the filter.
    pub fn wanted(&self) -> Option<usize> {
        if let Content::Wanted(max_bytes) = self.0.borrow().content {
            Some(max_bytes)
        } else {
            None
        }
    }

    /// Takes the client's body; `None` if it exceeds the limit.
    pub fn handle_body(&self, body: Option<Vec<u8>>) {
        let mut edits = self.0.borrow_mut();
        if matches!(edits.content, Content::Wanted(_)) {
            edits.content = body.map_or(Content::TooLarge, Content::Whole);
        }
        if let Some(waker) = edits.waker.take() {
            waker.wake();
        }
    }

    /// The result, once all filters have passed the request.
    ///
    /// # Errors
    /// If a filter has ignored the failure of [`AsyncRequest::read_body`].
    pub fn finish(self) -> Result<EditedBody, BoxError> {
        let Edits { had_body, content, is_changed, transforms, .. } = self.0.into_inner();
        let replacement = match content {
            Content::Unread | Content::Wanted(_) => None,
            Content::Whole(whole) => (had_body || is_changed).then_some(whole),
            Content::TooLarge => return Err(BodyTooLarge.into()),
            Content::Lost => return Err("the body is lost".into()),
        };
        Ok(EditedBody { replacement, transforms })
    }
}
