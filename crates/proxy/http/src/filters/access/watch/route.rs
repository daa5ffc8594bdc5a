//! Follows the route of a WebSocket or a streamed response through changes of the configuration.
//!
//! Most headers of the request are gone, so a lookup may not find the route that it has taken. It therefore
//! stays on that route until a lookup gives another result than at its start.

use std::net::IpAddr;

use evenkeel_config::Route;
use evenkeel_state::{ListenerView, RouteAction};
use evenkeel_types::{HandoverRecord, Reason};

use crate::message::lasting_request::LastingRequest;
use crate::message::request_context::RouteMatch;

const ROUTE: &str = "session.route";
const REQUEST: &str = "session.request";
const FOUND: &str = "session.found";
const CLIENT: &str = "session.client";
const GUARDS: &str = "session.guards";

/// A request, with the route that has admitted it.
pub(super) struct AdmittedRoute {
    /// Empty for the listener's own pool.
    label: String,
    request: Option<LastingRequest>,
    /// The label that a lookup of `request` gave at the start.
    first_found: String,
    client: Option<IpAddr>,
    passed: Guards,
}

/// A set of the ways in which a route restricts its clients, other than by their addresses.
#[derive(Clone, Copy)]
struct Guards(u8);

impl AdmittedRoute {
    pub(super) fn new(
        view: &ListenerView,
        taken: RouteMatch,
        request: Option<LastingRequest>,
        client: Option<IpAddr>,
    ) -> Self {
        let found = request.as_ref().and_then(|request| request.route(view, client));
        Self {
            label: label_of(view, taken).to_owned(),
            first_found: found.map_or("", |found| label_of(view, found)).to_owned(),
            request,
            client,
            passed: Guards::of(view, taken),
        }
    }

    /// Adds the fields for the new process of an upgrade.
    pub(super) fn describe(&self, record: &mut HandoverRecord) {
        record.set(ROUTE, &self.label);
        record.set_bytes(REQUEST, self.request.as_ref().map(|request| &*request.0));
        record.set(FOUND, &self.first_found);
        record.set_optional(CLIENT, self.client);
        record.set(GUARDS, self.passed.0);
    }

    /// The reverse of [`describe`](Self::describe).
    pub(super) fn resume(record: &HandoverRecord) -> Option<Self> {
        Some(Self {
            label: record.get(ROUTE)?,
            request: record.bytes(REQUEST).map(|head| LastingRequest(head.into())),
            first_found: record.get(FOUND)?,
            client: record.get(CLIENT),
            passed: Guards(record.get(GUARDS)?),
        })
    }

    /// The route that the request would take now. `None` if that is unknown, or if there is none.
    pub(super) fn current(&self, view: &ListenerView) -> Option<RouteMatch> {
        let found = self.request.as_ref().and_then(|request| request.route(view, self.client));
        if let Some(found @ (RouteMatch::Route(_) | RouteMatch::Default)) = found
            && label_of(view, found) != self.first_found
        {
            return Some(found);
        }

        if self.label.is_empty() {
            return view.default.is_some().then_some(RouteMatch::Default);
        }
        let routes = view.config.routes();
        routes.iter().position(|route| *route.label == *self.label).map(RouteMatch::Route)
    }

    /// Why `current` would reject the request, whatever credentials it had.
    pub(super) fn rejection(&self, view: &ListenerView, current: RouteMatch) -> Option<Reason> {
        let access = current.route(view).map(|route| &route.policies.access_control.access);
        if access.is_some_and(|access| access.surely_rejects(self.client)) {
            return Some(Reason::AddressDenied);
        }

        match Guards::of(view, current).0 & !self.passed.0 {
            0 => None,
            added if added & Guards::CLOSED != 0 => Some(Reason::NoRoute),
            _ => Some(Reason::LoginRequired),
        }
    }
}

impl Guards {
    const BASIC_AUTH: u8 = 1;
    const LOGIN: u8 = 1 << 1;
    const TOKEN: u8 = 1 << 2;
    const FORWARD_AUTH: u8 = 1 << 3;
    /// The route serves no client.
    const CLOSED: u8 = 1 << 4;

    fn of(view: &ListenerView, route_match: RouteMatch) -> Self {
        let policies = route_match.route(view).map(|route| &route.policies);
        let listener_jwt = view.config.jwt();
        let jwt = policies.map_or(listener_jwt, |own| own.access_control.tokens(listener_jwt));
        let action = route_match.plan(view).map(|plan| &plan.action);
        let is_rejection = matches!(action, Ok(RouteAction::Respond { status: 400..500, .. }));

        let guards = [
            (Self::BASIC_AUTH, policies.is_some_and(|own| own.access_control.basic_auth.is_some())),
            (Self::LOGIN, policies.is_some_and(|own| own.access_control.login.is_some())),
            (Self::TOKEN, jwt.is_some_and(|jwt| !jwt.is_optional)),
            (
                Self::FORWARD_AUTH,
                policies.is_some_and(|own| own.subrequests.forward_auth.is_some()),
            ),
            (Self::CLOSED, is_rejection || policies.is_some_and(|own| own.internal)),
        ];
        Self(guards.into_iter().filter(|(_, is_set)| *is_set).map(|(bit, _)| bit).sum())
    }
}

fn label_of(view: &ListenerView, route_match: RouteMatch) -> &str {
    route_match.route(view).map_or("", |route: &Route| &route.label)
}
