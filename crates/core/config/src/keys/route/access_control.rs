//! Access control for routes and listeners.

use crate::checked::ClientKey;
use crate::limits::MAX_PATH_BYTES;
use crate::schema::table::table;
use crate::schema::value_spec::*;

table! {
    /// Limits how many requests each client may make, counted exactly over all workers. Further
    /// ones are rejected with `rate-limited` (429), `RateLimit`, `RateLimit-Policy` and
    /// `Retry-After`, or for gRPC with `UNAVAILABLE`. Other clients are not affected. Used quota is
    /// kept across reloads, even if the limits change.
    RATE_LIMIT: RateLimit = "listener.NAME.rate_limit", alone rate;

    /// What identifies a client: its address (an IPv6 /64 is one client), a claim of its token
    /// (`jwt`), such as `jwt:sub`, or the value of a header or a cookie, such as `header:x-api-key`
    /// or `cookie:session`. Clients choose headers and cookies themselves, so use them only if
    /// invalid ones are rejected elsewhere. Requests without the value are counted by address.
    /// Why this default: Clients cannot choose their address. Every IPv6 customer has at least a
    /// /64.
    key: ClientKey = form("\"client-ip\", \"jwt:CLAIM\", \"header:NAME\" or \"cookie:NAME\"").or_text("client-ip");
    /// How many requests a client may make per second, minute, hour or day: `100/s`, `20/m`,
    /// `1000/h`, `5000/d`. The quota refills continuously, not all at once at the start of a
    /// period.
    rate: Text = text("a rate such as \"100/s\" or \"20/m\"", 32).required();
    /// How many requests a client may make at once after a pause. Without this key, as many as
    /// `rate` allows in its second, minute, hour or day.
    /// Why this default: `20/m` then allows 20 requests at any moment of a minute.
    burst: Option<u32> = count(1, 1_000_000);
}

table! {
    /// Requires a password for the route (RFC 7617). Other clients get 401 (`credentials-missing`,
    /// `credentials-refused`). Use it only with TLS, since the password is sent in clear text
    /// otherwise. Hashes are verified on a separate thread, once for each user; a client that keeps
    /// guessing is rejected with `rate-limited`. A route with this table does not need the token
    /// that its listener requires (`jwt`). If the route has its own `jwt` table, a client needs
    /// either a password or a token.
    BASIC_AUTH: BasicAuth = "listener.NAME.route.basic_auth", alone users;

    /// A file with a line `NAME:HASH` or `NAME:HASH:COMMENT` for each user, as `htpasswd -B` writes
    /// it. Hashes may be bcrypt, Argon2 or SHA-crypt; apr1, MD5-crypt and SHA-1 are accepted with a
    /// hint. Changes take effect with a reload.
    users: Text = text("a file name", MAX_PATH_BYTES).required();
    /// The realm that browsers show in the password prompt.
    /// Why this default: Browsers rarely show it.
    realm: Text = text("a string such as \"Staff only\"", 128).or_text("restricted");
    /// A header that passes the user name to targets, such as `x-user`. If a client sends it
    /// itself, it is removed.
    user_header: Text = text("a header name such as \"x-user\"", 64);
}
