//! The paths below `/_login/NAME/`, to which the login responds itself.

use std::net::IpAddr;

use evenkeel_config::Route;
use evenkeel_state::ListenerView;

use crate::filters::access::host_routes::reachable;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Endpoint {
    /// The provider, or the login's `host`, sends browsers back here.
    Callback,
    Logout,
    /// Logs in, whatever the headers of the request are. The query is the page to return to.
    Start,
    /// Logs in anew, with the provider's form. Its query is the page to return to.
    Again,
    /// The form on the login's `host`, for a browser that comes from another host.
    Authorize,
}

impl Endpoint {
    /// With the name of the provider.
    #[inline]
    pub(super) fn of(path: &str) -> Option<(&str, Self)> {
        let (provider, name) = path.strip_prefix("/_login/")?.split_once('/')?;
        let all = [Self::Callback, Self::Logout, Self::Start, Self::Again, Self::Authorize];
        Some((provider, all.into_iter().find(|endpoint| endpoint.name() == name)?))
    }

    pub(super) fn path(self, provider: &str) -> String {
        Self::folder(provider) + self.name()
    }

    /// What the paths of all endpoints begin with.
    pub(super) fn folder(provider: &str) -> String {
        format!("/_login/{provider}/")
    }

    fn name(self) -> &'static str {
        match self {
            Self::Callback => "callback",
            Self::Logout => "logout",
            Self::Start => "start",
            Self::Again => "again",
            Self::Authorize => "authorize",
        }
    }
}

/// The route for a request to such a path. The login may protect only a part of its host, so the path
/// itself may match another route, or none.
#[inline(never)]
pub(crate) fn route_of_login_endpoint(
    view: &ListenerView,
    host: &str,
    path: &str,
    client: Option<IpAddr>,
    matched: Option<&Route>,
) -> Option<usize> {
    let (provider, _) = Endpoint::of(path)?;
    let routes = view.config.routes();

    let all = reachable(view, &view.identity_headers.login_routes, host, matched);
    let of_host = all.filter(|index| routes[*index].login_at(provider, host).is_some());

    // The user must not be locked out by the address list of a route that was not asked for.
    // Otherwise, the policies of the whole host fit best.
    of_host.min_by_key(|index| {
        let route = &routes[*index];
        let is_denied = !route.policies.access_control.access.admits(client);
        (is_denied, route.when.host.is_none(), !route.when.has_only_hosts())
    })
}
