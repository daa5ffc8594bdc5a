//! Decides whether a route with prefixes or a folder of its own delivers the very same request as
//! another route. If it offers more, such as a preview, its guards are meant for that addition.

use evenkeel_http_filters::Template;
use evenkeel_route::Request;

use crate::{Action, Route};

type HeaderRule = (Box<str>, Template);

impl Route {
    /// Whether this route offers nothing beyond what `request` gets through `taken`.
    pub(super) fn offers_same_as(&self, taken: &Self, request: &dyn Request) -> bool {
        if self.adds_listing_to(taken) {
            return false;
        }

        self.headers_missing_in(taken).all(|(name, value)| {
            let wanted = value.as_str().as_bytes();
            request.has_header(name, &|sent| sent.eq_ignore_ascii_case(wanted))
                && !taken.policies.request.drops(|dropped| dropped == &**name)
        })
    }

    pub(super) fn adds_listing_to(&self, taken: &Self) -> bool {
        self.has_listing() && !taken.has_listing()
    }

    /// The request headers to which only this route gives a fixed value. A value with a variable
    /// cannot be compared, so it does not make a request different.
    pub(super) fn headers_missing_in(&self, taken: &Self) -> impl Iterator<Item = &HeaderRule> {
        self.header_rules().filter(|(name, value)| {
            let may_be_equal =
                |own: &HeaderRule| own.0 == *name && (own.1 == *value || !own.1.is_fixed());
            let selects_content = self.action != Action::Files && !describes_forwarding(name);

            selects_content && value.is_fixed() && !taken.header_rules().any(may_be_equal)
        })
    }

    fn header_rules(&self) -> impl Iterator<Item = &HeaderRule> {
        self.policies.request.set.iter().chain(&self.policies.request.add)
    }

    fn has_listing(&self) -> bool {
        self.policies.files.as_ref().is_some_and(|files| files.listing)
    }
}

/// These headers tell a target how it was reached, which any second URL may have to do.
fn describes_forwarding(name: &str) -> bool {
    name.starts_with("x-forwarded-") || ["forwarded", "x-script-name", "x-real-ip"].contains(&name)
}
