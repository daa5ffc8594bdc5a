//! `files`: notes which file a request asks for. It is opened only after all other filters have let
//! the request pass.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use evenkeel_config::StaticFiles;
use evenkeel_http1::{Head, Method};
use evenkeel_net::Pooled;

use crate::files::path::write_file_path;
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestContext, Stop,
};

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);
    let policies = ctx.policies()?;
    Some(Box::new(Files {
        config: Arc::clone(policies.files.as_ref()?),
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
}

impl FileRequest {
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
            state.insert(parse_ctx.worker_state, FileRequest { key, folder_url });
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
