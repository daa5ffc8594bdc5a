//! `cache`: keeps what the lookup needs of the client's head, reports its result, and invalidates.
//!
//! The lookup itself follows all filters, so guards apply to hits too.

mod explain;
pub(in crate::filters) mod key;
mod purge;

use std::sync::Arc;

use evenkeel_cache::{
    CacheDetail, CacheStatus, Privacy, Purge, ResponseCache, RouteKey, forbids_storing,
    is_presigned, resolve_reference, split_host, without_parameters, write_url,
};
use evenkeel_config::{Caching, HeaderPatterns, NamePattern, Policies};
use evenkeel_http_filters::filter::WrittenFields;
use evenkeel_http_filters::{Template, Variable};
use evenkeel_http1::{FieldKinds, FieldName, Head, Method};
use evenkeel_net::Pooled;
use evenkeel_route::HostPattern;
use evenkeel_state::FilterScope;
use percent_encoding::percent_decode;

use self::key::{CachePolicy, is_credential};
use super::cgi::CgiRequest;
use crate::filters::access::final_request::PrivateRequest;
use crate::filters::{
    CompileContext, Explanation, Filter, FilterChain, FilterState, Flow, Phase, RequestContext,
    ResponseInfo, Resumed, Stop, SuspendedRequest,
};

/// With these, many frameworks take a `GET` for another request than the one in the key.
const OVERRIDE_FIELDS: [&str; 5] = [
    "x-http-method-override",
    "x-http-method",
    "x-method-override",
    "x-original-url",
    "x-rewrite-url",
];

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let policies = ctx.policies()?;
    let config = policies.cache.on()?;

    let rules = policies.request.set.iter().chain(&policies.request.add);
    let ruled = rules.filter(|(_, value)| !is_request_id(value)).map(|(name, _)| &**name);
    let copied = ctx.effective().copied_headers();
    let derived =
        ruled.chain(copied).chain(ctx.verified_headers()).chain(OVERRIDE_FIELDS).collect();

    let ignored: Vec<_> =
        config.ignore_headers.iter().map(|name| name.to_string().to_ascii_lowercase()).collect();
    let has_guard_script = policies.scripts.iter().any(|script| script.code.handles_requests);
    let has_custom_filters = ctx.effective().has_custom_guard() || !policies.scripts.is_empty();

    Some(Box::new(Cache(CachePolicy {
        config: Arc::clone(config),
        route_hash: route_hash(ctx, policies, config),
        hosts: exact_hosts(ctx),
        derived,
        identity: Arc::clone(ctx.input.identity_headers),
        ignored: ignored.iter().map(String::as_str).collect::<HeaderPatterns>(),
        authenticates: ctx.effective().authentications().next().is_some(),
        has_custom_filters,
        has_guard_script,
    })))
}

fn exact_hosts(ctx: &CompileContext<'_>) -> Box<[Box<str>]> {
    let FilterScope::Route(route) = ctx.input.scope else { return Box::default() };
    let entries = route.when.host.iter().flat_map(HostPattern::entries);
    entries.filter_map(HostPattern::exact).map(Box::from).collect()
}

fn is_request_id(value: &Template) -> bool {
    let is_id =
        |variable: &Variable| matches!(variable, Variable::RequestId | Variable::NewRequestId);
    !value.is_fixed() && value.variables().all(is_id)
}

fn route_hash(ctx: &CompileContext<'_>, policies: &Policies, config: &Caching) -> u64 {
    let route = match ctx.input.scope {
        FilterScope::Route(route) => Some(&*route.label),
        _ => None,
    };
    let key = RouteKey {
        listener: ctx.input.listener.name.as_str(),
        route,
        config,
        removed_headers: &policies.request.remove,
        front_script: policies.front_script(),
    };
    key.hash()
}

/// The settings of a route that has a cache.
#[inline]
pub(crate) fn cache_policy(chain: &FilterChain) -> Option<&CachePolicy> {
    if !chain.has(Phase::Caching) {
        return None;
    }
    chain.find().map(|Cache(policy)| policy)
}

/// What the cache knows of a request as its client sent it.
#[derive(Debug)]
pub(crate) struct CacheRequest {
    pub(crate) url: Pooled<Vec<u8>>,
    pub(crate) privacy: Privacy,
    /// Why it needs no lookup.
    pub(crate) bypass: Option<CacheDetail>,
    /// It has `If-Match` or `If-Unmodified-Since`.
    pub(crate) has_precondition: bool,
    /// Set before the response is sent.
    pub(crate) status: Option<CacheStatus>,
    /// Only kept to find the edits of custom filters.
    client_fields: Option<Pooled<Head>>,
    written: WrittenFields,
    /// Set if its method may change the resource.
    invalidates: Option<Arc<ResponseCache>>,
}

impl CacheRequest {
    #[inline]
    pub(crate) fn of(state: &FilterState) -> Option<&Self> {
        state.get()
    }

    pub(crate) fn set_status(state: &mut FilterState, status: CacheStatus) {
        if let Some(request) = state.get_mut::<Self>() {
            request.status = Some(status);
        }
    }

