//! Removes the request trailers that a client could not have sent as headers, because some targets
//! merge the two.

use std::sync::Arc;
use std::task::{Context, Poll};

use evenkeel_http1::Head;
use evenkeel_state::RouteFilters;
use evenkeel_types::Reason;

use crate::body::filter::{BodyFilter, Frame};

/// Applies the header rules of a route to the trailers of one request.
#[derive(Debug)]
pub(crate) struct TrailerRules {
    filters: Arc<RouteFilters>,
    allowed: Head,
    /// The frames that have not been passed on.
    has_trailers: bool,
    has_end: bool,
}

impl TrailerRules {
    pub(crate) fn new(filters: Arc<RouteFilters>) -> Self {
        Self { filters, allowed: Head::default(), has_trailers: false, has_end: false }
    }

    fn remove_protected(&self, trailers: &mut Head) {
        let policies = &self.filters.policies;
        // Filters may protect any name, and never see trailers.
        let is_filtered = policies.subrequests.external.is_some() || !policies.filters.is_empty();
        trailers.remove_if(|own| {
            let copied =
                policies.subrequests.forward_auth.iter().flat_map(|auth| auth.copy_headers.iter());
            let mut protected = self.filters.identity_headers.iter().chain(copied);
            (is_filtered && !own.is("content-digest"))
                || policies.request.drops(|name| own.is_read_as(name))
                || protected.any(|name| own.is_read_as(name))
        });
    }
}

impl BodyFilter for TrailerRules {
    fn reads_data(&self) -> bool {
        false
    }

    fn handle_frame(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        match frame {
            Frame::Data(_) => {}
            Frame::Trailers(trailers) => {
                self.remove_protected(trailers);
                self.allowed = std::mem::take(trailers);
                self.has_trailers = true;
            }
            Frame::End => self.has_end = true,
        }
        Ok(())
    }

    fn poll_frame(&mut self, _: &mut Context<'_>) -> Poll<Result<Option<Frame<'_>>, Reason>> {
        Poll::Ready(Ok(if std::mem::take(&mut self.has_trailers) {
            Some(Frame::Trailers(&mut self.allowed))
        } else {
            std::mem::take(&mut self.has_end).then_some(Frame::End)
        }))
    }
}
