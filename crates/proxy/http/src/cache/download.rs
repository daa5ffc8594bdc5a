//! Reads a body from its target into the cache, at the pace of the target.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use evenkeel_cache::{BodyWriter, Entry};
use evenkeel_http1::{Framing, Head};
use evenkeel_net::budget;
use evenkeel_net::rt::{self, Deadline, Either, Instant};
use evenkeel_state::{AdmittedConnection, FetchKind, Lease};
use evenkeel_types::Reason;

use super::disk::location::DiskLocation;
use super::disk::unknown_length;
use crate::body::reader::{BodyReader, ReadOptions, TransferError};
use crate::fetch::task::FetchEntry;
use crate::sources::pool::PoolSource;
use crate::upstream::leased_response::LeasedResponse;
use crate::worker_context::WorkerContext;

/// How long a client that reads nothing may keep the others from the rest of a body that has overflowed.
const STALL_TIMEOUT: Duration = Duration::from_secs(2);

/// How often a fetch without a client checks whether it should end.
pub(crate) const ABANDONED_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long a body of unknown length is read after its last client has left. It may be endless.
const ABANDONED_STREAM_TIMEOUT: Duration = Duration::from_secs(1);

/// The request that a response was fetched with.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FetchContext<'c> {
    pub(crate) shared: &'c WorkerContext,
    pub(crate) admitted: &'c AdmittedConnection,
    pub(crate) request: &'c Head,
    /// How long the target may pause in the body.
    pub(crate) idle_timeout: Duration,
}

/// A body that is being read.
#[derive(Debug)]
pub(crate) struct Download {
    leased: Box<LeasedResponse>,
    reader: BodyReader,
    /// `None` for a response without a body.
    writer: Option<BodyWriter>,
}

impl Download {
    /// Without a writer, the body is dropped, or taken with [`Download::poll_take`].
    pub(super) fn new(mut leased: Box<LeasedResponse>, writer: Option<BodyWriter>) -> Self {
        let LeasedResponse { lease, target, recv_buffer, response, .. } = &mut *leased;
        lease.set_awaits_head(false);
        let decoder = PoolSource::new(lease, target, recv_buffer, None).decoder(response.framing);
        Self { leased, reader: BodyReader::new(decoder, 0), writer }
    }

    /// Takes what has arrived with the head. Returns `None` if that was all.
    pub(crate) fn begin(
        ctx: FetchContext<'_>,
        leased: Box<LeasedResponse>,
        writer: Option<BodyWriter>,
    ) -> Result<Option<Self>, Reason> {
        let mut download = Self::new(leased, writer);

        // Its task polls again, with a real waker.
        let result = match download.poll_step(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(true)) if !download.has_overflowed() => Ok(()),
            Poll::Ready(Err(reason)) => Err(reason),
            _ => return Ok(Some(download)),
        };

