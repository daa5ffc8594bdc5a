//! `jwt` of listeners and routes.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_auth::jwt::{Algorithm, ValidationRules, VerifyingKeys};
use evenkeel_http_filters::HeaderRules;
use evenkeel_route::ValueMatcher;
use evenkeel_tls::{PemFile, PemKind};

use crate::parsed_files::ParsedFiles;
use crate::policies::guard::tables::jwt_keys::{JwksLocation, KeySource, TokenLocation};
use crate::policies::guard::tables::openid::{OpenId, metadata_path};
use crate::redirects::{is_local, redirect_tls};
use evenkeel_schema::definition::quoted;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::pem_hints::hint_notes;
use evenkeel_schema::values::secret::{SECRET, SecretKeys, SecretSource, secret, token};
use evenkeel_schema::values::service_url::{service_url, url};

const TEXT: ValueKind =
    ValueKind::Text { what: "a string such as \"https://id.example.com\"", max: MAX_URL_BYTES };

section! {
    /// Requires a valid JSON Web Token (RFC 7519), sent as `Authorization: Bearer …`. Other clients
    /// get 401, with a reason that says what is wrong with the token. Tokens must be signed, and
    /// must expire (`exp`). A listener's table applies to all its routes, except those with
    /// `jwt = false` and those that require a password instead (`basic_auth`). A route's own table
    /// adds to the listener's; see `inherit`. A client whose token has the claim `piko.endpoints` reaches only the agents of
    /// those endpoints. With `protocol = "tunnel"`, agents need such a token, and that claim limits
    /// the endpoints that they may serve. As in Piko, their tokens need no `exp`.
    JWT: JwtKeys = "listener.NAME.jwt";
    pub struct Jwt, read(reader, listener: Option<&Arc<Self>>);

    let has_keys = KEY_SOURCE_KEYS.into_iter().any(|key| reader.has(key));
    let keys = listener.filter(|_| !has_keys).map_or_else(|| source(reader), |base| Some(base.keys.clone()));
    /// The verification keys.
    pub keys: KeySource => keys?;
    /// The secret that signs tokens (HS256, HS384 or HS512), of at least 32 bytes, stored in `env`
    /// or `file` as for `[admin]`. To replace it, write the new one beside the old one, separated
    /// by white space: both are accepted. If `openssl rand -base64` has wrapped it over several
    /// lines, the issuer may use it with or without the line breaks.
    secret: SubTable<SecretKeys> = one(),
        print |jwt, out| print_source(&jwt.keys, out);
    /// A file with the public keys of the issuer, in PEM format: RSA, P-256, P-384, P-521 or
    /// Ed25519. Each is a `PUBLIC KEY`, an `RSA PUBLIC KEY` or a `CERTIFICATE`; of a certificate,
    /// only the key counts. The file is read again when it changes.
    public_key: Text = text("a file name", MAX_PATH_BYTES).privileged();
    /// The issuer's key set (JWKS): a URL such as `https://id.example.com/.well-known/jwks.json`,
    /// or a file, which is read again when it changes. If it cannot be read, the last one stays in
    /// use, and `evenkeel status listeners` reports it. Redirects are followed, except from
    /// `https://` to `http://`.
    jwks: Text = text("a URL such as \"https://id.example.com/jwks.json\", or a file name", MAX_URL_BYTES).privileged();
    /// The URL of an OpenID provider, or of its `/.well-known/openid-configuration`. The key set is
    /// found there at each fetch. Without `issuer`, the provider and its tokens must name this URL
    /// as their issuer.
    openid: Text = text("a URL such as \"https://id.example.com\"", MAX_URL_BYTES);
    /// A bearer token for the URL in `jwks` or `openid`, stored in `env` or `file` as for
    /// `[admin]`. A file is read at each fetch. The token is never sent to another scheme, host or
    /// port.
    token: SubTable<SecretKeys> = one();
    /// For an `https://` URL: files with the certificates of trusted authorities. Without this key,
    /// those that the system trusts.
    ca: List = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).privileged();
    /// How often to fetch the key set from a URL. It is also fetched when a token names an unknown key,
    /// with a backoff while that finds no new keys. The token waits up to 3 s for the result.
    /// Why this default: Issuers publish a key long before they use it, and an unknown key triggers
    /// a refresh anyway.
    refresh: Duration = time(seconds(10), seconds(24 * 60 * 60), seconds(300));
    /// The algorithms that may be used. Without this key, all that fit the keys.
    algorithms: Vec<Algorithm> = one_or_list(&ValueKind::Keyword { words: keywords::<Algorithm>, later: &[] }, Algorithm::ALL.len()),
        print |jwt, out| out.put(JWT.algorithms, &jwt.rules.algorithms);
    /// The accepted issuers (`iss`).
    issuer: Vec<String> = one_or_list(&TEXT, MAX_ENTRIES),
        print print_issuers;
    /// The accepted audiences (`aud`). Without this key, a token that has `aud` must name the request's
    /// host there, and the route must have a `when.host`.
    audience: Vec<String> = one_or_list(&TEXT, MAX_ENTRIES),
        print |jwt, out| out.put(JWT.audience, &jwt.rules.audiences);
    /// The allowed clock skew between the issuer and this machine.
    /// Why this default: Clocks differ by milliseconds with NTP, and by a few seconds without it.
    leeway: Duration = time(seconds(0), seconds(600), seconds(30)).zero_is("not at all"),
        print |jwt, out| out.put(JWT.leeway, &jwt.rules.leeway);
    /// Claims that the token must have, with these values, such as `{ scope = "read" }`; after a
    /// `~`, a regular expression that must match a whole value. Otherwise the client gets 403
    /// (`claims-missing`). If a claim has several values, one of them must fit. A list requires all
    /// of its values: `{ scope = ["read", "write"] }`. A dot leads into an object:
    /// `"realm_access.roles" = "staff"`. Those of a route apply in addition to the listener's.
    pub require: Vec<(String, ValueMatcher)> = list_map(),
        read reader.texts(JWT.require, required_claim),
        print |jwt, out| out.list_pairs(JWT.require, &jwt.require);
    /// Where the token is: `header` is `Authorization`. With `cookie:NAME`, it may also be in this
    /// cookie. With `header:NAME`, it is in this header, with or without `Bearer`, and
    /// `Authorization` is left to the target.
    /// Why this default: Only browsers need cookies, and they also send them with cross-site
    /// requests.
    pub from: TokenLocation = form("\"header\", \"header:NAME\" or \"cookie:NAME\"").or_text("header");
    /// Headers that pass claims to targets: `{ x-user = "sub" }`. If a client sends such a header
    /// itself, it is [removed](../guides/access-control.md#identity-headers) before routing.
    pub headers: Vec<(Box<str>, String)> = map(),
        read reader.texts(JWT.headers, header),
        print |jwt, out| out.pairs(JWT.headers, &jwt.headers);
    /// Also accept clients without a token; targets get no claims for them. Invalid tokens are
    /// still rejected. A route with requirements of its own does not inherit this.
    /// Why this default: Configuring `jwt` should protect every request.
    pub optional as is_optional: bool = flag(false);
    /// On a route: whether the listener's rules apply too. Without this key they do, unless the
    /// route has other verification keys. With `false`, at most the keys are inherited.
    pub inherit: Option<bool> = inherited_flag();

    let rules = rules(reader, keys.as_ref().and_then(|keys| keys.openid.as_ref()));
    /// The validation rules.
    pub rules: ValidationRules => rules;
}

