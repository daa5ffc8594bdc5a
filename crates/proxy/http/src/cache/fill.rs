//! Decides about a fetched response, and stores it.

mod in_blocks;

use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use evenkeel_cache::{
    Body, BodyCursor, BodyWriter, CacheDetail, CacheResult, CacheStatus, Entry, FetchTicket,
    Freshness, NewEntry, Privacy, Receipt, Sender, complete_head, copy_stored_fields,
    is_server_failure, updated_head,
};
use evenkeel_config::Caching;
use evenkeel_http1::{Framing, Head};
use evenkeel_net::rt::Instant;
use evenkeel_state::{Lease, TargetOrigin, Worker};
use evenkeel_types::Reason;

use super::blocks::reader::BlockAccess;
use super::disk::location::DiskLocation;
use super::download::{Download, FetchContext};
use crate::message::event_stream::is_stream_type;
use crate::message::response::Response;
use crate::sources::origin::Dialled;
use crate::upstream::leased_response::LeasedResponse;

/// For how long after a timeout an expired response is sent without waiting for the next fetch.
const MIN_TIMEOUT_MEMORY: Duration = Duration::from_secs(10);

/// A fetch, and what was known when it began.
#[derive(Debug)]
pub(crate) struct Fill {
    pub(crate) ticket: FetchTicket,
    pub(crate) config: Arc<Caching>,
    pub(crate) privacy: Privacy,
    /// The expired response, which is complete or in blocks.
    pub(crate) stale: Option<Arc<Entry>>,
    /// The request has the validators of `stale` instead of its client's.
    pub(crate) is_validating: bool,
    /// No client has waited for it.
    pub(crate) is_background: bool,
    /// Its key is that of the clients of a canary.
    pub(crate) is_canary: bool,
    /// Why the previous response was not stored, if that was recently.
    pub(crate) last_refusal: Option<CacheDetail>,
    /// `None` if the response stays in memory.
    pub(crate) disk: Option<Box<DiskLocation>>,
    /// The blocks that the request asks for instead of its client's range.
    pub(crate) requested: Option<Range<u64>>,
}

/// What the client that has caused a fetch gets.
#[derive(Debug)]
pub(crate) enum Fetched {
    /// The response is stored, or on its way there, or the client gets its own range of it.
    Entry(StoredResponse),
    /// It is not stored, and its body is still with the target.
    Passed(Box<LeasedResponse>, CacheDetail),
    /// It is a part from which the client's range cannot be taken.
    Unusable,
    Failed(Reason),
}

/// A stored response for one client.
#[derive(Debug)]
pub(crate) struct StoredResponse {
    pub(crate) entry: Arc<Entry>,
    pub(crate) cursor: BodyCursor,
    pub(crate) status: CacheStatus,
    /// The cookies that the target has set for this client alone.
    pub(crate) own_fields: Head,
    /// Set for the client whose fetch has brought a body in blocks.
    pub(crate) blocks: Option<Box<BlockAccess>>,
}

impl StoredResponse {
    /// `None` if its body can no longer be read.
    pub(crate) fn new(entry: &Arc<Entry>, status: CacheStatus) -> Option<Self> {
        let cursor = entry.body.cursor()?;
        Some(Self {
            entry: Arc::clone(entry),
            cursor,
            status,
            own_fields: Head::default(),
            blocks: None,
        })
    }
}

impl Fill {
    /// Whether the stale response may be served if the fetch fails now.
    pub(crate) fn has_stale_for_errors(&self) -> bool {
        let Some(stale) = &self.stale else { return false };
        stale.freshness.may_serve_on_error(Instant::now().into_std(), &self.config)
    }

    /// Ends a fetch that has got no response.
    pub(crate) fn fail(self, reason: Reason) -> Fetched {
        if matches!(reason, Reason::RequestTimeout | Reason::ConnectTimeout | Reason::QueueTimeout)
            && let Some(stale) = &self.stale
        {
            // It lasts until the next fetch is overdue, after which nobody waits for that either.
            let duration = self.config.wait.max(MIN_TIMEOUT_MEMORY);
            stale.set_timed_out(Instant::now().into_std() + duration);
        }
        Fetched::Failed(reason)
    }