    /// Keeps the request from the cache, for something that a custom filter has changed.
    pub(crate) fn bypass(state: &mut FilterState, detail: CacheDetail) {
        if let Some(request) = state.get_mut::<Self>() {
            request.bypass.get_or_insert(detail);
        }
    }

    /// Decides again what depends on the method and the query, which a custom filter has changed.
    pub(crate) fn follow_edits(
        state: &mut FilterState,
        head: &Head,
        policy: &CachePolicy,
        cache: &Arc<ResponseCache>,
    ) {
        let Some(request) = state.get_mut::<Self>() else { return };

        let method = Method::from_bytes(head.method().as_bytes());
        let is_safe = matches!(method, Method::Get | Method::Head | Method::Options);
        request.invalidates = (!is_safe).then(|| Arc::clone(cache));

        let query = head.target().split_once('?').unwrap_or_default().1;
        if !matches!(method, Method::Get | Method::Head) {
            request.bypass.get_or_insert(CacheDetail::Method);
        } else if has_name(query.as_bytes(), b"&;", &policy.config.bypass_query) {
            request.bypass.get_or_insert(CacheDetail::Query);
        }
    }

    /// Where custom filters record the fields that they set, once all filters have seen the head.
    pub(crate) fn written_fields(state: &FilterState) -> WrittenFields {
        Self::of(state).map(|request| request.written.clone()).unwrap_or_default()
    }

    /// Whether a custom filter may have added this field.
    pub(crate) fn is_edited(&self, name: FieldName<'_>, value: &[u8]) -> bool {
        let is_same = |(own, text): (FieldName<'_>, &[u8])| {
            own.as_bytes() == name.as_bytes() && text == value
        };
        self.written.contains(name)
            || self.client_fields.as_ref().is_some_and(|fields| !fields.iter().any(is_same))
    }
}

#[derive(Debug)]
struct Cache(CachePolicy);

impl Filter for Cache {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::Caching, Phase::ResponseHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let parse_ctx = ctx.parse_ctx;
        let is_safe = matches!(ctx.request.method, Method::Get | Method::Head | Method::Options);
        let url = self.url(ctx);
        if purge::is_purge(ctx, &self.0.config) {
            state.insert(parse_ctx.worker_state, purge::read(ctx, &self.0.config, &url)?);
            return Ok(Flow::Suspend);
        }

        let mut request = CacheRequest {
            url,
            privacy: Privacy::default(),
            bypass: bypass_by_kind(ctx, &self.0.config),
            has_precondition: false,
            status: None,
            client_fields: None,
            written: WrittenFields::default(),
            invalidates: (!is_safe).then(|| Arc::clone(&parse_ctx.worker.cache)),
        };
        self.read_fields(ctx, &mut request);

        if has_bypass_parameter(&self.0.config, head, state) {
            request.bypass.get_or_insert(CacheDetail::Query);
        }
        if state.get::<PrivateRequest>().is_some() {
            request.bypass.get_or_insert(CacheDetail::Path);
        }

        let ignores_parameters = request.bypass.is_none() && !self.0.config.ignore_query.is_empty();
        state.insert(parse_ctx.worker_state, request);
        if !ignores_parameters {
            return Ok(Flow::Continue);
        }

        // A script must still see the parameters, such as the signature of a URL.
        if self.0.has_guard_script {
            return Ok(Flow::Suspend);
        }
        remove_parameters(&self.0.config.ignore_query, head, state);
        Ok(Flow::Continue)
    }

    fn resume<'a>(&'a self, request: &'a mut SuspendedRequest<'_>) -> Resumed<'a> {
        if CacheRequest::of(request.state).is_none() {
            return Box::pin(purge::execute(request));
        }

        remove_parameters(&self.0.config.ignore_query, request.head, request.state);
        Box::pin(std::future::ready(Ok(())))
    }

    fn response_head(&self, head: &mut Head, response: ResponseInfo<'_>, state: &FilterState) {
        let Some(request) = CacheRequest::of(state) else { return };
        if let Some(status) = &request.status {
            head.add_with("cache-status", |out| status.write(out));
        }

        // RFC 9111 §4.4.
        if let Some(cache) = &request.invalidates
            && response.origin.is_from_target()
            && head.status() < 400
        {
            self.invalidate(cache, &request.url);
            let references = ["location", "content-location"].map(|name| head.get(name));
            for reference in references.into_iter().flatten() {
                if let Some(url) = resolve_reference(&request.url, reference) {
                    self.invalidate(cache, &url);
                }
            }
        }
    }

    fn explain(&self, ctx: &RequestContext<'_>, state: &FilterState, out: &mut Explanation) {
        if purge::is_purge(ctx, &self.0.config) {
            let effect = match state.get::<Purge>() {
                Some(purge) => format!("purges the {} {}", purge.kind().as_str(), purge.text()),
                None => "purges nothing; see `purge_from`".to_owned(),
            };
            return out.effects.push(("cache", effect));
        }

        let lines = explain::describe(&self.0, ctx, state, &out.head);
        out.effects.extend(lines.into_iter().map(|line| ("cache", line)));
    }
}