        download.finish(ctx, result);
        result.map(|()| None)
    }

    /// Reads the rest of the body of `entry` in a task, which the list of connections shows.
    /// `is_background`: no client has waited for it. `disk`: where the complete body is saved.
    pub(crate) fn spawn(
        mut self,
        ctx: FetchContext<'_>,
        entry: Arc<Entry>,
        is_background: bool,
        disk: Option<Box<DiskLocation>>,
    ) {
        let Some(shared) = ctx.shared.this.upgrade() else { return };
        let admitted = ctx.admitted.clone_detached();
        let request = ctx.request.clone();
        let idle_timeout = ctx.idle_timeout;

        let mut listed = FetchEntry::new(&admitted, FetchKind::Cache);
        listed.set_target(self.leased.lease.id());

        let running = shared.cache_fetches.add(&entry.body);
        drop(rt::spawn_local(async move {
            let _running = running;
            let ctx = FetchContext {
                shared: &shared,
                admitted: &admitted,
                request: &request,
                idle_timeout,
            };
            let lease = &self.leased.lease;
            let target = Arc::clone(lease.target());
            let closes_on_down = lease.pool().closes_on_down;
            let mut went_down = pin!(target.went_down());
            let mut abandoned =
                pin!(abandoned(lease, &entry, is_background.then_some(idle_timeout)));
            let stopped = poll_fn(|cx| {
                if listed.poll_closed(cx).is_ready() {
                    return Poll::Ready(Reason::ClosedByAdmin);
                }
                if abandoned.as_mut().poll(cx).is_ready() {
                    return Poll::Ready(Reason::ClientReset);
                }
                if closes_on_down { went_down.as_mut().poll(cx) } else { Poll::Pending }
            });

            let first = rt::either(self.read(ctx, &entry, disk.as_deref()), stopped).await;
            let cache = &admitted.worker.cache;
            if !matches!(first, Either::Left(Ok(()))) {
                cache.remove(&entry);
            }
            match first {
                Either::Left(result) => self.finish(ctx, result),
                Either::Right(reason) => self.cancel(reason),
            }

            if entry.body.complete().is_some() {
                cache.update_body(&entry);
            }
            if let Some(disk) = disk {
                disk.save(&entry);
            }
        }));
    }

    async fn read(
        &mut self,
        ctx: FetchContext<'_>,
        entry: &Arc<Entry>,
        disk: Option<&DiskLocation>,
    ) -> Result<(), Reason> {
        let mut deadline = Deadline::after(ctx.idle_timeout);
        let mut stall = Deadline::after(STALL_TIMEOUT);
        let mut is_refused = false;
        loop {
            let step = poll_fn(|cx| {
                let polled = self.poll_step(cx);
                if !is_refused
                    && let Some(detail) = self.writer.as_ref().and_then(BodyWriter::overflow)
                {
                    let beginning = self.writer.as_mut().and_then(BodyWriter::take_beginning);
                    if let Some((disk, cursor)) = disk.zip(beginning) {
                        unknown_length::store(disk, entry, ctx.request, cursor);
                    }
                    ctx.admitted.worker.cache.refuse(entry, detail, Instant::now().into_std());
                    is_refused = true;
                }

                if polled.is_ready() {
                    return polled;
                }

                // With data at hand, it waits for clients.
                if let (1.., Some(writer)) = (self.reader.ready(), &mut self.writer) {
                    ready!(stall.poll_expired(cx));
                    writer.abandon_slowest();
                    return Poll::Ready(Ok(false));
                }
                deadline.poll_expired(cx).map(|()| Err(Reason::RequestTimeout))
            });

            if step.await? {
                return Ok(());
            }
            budget::proceed().await;
            deadline.set(ctx.idle_timeout);
            stall.set(STALL_TIMEOUT);
        }
    }

    /// Moves the next data. `true`: that was the last.
    fn poll_step(&mut self, cx: &mut Context<'_>) -> Poll<Result<bool, Reason>> {
        let moved = ready!(self.poll_data(cx));
        Poll::Ready(moved.map_err(|error| self.leased.target.body_error_reason(error)))
    }

    /// Offers the next data to `take`, which returns how much it has used. Returns that, or 0 at the end.
    pub(super) fn poll_take(
        &mut self,
        cx: &mut Context<'_>,
        take: impl FnOnce(&[u8]) -> usize,
    ) -> Poll<Result<usize, Reason>> {
        let decoded = ready!(self.poll_decode(cx));
        decoded.map_err(|error| self.leased.target.body_error_reason(error))?;

        let buffer = &mut self.leased.recv_buffer;
        let taken = take(self.reader.data(&[], buffer));
        self.reader.consume(buffer, taken);
        Poll::Ready(Ok(taken))
    }

    pub(super) fn is_done(&self) -> bool {
        self.reader.ready() == 0 && self.reader.is_done()
    }

    /// Ready when there is data, or the body has ended.
    fn poll_decode(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), TransferError>> {
        let LeasedResponse { target, recv_buffer, .. } = &mut *self.leased;
        let from = &mut target.transport.source(recv_buffer);
        let reader = &mut self.reader;

        loop {
            reader.decode(from.buffer, ReadOptions::default())?;
            if reader.ready() > 0 || reader.is_done() {
                return Poll::Ready(Ok(()));
            }
            if from.buffer.is_empty() {
                // The target may be waiting for the acknowledgement of its head.
                let filled = reader.poll_fill(cx, from);
                if let (Poll::Pending, Some(stream)) = (&filled, target.transport.http1()) {
                    stream.quick_ack();
                }
                ready!(filled)?;
            }
        }
    }

    fn poll_data(&mut self, cx: &mut Context<'_>) -> Poll<Result<bool, TransferError>> {
        ready!(self.poll_decode(cx))?;

        let buffer = &mut self.leased.recv_buffer;
        let reader = &mut self.reader;
        if let Some(writer) = &mut self.writer
            && !ready!(writer.poll_write(cx, reader.data(&[], buffer)))
        {
            return Poll::Ready(Err(TransferError::Filter(Reason::BodyTooLarge)));
        }
        reader.consume(buffer, reader.ready());
        Poll::Ready(Ok(reader.is_done()))
    }

    fn has_overflowed(&self) -> bool {
        self.writer.as_ref().is_some_and(|writer| writer.overflow().is_some())
    }

    /// Ends the body for a reason that says nothing about the target.
    pub(super) fn cancel(self, reason: Reason) {
        if let Some(mut writer) = self.writer {
            writer.finish(Err(reason));
        }
        self.leased.target.count_bytes(&self.leased.lease);
    }

    /// Ends the body, records the outcome for the target, and keeps its connection if possible.
    pub(super) fn finish(self, ctx: FetchContext<'_>, result: Result<(), Reason>) {
        if let Some(mut writer) = self.writer {
            writer.finish(result);
        }

        let LeasedResponse { lease, mut target, mut recv_buffer, response, reuse_check, .. } =
            *self.leased;
        target.count_bytes(&lease);
        target.is_repaired = self.reader.is_repaired();

        let now = Instant::now();
        match result {
            Ok(()) => PoolSource::new(&lease, &mut target, &mut recv_buffer, None).finish(
                ctx.request,
                &response,
                None,
                now,
            ),
            // A stream may be quiet for any time, but a body of known length is owed.
            Err(Reason::RequestTimeout) if matches!(response.framing, Framing::Length(_)) => {
                let since = now.checked_sub(ctx.idle_timeout).unwrap_or(now);
                lease.body_timed_out(since.into_std(), now.into_std());
            }
            Err(Reason::BodyTooLarge | Reason::RequestTimeout) => {}
            Err(reason) => {
                lease.report_broken_body(ctx.request, reason);
            }
        }

        if target.reusable {
            ctx.shared.release_upstream(&lease, target, Some(ctx.admitted), reuse_check, now);
        }
    }
}

/// Waits until a body without clients is not worth its target's time. `patience`: how long that takes
/// for a body of unknown length, if it never had a client.
pub(super) fn abandoned(
    lease: &Lease,
    entry: &Entry,
    patience: Option<Duration>,
) -> impl Future<Output = ()> + use<> {
    let pool = lease.pool_ref().clone();
    let target = lease.id();
    let body = Arc::clone(&entry.body);

    async move {
        let mut last_read = Instant::now();
        loop {
            rt::sleep(ABANDONED_POLL_INTERVAL).await;
            if body.has_readers() {
                last_read = Instant::now();
                continue;
            }

            let is_overdue = last_read.elapsed() >= patience.unwrap_or(ABANDONED_STREAM_TIMEOUT);
            let is_in_the_way = patience.is_none() && pool.is_contended(Some(target));
            if is_in_the_way || (is_overdue && body.length().is_none()) {
                return;
            }
        }
    }
}
