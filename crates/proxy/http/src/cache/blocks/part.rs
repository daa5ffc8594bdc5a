//! Reads some consecutive bytes of a body from a target.

use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use evenkeel_cache::Entry;
use evenkeel_http1::Head;
use evenkeel_net::rt::Deadline;
use evenkeel_state::{AdmittedConnection, FetchKind, Lease};
use evenkeel_types::Reason;

use crate::cache::download::{Download, FetchContext, abandoned};
use crate::fetch::task::FetchEntry;
use crate::upstream::leased_response::LeasedResponse;
use crate::worker_context::WorkerContext;

/// A future of one worker.
pub(crate) type LocalFuture<T> = Pin<Box<dyn Future<Output = T>>>;

/// A further part of a stored response.
pub(crate) enum FetchedPart {
    /// It may be stored.
    Shared(PartStream),
    /// It is only for the client that has asked for it.
    Private(PartStream),
}

/// The body of a response, which the list of connections shows.
pub(crate) struct PartStream {
    /// `None` once it has ended.
    download: Option<Download>,
    /// The place of its remaining bytes in the whole body.
    left: Range<u64>,
    shared: Rc<WorkerContext>,
    admitted: AdmittedConnection,
    request: Head,
    idle_timeout: Duration,
    deadline: Deadline,
    is_waiting: bool,
    listed: FetchEntry,
    went_down: LocalFuture<Reason>,
    abandoned: LocalFuture<()>,
}

impl PartStream {
    /// A response with this range of the body of `entry`.
    pub(crate) fn new(
        ctx: FetchContext<'_>,
        leased: Box<LeasedResponse>,
        range: Range<u64>,
        entry: &Entry,
    ) -> Result<Self, Reason> {
        let shared = ctx.shared.this.upgrade().ok_or(Reason::CacheFailed)?;
        let listed = FetchEntry::new(ctx.admitted, FetchKind::Cache);
        listed.set_target(leased.lease.id());

        Ok(Self {
            went_down: went_down(&leased.lease),
            abandoned: Box::pin(abandoned(&leased.lease, entry, None)),
            download: Some(Download::new(leased, None)),
            left: range,
            shared,
            admitted: ctx.admitted.clone_detached(),
            request: ctx.request.clone(),
            idle_timeout: ctx.idle_timeout,
            deadline: Deadline::after(ctx.idle_timeout),
            is_waiting: false,
            listed,
        })
    }

    pub(crate) fn worker(&self) -> &WorkerContext {
        &self.shared
    }

    /// The place of its remaining bytes in the whole body.
    pub(crate) fn left(&self) -> Range<u64> {
        self.left.clone()
    }

    /// Offers the next bytes to `take`, which returns how many it has used. Returns that number, or 0
    /// at the end.
    pub(crate) fn poll_take(
        &mut self,
        cx: &mut Context<'_>,
        take: impl FnOnce(&[u8]) -> usize,
    ) -> Poll<Result<usize, Reason>> {
        if self.left.is_empty() {
            return Poll::Ready(Ok(0));
        }
        if self.download.is_some()
            && let Poll::Ready(reason) = self.poll_stopped(cx)
        {
            self.cancel(reason);
            return Poll::Ready(Err(reason));
        }
        let Some(download) = &mut self.download else {
            return Poll::Ready(Err(Reason::CacheFailed));
        };

        let left = self.left.end - self.left.start;
        let polled =
            download.poll_take(cx, |data| take(&data[..left.min(data.len() as u64) as usize]));
        let is_done = download.is_done();
        let result = match polled {
            Poll::Ready(Ok(0)) => Err(Reason::CacheFailed),
            Poll::Ready(result) => result,
            Poll::Pending => Err(ready!(self.poll_timeout(cx))),
        };

        self.is_waiting = false;
        self.left.start += result.unwrap_or(0) as u64;
        if is_done || result.is_err() {
            self.finish(if is_done { Ok(()) } else { result.map(drop) });
        }
        Poll::Ready(result)
    }

    fn poll_stopped(&mut self, cx: &mut Context<'_>) -> Poll<Reason> {
        if self.listed.poll_closed(cx).is_ready() {
            return Poll::Ready(Reason::ClosedByAdmin);
        }
        if self.abandoned.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Reason::ClientReset);
        }
        self.went_down.as_mut().poll(cx)
    }

    /// Only waits for the target count, not those for a client or the disk.
    fn poll_timeout(&mut self, cx: &mut Context<'_>) -> Poll<Reason> {
        if !std::mem::replace(&mut self.is_waiting, true) {
            self.deadline.set(self.idle_timeout);
        }
        self.deadline.poll_expired(cx).map(|()| Reason::RequestTimeout)
    }

    fn finish(&mut self, result: Result<(), Reason>) {
        let ctx = FetchContext {
            shared: &self.shared,
            admitted: &self.admitted,
            request: &self.request,
            idle_timeout: self.idle_timeout,
        };
        if let Some(download) = self.download.take() {
            download.finish(ctx, result);
        }
    }

    fn cancel(&mut self, reason: Reason) {
        if let Some(download) = self.download.take() {
            download.cancel(reason);
        }
    }
}

impl Drop for PartStream {
    fn drop(&mut self) {
        self.cancel(Reason::ClientReset);
    }
}

/// Never ready unless the pool closes the connections of a target that is down.
fn went_down(lease: &Lease) -> LocalFuture<Reason> {
    if !lease.pool().closes_on_down {
        return Box::pin(std::future::pending());
    }

    let target = Arc::clone(lease.target());
    Box::pin(async move { target.went_down().await })
}
