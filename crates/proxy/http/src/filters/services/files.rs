//! `files`: notes which file a request asks for. It is opened only after all other filters have let
//! the request pass.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use evenkeel_config::StaticFiles;
use evenkeel_http1::{Head, Method};
use evenkeel_net::Pooled;
use evenkeel_route::{canonical_text, write_file_path};

use crate::files::lookup::Role;
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestContext, Stop,
};
use crate::message::route_input::RouteInput;

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);
    let policies = ctx.policies()?;
    let config = policies.files.as_ref()?;
    let url = |name: &str| {
        canonical_text(&format!("/{}", name.trim_start_matches('/').replace('%', "%25")))
    };
    let indexes = config.index.iter().enumerate().map(|(at, name)| (Role::Index(at), name));
    // After a rewrite, the URL of the fallback is unknown.
    let fallback = config.fallback.iter().filter(|_| policies.rewrite.keeps_path());
    let substitutes = indexes.chain(fallback.map(|file| (Role::Fallback, file)));

    Some(Box::new(Files {
        config: Arc::clone(config),
        substitutes: substitutes.filter_map(|(role, name)| Some((role, url(name)?))).collect(),
        number: NEXT_NUMBER.fetch_add(1, Relaxed),
        replaces_path: policies.rewrite.regex.is_some(),
    }))
}

/// A request that a file may satisfy.
#[derive(Debug)]
pub(crate) struct FileRequest {
    /// Its key in the [`FileCache`](crate::files::cache::FileCache).
    pub(crate) key: Pooled<Vec<u8>>,
    /// Where to redirect the client if the path is a folder, so that relative links work.
    pub(crate) folder_url: Option<Pooled<Vec<u8>>>,
    /// The files that must not be served in its place, because their own URLs have further guards.
    pub(crate) guarded: Vec<Role>,
}

impl FileRequest {
    #[inline]
    pub(crate) fn is_in(state: &FilterState) -> bool {
        state.get::<Self>().is_some()
    }

    #[inline]
    pub(crate) fn take(state: &mut FilterState) -> Option<Self> {
        state.take()
    }
}

#[derive(Debug)]
struct Files {
    config: Arc<StaticFiles>,
    /// Unique, so that a cached file is not served for another route or after a reload.
    number: u64,
    replaces_path: bool,
    /// The index files and the fallback, each with a slash and its escaped name.
    substitutes: Vec<(Role, String)>,
}

impl Files {
    /// See [`FileRequest::guarded`].
    fn guarded_substitutes(&self, ctx: &RequestContext<'_>) -> Vec<Role> {
        let RequestContext { parse_ctx, request, target, .. } = *ctx;
        let view = parse_ctx.view;
        let input = RouteInput { view, request, target, client: ctx.client_ip(), random: 0 };

        let mut guarded = Vec::new();
        for (role, name) in &self.substitutes {
            let folder =
                if *role == Role::Fallback { Some("") } else { target.path.strip_suffix('/') };
            let Some(folder) = folder else { continue };
            let mut url = parse_ctx.buffers.byte_vec();
            url.extend_from_slice(folder.as_bytes());
            url.extend_from_slice(name.as_bytes());

            if let Some(other) =
                view.table.find_for_other_path(&input, &String::from_utf8_lossy(&url))
                && let Some(taken) = ctx.route_match.route(view)
                && view.config.is_stricter(&view.config.routes()[other], taken)
            {
                guarded.push(*role);
            }
        }
        guarded
    }
}

impl Filter for Files {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let RequestContext { parse_ctx, request, target, .. } = ctx;
        let is_read =
            matches!(request.method, Method::Get | Method::Head) && request.upgrade.is_none();
        let mut key = parse_ctx.buffers.byte_vec();
        key.extend_from_slice(&self.number.to_le_bytes());
        if is_read && write_file_path(head.target(), &mut key) {
            let folder_url = (!self.replaces_path && !target.path.ends_with('/')).then(|| {
                let mut url = parse_ctx.buffers.byte_vec();
                // Browsers read `//name` as a host.
                let path = ["/", target.path.trim_start_matches('/'), "/"];
                let query = target.query.into_iter().flat_map(|query| ["?", query]);
                path.into_iter()
                    .chain(query)
                    .for_each(|part| url.extend_from_slice(part.as_bytes()));
                url
            });
            let guarded = self.guarded_substitutes(ctx);
            state.insert(parse_ctx.worker_state, FileRequest { key, folder_url, guarded });
        }
        Ok(Flow::Continue)
    }

    fn explain(&self, _: &RequestContext<'_>, state: &FilterState, out: &mut Explanation) {
        let Some(FileRequest { key, .. }) = state.get() else { return };
        let path = self.config.folder.join(&*String::from_utf8_lossy(&key[size_of::<u64>()..]));
        let fallback = self.config.fallback.as_ref().map(|file| format!(", or else {file}"));
        let text =
            format!("serves {} if it exists{}", path.display(), fallback.unwrap_or_default());
        out.effects.push(("files", text));
    }
}
