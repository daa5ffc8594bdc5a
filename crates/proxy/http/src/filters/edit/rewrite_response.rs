//! `rewrite_response`: maps the URLs and cookies in a target's response back to what the client
//! sees, after `rewrite` has changed the prefix or the host.

mod mapping;

use evenkeel_config::{AffinitySource, Pool, ResponseRewrite};
use evenkeel_http_filters::{TemplateValues as _, Variable, without_prefix};
use evenkeel_http1::{Head, Method};
use evenkeel_net::Pooled;

use self::mapping::{Mapping, map_bracketed};
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestContext, ResponseInfo,
    Stop,
};
use crate::sources::origin::Dialled;

const FORWARDED_PREFIX: &str = "x-forwarded-prefix";
/// The response headers whose value is one URL.
const URL_HEADERS: [&str; 6] = [
    "location",
    "content-location",
    "operation-location",
    "service-worker-allowed",
    "hx-redirect",
    "x-inertia-location",
];

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let policies = ctx.policies()?;
    let prefix = |prefix: &Option<Box<str>>| {
        prefix.as_deref().unwrap_or_default().trim_end_matches('/').into()
    };
    Some(Box::new(ResponseRewriteFilter {
        config: policies.rewrite_response.clone()?,
        stripped: prefix(&policies.rewrite.strip_prefix),
        added: prefix(&policies.rewrite.add_prefix),
    }))
}

#[derive(Debug)]
struct ResponseRewriteFilter {
    config: ResponseRewrite,
    /// `strip_prefix` and `add_prefix`, without a trailing slash.
    stripped: Box<str>,
    added: Box<str>,
}

/// What the response phase needs of the request.
struct SavedRequest {
    client_host: Pooled<Vec<u8>>,
    target_host: Pooled<Vec<u8>>,
    target_path: Pooled<Vec<u8>>,
    /// The `X-Forwarded-Prefix` that the target got.
    announced: Pooled<Vec<u8>>,
    /// The name of our affinity cookie, which is not the target's to map.
    own_cookie: Pooled<Vec<u8>>,
    is_stripped: bool,
    is_target_secure: bool,
}

/// Updates what was saved of a request, after a custom filter has changed its path or its pool.
pub(crate) fn follow_edits(state: &mut FilterState, path: &str, new_pool: Option<&Pool>) {
    let Some(saved) = state.get_mut::<SavedRequest>() else { return };
    path.as_bytes().clone_into(&mut saved.target_path);

    if let Some(pool) = new_pool {
        own_cookie(Some(pool)).clone_into(&mut saved.own_cookie);
        saved.is_target_secure = pool.tls.is_some();
    }
}

/// The name of the pool's affinity cookie; empty if it has none.
fn own_cookie(pool: Option<&Pool>) -> &[u8] {
    match pool.and_then(|pool| pool.affinity.as_ref()).map(|affinity| &affinity.by) {
        Some(AffinitySource::Cookie(cookie)) => cookie.name.as_bytes(),
        _ => b"",
    }
}

