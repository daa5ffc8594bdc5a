//! Follows the routes of a WebSocket or a streamed response through changes of the configuration.
//!
//! The request is looked up again after each change. If it has ended on another route than a lookup finds, as
//! with `next_route`, that route is followed too, by its label. The request is rejected once one of these
//! routes has a restriction that it did not have at the start, or one of them is no longer found.

use std::net::IpAddr;

use evenkeel_state::{ListenerView, RouteAction};
use evenkeel_types::{HandoverRecord, Reason};

use crate::message::lasting_request::LastingRequest;
use crate::message::request_context::RouteMatch;

const REQUEST: &str = "session.request";
const CLIENT: &str = "session.client";
const FIRST_RESTRICTIONS: &str = "session.first_restrictions";
const ROUTE: &str = "session.route";
const RESTRICTIONS: &str = "session.restrictions";

/// A request, with the routes that have admitted it.
pub(super) struct AdmittedRoute {
    /// The client's address, which a trusted proxy may have reported.
    client: Option<IpAddr>,
    /// The request, and the restrictions of the route that a lookup found.
    first: Option<(LastingRequest, Restrictions)>,
    /// The label and the restrictions of its last route, unless that is the first. The label of the
    /// listener's own pool is empty.
    last: Option<(String, Restrictions)>,
}

/// A route that the request would take now, with the restrictions that it has passed there.
pub(super) struct CurrentRoute {
    pub(super) route_match: RouteMatch,
    client: Option<IpAddr>,
    passed: Restrictions,
}

/// A kind of credentials, as a bit of [`Restrictions`].
#[derive(Clone, Copy)]
pub(super) enum Scheme {
    BasicAuth = 1,
    Login = 1 << 1,
    Token = 1 << 2,
}

/// A set of the ways in which a route restricts a client.
#[derive(Clone, Copy)]
struct Restrictions(u8);

impl AdmittedRoute {
    pub(super) fn new(
        view: &ListenerView,
        taken: RouteMatch,
        request: Option<&LastingRequest>,
        client: Option<IpAddr>,
        used: Option<Scheme>,
    ) -> Self {
        let found = request.and_then(|request| request.route(view, client));
        let restrictions =
            |route_match| Restrictions::of(view, route_match, client).passed_with(used);
        let label = taken.route(view).map_or("", |route| &route.label);
        Self {
            client,
            first: request.cloned().zip(found.map(restrictions)),
            last: (found != Some(taken)).then(|| (label.to_owned(), restrictions(taken))),
        }
    }

    /// Adds the fields for the new process of an upgrade.
    pub(super) fn describe(&self, record: &mut HandoverRecord) {
        record.set_optional(CLIENT, self.client);
        if let Some((request, restrictions)) = &self.first {
            record.set_bytes(REQUEST, Some(&*request.0));
            record.set(FIRST_RESTRICTIONS, restrictions.0);
        }
        if let Some((label, restrictions)) = &self.last {
            record.set(ROUTE, label);
            record.set(RESTRICTIONS, restrictions.0);
        }
    }

    /// The reverse of [`describe`](Self::describe).
    pub(super) fn resume(record: &HandoverRecord) -> Self {
        let request = record.bytes(REQUEST).map(|head| LastingRequest(head.into()));
        Self {
            client: record.get(CLIENT),
            first: request.zip(record.get(FIRST_RESTRICTIONS).map(Restrictions)),
            last: record.get(ROUTE).zip(record.get(RESTRICTIONS).map(Restrictions)),
        }
    }

    /// The request's first and last route, as far as `view` has them. `peer` is the other end of its connection.
    pub(super) fn current(&self, view: &ListenerView, peer: Option<IpAddr>) -> Vec<CurrentRoute> {
        let client = self.current_client(view, peer);
        let mut routes = Vec::new();
        if let Some((request, passed)) = &self.first
            && let Some(route_match) = request.route(view, client)
        {
            routes.push(CurrentRoute { route_match, client, passed: *passed });
        }

        let Some((label, passed)) = &self.last else { return routes };
        if let Some(route_match) = by_label(view, label) {
            routes.push(CurrentRoute { route_match, client, passed: *passed });
        } else if self.first.is_some() {
            // The route may have got new restrictions together with a new label.
            let route_match = RouteMatch::Reject(Reason::NoRoute);
            routes.push(CurrentRoute { route_match, client, passed: Restrictions(0) });
        }
        routes
    }

