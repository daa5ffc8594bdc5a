//! `rewrite_response`: maps responses back after `rewrite`.

use evenkeel_http_filters::Rewrite;

use evenkeel_schema::prelude::*;

section! {
    /// Maps what a target says about its own URLs back to what clients see, after `strip_prefix`,
    /// `add_prefix` or `host` of `rewrite`, so that an application works under a prefix. Bodies are
    /// not changed. Enabled by this table, or by `rewrite_response = true` in the route. It is off
    /// by default because many targets are configured with their public URL.
    REWRITE_RESPONSE: ResponseRewriteKeys = "listener.NAME.route.rewrite_response";
    pub struct ResponseRewrite;

    /// Map the URLs in `Location`, `Link` and similar headers, unless they are of other sites, and
    /// those in WebDAV's `Destination` and `If` the other way.
    /// Why this default: A redirect would otherwise leave the prefix, or name an internal host.
    pub location: bool = flag(true);
    /// Map the `Path` of cookies, and remove a `Domain` that names only the target.
    /// Why this default: Browsers would otherwise reject the cookies, or send them to other routes.
    pub cookies: bool = flag(true);
    /// Send the stripped prefix in `X-Forwarded-Prefix`. Paths in responses that begin with it are
    /// then taken to be mapped already.
    /// Why this default: Many frameworks use it for the links in their pages.
    pub forwarded_prefix: bool = flag(true);
    /// Redirect `GET` and `HEAD` for the bare prefix, such as `/app`, to `/app/` (308).
    /// Why this default: Relative links in the first page would otherwise leave the prefix.
    pub add_slash: bool = flag(true);
}

impl ResponseRewrite {
    /// Reads the table of a route that has this `rewrite`.
    pub fn of_route<T: Table>(
        route: &Reader<'_, T>,
        key: Key<T, Option<Self>>,
        rewrite: &Rewrite,
    ) -> Option<Self> {
        let own = route.get(key)?;
        if rewrite.regex.is_some() {
            let advice = "use `strip_prefix` and `add_prefix`, or remove `rewrite_response`";
            route.conflict(key, "`rewrite_response` cannot reverse `rewrite.regex`", advice);
        } else if rewrite.keeps_path() && rewrite.host.is_none() {
            let advice = "add `strip_prefix`, `add_prefix` or `host` to `rewrite`, or remove it";
            route.conflict(key, "`rewrite_response` has nothing to map back", advice);
        }
        Some(own)
    }
}
