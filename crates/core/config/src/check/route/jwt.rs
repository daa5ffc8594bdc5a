//! `jwt` of listeners and routes.

use std::sync::Arc;

use evenkeel_auth::jwt::{Algorithm, ValidationRules};
use evenkeel_http_filters::HeaderRules;
use evenkeel_route::ValueMatcher;
use evenkeel_tls::{PemFile, PemKind};
use evenkeel_types::TargetAddr;

use crate::check::listener::tls::hint_notes;
use crate::check::pool::discovery::{service_url, url};
use crate::check::route::jwks_redirect::redirect_tls;
use crate::check::secret::secret;
use crate::checked::{JwksLocation, Jwt, JwtRule, KeySource, TokenLocation};
use crate::keys::{self, JWT, Key, LISTENER, List, ROUTE, SECRET, SubTable, Table, quoted};
use crate::read::{Item, Reader};
use crate::tree::Data;

type JwtReader<'a> = Reader<'a, keys::Jwt>;

/// The configuration keys that name a source of verification keys. Exactly one is required.
const KEY_SOURCE_KEYS: [Key<keys::Jwt, ()>; 3] =
    [JWT.secret.untyped(), JWT.public_key.untyped(), JWT.jwks.untyped()];

/// Reads the listener's `jwt` table.
pub(crate) fn of_listener(listener: &Reader<'_, keys::Listener>) -> Option<Arc<Jwt>> {
    read(&listener.table(LISTENER.jwt)?, None).map(Arc::new)
}

/// The tokens that the agents of a listener or a tenant must have.
pub(crate) fn of_agents<T: Table>(
    owner: &Reader<'_, T>,
    key: Key<T, SubTable<keys::Jwt>>,
) -> Option<Arc<Jwt>> {
    let mut jwt = read(&owner.table(key)?, None)?;
    // Piko accepts tokens without `exp`, and its agents never reconnect after a rejection.
    jwt.rules.allow_missing_exp = true;
    if jwt.is_optional || !jwt.headers.is_empty() || jwt.from != TokenLocation::Header {
        owner.conflict(
            key,
            "`optional`, `headers` and `from` do not apply to agents",
            "remove the query",
        );
    }
    Some(Arc::new(jwt))
}

/// Reads a route's `jwt`. `listener` applies if the route has no table of its own.
pub(crate) fn of_route(route: &Reader<'_, keys::Route>, listener: Option<&Arc<Jwt>>) -> JwtRule {
    let Some(item) = route.item(ROUTE.jwt) else { return JwtRule::Inherited };
    match item.value {
        Data::Boolean(false) => JwtRule::Off,
        Data::Boolean(true) => {
            if listener.is_none() {
                let advice = "write a table with `secret`, `public_key` or `jwks`, or add `jwt` to the listener";
                route.conflict(ROUTE.jwt, "`jwt` has no key to verify tokens with", advice);
            }
            JwtRule::Inherited
        }
        _ => {
            let own =
                item.table(route.title_of(ROUTE.jwt.name())).and_then(|own| read(&own, listener));
            own.map_or(JwtRule::Off, |own| JwtRule::Own(Arc::new(own)))
        }
    }
}

fn read(reader: &JwtReader<'_>, listener: Option<&Arc<Jwt>>) -> Option<Jwt> {
    let is_complete = KEY_SOURCE_KEYS.into_iter().any(|key| reader.has(key));
    let base = listener.filter(|_| !is_complete).map(|base| &**base);
    let keys = match base {
        Some(base) => Some(base.keys.clone()),
        None => source(reader),
    };
    let or_texts = |key, base: Option<&Vec<String>>| match base {
        Some(base) if !reader.has(key) => base.clone(),
        _ => reader.entries(key).iter().filter_map(Item::text).map(str::to_owned).collect(),
    };
    let of = |key: Key<keys::Jwt, ()>| base.filter(|_| !reader.has(key));
    let rules = ValidationRules {
        algorithms: match of(JWT.algorithms.untyped()) {
            Some(base) => base.rules.algorithms.clone(),
            None => {
                reader.entries(JWT.algorithms).iter().filter_map(Item::word::<Algorithm>).collect()
            }
        },
        issuers: or_texts(JWT.issuer, base.map(|base| &base.rules.issuers)),
        audiences: or_texts(JWT.audience, base.map(|base| &base.rules.audiences)),
        leeway: match of(JWT.leeway.untyped()) {
            Some(base) => base.rules.leeway,
            None => reader.duration(JWT.leeway),
        },
        allow_missing_exp: false,
    };
    for key in [JWT.algorithms, JWT.issuer, JWT.audience] {
        reject_empty(reader, key);
    }
    let from = if reader.has(JWT.from) { reader.parse(JWT.from) } else { None };
    Some(Jwt {
        rules,
        require: match of(JWT.require.untyped()) {
            Some(base) => base.require.clone(),
            None => reader.texts(JWT.require, required_claim),
        },
        from: from.or_else(|| base.map(|base| base.from.clone())).unwrap_or(TokenLocation::Header),
        headers: match of(JWT.headers.untyped()) {
            Some(base) => base.headers.clone(),
            None => reader.texts(JWT.headers, header),
        },
        is_optional: match of(JWT.optional.untyped()) {
            Some(base) => base.is_optional,
            None => reader.flag(JWT.optional),
        },
        keys: keys?,
    })
}