pub(crate) type JwtReader<'a> = Reader<'a, JwtKeys>;

/// The configuration keys that name a source of verification keys. Exactly one is required.
pub(crate) const KEY_SOURCE_KEYS: [Key<JwtKeys, ()>; 4] =
    [JWT.secret.untyped(), JWT.public_key.untyped(), JWT.jwks.untyped(), JWT.openid.untyped()];

/// The tokens that the agents of a listener or a tenant must have.
pub fn of_agents<T: Table, V: Holds<One = JwtKeys>>(
    owner: &Reader<'_, T>,
    key: Key<T, V>,
) -> Option<Arc<Jwt>> {
    let mut jwt = Jwt::read(&owner.table(key)?, None)?;
    // Piko accepts tokens without `exp`, and its agents never reconnect after a rejection.
    jwt.rules.allow_missing_exp = true;
    if jwt.is_optional || !jwt.headers.is_empty() || jwt.from != TokenLocation::Header {
        owner.conflict(
            key,
            "`optional`, `headers` and `from` do not apply to agents",
            "remove them",
        );
    }
    hint_at_audience(owner.cx, &owner.key_position(key), &jwt, false);
    Some(Arc::new(jwt))
}

/// Says which tokens are rejected for lack of an `audience`. `has_host`: the route names its hosts.
pub fn hint_at_audience(cx: &ReadContext<'_>, position: &Position, jwt: &Jwt, has_host: bool) {
    if jwt.rules.audiences.is_empty() {
        let unless = if has_host { ", unless it names the request's host" } else { "" };
        let message =
            format!("without `jwt.audience`, a token with `aud` is rejected here{unless}");
        cx.hint(
            position,
            message,
            "set `jwt.audience` to the name that the issuer gives this service",
        );
    }
}