    /// `delay`: how long the target took for the head.
    pub(crate) fn complete(
        self,
        ctx: FetchContext<'_>,
        leased: Box<LeasedResponse>,
        delay: Duration,
    ) -> Fetched {
        let receipt = Receipt { at: leased.arrived.into_std(), date: SystemTime::now(), delay };
        let response = &leased.response;
        if response.status == 304
            && self.is_validating
            && let Some(stale) = self.stale.clone()
        {
            return self.revalidate(&stale, ctx, leased, receipt);
        }

        let may_serve =
            |stale: &Arc<Entry>| stale.freshness.may_serve_on_error(receipt.at, &self.config);
        if is_server_failure(response.status) && self.stale.as_ref().is_some_and(may_serve) {
            return Fetched::Passed(leased, CacheDetail::TargetFailed);
        }

        let part = self.part(&leased);
        let is_own_part = self.is_own_part(&leased);
        // Some targets reject a range that ends beyond the body, which the client's may not do.
        let is_rejected = self.requested.is_some() && response.status == 416;
        if is_rejected || (is_own_part && part.is_none()) {
            self.refuse_part(CacheDetail::Partial, receipt);
            return Fetched::Unusable;
        }

        let detail = 'refused: {
            let freshness = match self.check(ctx, &leased, receipt) {
                Ok(freshness) => freshness,
                Err(detail) => break 'refused detail,
            };

            let mut refusal = None;
            if let Some(part) = part.as_ref().filter(|part| self.prefers_blocks(ctx, part)) {
                match self.place(ctx, &leased, part, freshness) {
                    Ok(response_on_disk) => {
                        return self.store_blocks(ctx, leased, response_on_disk);
                    }
                    Err(detail) if part.is_whole() => refusal = Some(detail),
                    Err(detail) => break 'refused detail,
                }
            }

            let length = part.as_ref().map(|part| part.total);
            match ctx.admitted.worker.cache.new_body(length, self.config.max_bytes) {
                Ok(writer) if !is_own_part || declared_length(response) == length => {
                    return self.store_in_memory(ctx, leased, writer, freshness);
                }
                Ok(_) => CacheDetail::Partial,
                Err(detail) => refusal.unwrap_or(detail),
            }
        };

