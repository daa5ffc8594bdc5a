//! The action for a request, after routing and filters have run.

use std::sync::Arc;

use evenkeel_config::RedirectLocation;
use evenkeel_http1::Method;
use evenkeel_state::{EndpointPools, ListenerView, Pool, RouteAction};
use evenkeel_types::Reason;

use super::Request;
use crate::filters::Stop;
use crate::message::request_context::RouteMatch;

/// What to do with a request.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Action<'v> {
    /// Forward it to a target of this pool.
    Forward(&'v Arc<Pool>),
    /// Send a local response with this status and body, or that of a challenge.
    Respond(u16, &'v str),
    /// Redirect with this status. [`Request::response_text`] takes precedence if it is set.
    Redirect(u16, &'v RedirectLocation),
    /// Respond with the allowed methods.
    Options,
    /// Reject it with this reason.
    Reject(Reason),
}

impl Request {
    /// The action for this request.
    pub(crate) fn action<'v>(&self, view: &'v ListenerView) -> Action<'v> {
        match self.route_match {
            RouteMatch::Options => return Action::Options,
            RouteMatch::Challenge => return Action::Respond(200, ""),
            _ => {}
        }
        match self.filter_state.stop {
            Some(Stop::Reject(reason) | Stop::Deny(reason)) => return Action::Reject(reason),
            Some(Stop::Respond(status)) => return Action::Respond(status, ""),
            None => {}
        }
        let action = match self.route_match.plan(view) {
            Ok(plan) => &plan.action,
            Err(reason) => return Action::Reject(reason),
        };
        match action {
            RouteAction::Pool(pool) => Action::Forward(pool),
            RouteAction::PoolSplit(_) | RouteAction::EndpointPools(_) => {
                match action.pool(self.pool_index) {
                    Some(pool)
                        if self.pool_index == EndpointPools::UNNAMED && pool.targets.is_empty() =>
                    {
                        Action::Reject(Reason::EndpointMissing)
                    }
                    Some(pool) => Action::Forward(pool),
                    None => Action::Reject(Reason::NoTarget),
                }
            }
            // A file that exists has been served before this is asked.
            RouteAction::Files => Action::Reject(match self.method {
                Method::Get | Method::Head => Reason::FileMissing,
                _ => Reason::FileMethodRefused,
            }),
            RouteAction::Reject(reason) => Action::Reject(*reason),
            RouteAction::Respond { status, body } => Action::Respond(*status, body),
            RouteAction::Redirect { to, status } => Action::Redirect(*status, to),
        }
    }
}
