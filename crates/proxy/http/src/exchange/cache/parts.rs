//! Fetches the missing blocks of a stored response for one client.

use std::future::poll_fn;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use evenkeel_cache::{Entry, Part, Privacy, Receipt, Sender, is_signed, range_validator};
use evenkeel_config::Caching;
use evenkeel_state::{FetchKind, Pool, TargetStatus};
use evenkeel_types::{Reason, TargetId};

use super::CacheQuery;
use super::detached::{DetachedFetch, body_context, range_value};
use crate::cache::blocks::part::{FetchedPart, PartStream};
use crate::cache::blocks::reader::FetchRange;
use crate::cache::disk::copy::DiskCopy;
use crate::exchange::Exchange;
use crate::fetch::task::{FetchEntry, FetchTask};
use crate::fetch::{Fetch, FetchError};
use crate::sources::origin::Dialled;
use crate::upstream::leased_response::LeasedResponse;

/// So many targets are asked for the stored version. Each may have another validator for the same file.
const MAX_ASKED_TARGETS: usize = 8;
/// For how long requests for missing blocks are forwarded, after a part could not be shared.
const UNSHARED_PART_MEMORY: Duration = Duration::from_secs(60);

/// One client's requests for more of a body.
struct PartRequest {
    template: DetachedFetch,
    entry: Arc<Entry>,
    /// The target that has sent the stored response, if the pool still has it.
    sender: Option<TargetId>,
    privacy: Privacy,
    config: Arc<Caching>,
}

enum PartError {
    /// This target has another version, or none.
    OtherVersion(TargetId),
    Failed(Reason),
}

impl Exchange<'_> {
    /// `None` if no other response can be combined with this one, or the request must not be changed.
    pub(super) fn range_fetcher(
        &self,
        query: &CacheQuery<'_>,
        entry: &Arc<Entry>,
    ) -> Option<FetchRange> {
        // A part that is not shared is of no use, and the client's own request would follow it.
        if is_signed(&self.request.outgoing) || entry.has_unshared_parts(self.started.into_std()) {
            return None;
        }

        let mut head = self.whole_request(None);
        head.add("if-range", range_validator(&entry.head)?);

        // nginx compresses without `Vary`, and would not continue the plain bytes for this client.
        if !entry.varies_by("accept-encoding") && head.get("accept-encoding").is_some() {
            head.set("accept-encoding", "identity");
        }

        let request = Rc::new(PartRequest {
            template: self.detached_fetch(query, head)?,
            entry: Arc::clone(entry),
            sender: find_sender(query.pool, &entry.sender),
            privacy: query.key.privacy,
            config: Arc::clone(&query.policy.config),
        });
        Some(Box::new(move |range| Box::pin(Rc::clone(&request).fetch(range))))
    }
}

impl PartRequest {
    /// The stored response is removed only if its sender, or each target that was asked, has another one.
    async fn fetch(self: Rc<Self>, range: Range<u64>) -> Result<FetchedPart, Reason> {
        let mut next = self.template.preferred.or(self.sender);
        let mut asked = Vec::new();

        for _ in 0..MAX_ASKED_TARGETS {
            let target = match Rc::clone(&self).fetch_from(next, &range).await {
                Ok(part) => return Ok(part),
                Err(PartError::Failed(reason)) => return Err(reason),
                Err(PartError::OtherVersion(target)) => target,
            };

            asked.extend(next.into_iter().chain([target]));
            next = self.unasked_target(&asked);
            if next.is_none() || self.sender == Some(target) {
                break;
            }
        }

        self.template.admitted.worker.cache.remove(&self.entry);
        Err(Reason::CacheFailed)
    }

    fn unasked_target(&self, asked: &[TargetId]) -> Option<TargetId> {
        let serving = self.template.pool.targets.iter().filter(|target| {
            matches!(target.status(), TargetStatus::Available | TargetStatus::Unknown)
                && !target.emergency
                && !target.is_staged()
        });
        serving.map(|target| target.id).find(|id| !asked.contains(id))
    }

    async fn fetch_from(
        self: Rc<Self>,
        preferred: Option<TargetId>,
        range: &Range<u64>,
    ) -> Result<FetchedPart, PartError> {
        let mut detached = self.template.copy();
        detached.preferred = preferred;
        detached.request.outgoing.add("range", range_value(range));

        let pool = Arc::clone(detached.pool.shared());
        let target = Rc::clone(&detached.target);
        let mut listed = FetchEntry::new(&detached.admitted, FetchKind::Cache);

        let future = Box::pin(async move {
            let run = async |fetch: &mut Fetch<'_>| {
                let leased = fetch.run_to_head(&pool).await.map_err(FetchError::reason);
                self.accept(fetch, leased.map_err(PartError::Failed)?)
            };
            detached.run(run).await.0
        });

        let mut task = FetchTask::new(future, target);
        let result = poll_fn(|cx| task.poll_listed(cx, &mut listed)).await;
        result.ok_or(PartError::Failed(Reason::ClosedByAdmin))?
    }

    fn accept(&self, fetch: &Fetch<'_>, leased: LeasedResponse) -> Result<FetchedPart, PartError> {
        let entry = &self.entry;
        let head = &leased.response.head;

        let total = entry.body.length().unwrap_or_default();
        let Some(part) = Part::of_version(head, &entry.head, total) else {
            return Err(match head.status() {
                ..400 | 404 | 410 | 412 | 416 | 451 => PartError::OtherVersion(leased.lease.id()),
                _ => PartError::Failed(Reason::CacheFailed),
            });
        };

        let at = leased.arrived.into_std();
        let receipt = Receipt { at, date: SystemTime::now(), delay: fetch.stats.waited };
        let is_shared = entry.accepts_part(head, self.privacy, &self.config, receipt);
        if !is_shared {
            entry.set_unshared_part(at + UNSHARED_PART_MEMORY);
        }
        if is_shared
            && head.status() == 200
            && let Some(copy) = DiskCopy::of(&entry.body)
        {
            copy.transfers.set_sequential();
        }

        let stream = PartStream::new(body_context(fetch), Box::new(leased), part.range, entry);
        let stream = stream.map_err(PartError::Failed)?;
        Ok(if is_shared { FetchedPart::Shared(stream) } else { FetchedPart::Private(stream) })
    }
}

/// After a restart, a sender is known only by its address.
fn find_sender(pool: &Pool, sender: &Sender) -> Option<TargetId> {
    if sender.id.is_some() || sender.addresses.is_empty() {
        return sender.id;
    }

    let mut targets = pool.targets.iter();
    targets.find(|target| *Dialled::of(target).addresses == *sender.addresses).map(|own| own.id)
}
