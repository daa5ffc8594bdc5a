//! Finds the routes of the request that a CORS preflight announces.
//!
//! A preflight has the URL of that request, and names its method and the headers that the script
//! sets. It has neither their values nor cookies, so several routes may be possible.

use std::cmp::Reverse;
use std::net::IpAddr;

use super::RouteTable;
use crate::conditions::Request;

/// Headers that a request may have although its preflight does not name them: the CORS-safelisted
/// ones, and the credentials that the browser adds.
const UNANNOUNCED_HEADERS: [&str; 7] = [
    "accept",
    "accept-language",
    "authorization",
    "content-language",
    "content-type",
    "cookie",
    "range",
];

/// The request that a preflight announces.
#[derive(Debug)]
pub struct AnnouncedRequest<'r, R> {
    /// The preflight itself.
    pub preflight: &'r R,
    /// `Access-Control-Request-Method`
    pub method: &'r str,
    /// `Access-Control-Request-Headers`; empty if there are none.
    pub headers: &'r str,
}

impl RouteTable {
    /// The route that the request takes if it meets no condition that the preflight leaves open.
    pub fn find_announced<R: Request>(&self, request: &AnnouncedRequest<'_, R>) -> Option<usize> {
        self.find(&Guess { request, is_wanted: None })
    }

    /// The first wanted route that the request may take, depending on its headers and cookies.
    pub fn find_possible<R: Request>(
        &self,
        request: &AnnouncedRequest<'_, R>,
        is_wanted: &dyn Fn(usize) -> bool,
    ) -> Option<usize> {
        let rank = |index: usize| (self.alternative(index).precedence(), Reverse(index));
        let lowest = self.find_entry(&Guess { request, is_wanted: None }).map(rank);
        let found = self.find_entry(&Guess { request, is_wanted: Some(is_wanted) });
        self.route_of(found.filter(|index| Some(rank(*index)) >= lowest))
    }
}

/// An announced request, with an assumption about its unknown headers.
struct Guess<'g, R> {
    request: &'g AnnouncedRequest<'g, R>,
    /// If set, unknown headers meet every condition, and only these routes are considered.
    /// Otherwise they meet none.
    is_wanted: Option<&'g dyn Fn(usize) -> bool>,
}

impl<R: Request> Request for Guess<'_, R> {
    fn host(&self) -> &str {
        self.request.preflight.host()
    }

    fn path(&self) -> &str {
        self.request.preflight.path()
    }

    fn query(&self) -> &str {
        self.request.preflight.query()
    }

    fn method(&self) -> &str {
        self.request.method
    }

    fn has_header(&self, name: &str, fits: &dyn Fn(&[u8]) -> bool) -> bool {
        let mut announced = self.request.headers.split(',');
        if UNANNOUNCED_HEADERS.contains(&name)
            || announced.any(|announced| announced.trim().eq_ignore_ascii_case(name))
        {
            return self.is_wanted.is_some();
        }
        // Both requests have the same `Origin`, `User-Agent` and headers from proxies.
        !name.starts_with("access-control-request-")
            && self.request.preflight.has_header(name, fits)
    }

    fn random(&self) -> u32 {
        self.request.preflight.random()
    }

    fn client(&self) -> Option<IpAddr> {
        self.request.preflight.client()
    }

    fn skips(&self, route: usize) -> bool {
        self.is_wanted.is_some_and(|is_wanted| !is_wanted(route))
    }
}
