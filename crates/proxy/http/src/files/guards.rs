//! Finds out whether another route protects a file that a request reaches without naming it.

use std::net::IpAddr;

use evenkeel_config::{Action, Route};
use evenkeel_http1::{FieldKinds, Head};
use evenkeel_route::{Request, canonical_text};
use evenkeel_state::ListenerView;

use super::lookup::Role;
use crate::message::route_input::RouteInput;

/// Whether the file at `url` must not stand in for a request that has taken this route.
pub(crate) fn is_guarded_substitute(
    input: &RouteInput<'_>,
    taken: &Route,
    role: Role,
    url: &str,
) -> bool {
    let view = input.view;
    view.table.is_guarded_at(input, url, |other| {
        let other = &view.config.routes()[other];
        // If it also matches the request's own path, `taken` is an exception to it.
        let is_overruled = other.when.path.as_ref().is_none_or(|path| path.matches(input.path()));
        let is_blocked = match role {
            Role::Extension(_) => rejects_all(other),
            Role::IndexScript(_) => {
                let runs_alike = other.policies.php.is_some() && other.action == taken.action;
                !runs_alike && Some(url) != taken.policies.front_script()
            }
            // A 404 for an index file commonly only removes a duplicate URL.
            _ => false,
        };

        !is_overruled && (is_blocked || view.config.is_stricter(other, taken))
    })
}

/// A request for a folder, kept until its entries are known.
#[derive(Debug)]
pub(crate) struct FolderRequest {
    pub(super) path: String,
    host: String,
    fields: Head,
    client: Option<IpAddr>,
}

impl FolderRequest {
    pub(crate) fn new(input: &RouteInput<'_>) -> Self {
        let mut fields = Head::default();
        fields.add_received(&input.request.fields, FieldKinds::default());

        // As in `RouteInput`, a client cannot choose a route with these.
        let identity = &input.view.identity_headers.all;
        fields.remove_if(|name| identity.matches(name));

        Self { path: input.path().into(), host: input.host().into(), fields, client: input.client }
    }

    /// Whether this relative link leads to a route that rejects more than `taken` does.
    pub(super) fn is_guarded(&self, link: &str, view: &ListenerView, taken: &Route) -> bool {
        let Some(url) = canonical_text(&[&self.path, link].concat()) else { return true };

        view.table.is_guarded_at(self, &url, |other| {
            let other = &view.config.routes()[other];
            rejects_all(other) || view.config.is_stricter(other, taken)
        })
    }
}

/// The method and the query are those with which a browser follows a link in the listing.
impl Request for FolderRequest {
    fn host(&self) -> &str {
        &self.host
    }

    fn path(&self) -> &str {
        &self.path
    }

    fn query(&self) -> &'static str {
        ""
    }

    fn method(&self) -> &'static str {
        "GET"
    }

    fn has_header(&self, name: &str, fits: &dyn Fn(&[u8]) -> bool) -> bool {
        self.fields.get_all(name).any(fits)
    }

    fn client(&self) -> Option<IpAddr> {
        self.client
    }

    fn random(&self) -> u32 {
        0
    }
}

fn rejects_all(route: &Route) -> bool {
    matches!(route.action, Action::Respond { status: 400.., .. } | Action::Reject(_))
}
