//! Checks that no other reading of a request's path belongs to a route that the request avoids.

use std::cmp::Reverse;
use std::net::IpAddr;

use evenkeel_types::Reason;

use super::RouteTable;
use crate::RouteConditions;
use crate::conditions::Request;
use crate::path::RequestPath;
use crate::path::canonical::lenient_variant;
use crate::path::case::has_one_reading;
use crate::path::variants::{
    decoded_text, is_ambiguous, may_traverse, path_variants, with_single_slashes,
};
use crate::pattern::{PathPattern, PathRank};

/// A request that takes one route, while some targets read its path as that of another. `None`
/// stands for no route.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PathBypass {
    /// The route of the path as it is written.
    pub taken: Option<usize>,
    /// The route of the path variant.
    pub other: Option<usize>,
    /// The variant drops nothing, and only falls back to a less specific route, as
    /// `/projects/a%2Fb` does beside `/projects/*`. Legitimate clients send such paths.
    pub is_fallback: bool,
    /// The request may be meant for the other route's destination: its decoded path has a more
    /// specific route, as `/cart;jsessionid=1` has with `/cart`, or leaves its own through `..`.
    pub is_more_specific: bool,
}

impl RouteTable {
    /// The route for this request, as an index into the routes given to [`build`](Self::build).
    /// Does not allocate, unless the path has variants.
    ///
    /// # Errors
    /// [`Reason::BadTarget`] if some targets would read the path as another one (`/admin%2Fx`,
    /// `/admin;a=b`, `/%2561dmin`, `/Admin`, `/admin/`) whose route is bypassed according to `is_bypass`.
    pub fn route(
        &self,
        request: &impl Request,
        is_bypass: impl Fn(PathBypass) -> bool,
    ) -> Result<Option<usize>, Reason> {
        let found = self.find_entry(request);
        if self.has_loose_patterns || !has_one_reading(request.path()) {
            self.check_readings(request, found, &is_bypass)?;
        }
        Ok(self.route_of(found))
    }

    /// Like [`route`](Self::route), for a path whose variants cannot be listed. `path` is that of
    /// `request`.
    ///
    /// # Errors
    /// [`Reason::BadTarget`] if it may stand for a path whose route is bypassed.
    #[cold]
    pub fn route_unresolved(
        &self,
        request: &impl Request,
        path: &RequestPath<'_>,
        is_bypass: impl Fn(PathBypass) -> bool,
    ) -> Result<Option<usize>, Reason> {
        let taken = self.find(request);
        let mut others = Vec::new();
        if let Some(literal) = path.literal() {
            others.push(self.route(request, &is_bypass)?);
            others.push(self.route(&VariantRequest::new(request, &literal), &is_bypass)?);
        } else {
            // It may stand for any path.
            let takes_all =
                |route: &RouteConditions| route.constraints.is_empty() && route.matches_any_path();
            // Of two routes for all paths, the same one wins for each path.
            let outranks_catch_alls = taken.is_some_and(|index| takes_all(&self.routes[index]));
            let mut is_always_routed = outranks_catch_alls;
            for (index, route) in self.routes.iter().enumerate() {
                let is_outranked = outranks_catch_alls && takes_all(route);
                if !is_outranked && route.matches_apart_from_path(request) {
                    others.push(Some(index));
                    is_always_routed |= takes_all(route);
                }
            }
            others.extend((!is_always_routed).then_some(None));
        }

        let is_bypassed = |other| {
            other != taken
                && is_bypass(PathBypass {
                    taken,
                    other,
                    is_fallback: false,
                    is_more_specific: true,
                })
        };
        if others.into_iter().any(is_bypassed) { Err(Reason::BadTarget) } else { Ok(taken) }
    }

    /// Like [`route`](Self::route), if the request had this canonical path.
    ///
    /// # Errors
    /// The same.
    pub fn route_at(
        &self,
        request: &impl Request,
        path: &str,
        is_bypass: impl Fn(PathBypass) -> bool,
    ) -> Result<Option<usize>, Reason> {
        self.route(&VariantRequest::new(request, path), is_bypass)
    }

    /// Whether the request would meet a guard if it had this canonical path, in any of its readings.
    /// `is_guard` gets the index of a route.
    pub fn is_guarded_at(
        &self,
        request: &impl Request,
        path: &str,
        is_guard: impl Fn(usize) -> bool,
    ) -> bool {
        let request = VariantRequest::new(request, path);
        match self.route(&request, |bypass| bypass.other.is_some_and(&is_guard)) {
            Ok(route) => route.is_some_and(&is_guard),
            Err(_) => true,
        }
    }

