//! `forward_auth`: asks an authentication service about each request.

use std::cell::RefCell;
use std::hash::RandomState;
use std::sync::Arc;

use evenkeel_auth::DecisionCache;
use evenkeel_config::{AuthCache, AuthProtocol, ForwardAuth, HeaderPatterns};
use evenkeel_http_filters::{HeaderRules, TemplateValues as _, Variable};
use evenkeel_http1::{FieldName, Head};
use evenkeel_net::Pooled;
use evenkeel_state::uptime;
use evenkeel_types::Reason;

use super::ext_authz;
use super::subrequest::{HeaderEdits, Service, append_client_fields, forward_cookies};
use crate::body::endpoints::Message;
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Interrupt, Phase, RequestContext,
    Resumed, Stop, SuspendedRequest,
};
use crate::type_map::PerWorker;
use crate::upstream::subrequest::SubrequestResponse;

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let config = ctx.policies()?.subrequests.forward_auth.clone()?;
    let service =
        Service::new(&config.pool, &config.path, config.timeout, &config.credentials, ctx);
    let of_service = config.target_headers().map(Box::from);
    let removed = of_service.chain(config.restore_headers.iter().cloned()).collect();
    let identity = config.target_headers().chain(ctx.verified_headers()).collect();
    let restored = config.restore_headers.iter().collect();
    let rules = &ctx.policies()?.request;
    // A value that differs for every request would make the cache useless.
    let is_unique = |variable: &Variable| {
        matches!(variable, Variable::RequestId | Variable::NewRequestId | Variable::ClientPort)
    };
    let stable =
        rules.set.iter().chain(&rules.add).filter(|(_, value)| !value.variables().any(is_unique));
    let added = stable.map(|(name, _)| &**name).chain(ctx.verified_headers()).collect();
    Some(Box::new(ForwardAuthFilter { config, service, removed, identity, restored, added }))
}

#[derive(Debug)]
struct ForwardAuthFilter {
    config: ForwardAuth,
    service: Service,
    /// The headers that are copied or restored. The target does not get their edited values.
    removed: Arc<[Box<str>]>,
    /// The target gets these only from the service or from an earlier guard.
    identity: HeaderPatterns,
    /// The target gets these from the client.
    restored: HeaderPatterns,
    /// The headers that earlier filters add, on which a cached decision may depend.
    added: HeaderPatterns,
}

/// The subrequest for one request.
struct AuthSubrequest {
    head: Pooled<Head>,
    /// The same for the other readings of its path.
    variants: Vec<Head>,
    /// Everything that the decision may depend on, if it may be cached.
    cache_key: Option<Pooled<Vec<u8>>>,
    login: Login,
}

/// The client's own values of `restore_headers`.
struct RestoredFields(Pooled<Head>);

/// Where to redirect the client instead of a 401.
struct Login {
    configured: Option<String>,
    prefers_service: bool,
}

impl Login {
    fn location(&self, response: &Head) -> Option<Vec<u8>> {
        let own = response.get("location").filter(|_| self.prefers_service);
        own.or(self.configured.as_ref().map(String::as_bytes)).map(<[u8]>::to_vec)
    }
}

/// A worker's cache of positive decisions.
struct Decisions(RefCell<DecisionCache>);

impl Default for Decisions {
    fn default() -> Self {
        Self(RefCell::new(DecisionCache::new([RandomState::new(), RandomState::new()])))
    }
}

impl PerWorker for Decisions {
    fn release(&self) {
        self.0.borrow_mut().clear();
    }
}

impl ForwardAuthFilter {
    fn is_ext_authz(&self) -> bool {
        self.config.protocol == AuthProtocol::ExtAuthz
    }

    /// Whether the service chooses which of its headers the target gets.
    fn copies_any_header(&self) -> bool {
        self.is_ext_authz() && self.config.target_headers().next().is_none()
    }

