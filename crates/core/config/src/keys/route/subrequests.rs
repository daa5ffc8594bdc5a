//! A route's subrequests to other services.

use std::time::Duration;

use crate::checked::OnFilterError;
use crate::keys::ValueKind;
use crate::limits::{MAX_ENTRIES, MAX_URL_BYTES};
use crate::schema::table::table;
use crate::schema::value_spec::*;

const HEADER: ValueKind = ValueKind::CustomSyntax { what: "a header name such as \"x-user\"" };

table! {
    /// Authorizes each request with an external service, by sending it a `GET` with the request's
    /// headers but without its body. The rest of the request is described in `X-Forwarded-Method`,
    /// `X-Forwarded-Uri`, `X-Forwarded-Host`, `X-Forwarded-Proto` and `X-Forwarded-For`. A 2xx
    /// status allows the request. Any other response goes to the client (`auth-refused`), so the
    /// service can show a page or redirect to one. If the service does not respond, the request is
    /// rejected with `auth-failed` (503).
    FORWARD_AUTH: ForwardAuth = "listener.NAME.route.forward_auth", alone pool;

    /// The pool that the service is in. It has the same settings as any other.
    pool: Text = text("the name of a pool", 64).required();
    /// The path to request, such as `/filter`, optionally with a query.
    /// Why this default: Many authentication services have no other endpoint.
    path: Text = text("a path such as \"/verify\"", MAX_URL_BYTES).or_text("/");
    /// The total timeout for the response, including retries.
    /// Why this default: Every request waits for it, but there is time to try a second target after
    /// a lost packet.
    timeout: Duration = wait(seconds(5));
    /// Response headers to copy to the forwarded request, such as `x-user`. If a client sends them
    /// itself, they are removed.
    copy_headers: List = one_or_list(&HEADER, MAX_ENTRIES);
    cache: SwitchTable<AuthCache> = switch(false);
}

table! {
    /// Caches allowed requests, so that further ones with the same method, URL, client address and
    /// values of the headers in `by` pass without a subrequest. Rejections are never cached. It is
    /// off by default so that a logout takes effect at once.
    AUTH_CACHE: AuthCache = "listener.NAME.route.forward_auth.cache", alone ttl;

    /// How long an entry is valid. A user who has logged out may still be allowed for that long.
    /// Why this default: It covers a page and its resources, and a user who is locked out loses
    /// access soon.
    ttl: Duration = time(Duration::from_millis(100), Duration::from_secs(3600), seconds(10));
    /// The headers by which the service identifies users. Requests without any of them bypass the
    /// cache.
    /// Why this default: Nearly all services identify users by one of these headers.
    by: List = one_or_list(&HEADER, MAX_ENTRIES).or_texts(&["authorization", "cookie"]);
}

table! {
    /// Sends copies of requests to another pool, for example to test a new version with real
    /// traffic. A copy is sent as soon as the original request has its response, and the response
    /// to the copy is discarded, so clients are not affected. Copies have the header
    /// `x-evenkeel-mirror: 1`.
    MIRROR: Mirror = "listener.NAME.route.mirror", alone pool;

    /// The pool that gets the copies.
    pool: Text = text("the name of a pool", 64).required();
    /// The percentage of requests to copy.
    /// Why this default: The route already selects the requests to copy.
    percent: u8 = count(0, 100).or(100);
}

table! {
    /// Lets an external program allow requests, change their headers or respond to them. It
    /// receives each request as an HTTP `POST`, so it can be written in any language. See [the
    /// guide](../guides/external-services.md).
    EXTERNAL: External = "listener.NAME.route.external", alone pool;

    /// The pool that the program is in, for example with a unix socket.
    pool: Text = text("the name of a pool", 64).required();
    /// The path to request, such as `/filter`, optionally with a query.
    /// Why this default: The program usually has no other endpoint.
    path: Text = text("a path such as \"/filter\"", MAX_URL_BYTES).or_text("/");
    /// The total timeout for the response, including retries.
    /// Why this default: Every request waits for it, and a local program responds in about a
    /// millisecond.
    timeout: Duration = wait(seconds(1));
    /// The maximum number of request body bytes to send to the program.
    /// Why this default: Most decisions need only the head, and a request has to wait until this
    /// much of its body has arrived.
    body_bytes: u32 = size(0, 64 << 10).or(0);
    /// What to do with a request if the program gives no valid response. `refuse`: reject it with
    /// `filter-failed` (503). `pass`: forward it unchanged.
    /// Why this default: Overloading a filter must not bypass it.
    on_error: OnFilterError = word().or_text("refuse");
}
