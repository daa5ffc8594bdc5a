//! `php` and `fastcgi`: keeps what a script must know of the request as the client sent it.

use std::os::unix::ffi::OsStrExt;
use std::path::absolute;
use std::sync::Arc;

use evenkeel_config::{FastCgi, StaticFiles};
use evenkeel_fastcgi::Params;
use evenkeel_http_filters::write_path_and_query;
use evenkeel_http1::Head;
use evenkeel_net::Pooled;
use evenkeel_route::split_at_script;
use evenkeel_types::Reason;

use super::files::{FileRequest, may_run};
use crate::files::lookup::{Role, index_files};
use crate::filters::access::credentials;
use crate::filters::{
    CompileContext, Explanation, Filter, FilterState, Flow, Phase, RequestContext, Stop,
};
use crate::worker_context::WorkerContext;

pub(in crate::filters) fn compile(ctx: &mut CompileContext<'_>) -> Option<Box<dyn Filter>> {
    let policies = ctx.policies()?;
    if policies.php.is_none() && policies.fastcgi.is_none() {
        return None;
    }

    let root = policies.document_root().and_then(|root| absolute(root).ok()).unwrap_or_default();
    let root = root.as_os_str().as_bytes();

    Some(Box::new(Cgi {
        config: policies.fastcgi.clone(),
        files: policies.files.clone(),
        root: root.strip_suffix(b"/").unwrap_or(root).into(),
        front_script: policies.front_script().unwrap_or_default().into(),
        is_php: policies.php.is_some(),
        strips_prefix: policies.rewrite.strip_prefix.is_some(),
        // With a token, a request passes whatever user it names.
        verifies_user: policies.access_control.basic_auth.is_some()
            && credentials::token_config(ctx).is_none(),
    }))
}

/// What the parameters of a request need besides its head.
#[derive(Debug)]
pub(crate) struct CgiRequest {
    /// The configured parameters, encoded.
    pub(crate) own_params: Pooled<Vec<u8>>,
    /// Path and query before any `rewrite`.
    pub(crate) uri: Pooled<Vec<u8>>,
    /// How much of `uri` a `rewrite` has stripped. Links that a script makes need that part.
    pub(crate) prefix_length: usize,
    pub(crate) root: Arc<[u8]>,
    /// The script's path in the root, from its slash on. With `php`, the lookup of files sets it.
    pub(crate) script: Option<Pooled<Vec<u8>>>,
    /// What follows the script in its URL: `PATH_INFO`, still encoded, and perhaps the beginning of a query.
    pub(crate) suffix: Pooled<Vec<u8>>,
    /// The user whom `basic_auth` has verified.
    pub(crate) user: Option<String>,
}

impl CgiRequest {
    pub(crate) fn of(state: &FilterState) -> Option<&Self> {
        state.get()
    }

    /// What a response may depend on. The script follows from these and from the head.
    pub(crate) fn parts(&self) -> [&[u8]; 5] {
        let user = self.user.as_deref().unwrap_or_default();
        [&self.own_params, &self.uri, &self.root, &self.suffix, user.as_bytes()]
    }

    /// Keeps a copy in the state of another request.
    pub(crate) fn copy_to(&self, state: &mut FilterState, shared: &WorkerContext) {
        let copy = |bytes: &Pooled<Vec<u8>>| {
            let mut copy = shared.buffers.byte_vec();
            copy.extend_from_slice(bytes);
            copy
        };

        let request = Self {
            own_params: copy(&self.own_params),
            uri: copy(&self.uri),
            prefix_length: self.prefix_length,
            root: Arc::clone(&self.root),
            script: self.script.as_ref().map(copy),
            suffix: copy(&self.suffix),
            user: self.user.clone(),
        };
        state.insert(&shared.state, request);
    }

    /// Names the document root without its links.
    pub(crate) fn set_root(state: &mut FilterState, root: &Arc<[u8]>) {
        if let Some(request) = state.get_mut::<Self>() {
            request.root = Arc::clone(root);
        }
    }

