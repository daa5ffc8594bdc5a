//! Stores a response that is too large for memory, or has only a part of its body.

use std::sync::Arc;

use evenkeel_cache::{
    BlockClaim, CacheDetail, CacheResult, Freshness, Part, Receipt, StoredCopy, range_validator,
};
use evenkeel_disk::store::BLOCK_BYTES;
use evenkeel_types::Reason;

use super::{Fetched, Fill, StoredResponse, declared_length};
use crate::cache::blocks::part::PartStream;
use crate::cache::blocks::reader::BlockAccess;
use crate::cache::blocks::writer::{BlockWriter, DirectPart};
use crate::cache::disk::copy::OpenCopy;
use crate::cache::download::FetchContext;
use crate::upstream::leased_response::LeasedResponse;

/// A response that has a place on the disk, but no block there yet.
pub(super) struct NewDiskResponse {
    stored: StoredResponse,
    open: OpenCopy,
    claim: BlockClaim,
}

impl Fill {
    /// Whether the response is a part that the cache has asked for, which its client must not get as it is.
    pub(super) fn is_own_part(&self, leased: &LeasedResponse) -> bool {
        self.requested.is_some() && leased.response.status == 206
    }

    /// What the response has of its body, if its length is known. `None` also for a part from which
    /// the client's range cannot be completed.
    pub(super) fn part(&self, leased: &LeasedResponse) -> Option<Part> {
        let response = &leased.response;
        let Some(requested) = self.requested.as_ref().filter(|_| self.is_own_part(leased)) else {
            return declared_length(response).map(|total| Part { range: 0..total, total });
        };

        let part = Part::of(&response.head)?;
        let is_enough = part.range.end >= requested.end.min(part.total)
            || range_validator(&self.stored_head(leased)).is_some();
        (part.range.start == requested.start && is_enough).then_some(part)
    }

    /// Whether the body belongs on the disk alone.
    pub(super) fn prefers_blocks(&self, ctx: FetchContext<'_>, part: &Part) -> bool {
        let max_bytes = self.config.max_bytes.min(ctx.admitted.worker.cache.max_body_bytes());
        self.disk.is_some() && (!part.is_whole() || part.total > max_bytes.min(BLOCK_BYTES))
    }

    pub(super) fn place(
        &self,
        ctx: FetchContext<'_>,
        leased: &LeasedResponse,
        part: &Part,
        freshness: Freshness,
    ) -> Result<NewDiskResponse, CacheDetail> {
        let stored = self.in_blocks(ctx, leased, part, freshness).ok_or(CacheDetail::Disk)?;
        let has_validator = range_validator(&stored.entry.head).is_some();
        if !has_validator && !part.is_whole() {
            return Err(CacheDetail::Partial);
        }

        // A lookup discards an incomplete copy without a validator, so it must not find one that is growing.
        let disk = self.disk.as_ref().ok_or(CacheDetail::Disk)?;
        let open = if has_validator {
            disk.create(&stored.entry)
        } else {
            disk.create_hidden(&stored.entry)
        };
        let open = open.ok_or(CacheDetail::Disk)?;
        let Some(claim) = open.copy.transfers.claim(part.range.clone()) else {
            open.copy.discard();
            return Err(CacheDetail::Memory);
        };

        let ignores_ranges = self.requested.is_some()
            && !self.is_own_part(leased)
            && ctx.request.get("if-range").is_none();
        if !has_validator || ignores_ranges {
            open.copy.transfers.set_sequential();
        }
        Ok(NewDiskResponse { stored, open, claim })
    }

    pub(super) fn store_blocks(
        self,
        ctx: FetchContext<'_>,
        leased: Box<LeasedResponse>,
        response_on_disk: NewDiskResponse,
    ) -> Fetched {
        let NewDiskResponse { mut stored, open, claim } = response_on_disk;
        let entry = Arc::clone(&stored.entry);
        let part = match PartStream::new(ctx, leased, claim.range(), &entry) {
            Ok(part) => part,
            Err(reason) => return Fetched::Failed(reason),
        };

        stored.status.detail = self.ticket.store(&entry).err();
        if let Some(disk) = &self.disk {
            disk.confirm(&entry, &open);
        }

        let access = BlockAccess { open: Some(open.clone()), ..BlockAccess::default() };
        let unstored_part = access.unstored_part.clone();
        let cache = Arc::clone(&ctx.admitted.worker.cache);
        BlockWriter { part, claim, open, entry, cache, unstored_part }.spawn();

        stored.blocks = Some(Box::new(access));
        Fetched::Entry(stored)
    }

    /// Gives the client its own range of a part that is not stored.
    pub(super) fn pass_part(
        self,
        ctx: FetchContext<'_>,
        leased: Box<LeasedResponse>,
        part: &Part,
        detail: CacheDetail,
        receipt: Receipt,
    ) -> Fetched {
        let stored = self.in_blocks(ctx, &leased, part, Freshness::expired(receipt.at));
        let Some(mut stored) = stored else { return Fetched::Failed(Reason::Internal) };
        let age = leased.response.head.get_all("age");
        age.for_each(|value| stored.own_fields.add("age", value));
        self.refuse_part(detail, receipt);

        let access = BlockAccess::default();
        match PartStream::new(ctx, leased, part.range.clone(), &stored.entry) {
            Ok(part) => access.unstored_part.replace(Some(DirectPart::new(part))),
            Err(reason) => return Fetched::Failed(reason),
        };

        stored.status.detail = Some(detail);
        stored.blocks = Some(Box::new(access));
        Fetched::Entry(stored)
    }

    /// After a refusal, ranges are forwarded as their clients write them.
    pub(super) fn refuse_part(self, detail: CacheDetail, receipt: Receipt) {
        match detail {
            CacheDetail::Partial => self.ticket.refuse(detail, self.stale.as_ref(), receipt.at),
            _ => self.refuse(206, detail, receipt),
        }
    }

    fn in_blocks(
        &self,
        ctx: FetchContext<'_>,
        leased: &LeasedResponse,
        part: &Part,
        freshness: Freshness,
    ) -> Option<StoredResponse> {
        let body = ctx.admitted.worker.cache.new_body_in_blocks(part.total);
        let new = self.new_entry(leased, body, freshness);
        self.for_client(new, ctx, &leased.response.head, CacheResult::Miss)
    }
}