impl Cache {
    /// Removes the responses for a URL, also under the other hosts of the route.
    fn invalidate(&self, cache: &ResponseCache, url: &[u8]) {
        cache.invalidate(url);

        let (own, target) = split_host(url);
        for host in self.0.hosts.iter().filter(|host| host.as_bytes() != own) {
            cache.invalidate(&[host.as_bytes(), target].concat());
        }
    }

    fn url(&self, ctx: &RequestContext<'_>) -> Pooled<Vec<u8>> {
        let mut url = ctx.parse_ctx.buffers.byte_vec();
        write_url(&mut url, ctx.request.host_name().as_bytes(), ctx.target.path.as_bytes());
        let Some(query) = ctx.target.query else { return url };

        let mut marked = ctx.parse_ctx.buffers.byte_vec();
        marked.push(b'?');
        marked.extend_from_slice(query.as_bytes());

        let kept = without_parameters(&marked, &self.0.config.ignore_query);
        write_url(&mut url, b"", kept.as_ref().unwrap_or(&marked));
        url
    }

    /// Credentials count even if a rule keeps them from the target.
    fn read_fields(&self, ctx: &RequestContext<'_>, request: &mut CacheRequest) {
        let has_certificate = ctx
            .parse_ctx
            .tls
            .is_some_and(|tls| tls.identity.is_some() || tls.route_client.is_some());
        let privacy = &mut request.privacy;
        privacy.has_credentials =
            self.0.authenticates || has_certificate || ctx.target.query.is_some_and(is_presigned);

        for field in ctx.request.fields.iter() {
            let name = FieldName::new(field.name);
            privacy.has_credentials |= is_credential(name);
            privacy.forbids_storing |= name.is("cache-control") && forbids_storing(field.value);

            if name.is("if-match") || name.is("if-unmodified-since") {
                request.has_precondition = true;
            } else if name.is("cookie")
                && has_name(field.value, b";, \t", &self.0.config.session_cookies)
            {
                request.bypass.get_or_insert(CacheDetail::SessionCookie);
            }
        }

        if self.0.has_custom_filters {
            let fields = request.client_fields.insert(ctx.parse_ctx.buffers.head());
            fields.add_received(&ctx.request.fields, FieldKinds::NONE);
            request.written = WrittenFields::recording();
        }
    }
}

fn bypass_by_kind(ctx: &RequestContext<'_>, config: &Caching) -> Option<CacheDetail> {
    if !matches!(ctx.request.method, Method::Get | Method::Head) || ctx.is_grpc() {
        Some(CacheDetail::Method)
    } else if ctx.request.upgrade.is_some() {
        Some(CacheDetail::Upgrade)
    } else if ctx
        .target
        .query
        .is_some_and(|query| has_name(query.as_bytes(), b"&;", &config.bypass_query))
    {
        Some(CacheDetail::Query)
    } else {
        ctx.request.framing.has_body().then_some(CacheDetail::RequestBody)
    }
}

/// Whether the query has a parameter of `bypass_query` after `rewrite` and `fastcgi.script`.
fn has_bypass_parameter(config: &Caching, head: &Head, state: &FilterState) -> bool {
    if config.bypass_query.is_empty() {
        return false;
    }

    let of_script = CgiRequest::of(state).map_or(&[][..], |cgi| &cgi.suffix);
    [head.target().as_bytes(), of_script].into_iter().any(|url| {
        let query = url.splitn(2, |byte| *byte == b'?').nth(1);
        query.is_some_and(|query| has_name(query, b"&;", &config.bypass_query))
    })
}

/// Whether a list of cookies or parameters has one of these names, as any target may read it: some decode
/// names, or take `.` for `_`.
fn has_name(list: &[u8], separators: &[u8], names: &[NamePattern]) -> bool {
    let is_listed = |name: &[u8]| names.iter().any(|pattern| pattern.matches(name));
    let is_read_as_listed = |name: &[u8]| {
        let read = percent_decode(name).map(|byte| if b".[".contains(&byte) { b'_' } else { byte });
        name.iter().any(|byte| b"%.[".contains(byte)) && is_listed(&read.collect::<Vec<_>>())
    };

    let pairs = list.split(|byte| separators.contains(byte));
    let mut found = pairs.filter_map(|pair| pair.split(|byte| *byte == b'=').next());
    !names.is_empty() && found.any(|name| is_listed(name) || is_read_as_listed(name))
}

/// If the target got them, one client's parameters could end up in the page for all.
fn remove_parameters(names: &[NamePattern], head: &mut Head, state: &mut FilterState) {
    if let Some(target) = without_parameters(head.target().as_bytes(), names) {
        let before = head.clone();
        head.start_request(before.method(), target);
        head.append(&before);
    }

    if let Some(cgi) = state.get_mut::<CgiRequest>()
        && let Some(uri) = without_parameters(&cgi.uri, names)
    {
        *cgi.uri = uri;
    }
}
