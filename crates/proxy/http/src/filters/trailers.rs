//! The body filter that runs [`Phase::RequestTrailers`](super::Phase::RequestTrailers).

use std::sync::Arc;
use std::task::{Context, Poll};

use evenkeel_http1::Head;
use evenkeel_state::RouteFilters;
use evenkeel_types::Reason;

use super::chain::FilterChain;
use crate::body::filter::{BodyFilter, Frame};

/// Removes the trailers of one request that the filters of its route drop.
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
}

impl BodyFilter for TrailerRules {
    fn reads_data(&self) -> bool {
        false
    }

    fn handle_frame(&mut self, frame: Frame<'_>) -> Result<(), Reason> {
        match frame {
            Frame::Data(_) => {}
            Frame::Trailers(trailers) => {
                if let Some(chain) = FilterChain::within(&self.filters) {
                    chain.request_trailers(trailers);
                }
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