    pub(crate) fn set_script(state: &mut FilterState, script: Pooled<Vec<u8>>, role: Role) {
        if let Some(request) = state.get_mut::<Self>() {
            request.script = Some(script);
            if matches!(role, Role::IndexScript(_)) {
                request.suffix.clear();
            }
        }
    }
}

#[derive(Debug)]
struct Cgi {
    config: Option<Arc<FastCgi>>,
    files: Option<Arc<StaticFiles>>,
    root: Arc<[u8]>,
    front_script: Box<str>,
    is_php: bool,
    strips_prefix: bool,
    verifies_user: bool,
}

impl Filter for Cgi {
    fn phases(&self) -> &'static [Phase] {
        &[Phase::RequestHead]
    }

    fn request_head(
        &self,
        ctx: &RequestContext<'_>,
        head: &mut Head,
        state: &mut FilterState,
    ) -> Result<Flow, Stop> {
        let [mut own_params, mut uri, mut suffix, mut value] =
            [(); 4].map(|()| ctx.parse_ctx.buffers.byte_vec());

        let mut params = Params::new(&mut own_params);
        for (name, template) in self.config.iter().flat_map(|config| &config.params) {
            template.write(&ctx.with_head(head), &mut value);
            params.add(&**name, &*value);
            value.clear();
        }

        let own_path = ctx.target.path.forwarded();
        uri.extend_from_slice(own_path.as_bytes());
        if let Some(query) = ctx.target.query {
            uri.push(b'?');
            uri.extend_from_slice(query.as_bytes());
        }

        let path = head.target().split('?').next().unwrap_or_default();
        let configured = self.config.as_ref().and_then(|config| config.script.as_ref());
        let runs = |(script, _): &(&str, &str)| {
            self.is_php && self.files.as_ref().is_none_or(|files| may_run(files, script))
        };
        match (split_at_script(path).filter(runs), configured) {
            (Some((_, rest)), _) => suffix.extend_from_slice(rest.as_bytes()),
            (None, Some(script)) => {
                write_path_and_query(&script.suffix, &ctx.with_head(head), &mut suffix);
            }
            (None, None) if self.is_php => {}
            (None, None) => suffix.extend_from_slice(path.as_bytes()),
        }

        value.extend_from_slice(self.front_script.as_bytes());
        let script = (!self.is_php).then_some(value);
        let request = CgiRequest {
            own_params,
            uri,
            prefix_length: own_path
                .strip_suffix(path)
                .filter(|_| self.strips_prefix)
                .map_or(0, str::len),
            root: Arc::clone(&self.root),
            script,
            suffix,
            user: if self.verifies_user { credentials::basic_user(ctx) } else { None },
        };
        state.insert(ctx.parse_ctx.worker_state, request);
        Ok(Flow::Continue)
    }

    fn explain(&self, _: &RequestContext<'_>, state: &FilterState, out: &mut Explanation) {
        let root = String::from_utf8_lossy(&self.root);
        let front_script = format!("{root}{}", self.front_script);
        if !self.is_php {
            return out.effects.push(("fastcgi", format!("runs {front_script}")));
        }

        let Some(request) = state.get::<FileRequest>() else { return };
        let path = format!("{root}/{}", String::from_utf8_lossy(request.path()));
        if request.path().ends_with(b".php") {
            return out.effects.push(("php", format!("runs {path} if it exists")));
        }

        let runs =
            |url: &str| self.files.as_ref().is_none_or(|files| files.runs(&url[root.len() + 1..]));
        let mut choices = Vec::new();
        for (role, name) in self.files.iter().flat_map(|files| index_files(files, true)) {
            if matches!(role, Role::IndexScript(_))
                && path.ends_with('/')
                && runs(&format!("{path}{name}"))
                && !request.guarded.contains(&role)
            {
                choices.push(format!("{path}{name} if it exists"));
            }
        }
        if !self.front_script.is_empty()
            && runs(&front_script)
            && !request.guarded.contains(&Role::Fallback)
        {
            choices.push(front_script);
        }

        if choices.is_empty() {
            out.file_error.get_or_insert(Reason::FileMissing);
        } else {
            out.effects.push(("php", format!("runs {}", choices.join(", or else "))));
        }
    }
}