    /// Returns the fields that identify the user to the target.
    async fn authenticate(&self, request: &mut SuspendedRequest<'_>) -> Result<Head, Interrupt> {
        let AuthSubrequest { head, variants, cache_key, login } =
            request.state.take().ok_or(Interrupt::Reject(Reason::Internal))?;
        let decisions = request.shared.state.get::<Decisions>();
        let mut fields = Head::default();
        if let Some(key) = &cache_key
            && let Some(lines) = decisions.0.borrow().find(key, uptime())
        {
            fields.add_lines(lines);
            return Ok(fields);
        }

        let received = self.ask(&head, &login, request).await?;
        for variant in &variants {
            self.ask(variant, &login, request).await?;
        }

        let response = &received.response.head;
        forward_cookies(response, request);
        self.copy_headers(response, &mut fields);
        if let (Some(key), Some(cache)) = (cache_key, &self.config.cache) {
            decisions.0.borrow_mut().add(&key, fields.field_text(), uptime() + cache.ttl);
        }
        Ok(fields)
    }

    fn restored_fields(&self, ctx: &RequestContext<'_>) -> RestoredFields {
        let mut head = ctx.parse_ctx.buffers.head();
        append_client_fields(&mut head, ctx, &|name| {
            self.restored.matches(name) && !self.identity.matches(name)
        });
        RestoredFields(head)
    }

    fn copy_headers(&self, response: &Head, fields: &mut Head) {
        if self.copies_any_header() {
            return fields.append_if(response, ext_authz::is_copied_by_default);
        }

        // A name in `headers` has only the value that is chosen there.
        let ForwardAuth { copy_headers, headers, .. } = &self.config;
        fields.append_if(response, |own| {
            copy_headers.iter().any(|name| HeaderRules::matches(name, own))
                && !headers.iter().any(|(name, _)| HeaderRules::matches(name, own))
        });

        for (name, of_service) in headers {
            response.get_all(of_service).for_each(|value| fields.add(name, value));
        }
    }

    /// Sends one subrequest, and returns its response if that allows the request.
    async fn ask(
        &self,
        head: &Head,
        login: &Login,
        request: &mut SuspendedRequest<'_>,
    ) -> Result<SubrequestResponse, Interrupt> {
        let message = Message { head, body: &[] };
        let received = self.service.send(ext_authz::method(head), message, request).await?;
        let mut received = received.ok_or(Interrupt::Reject(Reason::AuthFailed))?;
        if received.response.status == 401
            && let Some(login) = login.location(&received.response.head)
        {
            let response = &mut received.response;
            forward_cookies(&response.head, request);
            response.status = 302;
            response.head.start_response(302, b"Found");
            response.head.add("location", login);
            response.head.add("cache-control", "no-store");
            received.body.clear();
        }

        let allowing = if self.is_ext_authz() { 200..201 } else { 200..300 };
        if !allowing.contains(&received.response.status) {
            return Err(Interrupt::Forward(Reason::AuthRefused, Box::new(received)));
        }
        Ok(received)
    }
}