/// An empty list looks as if nothing were accepted, but would accept everything.
fn reject_empty(reader: &JwtReader<'_>, key: Key<keys::Jwt, List>) {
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
    let jwks = reader.item(JWT.jwks);
    let is_url = jwks.as_ref().and_then(Item::text).is_some_and(|text| text.contains("://"));
    for key in [JWT.ca.untyped(), JWT.refresh.untyped()] {
        if reader.has(key) && !is_url {
            let message = format!("`{}` is only for a URL in `jwks`", key.name());
            reader.conflict(key, message, "remove it: files are read again when they change");
        }
    }
    let refresh = reader.duration(JWT.refresh);
    if let Some(item) = jwks.filter(|_| is_url) {
        let (is_secure, address, _) = item.read(url)?;
        if !is_secure && !is_local(&address) {
            let advice = "use https://, unless you trust the network path";
            item.cx.hint(
                &item.position,
                "an attacker who can change the response can forge valid tokens",
                advice.to_owned(),
            );
        }
        let endpoint = service_url(reader, &item, JWT.ca, || None)?;
        return Some(KeySource {
            location: JwksLocation::Url(Box::new(endpoint)),
            keys: None,
            refresh,
            redirect_tls: if is_secure { None } else { redirect_tls(reader) },
        });
    }
    let (item, location, text) = stored(reader)?;
    let keys = location.read(&text).map_err(|what| {
        let advice = match &location {
            JwksLocation::Secret(_) => Some("create one with: openssl rand -base64 48".to_owned()),
            _ => None,
        };
        item.problem(format!("these keys cannot be used: {what}"), advice);
    });
    let keys = Some(Arc::new(keys.ok()?));
    if let Some(skipped) = location.skipped_keys(&text) {
        item.cx.hint(&item.position, skipped, "tokens that such a key has signed are rejected");
    }
    Some(KeySource { location, keys, refresh, redirect_tls: None })
}

/// Whether the address is on this machine, so that traffic cannot be intercepted.
fn is_local(address: &TargetAddr) -> bool {
    match address {
        TargetAddr::Ip(address) => address.ip().to_canonical().is_loopback(),
        TargetAddr::Name { host, .. } => &**host == "localhost",
        TargetAddr::Unix(_) | TargetAddr::Agent(_) => true,
    }
}

/// Keys in a file or a variable.
fn stored<'a>(reader: &JwtReader<'a>) -> Option<(Item<'a>, JwksLocation, Vec<u8>)> {
    if let Some(item) = reader.item(JWT.secret) {
        let title = reader.title_of(JWT.secret.name());
        let (text, from) = secret(&item, title, SECRET.env, SECRET.file, "JWT_SECRET")?;
        return Some((item, JwksLocation::Secret(from), text.into_bytes()));
    }
    let (key, location): (_, fn(String) -> JwksLocation) = match reader.has(JWT.public_key) {
        true => (JWT.public_key, JwksLocation::PublicKey),
        false => (JWT.jwks, JwksLocation::JwksFile),
    };
    let item = reader.item(key)?;
    let name = reader.plain(key)?;
    let text = match reader.cx.source.certificate_file(name) {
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
    if reader.has(JWT.public_key)
        && let Ok(file) = PemFile::parse(&text)
        && file.public_keys().is_ok()
    {
        hint_notes(&item, name, &file.unused(&[PemKind::PublicKey, PemKind::Certificate]));
    }
    Some((item, location(name.to_owned()), text))
}

/// A claim, and the value that it must have.
fn required_claim(claim: &str, item: &Item<'_>, value: &str) -> Option<(String, ValueMatcher)> {
    let rejected = |error: evenkeel_types::RegexError| item.problem(error.to_string(), None);
    Some((claim.to_owned(), value.parse().map_err(rejected).ok()?))
}

/// A header, and the claim that supplies its value.
fn header(name: &str, item: &Item<'_>, claim: &str) -> Option<(Box<str>, String)> {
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
    Some((HeaderRules::name(name).map_err(rejected).ok()?, claim.to_owned()))
}
