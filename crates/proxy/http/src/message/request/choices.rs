//! Carries out what scripts and custom filters have asked for. They run after routing and after the
//! guards, so whatever depends on the method, the path or the pool is decided again here.

use std::net::IpAddr;

use evenkeel_cache::CacheDetail;
use evenkeel_config::{Action, FinalDecision, Served, ServedKind};
use evenkeel_http1::{Head, HeaderScratch, Method};
use evenkeel_state::{AffinityKey, ListenerView, Pool, PoolRef, Worker};
use evenkeel_types::{PoolName, Reason, Subset};

use super::Request;
use crate::filters::{
    CacheRequest, FilterChain, FilterChoices, cache_policy, make_canonical,
    rewrite_response_for_edits, served_page,
};
use crate::message::hashed_request::HashedRequest;
use crate::message::route_input::{ReceivedInput, ReceivedRequest, host_of};
use crate::sources::source::Source;

/// It is the index of no pool of a split, so the request does not move to another one.
const OUTSIDE_SPLIT: usize = usize::MAX - 1;

/// A request whose filters have all run.
pub(crate) struct FilteredRequest<'a> {
    pub(crate) request: &'a mut Request,
    pub(crate) view: &'a ListenerView,
    pub(crate) worker: &'a Worker,
    pub(crate) client: Option<IpAddr>,
}

