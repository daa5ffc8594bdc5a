//! Finds the route of a request: patterns, the canonical path, and a table that finds the most
//! specific match.
//!
//! Owns: host and path patterns and their syntax, the canonical form of a request path (hardening
//! rule 1: matching, logging and forwarding use the same bytes), and the compiled [`RouteTable`].
//!
//! Does not know: HTTP library types, sockets, pools, or what a route does.

mod canonical;
mod conditions;
mod overlap;
mod path_regex;
mod path_variants;
mod pattern;
mod table;

pub use canonical::{canonical_path, has_dot_segment, is_plain_path};
pub use conditions::{RANDOM_RANGE, Request, RouteConditions, ValueMatcher, random_number};
pub use overlap::shadowed_routes;
pub use path_variants::may_traverse;
pub use pattern::{
    HostPattern, MAX_PATTERN_BYTES, MAX_PATTERN_SEGMENTS, PathPattern, PatternError,
};
pub use table::{AnnouncedRequest, PathBypass, RouteMismatches, RouteTable};