fn rules(reader: &JwtReader<'_>, openid: Option<&OpenId>) -> ValidationRules {
    reject_empty(reader, JWT.algorithms);
    reject_empty(reader, JWT.issuer);
    reject_empty(reader, JWT.audience);
    ValidationRules {
        algorithms: reader.get(JWT.algorithms),
        issuers: match openid {
            Some(openid) if !reader.has(JWT.issuer) => openid.issuers.to_vec(),
            _ => reader.get(JWT.issuer),
        },
        audiences: reader.get(JWT.audience),
        leeway: reader.get(JWT.leeway),
        allow_missing_exp: false,
    }
}

/// Leaves out the issuers that `openid` implies.
fn print_issuers(jwt: &Jwt, out: &mut TableEntries) {
    let implies = |openid: &OpenId| openid.verifies_issuer && jwt.rules.issuers == openid.issuers;
    if !jwt.keys.openid.as_ref().is_some_and(implies) {
        out.put(JWT.issuer, &jwt.rules.issuers);
    }
}

fn print_source(keys: &KeySource, out: &mut TableEntries) {
    match &keys.location {
        JwksLocation::Secret(from) => out.push(JWT.secret, from.to_value(), false),
        JwksLocation::PublicKey(file) => out.text(JWT.public_key, file),
        JwksLocation::JwksFile(file) => out.text(JWT.jwks, file),
        JwksLocation::Url(endpoint) => {
            out.text(if keys.openid.is_some() { JWT.openid } else { JWT.jwks }, &endpoint.url);
            if let Some(from) = &endpoint.token_from {
                out.push(JWT.token, from.to_value(), false);
            }
            let tls = endpoint.tls.iter().chain(&keys.redirect_tls);
            out.texts(JWT.ca, tls.flat_map(|tls| &tls.ca));
            out.put(JWT.refresh, &keys.refresh);
        }
    }
}

/// An empty list looks as if nothing were accepted, but would accept everything.
fn reject_empty<V>(reader: &JwtReader<'_>, key: Key<JwtKeys, V>) {
    if reader.has(key) && reader.entries(key).is_empty() {
        let advice = format!("write at least one, or remove `{}`", key.name());
        reader.conflict(key, format!("`{}` is empty", key.name()), advice);
    }
}

fn source(reader: &JwtReader<'_>) -> Option<KeySource> {
    let written: Vec<_> = KEY_SOURCE_KEYS.into_iter().filter(|key| reader.has(*key)).collect();
    let names = || quoted(&KEY_SOURCE_KEYS.map(Key::name)).replace('"', "`");
    match written[..] {
        [_] => {}
        [] => {
            let message = "`jwt` has no key to verify tokens with";
            reader.cx.problem(&reader.position, message, Some(format!("add one of {}", names())));
            return None;
        }
        [_, second, ..] => {
            let advice = "a file for `jwks` can have keys of all kinds";
            reader.conflict(second, format!("only one of {} can be used", names()), advice);
            return None;
        }
    }
    let is_url = |item: &Item<'_>| item.text().is_some_and(|text| text.contains("://"));
    if let Some(item) = reader.item(JWT.openid).or_else(|| reader.item(JWT.jwks).filter(is_url)) {
        return remote(reader, &item);
    }
    for key in [JWT.ca.untyped(), JWT.refresh.untyped(), JWT.token.untyped()] {
        if reader.has(key) {
            let message = format!("`{}` is only for a URL in `jwks` or `openid`", key.name());
            reader.conflict(key, message, "remove it: files are read again when they change");
        }
    }
    let refresh = reader.get(JWT.refresh);
    let (location, keys) = stored(reader)?;
    Some(KeySource { location, keys: Some(keys), refresh, redirect_tls: None, openid: None })
}

/// Keys behind the URL in `item`.
fn remote(reader: &JwtReader<'_>, item: &Item<'_>) -> Option<KeySource> {
    let refresh = reader.get(JWT.refresh);
    let (is_secure, address, _) = item.read(url)?;
    if !is_secure && !is_local(&address) {
        item.cx.hint(
            &item.position,
            "an attacker who can change the response can forge valid tokens",
            "use https://, unless you trust the network path",
        );
    }
    let mut endpoint =
        service_url(reader, item, JWT.ca, || token(reader, JWT.token, "JWKS_TOKEN"))?;
    if matches!(endpoint.token_from, Some(SecretSource::File(_))) {
        // A rotated token is not a change of the configuration.
        endpoint.token = None;
    }
    let openid =
        reader.has(JWT.openid).then(|| OpenId::new(&endpoint.url, !reader.has(JWT.issuer)));
    if openid.is_some() {
        endpoint.path = metadata_path(&endpoint.path);
    }
    Some(KeySource {
        location: JwksLocation::Url(Box::new(endpoint)),
        keys: None,
        refresh,
        redirect_tls: if is_secure { None } else { redirect_tls(reader, JWT.ca) },
        openid,
    })
}