impl Filter for ForwardAuthFilter {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::RequestTrailers]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        edited: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let host = self.config.host.as_deref().unwrap_or(ctx.request.host);
        let mut head = self.service.head("GET", host, ctx, edited);
        let mut variants = if self.config.path_variants {
            self.service.variant_heads(ctx, &head)?
        } else {
            Vec::new()
        };
        if self.is_ext_authz() {
            for head in std::iter::once(&mut *head).chain(&mut variants) {
                ext_authz::convert(head, &self.service, &self.config.path);
            }
        }

        let cache = self.config.cache.as_ref();
        let cache_key = cache.and_then(|cache| cache_key(self, cache, ctx, &head));
        let login = Login {
            configured: self.config.login.as_ref().filter(|_| can_log_in(ctx)).map(|to| to.of(ctx)),
            prefers_service: self.config.login_from_service && can_log_in(ctx),
        };
        state.insert(
            ctx.parse_ctx.worker_state,
            AuthSubrequest { head, variants, cache_key, login },
        );
        // Without a list, any header may be one from the service.
        if !self.config.restore_headers.is_empty() && !self.copies_any_header() {
            state.insert(ctx.parse_ctx.worker_state, self.restored_fields(ctx));
        }
        Ok(Flow::Suspend)
    }

    fn authenticates(&self) -> bool {
        true
    }

    fn resume<'a>(&'a self, request: &'a mut SuspendedRequest<'_>) -> Resumed<'a> {
        Box::pin(async {
            let mut added = self.authenticate(request).await?;
            let removed = if self.copies_any_header() {
                let names = added.iter().map(|(name, _)| String::from_utf8_lossy(name.as_bytes()));
                let names = names.map(|name| name.to_ascii_lowercase().into());
                names.chain(self.removed.iter().cloned()).collect()
            } else {
                Arc::clone(&self.removed)
            };

            if let Some(RestoredFields(own)) = request.state.take() {
                added.append(&own);
            }

            let edits = HeaderEdits { removed, added };
            edits.apply(request.head);
            request.state.insert(&request.shared.state, edits);
            Ok(())
        })
    }

    fn drops_trailer(&self, name: FieldName<'_>) -> bool {
        self.removed.iter().any(|removed| HeaderRules::removes(removed, name))
    }

    fn explain(&self, _: &RequestContext<'_>, _: &FilterState, out: &mut Explanation) {
        out.require("forward_auth", true, self.service.describe());
    }
}

/// Whether the client may be a browser that can show a login page.
fn can_log_in(ctx: &RequestContext<'_>) -> bool {
    let accept = ctx.request.fields.find("accept").unwrap_or_default();
    !accept.starts_with(b"application/json") && !ctx.is_grpc() && ctx.request.upgrade.is_none()
}

/// Returns `None` if the request has none of the headers that identify its user: any other key
/// could be shared by different users.
fn cache_key(
    filter: &ForwardAuthFilter,
    cache: &AuthCache,
    ctx: &RequestContext<'_>,
    subrequest: &Head,
) -> Option<Pooled<Vec<u8>>> {
    let auth = &filter.config;
    let mut out = ctx.parse_ctx.buffers.byte_vec();
    // Prefix each part with its length, so that different requests cannot produce the same key.
    let add = |out: &mut Vec<u8>, part: &[u8]| {
        out.extend_from_slice(&part.len().to_le_bytes());
        out.extend_from_slice(part);
    };
    let rule =
        [auth.pool.as_str(), auth.protocol.as_str(), &auth.path, &auth.copy_headers.join(",")];
    let url = [ctx.request.method_text, ctx.scheme(), ctx.request.host, &ctx.target.path];
    rule.iter().chain(&url).for_each(|part| add(&mut out, part.as_bytes()));
    add(&mut out, &auth.headers.len().to_le_bytes());
    for (name, of_service) in &auth.headers {
        add(&mut out, name.as_bytes());
        add(&mut out, of_service.as_bytes());
    }
    add(&mut out, ctx.target.query.map(|query| format!("?{query}")).unwrap_or_default().as_bytes());
    let mut client = Vec::new();
    ctx.write(&Variable::ClientIp, &mut client);
    add(&mut out, &client);
    let identity = ctx.parse_ctx.tls.and_then(|tls| tls.identity.as_ref());
    add(&mut out, identity.map(String::as_bytes).unwrap_or_default());
    // A cached decision must not outlive the settings that it was cached under.
    add(&mut out, &cache.ttl.as_nanos().to_le_bytes());
    add(&mut out, &[auth.path_variants.into()]);
    add(&mut out, &cache.by.len().to_le_bytes());
    cache.by.iter().for_each(|name| add(&mut out, name.as_bytes()));
    let mut has_identity = false;
    for (name, value) in subrequest.iter() {
        let identifies = cache.by.iter().any(|pattern| HeaderRules::removes(pattern, name));
        has_identity |= identifies;
        if identifies || filter.added.matches(name) {
            add(&mut out, name.as_bytes());
            add(&mut out, value);
        }
    }
    has_identity.then_some(out)
}