impl FilteredRequest<'_> {
    /// Returns the pool that replaces the route's action, if a filter has chosen a pool or a subset.
    pub(crate) fn apply(
        &mut self,
        chain: &FilterChain,
        chosen: &FilterChoices,
    ) -> Result<Option<PoolRef>, Reason> {
        let choices = &chosen.choices;
        let received = &*chosen.received.head;
        if self.request.filter_state.stop.is_some() {
            return Ok(None);
        }

        let pool = choices.pool.as_deref().map(|name| self.find_pool(chain, name)).transpose()?;
        if choices.has_new_path {
            self.normalize_path(received)?;
        }
        if choices.has_new_method || choices.has_new_path || pool.is_some() {
            self.check_final_request(&chosen.received, pool.as_deref())?;
        }

        let request = &mut *self.request;
        let (head, state) = (&*request.outgoing, &mut request.filter_state);
        request.method = Method::from_bytes(head.method().as_bytes());
        rewrite_response_for_edits(
            state,
            split_target(head.target()).0,
            pool.as_ref().map(|pool| &*pool.config),
        );
        if let Some(policy) = cache_policy(chain) {
            CacheRequest::follow_edits(state, head, policy, &self.worker.cache);
        }

        let of_route = request.route_match.pool(self.view, request.pool_index);
        if let Some(pool) = &pool {
            self.prepare_for(pool, received);
        }
        if (pool.is_some() || choices.hash_key.is_some())
            && let Some(pool) = pool.as_deref().or(of_route)
        {
            self.request.affinity_key =
                self.affinity_key(pool, received, choices.hash_key.as_deref());
        }
        if choices.subset.is_whole() {
            Ok(pool)
        } else {
            self.narrow(pool.as_ref(), &choices.subset)
        }
    }

    /// A subset of the `chosen` pool, or else of the route's. `None` if the route has no pool either.
    fn narrow(
        &mut self,
        chosen: Option<&PoolRef>,
        subset: &Subset,
    ) -> Result<Option<PoolRef>, Reason> {
        let pool = match (chosen, self.request.last_source(self.view)) {
            (Some(pool), _) => pool.shared(),
            (None, Source::Pool(pool)) => pool,
            (None, _) => return Ok(None),
        };

        // Another pool of a split would not know of the subset.
        self.request.pool_index = OUTSIDE_SPLIT;
        let combined = pool.subset().map(|of_route| of_route.overridden_by(subset));
        let narrowed = self.worker.subset(pool.name(), combined.as_ref().unwrap_or(subset));
        narrowed.map(Some).ok_or(Reason::NoTarget)
    }

    /// `own_key` is that of a filter.
    fn affinity_key(
        &self,
        pool: &Pool,
        received: &Head,
        own_key: Option<&[u8]>,
    ) -> Option<AffinityKey> {
        let head = &self.request.outgoing;
        let mut scratch = HeaderScratch::new();
        let fields = &head.as_fields(&mut scratch);

        let (path, query) = split_target(head.target());
        let client = self.client;
        let request = HashedRequest {
            client,
            host: host_of(received),
            path,
            query: query.strip_prefix('?'),
            fields,
        };

        let of_filter = || own_key.map(AffinityKey::of_value);
        let of_pool = || request.key(&pool.config.hash_by, &mut Vec::new());
        pool.affinity_key(fields).or_else(of_filter).or_else(of_pool)
    }

    /// The path is validated like client input, since parts of it may come from the client.
    fn normalize_path(&mut self, received: &Head) -> Result<(), Reason> {
        let edited = self.request.outgoing.clone();
        let (path, query) = split_target(edited.target());
        if path == received.target() {
            return Ok(());
        }

        let mut target = path.as_bytes().to_vec();
        make_canonical(&mut target, received.target())?;
        target.extend_from_slice(query.as_bytes());

        self.request.outgoing.start_request(edited.method(), target);
        self.request.outgoing.append(&edited);
        Ok(())
    }

    /// Applies the rules of the route that the edited request would have taken.
    fn check_final_request(
        &mut self,
        received: &ReceivedRequest,
        new_pool: Option<&Pool>,
    ) -> Result<(), Reason> {
        let view = self.view;
        let Some(taken) = self.request.route_match.route(view) else { return Ok(()) };

        let served =
            served_page(ServedKind::EditedPage, &self.request.outgoing, received.head.target());
        let chosen_pool = new_pool.map(|pool| Action::Pool(pool.name().clone()));
        let served = Served { chosen_pool: chosen_pool.as_ref(), ..served };

        match view.routed(&ReceivedInput { view, request: received }, taken).check(served) {
            FinalDecision::Allow => {}
            FinalDecision::BypassCache => {
                CacheRequest::bypass(&mut self.request.filter_state, CacheDetail::Path);
            }
            FinalDecision::Reject => return Err(Reason::RewriteForbidden),
        }
        Ok(())
    }

    fn find_pool(&self, chain: &FilterChain, name: &str) -> Result<PoolRef, Reason> {
        let pool = PoolName::new(name).ok().and_then(|name| self.worker.pool(&name));

        // FastCGI needs a script, which only a route can choose. A token may limit the endpoints.
        let is_usable = |pool: &PoolRef| {
            !pool.config.protocol.is_cgi() && chain.permits_pool(pool, &self.request.filter_state)
        };
        pool.filter(is_usable).ok_or_else(|| {
            tracing::debug!("a filter has chosen the pool {name:?}, which does not exist or cannot serve the request");
            Reason::FilterFailed
        })
    }

    /// The request was written for the pool of its route.
    fn prepare_for(&mut self, pool: &Pool, received: &Head) {
        let request = &mut *self.request;
        request.pool_index = OUTSIDE_SPLIT;

        // The client's own copies were removed only if the route's pools rely on these headers.
        let identity_headers = &self.view.identity_headers.all;
        for (name, value) in received.iter().filter(|(name, _)| identity_headers.matches(*name)) {
            let name = str::from_utf8(name.as_bytes()).unwrap_or_default();
            if request.outgoing.get_all(name).any(|own| own == value) {
                request.outgoing.remove(name);
            }
        }

        // gRPC servers require it.
        if request.grpc.is_some()
            && pool.config.protocol.allows_http2()
            && request.outgoing.get("te").is_none()
        {
            request.outgoing.add("connection", b"te");
            request.outgoing.add("te", b"trailers");
        }
    }
}

/// The path, and the query with its `?`.
fn split_target(target: &str) -> (&str, &str) {
    target.split_at(target.find('?').unwrap_or(target.len()))
}