        if let Some(part) = part.filter(|_| is_own_part) {
            return self.pass_part(ctx, leased, &part, detail, receipt);
        }
        self.refuse(response.status, detail, receipt);
        Fetched::Passed(leased, detail)
    }

    fn store_in_memory(
        self,
        ctx: FetchContext<'_>,
        leased: Box<LeasedResponse>,
        mut writer: BodyWriter,
        freshness: Freshness,
    ) -> Fetched {
        if self.disk.is_some() {
            writer.keep_beginning();
        }

        let new = self.new_entry(&leased, Arc::clone(writer.body()), freshness);
        let head = &leased.response.head;
        let Some(mut stored) = self.for_client(new, ctx, head, CacheResult::Miss) else {
            return Fetched::Failed(Reason::Internal);
        };

        // Most bodies have arrived with their head, and need no task.
        let rest = match Download::begin(ctx, leased, Some(writer)) {
            Ok(rest) => rest,
            Err(reason) => return Fetched::Failed(reason),
        };
        stored.status.detail = self.ticket.store(&stored.entry).err();
        if let Some(download) = rest {
            download.spawn(ctx, Arc::clone(&stored.entry), self.is_background, self.disk);
        } else if let Some(disk) = self.disk {
            disk.save(&stored.entry);
        }
        Fetched::Entry(stored)
    }

    fn new_entry(
        &self,
        leased: &LeasedResponse,
        body: Arc<Body>,
        freshness: Freshness,
    ) -> NewEntry {
        let Dialled { names, addresses } = Dialled::of(leased.lease.target());
        let sender = Sender {
            id: Some(leased.lease.id()),
            names: names.into(),
            addresses: addresses.into(),
        };
        NewEntry { head: self.stored_head(leased), body, freshness, sender: Arc::new(sender) }
    }

    fn stored_head(&self, leased: &LeasedResponse) -> Head {
        let head = copy_stored_fields(&leased.response.head);
        if self.is_own_part(leased) { complete_head(&head) } else { head }
    }

    /// RFC 9111 §4.3.4. The client gets the result even if its new fields forbid storing it.
    fn revalidate(
        self,
        stale: &Arc<Entry>,
        ctx: FetchContext<'_>,
        leased: Box<LeasedResponse>,
        receipt: Receipt,
    ) -> Fetched {
        let head = updated_head(&stale.head, &leased.response.head);

        // Missing blocks would be fetched with the new date, which may be that of an older version.
        let has_new_validator = stale.body.is_in_blocks()
            && head.get("etag").is_none()
            && head.get("last-modified") != stale.head.get("last-modified");

        if has_new_validator {
            drop(Download::begin(ctx, leased, None));
            ctx.admitted.worker.cache.remove(stale);
            return Fetched::Unusable;
        }

        let checked = self.check_target(&ctx.admitted.worker, &leased.lease).and_then(|()| {
            Freshness::of(head.status(), &head, self.privacy, &self.config, receipt)
        });

        let new = NewEntry {
            head: copy_stored_fields(&head),
            body: Arc::clone(&stale.body),
            freshness: checked.unwrap_or(Freshness::expired(receipt.at)),
            sender: Arc::clone(&stale.sender),
        };
        let Some(mut stored) = self.for_client(new, ctx, &head, CacheResult::Revalidated) else {
            return Fetched::Failed(Reason::Internal);
        };

        // There is no body, so this only frees the connection.
        drop(Download::begin(ctx, leased, None));

        stored.status.detail = match checked {
            Ok(_) => {
                let result = self.ticket.store(&stored.entry);
                if let (Ok(()), Some(disk)) = (result, &self.disk) {
                    disk.renew(&stored.entry);
                }
                result.err()
            }
            Err(detail) => {
                self.refuse(304, detail, receipt);
                Some(detail)
            }
        };
        Fetched::Entry(stored)
    }

    fn for_client(
        &self,
        new: NewEntry,
        ctx: FetchContext<'_>,
        received: &Head,
        result: CacheResult,
    ) -> Option<StoredResponse> {
        let entry = self.ticket.entry(new, ctx.request);
        let mut stored = StoredResponse::new(&entry, CacheStatus::new(result, None))?;
        stored.own_fields.append_if(received, |name| name.is("set-cookie"));
        Some(stored)
    }

    fn check(
        &self,
        ctx: FetchContext<'_>,
        leased: &LeasedResponse,
        receipt: Receipt,
    ) -> Result<Freshness, CacheDetail> {
        let worker = &ctx.admitted.worker;
        let response = &leased.response;
        let head = &response.head;

        let is_part = matches!(response.status, 206 | 304);
        let status = if is_part { 200 } else { response.status };
        let freshness = Freshness::of(status, head, self.privacy, &self.config, receipt)?;

        let max_in_memory = self.config.max_bytes.min(worker.cache.max_body_bytes());
        let max_on_disk = self.disk.as_ref().map_or(0, |disk| disk.max_length());
        let is_too_large = match full_length(head) {
            Some(length) => length > max_in_memory.max(max_on_disk),
            None => self.last_refusal == Some(CacheDetail::TooLarge),
        };

        Err(if head.get("x-accel-redirect").is_some() {
            CacheDetail::AccelRedirect
        } else if head.get("content-type").is_some_and(is_stream_type)
            || head.get("trailer").is_some()
        {
            CacheDetail::Stream
        } else if is_too_large {
            CacheDetail::TooLarge
        } else if response.framing == Framing::UntilClose {
            CacheDetail::NoLength
        } else if (is_part && !self.is_own_part(leased)) || ctx.request.method() == "HEAD" {
            CacheDetail::Partial
        } else if worker.is_memory_scarce() {
            CacheDetail::Memory
        } else {
            return self.check_target(worker, &leased.lease).map(|()| freshness);
        })
    }

    fn refuse(self, status: u16, detail: CacheDetail, receipt: Receipt) {
        // Without a length, only a download can show that a body has become smaller. So this marker
        // must expire.
        let is_still_too_large =
            detail == CacheDetail::TooLarge && self.last_refusal == Some(detail);
        let is_exception = matches!(detail, CacheDetail::Partial | CacheDetail::TemporaryTarget);
        // One client's bad request must not remove what keeps the site up for the others.
        let is_outdated = status < 400 || matches!(status, 401 | 403 | 404 | 410 | 451);

        let is_refusal = matches!(status, 400..500) && !matches!(status, 408 | 416 | 429);
        if is_refusal && let Some(stale) = &self.stale {
            stale.set_refused();
        }

        if is_server_failure(status) {
            // No marker, since a pool that fails needs shared fetches most.
            drop(self.ticket);
        } else if is_still_too_large || is_exception || self.privacy.forbids_storing {
            self.ticket.withdraw();
        } else {
            let outdated = if is_outdated { self.stale.as_ref() } else { None };
            self.ticket.refuse(detail, outdated, receipt.at);
        }
    }

    /// The response of a canary must reach only its own clients, and that of an old version must not
    /// outlast its target.
    fn check_target(&self, worker: &Worker, lease: &Lease) -> Result<(), CacheDetail> {
        let pool = worker.pool(lease.pool().name());
        let is_for_key =
            pool.as_ref().and_then(|pool| pool.target(lease.id())).is_some_and(|target| {
                let is_listed =
                    matches!(target.listing, TargetOrigin::Config | TargetOrigin::Discovery);
                if self.is_canary { target.is_staged() } else { is_listed && !target.emergency }
            });
        if is_for_key { Ok(()) } else { Err(CacheDetail::TemporaryTarget) }
    }
}

fn declared_length(response: &Response) -> Option<u64> {
    match response.framing {
        Framing::None => Some(0),
        Framing::Length(length) => Some(length),
        Framing::Chunked | Framing::UntilClose => None,
    }
}

/// The length of the whole body, even if the response has only a part of it.
fn full_length(head: &Head) -> Option<u64> {
    let digits = match head.status() {
        206 => head.get("content-range")?.rsplit(|byte| *byte == b'/').next()?,
        _ => head.get("content-length")?,
    };
    str::from_utf8(digits).ok()?.parse().ok()
}
