//! Responds with a [static file](crate::files), if the route has one for the request.

use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;

use evenkeel_http1::{Head, Method};
use evenkeel_state::Pool;
use evenkeel_types::{Reason, TargetAddr};

use super::{Exchange, Served};
use crate::files::body::Content;
use crate::files::cache::{FileCache, LookupResult};
use crate::files::conditions::Selection;
use crate::files::listing::Listing;
use crate::files::listing_page;
use crate::files::lookup::{Found, FoundScript, Representation, Role};
use crate::filters::{CgiRequest, FileRequest};
use crate::message::request::Request;
use crate::sources::file::{write_file, write_folder_redirect, write_listing};
use crate::sources::origin::NotedOrigin;

impl Exchange<'_> {
    /// Declines if there is no such file, or it is a script, which the pool then runs.
    pub(super) async fn serve_file(&mut self) -> Served {
        let Some(request) = FileRequest::take(&mut self.request.filter_state) else {
            return Served::Declined;
        };
        let found = match self.find_file(&request).await {
            Ok(found) => found,
            Err(Reason::FileMissing) => return Served::Declined,
            Err(reason) => return Served::Done(self.reject(reason).await),
        };

        let is_folder = match &*found {
            Found::File(file) => matches!(file.role, Role::Index(_)),
            Found::Script(script) => matches!(script.role, Role::IndexScript(_)),
            Found::Listing(_) | Found::Folder => true,
        };
        if is_folder && let Some(url) = &request.folder_url {
            let next = self
                .send_local_response(301, |out, options| write_folder_redirect(out, url, options))
                .await;
            return Served::Done(next);
        }

        match &*found {
            Found::Script(script) if request.guarded.contains(&script.role) => {
                Served::Done(self.reject(Reason::FileForbidden).await)
            }
            Found::Script(script) => {
                self.set_script(script);
                Served::Declined
            }
            _ if !matches!(self.request.method, Method::Get | Method::Head) => {
                Served::Done(self.reject(Reason::FileMethodRefused).await)
            }
            Found::File(file) => {
                // A download may take hours, and needs only one of the open files.
                let (role, variant) = (file.role, file.negotiate(&self.request.outgoing).clone());
                drop(found);
                self.send_found_file(role, &variant, &request).await
            }
            Found::Listing(listing) => Box::pin(self.send_listing(listing, &request)).await,
            Found::Folder => Served::Declined,
        }
    }

    fn set_script(&mut self, FoundScript { role, path, real_root }: &FoundScript) {
        let mut script = self.shared.buffers.byte_vec();
        script.push(b'/');
        script.extend_from_slice(path.as_os_str().as_bytes());
        CgiRequest::set_script(&mut self.request.filter_state, script, *role);

        // PHP caches where a link leads, and would keep running the release that it knows. On another
        // machine, the link may lead elsewhere.
        let Request { route_match, pool_index, filter_state, .. } = &mut *self.request;
        let fastcgi = route_match.route(self.view).and_then(|own| own.policies.fastcgi.as_ref());
        let is_local = |pool: &Pool| pool.targets.iter().all(|target| is_local(&target.address));
        if fastcgi.is_none_or(|fastcgi| fastcgi.root.is_none())
            && route_match.pool(self.view, *pool_index).is_some_and(is_local)
        {
            CgiRequest::set_root(filter_state, real_root);
        }
    }

    async fn send_found_file(
        &mut self,
        role: Role,
        variant @ (file, _): &(Arc<Representation>, Content),
        request: &FileRequest,
    ) -> Served {
        let head = &self.request.outgoing;
        if role == Role::Fallback && is_subresource(head) {
            return Served::Declined;
        }
        if request.guarded.contains(&role) {
            return Served::Done(self.reject(Reason::FileForbidden).await);
        }

        let selection = Selection::of(head, file.validators.as_ref(), file.length);
        let has_filters = self.has_body_filters();

        self.stats.origin.get_or_insert(NotedOrigin::File);
        Served::Done(
            self.send_local_response(selection.status(), |out, options| {
                write_file(out, variant, selection, has_filters, options);
            })
            .await,
        )
    }

    async fn send_listing(&mut self, listing: &Listing, request: &FileRequest) -> Served {
        let route = self.request.route_match.route(self.view);
        let (Some(folder), Some(route)) = (&request.folder, route) else { return Served::Declined };

        let page = listing_page::render(listing, folder, self.view, route).await;
        self.stats.origin.get_or_insert(NotedOrigin::File);
        Served::Done(
            self.send_local_response(200, |out, options| write_listing(out, page, options)).await,
        )
    }

    async fn find_file(&self, request: &FileRequest) -> LookupResult {
        let route = self.request.route_match.route(self.view).ok_or(Reason::FileMissing)?;
        let config = route.policies.files.as_ref().ok_or(Reason::FileMissing)?;
        if self.admitted.worker.is_short_of_memory() {
            return Err(Reason::Overloaded);
        }

        let front_script =
            route.policies.php.as_ref().map(|_| route.policies.front_script().unwrap_or_default());
        let cache = self.shared.state.get::<FileCache>();
        match cache.get(config, &request.key) {
            Some(cached) => cached,
            None => {
                // An application has chosen one file, and `a.pdf.gz` beside it may be another user's.
                let mut config = Arc::clone(config);
                if route.policies.internal {
                    let config = Arc::make_mut(&mut config);
                    config.precompressed = false;

                    // A user may have uploaded `homework.php`.
                    config.hides_script_names = false;
                }

                let timeout = self.timeouts().response();
                cache.load(&config, front_script, &request.key, timeout, &self.shared.state).await
            }
        }
    }
}

fn is_local(address: &TargetAddr) -> bool {
    match address {
        TargetAddr::Unix(_) => true,
        TargetAddr::Ip(address) => address.ip().to_canonical().is_loopback(),
        TargetAddr::Name { host, .. } => &**host == "localhost",
        TargetAddr::Agent(_) => false,
    }
}

/// Whether a browser loads something for which a page is no substitute.
fn is_subresource(request: &Head) -> bool {
    matches!(
        request.get("sec-fetch-dest"),
        Some(b"script" | b"style" | b"font" | b"worker" | b"serviceworker")
    )
}
