//! The sources of a request, after routing and filters have run.

use evenkeel_config::Route;
use evenkeel_http1::Method;
use evenkeel_state::{EndpointPools, ListenerView, RouteAction};
use evenkeel_types::Reason;

use super::Request;
use crate::filters::{CgiRequest, FileRequest, Stop};
use crate::message::request_context::RouteMatch;
use crate::sources::source::Source;

impl Request {
    /// The source to ask next. One that declines removes its part of the filter state, and so is not
    /// returned again.
    #[inline]
    pub(crate) fn next_source<'v>(&self, view: &'v ListenerView) -> Source<'v> {
        if FileRequest::is_in(&self.filter_state) && self.filter_state.stop.is_none() {
            return Source::Files;
        }
        if self.filter_state.stop.is_none()
            && CgiRequest::of(&self.filter_state).is_some_and(|request| request.script.is_none())
        {
            return Source::Error(Reason::FileMissing);
        }
        self.last_source(view)
    }

    /// The source that responds if all others decline.
    pub(crate) fn last_source<'v>(&self, view: &'v ListenerView) -> Source<'v> {
        match self.route_match {
            RouteMatch::Options => return Source::Options,
            RouteMatch::Challenge => return Source::Challenge,
            _ => {}
        }
        match self.filter_state.stop {
            Some(Stop::Reject(reason) | Stop::Deny(reason)) => return Source::Error(reason),
            Some(Stop::Respond(status)) => return Source::Fixed(status, ""),
            Some(Stop::Generated(_)) => {
                let response = self.filter_state.generated();
                return response.map_or(Source::Error(Reason::Internal), Source::Generated);
            }
            None => {}
        }
        let action = match self.route_match.plan(view) {
            Ok(plan) => &plan.action,
            Err(reason) => return Source::Error(reason),
        };
        match action {
            RouteAction::Pool(pool) => Source::Pool(pool),
            RouteAction::PoolSplit(_) | RouteAction::EndpointPools(_) => {
                match action.pool(self.pool_index) {
                    Some(pool)
                        if self.pool_index == EndpointPools::UNNAMED && pool.targets.is_empty() =>
                    {
                        Source::Error(Reason::EndpointMissing)
                    }
                    Some(pool) => Source::Pool(pool),
                    None => Source::Error(Reason::NoTarget),
                }
            }
            // A file that exists has been served before this is asked.
            RouteAction::Files => Source::Error(match self.method {
                Method::Get | Method::Head => Reason::FileMissing,
                _ => Reason::FileMethodRefused,
            }),
            RouteAction::Reject(reason) => Source::Error(*reason),
            RouteAction::Respond { status, body } => {
                match self.route_match.route(view).and_then(Route::respond_file) {
                    Some(page) if page.is_missing => Source::Error(Reason::FileMissing),
                    Some(page) => Source::FixedPage(*status, page),
                    None => Source::Fixed(*status, body),
                }
            }
            RouteAction::Redirect { to, status } => Source::Redirect(*status, to),
        }
    }
}
