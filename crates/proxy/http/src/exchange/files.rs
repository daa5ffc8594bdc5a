//! Responds with a [static file](crate::files), if the route has one for the request.

use evenkeel_http1::Head;
use evenkeel_types::Reason;

use super::{ConnectionNext, Exchange};
use crate::files::cache::FileCache;
use crate::files::conditions::Selection;
use crate::files::lookup::Role;
use crate::filters::{FileRequest, FilterChain, Phase};
use crate::sources::file::{write_file, write_folder_redirect};

impl Exchange<'_> {
    /// Returns `None` if there is no such file, so that the route's action applies.
    pub(super) async fn serve_file(
        &mut self,
        request: FileRequest,
        chain: &FilterChain,
    ) -> Option<ConnectionNext> {
        let config = self.request.route_match.route(self.view)?.policies.files.as_ref()?;
        let cache = self.shared.state.get::<FileCache>();
        let found = match cache.get(&request.key) {
            _ if self.admitted.worker.is_short_of_memory() => Err(Reason::Overloaded),
            Some(cached) => cached,
            None => cache.load(config, &request.key, self.timeouts().response()).await,
        };
        let found = match found {
            Ok(found) => found,
            Err(Reason::FileMissing) => return None,
            Err(reason) => return Some(self.reject(reason).await),
        };
        let head = &self.request.outgoing;
        Some(match (found.role, &request.folder_url) {
            (Role::Fallback, _) if is_subresource(head) => return None,
            (Role::Index(_), Some(url)) => {
                self.send_local_response(301, |out, options| {
                    write_folder_redirect(out, url, options);
                })
                .await
            }
            (role, _) if request.guarded.contains(&role) => {
                self.reject(Reason::FileForbidden).await
            }
            _ => {
                let variant @ (file, _) = found.negotiate(head);
                let selection = Selection::of(head, file.validators.as_ref(), file.length);
                self.send_local_response(selection.status(), |out, options| {
                    write_file(out, variant, selection, chain.has(Phase::ResponseBody), options);
                })
                .await
            }
        })
    }
}

/// Whether a browser loads something for which a page is no substitute.
fn is_subresource(request: &Head) -> bool {
    matches!(
        request.get("sec-fetch-dest"),
        Some(b"script" | b"style" | b"font" | b"worker" | b"serviceworker")
    )
}