    /// The client's address according to the proxies that `view` trusts.
    fn current_client(&self, view: &ListenerView, peer: Option<IpAddr>) -> Option<IpAddr> {
        let trust = &view.http.settings.trust_forwarded;
        if trust.lacks_content() {
            return self.client;
        }
        if !trust.trusts_peer(peer) {
            return peer;
        }
        match &self.first {
            Some((request, _)) => request.forwarded_ip(view).or(peer),
            None => self.client,
        }
    }
}

impl CurrentRoute {
    /// Why this route would reject the request, whatever credentials it had.
    pub(super) fn rejection(&self, view: &ListenerView) -> Option<Reason> {
        let Restrictions(now) = Restrictions::of(view, self.route_match, self.client);
        let added = now & !self.passed.0;
        let schemes = now & Restrictions::SCHEMES;
        let lacks_scheme = schemes != 0 && schemes & self.passed.0 == 0;

        if added & Restrictions::DENIED != 0 {
            Some(Reason::AddressDenied)
        } else if added & Restrictions::CLOSED != 0 {
            Some(Reason::NoRoute)
        } else if lacks_scheme || added & Restrictions::FORWARD_AUTH != 0 {
            Some(Reason::LoginRequired)
        } else {
            None
        }
    }
}

impl Restrictions {
    /// The route requires credentials of any one of its [`Scheme`]s.
    const SCHEMES: u8 = Scheme::BasicAuth as u8 | Scheme::Login as u8 | Scheme::Token as u8;
    const FORWARD_AUTH: u8 = 1 << 3;
    /// The route serves no client, or there is no route.
    const CLOSED: u8 = 1 << 4;
    /// The route rejects the client's address.
    const DENIED: u8 = 1 << 5;

    fn of(view: &ListenerView, route_match: RouteMatch, client: Option<IpAddr>) -> Self {
        let policies = route_match.route(view).map(|route| &route.policies);
        let guards = policies.map(|own| &own.access_control);
        let listener_jwt = view.config.jwt();
        let jwt = guards.map_or(listener_jwt, |own| own.tokens(listener_jwt));
        let login = guards.and_then(|own| own.login.as_ref());
        let has_passwords = guards.is_some_and(|own| own.basic_auth.is_some());
        // Beside another scheme, an optional token is an alternative.
        let takes_tokens =
            jwt.is_some_and(|jwt| !jwt.is_optional || has_passwords || login.is_some());
        let has_forward_auth = policies.is_some_and(|own| own.subrequests.forward_auth.is_some());
        let action = route_match.plan(view).map(|plan| &plan.action);
        let is_rejection =
            matches!(action, Ok(RouteAction::Respond { status: 400..500, .. }) | Err(_));

        let all = [
            (Scheme::BasicAuth as u8, has_passwords),
            (Scheme::Login as u8, login.is_some()),
            (Scheme::Token as u8, takes_tokens),
            (Self::FORWARD_AUTH, has_forward_auth),
            (Self::CLOSED, is_rejection || policies.is_some_and(|own| own.internal)),
            (Self::DENIED, guards.is_some_and(|own| own.access.surely_rejects(client))),
        ];
        let bits: u8 = all.into_iter().filter(|(_, is_set)| *is_set).map(|(bit, _)| bit).sum();
        let needs_no_credentials = login.is_some_and(|login| login.may_be_skipped_for(client));
        Self(if needs_no_credentials { bits & !Self::SCHEMES } else { bits })
    }

    /// Keeps only the scheme that the client has used, unless that was for another route.
    fn passed_with(self, used: Option<Scheme>) -> Self {
        let schemes = self.0 & Self::SCHEMES;
        match used {
            Some(used) if schemes == 0 || schemes & used as u8 != 0 => {
                Self(self.0 & !Self::SCHEMES | used as u8)
            }
            _ => self,
        }
    }
}

fn by_label(view: &ListenerView, label: &str) -> Option<RouteMatch> {
    if label.is_empty() {
        return view.default.is_some().then_some(RouteMatch::Default);
    }
    view.config.routes().iter().position(|route| *route.label == *label).map(RouteMatch::Route)
}
