//! Signed tokens.

use std::time::Duration;

use evenkeel_auth::jwt::Algorithm;

use crate::checked::TokenLocation;
use crate::keys::{Secret, ValueKind};
use crate::limits::{MAX_ENTRIES, MAX_PATH_BYTES, MAX_URL_BYTES};
use crate::schema::keyword::keywords;
use crate::schema::table::table;
use crate::schema::value_spec::*;

const TEXT: ValueKind =
    ValueKind::Text { what: "a string such as \"https://id.example.com\"", max: MAX_URL_BYTES };

table! {
    /// Requires a valid JSON Web Token (RFC 7519), sent as `Authorization: Bearer …`. Other clients
    /// get 401, with a reason that says what is wrong with the token. Tokens must be signed, and
    /// must expire (`exp`). A listener's table applies to all its routes, except those with
    /// `jwt = false` and those that require a password instead (`basic_auth`). A route's own table
    /// may omit the verification keys; it then inherits every setting that it does not mention from
    /// the listener. A client whose token has the claim `piko.endpoints` reaches only the agents of
    /// those endpoints. With `protocol = "tunnel"`, agents need such a token, and that claim limits
    /// the endpoints that they may serve. As in Piko, their tokens need no `exp`.
    JWT: Jwt = "listener.NAME.jwt";

    /// The secret that signs tokens (HS256, HS384 or HS512), of at least 32 bytes, stored in `env`
    /// or `file` as for `[admin]`. To replace it, write the new one beside the old one, separated
    /// by white space: both are accepted. If `openssl rand -base64` has wrapped it over several
    /// lines, the issuer may use it with or without the line breaks.
    secret: SubTable<Secret> = one();
    /// A file with the public keys of the issuer, in PEM format: RSA, P-256, P-384, P-521 or
    /// Ed25519. Each is a `PUBLIC KEY`, an `RSA PUBLIC KEY` or a `CERTIFICATE`; of a certificate,
    /// only the key counts. The file is read again when it changes.
    public_key: Text = text("a file name", MAX_PATH_BYTES);
    /// The issuer's key set (JWKS): a URL such as `https://id.example.com/.well-known/jwks.json`,
    /// or a file, which is read again when it changes. If it cannot be read, the last one stays in
    /// use, and `evenkeel status listeners` reports it. Redirects are followed, except from
    /// `https://` to `http://`.
    jwks: Text = text("a URL such as \"https://id.example.com/jwks.json\", or a file name", MAX_URL_BYTES);
    /// `jwks = "https://…"`: files with the certificates of trusted authorities. Without this key,
    /// those that the system trusts.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES);
    /// How often to fetch the URL in `jwks`. It is also fetched when a token names an unknown key,
    /// with a backoff while that finds no new keys. The token waits up to 3 s for the result.
    /// Why this default: Issuers publish a key long before they use it, and an unknown key triggers
    /// a refresh anyway.
    refresh: Duration = time(seconds(10), seconds(24 * 60 * 60), seconds(300));
    /// The algorithms that may be used. Without this key, all that fit the keys.
    algorithms: List = one_or_list(&ValueKind::Keyword { words: keywords::<Algorithm>, later: &[] }, Algorithm::ALL.len());
    /// The accepted issuers (`iss`).
    issuer: List = one_or_list(&TEXT, MAX_ENTRIES);
    /// The accepted audiences (`aud`). Without this key, tokens that the issuer has made for other
    /// services are accepted, too.
    audience: List = one_or_list(&TEXT, MAX_ENTRIES);
    /// The allowed clock skew between the issuer and this machine.
    /// Why this default: Clocks differ by milliseconds with NTP, and by a few seconds without it.
    leeway: Duration = time(seconds(0), seconds(600), seconds(30)).zero_is("not at all");
    /// Claims that the token must have, with these values, such as `{ scope = "read" }`; after a
    /// `~`, a regular expression that must match a whole value. Otherwise the client gets 403
    /// (`claims-missing`). If a claim has several values, one of them must fit. A dot leads into an
    /// object: `"realm_access.roles" = "staff"`.
    require: Map = map();
    /// Where the token is: `header` is `Authorization`. With `cookie:NAME`, it may also be in this
    /// cookie.
    /// Why this default: Only browsers need cookies, and they also send them with cross-site
    /// requests.
    from: TokenLocation = form("\"header\" or \"cookie:NAME\"").or_text("header");
    /// Headers that pass claims to targets: `{ x-user = "sub" }`. If a client sends such a header
    /// itself, it is removed, on all routes that this table applies to, including those with
    /// `jwt = false`.
    headers: Map = map();
    /// Also accept clients without a token; targets get no claims for them. Invalid tokens are
    /// still rejected.
    /// Why this default: Configuring `jwt` should protect every request.
    optional: bool = flag(false);
}
