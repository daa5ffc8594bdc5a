//! How a contributed route competes with the guarded routes of its listener.

/// A route with these settings takes no requests from a guard, however specific it is: the requests
/// that match both are rejected. If it is an invalid guard itself, it rejects the requests that
/// match those of its conditions that are valid.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct GuardPrecedence {
    /// Between two routes that have one, the higher priority wins. Without one, a guard
    /// yields to a route that matches only a part of its requests.
    pub priority: Option<i64>,
    /// The groups that this route is in.
    pub groups: Vec<String>,
    /// As a guard, it applies only to the routes in one of these groups; empty: to all.
    pub guarded_groups: Vec<String>,
    /// As an invalid guard, it rejects only requests that another such route would serve.
    pub is_overlap_only: bool,
    /// Some of its conditions or its precedence may be missing. As a guard, it yields to no route.
    pub is_incomplete: bool,
}