/// Keys in a file or a variable.
fn stored(reader: &JwtReader<'_>) -> Option<(JwksLocation, Arc<VerifyingKeys>)> {
    if let Some(item) = reader.item(JWT.secret) {
        let title = reader.title_of(JWT.secret.name());
        let (text, from) = secret(&item, title, SECRET.env, SECRET.file, "JWT_SECRET")?;
        let location = JwksLocation::Secret(from);
        return parse_keys(&item, &location, text.as_bytes()).map(|keys| (location, keys));
    }
    let is_pem = reader.has(JWT.public_key);
    let key = if is_pem { JWT.public_key } else { JWT.jwks };
    let item = reader.item(key)?;
    let name = reader.plain(key)?;
    let parsed = reader.cx.shared::<ParsedFiles>();
    let (location, cache) = match is_pem {
        true => (JwksLocation::PublicKey(name.to_owned()), &parsed.public_keys),
        false => (JwksLocation::JwksFile(name.to_owned()), &parsed.key_sets),
    };
    let keys = cache.get_or_read(&[name], || read_key_file(&item, &location, name))?;
    Some((location, keys))
}

fn read_key_file(
    item: &Item<'_>,
    location: &JwksLocation,
    name: &str,
) -> Option<Arc<VerifyingKeys>> {
    let text = match item.cx.source().certificate_file(name) {
        Ok(Some(text)) => text,
        Ok(None) => {
            item.problem(format!("{name:?} cannot be read: no such file"), None);
            return None;
        }
        Err(cause) => {
            item.problem(format!("{name:?} cannot be read: {cause}"), None);
            return None;
        }
    };
    if matches!(location, JwksLocation::PublicKey(_))
        && let Ok(file) = PemFile::parse(&text)
        && file.public_keys().is_ok()
    {
        hint_notes(item, name, &file.unused(&[PemKind::PublicKey, PemKind::Certificate]));
    }
    parse_keys(item, location, &text)
}

fn parse_keys(item: &Item<'_>, location: &JwksLocation, text: &[u8]) -> Option<Arc<VerifyingKeys>> {
    let keys = location.read(text).map_err(|what| {
        let advice = match location {
            JwksLocation::Secret(_) => Some("create one with: openssl rand -base64 48".to_owned()),
            _ => None,
        };
        item.problem(format!("these keys cannot be used: {what}"), advice);
    });
    let keys = keys.ok()?;
    if let Some(skipped) = location.skipped_keys(text) {
        item.cx.hint(&item.position, skipped, "tokens that such a key has signed are rejected");
    }
    Some(Arc::new(keys))
}

/// A claim, and the value that it must have.
pub(super) fn required_claim(
    claim: &str,
    item: &Item<'_>,
    value: &str,
) -> Option<(String, ValueMatcher)> {
    // A token's scopes are compared one by one (RFC 8693 §4.2).
    if matches!(claim, "scope" | "scp") && !value.starts_with('~') && value.contains([' ', ',']) {
        let scopes: Vec<_> = value.split([' ', ',']).filter(|scope| !scope.is_empty()).collect();
        item.cx.hint(
            &item.position,
            format!("{value:?} is taken as a single scope"),
            format!("to require each, write {claim} = {scopes:?}"),
        );
    }

    let rejected = |error: evenkeel_types::RegexError| item.problem(error.to_string(), None);
    Some((claim.to_owned(), value.parse().map_err(rejected).ok()?))
}

/// A header, and the claim that supplies its value.
pub(super) fn header(name: &str, item: &Item<'_>, claim: &str) -> Option<(Box<str>, String)> {
    let rejected = |error: evenkeel_http_filters::FieldNameError| {
        item.problem(
            format!("{name:?} cannot be used as a header for a claim"),
            Some(error.to_string()),
        );
    };
    if claim.is_empty() {
        item.problem("the name of the claim is missing", Some("write one such as \"sub\"".into()));
        return None;
    }
    Some((HeaderRules::single_name(name).map_err(rejected).ok()?, claim.to_owned()))
}