impl Filter for ResponseRewriteFilter {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead, Phase::ResponseHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let copy = |bytes: &[u8]| {
            let mut copy = ctx.parse_ctx.buffers.byte_vec();
            copy.extend_from_slice(bytes);
            copy
        };
        if self.lacks_slash(ctx) {
            state.response_fields(ctx.parse_ctx.buffers).add_with("location", |out| {
                out.extend(self.stripped.bytes().chain(*b"/"));
                ctx.write(&Variable::Query, out);
            });
            return Err(Stop::Respond(308));
        }
        let is_stripped = without_prefix(&ctx.target.path, &self.stripped) != &*ctx.target.path;
        let mut announced = copy(head.get(FORWARDED_PREFIX).unwrap_or_default());
        // A trusted proxy's prefix comes before ours, while that of a header rule replaces it.
        let is_from_rule = !announced.is_empty()
            && Some(&announced[..]) != ctx.request.fields.find(FORWARDED_PREFIX);
        if self.config.forwarded_prefix && is_stripped && !is_from_rule {
            announced.pop_if(|last| *last == b'/');
            announced.extend_from_slice(self.stripped.as_bytes());
            head.remove(FORWARDED_PREFIX);
            head.add(FORWARDED_PREFIX, &*announced);
        }
        let pool =
            ctx.route_match.pool(ctx.parse_ctx.view, ctx.pool_index).map(|pool| &*pool.config);
        let saved = SavedRequest {
            client_host: copy(ctx.request.host.as_bytes()),
            target_host: copy(head.get("host").unwrap_or_default()),
            target_path: copy(head.target().split('?').next().unwrap_or_default().as_bytes()),
            announced,
            own_cookie: copy(own_cookie(pool)),
            is_stripped,
            is_target_secure: pool.is_some_and(|pool| pool.tls.is_some()),
        };
        if self.config.location {
            let mapping = self.mapping(&saved, ctx.client.is_secure);
            head.map_values("destination", |url| mapping.request_url(url));
            head.map_values("if", |list| map_bracketed(list, |url| mapping.request_url(url)));
        }
        state.insert(ctx.parse_ctx.worker_state, saved);
        Ok(Flow::Continue)
    }

    fn response_head(&self, head: &mut Head, response: ResponseInfo<'_>, state: &FilterState) {
        let (Some(saved), Some(dialled)) = (state.get(), response.origin.dialled()) else { return };
        let mapping = Mapping { dialled, ..self.mapping(saved, response.is_secure) };

        if self.config.location {
            URL_HEADERS.iter().for_each(|name| head.map_values(name, |url| mapping.url(url)));
            head.map_values("link", |links| map_bracketed(links, |url| mapping.url(url)));
            head.map_values("refresh", |value| mapping.refresh(value));
        }
        if self.config.cookies {
            head.map_values("set-cookie", |cookie| mapping.cookie(cookie, &saved.own_cookie));
        }
    }

    fn explain(&self, ctx: &RequestContext<'_>, state: &FilterState, out: &mut Explanation) {
        let Some(saved) = state.get::<SavedRequest>() else { return };
        let what = match (self.config.location, self.config.cookies) {
            (true, true) => "redirects and cookies",
            (true, false) => "redirects",
            (false, true) => "cookies",
            (false, false) => return,
        };
        let from = format!("{}{}", String::from_utf8_lossy(&saved.target_host), self.added);
        let to =
            format!("{}{}", ctx.request.host, if saved.is_stripped { &self.stripped } else { "" });
        out.effects.push(("rewrite_response", format!("{what} for {from}/ are mapped to {to}/")));
    }
}

impl ResponseRewriteFilter {
    /// Whether the request is for the bare prefix, on a route that also has the paths below it.
    fn lacks_slash(&self, ctx: &RequestContext<'_>) -> bool {
        self.config.add_slash
            && *ctx.target.path == *self.stripped
            && matches!(ctx.request.method, Method::Get | Method::Head)
            && ctx.request.upgrade.is_none()
            && ctx.route_match.route(ctx.parse_ctx.view).is_some_and(|route| {
                let below = format!("{}/", self.stripped);
                route.action.serves_path()
                    && route
                        .when
                        .path
                        .as_ref()
                        .is_none_or(|path| path.matches(&below) && path.matches(&(below + "a")))
            })
    }

    fn mapping<'m>(&'m self, saved: &'m SavedRequest, is_client_secure: bool) -> Mapping<'m> {
        Mapping {
            client_prefix: if saved.is_stripped { self.stripped.as_bytes() } else { b"" },
            target_prefix: self.added.as_bytes(),
            announced: &saved.announced,
            client_host: &saved.client_host,
            target_host: &saved.target_host,
            target_path: &saved.target_path,
            dialled: Dialled::default(),
            is_client_secure,
            is_target_secure: saved.is_target_secure,
        }
    }
}