    #[inline(never)]
    fn check_readings(
        &self,
        request: &impl Request,
        found: Option<usize>,
        is_bypass: &dyn Fn(PathBypass) -> bool,
    ) -> Result<(), Reason> {
        if is_ambiguous(request.path(), self.has_reserved) {
            self.check_variants(request, found, is_bypass)?;
        }
        if self.has_regex && request.path().contains('%') {
            self.check_decoded(request, request.path(), found, is_bypass)?;
        }
        if self.is_bypassed_loosely(request, found, self.route_of(found), is_bypass) {
            return Err(Reason::BadTarget);
        }
        Ok(())
    }

    /// Tries regular expressions on the decoded `path`, for which their classes may be written.
    #[cold]
    fn check_decoded(
        &self,
        request: &impl Request,
        path: &str,
        taken: Option<usize>,
        is_bypass: &dyn Fn(PathBypass) -> bool,
    ) -> Result<(), Reason> {
        let decoded = decoded_text(&with_single_slashes(path));
        let other = self.find(&VariantRequest { request, path, decoded: Some(&decoded) });
        let taken = self.route_of(taken);
        let is_bypassed = other != taken
            && other != self.find(&VariantRequest::new(request, path))
            && is_bypass(PathBypass { taken, other, is_fallback: false, is_more_specific: false });
        if is_bypassed { Err(Reason::BadTarget) } else { Ok(()) }
    }

    #[cold]
    fn check_variants(
        &self,
        request: &impl Request,
        taken: Option<usize>,
        is_bypass: &dyn Fn(PathBypass) -> bool,
    ) -> Result<(), Reason> {
        let last = lenient_variant(request.path())?;
        if let Some(path) = &last {
            let other = self.find_entry(&VariantRequest::new(request, path));
            let bypass = PathBypass {
                taken: self.route_of(taken),
                other: self.route_of(other),
                is_fallback: false,
                is_more_specific: true,
            };
            if self.rank(other) > self.rank(taken) && is_bypass(bypass) {
                return Err(Reason::BadTarget);
            }
        }

        let traverses = may_traverse(request.path());
        for variant in path_variants(request.path(), last.as_deref()) {
            if self.has_regex {
                self.check_decoded(request, &variant.path, taken, is_bypass)?;
            }

            let decoded = VariantRequest::new(request, &variant.path);
            let other = self.find_entry(&decoded);
            if self.is_bypassed_loosely(&decoded, other, self.route_of(taken), is_bypass) {
                return Err(Reason::BadTarget);
            }

            let is_lower = self.rank(other) < self.rank(taken);
            let is_fallback = is_lower && !variant.is_shortened;
            let bypass = PathBypass {
                taken: self.route_of(taken),
                other: self.route_of(other),
                is_fallback,
                is_more_specific: traverses,
            };
            if bypass.other != bypass.taken
                && is_bypass(bypass)
                && !(is_lower && self.pattern_variant_matches(taken, &variant.path))
            {
                return Err(Reason::BadTarget);
            }
        }
        Ok(())
    }

    /// Whether a variant of the route's own pattern matches: the pattern `/a%2Fb/**` is meant to
    /// cover `/a/b/x`, too.
    fn pattern_variant_matches(&self, entry: Option<usize>, path: &str) -> bool {
        let pattern = entry.and_then(|entry| self.alternative(entry).path);
        pattern.filter(|pattern| pattern.regex().is_none()).is_some_and(|pattern| {
            let read = path_variants(&pattern.to_string(), None);
            read.iter()
                .any(|read| read.path.parse::<PathPattern>().is_ok_and(|read| read.matches(path)))
        })
    }

    fn rank(&self, entry: Option<usize>) -> Option<(Reverse<u32>, PathRank)> {
        let route = self.alternative(entry?);
        Some((Reverse(route.when.order.map_or(u32::MAX, u32::from)), route.path_rank()))
    }
}

/// The same request with its path read in another way.
struct VariantRequest<'r, R> {
    request: &'r R,
    path: &'r str,
    decoded: Option<&'r [u8]>,
}

impl<'r, R> VariantRequest<'r, R> {
    fn new(request: &'r R, path: &'r str) -> Self {
        Self { request, path, decoded: None }
    }
}

impl<R: Request> Request for VariantRequest<'_, R> {
    fn host(&self) -> &str {
        self.request.host()
    }

    fn path(&self) -> &str {
        self.path
    }

    fn query(&self) -> &str {
        self.request.query()
    }

    fn method(&self) -> &str {
        self.request.method()
    }

    fn has_header(&self, name: &str, fits: &dyn Fn(&[u8]) -> bool) -> bool {
        self.request.has_header(name, fits)
    }

    fn client(&self) -> Option<IpAddr> {
        self.request.client()
    }

    fn decoded_path(&self) -> Option<&[u8]> {
        self.decoded
    }

    fn random(&self) -> u32 {
        self.request.random()
    }
}
