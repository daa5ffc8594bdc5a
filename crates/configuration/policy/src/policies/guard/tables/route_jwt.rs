//! `jwt` of a route: what it inherits from its listener.

use std::sync::Arc;

use crate::policies::guard::tables::jwt::{JWT, Jwt, JwtKeys, JwtReader, KEY_SOURCE_KEYS};
use evenkeel_schema::definition::KeyDefinition;
use evenkeel_schema::field::PrintField;
use evenkeel_schema::prelude::*;
use evenkeel_schema::tree::Data;

/// `jwt` of a route.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum JwtRule {
    /// What the listener requires.
    #[default]
    Inherited,
    /// No token is required.
    Off,
    /// Its own requirements, with those that it inherits.
    Own(Arc<Jwt>, WrittenJwt),
}

/// The keys that a route itself sets. Only these are printed and saved, so that the route follows
/// later changes to its listener.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WrittenJwt(Value);

impl JwtRule {
    /// The effective rules, if the route has a table of its own.
    pub fn own(&self) -> Option<&Arc<Jwt>> {
        if let Self::Own(own, _) = self { Some(own) } else { None }
    }

    /// A rule that requires these tokens, for comparisons. It has no keys to print.
    pub(crate) fn requiring(jwt: &Arc<Jwt>) -> Self {
        Self::Own(Arc::clone(jwt), WrittenJwt(Value::Table(Vec::new())))
    }

    /// `has_passwords`: the route has `basic_auth` or `login`.
    pub fn read<T: Table, V>(
        route: &Reader<'_, T>,
        key: Key<T, V>,
        listener: Option<&Arc<Jwt>>,
        has_passwords: bool,
    ) -> Self {
        let Some(item) = route.item(key) else { return Self::Inherited };
        match item.value {
            Data::Boolean(false) => Self::Off,
            Data::Boolean(true) => {
                if listener.is_none() {
                    let advice = "write a table with `secret`, `public_key`, `jwks` or `openid`, or add `jwt` to the listener";
                    route.conflict(key, "`jwt` has no key to verify tokens with", advice);
                } else if listener.is_some_and(|inherited| inherited.is_optional) && !has_passwords
                {
                    route.cx.hint(
                        &route.key_position(key),
                        "this route inherits `jwt.optional`, so `jwt = true` requires no token",
                        "to require a token, name a claim in `jwt.require`; otherwise remove this key",
                    );
                }
                Self::Inherited
            }
            _ => {
                let table = item.table(route.title_of(key.name()));
                let own = table.and_then(|table| Self::read_table(&table, listener, has_passwords));
                own.unwrap_or(Self::Off)
            }
        }
    }

    fn read_table(
        reader: &JwtReader<'_>,
        listener: Option<&Arc<Jwt>>,
        has_passwords: bool,
    ) -> Option<Self> {
        let mut own = Jwt::read(reader, listener)?;
        let written = Value::inline(|out| {
            own.print(out);
            // A default that is written overrides the listener's value.
            for entry in out.entries.iter_mut().filter(|_| listener.is_some()) {
                entry.is_default = !reader.has(Key::<JwtKeys, ()>::new(entry.key));
            }
        });
        if let Some(base) = listener {
            if own.inherit.unwrap_or_else(|| own.keys.has_same_keys(&base.keys)) {
                inherit_restrictions(&mut own, base, reader);
                // A table with verification keys may have been saved without its defaults.
                if !KEY_SOURCE_KEYS.into_iter().any(|key| reader.has(key)) {
                    inherit_permissions(&mut own, base, reader, has_passwords);
                }
            } else if own.inherit.is_none() {
                hint_at_lost_rules(&own, base, reader);
            }
        }
        Some(Self::Own(Arc::new(own), WrittenJwt(written)))
    }
}

impl Holds for JwtRule {
    type One = JwtKeys;
}

impl PrintField for JwtRule {
    fn print_field(&self, key: &'static KeyDefinition, _: bool, out: &mut TableEntries) {
        let value = match self {
            Self::Inherited => return,
            Self::Off => Value::Plain("false".into()),
            Self::Own(_, WrittenJwt(table)) => table.clone(),
        };
        out.push(Key::<(), ()>::new(key), value, false);
    }
}

/// The settings that cannot admit more clients than the route's own table does.
fn inherit_restrictions(own: &mut Jwt, base: &Jwt, reader: &JwtReader<'_>) {
    fn fill<T: Clone>(own: &mut Vec<T>, base: &[T]) {
        if own.is_empty() {
            own.extend_from_slice(base);
        }
    }
    fill(&mut own.rules.algorithms, &base.rules.algorithms);
    match (&own.keys.openid, &base.keys.openid) {
        // The listener's `issuer` replaces the one that the provider's URL implies.
        (Some(_), Some(_)) if !reader.has(JWT.issuer) && own.keys.has_same_keys(&base.keys) => {
            own.keys.openid.clone_from(&base.keys.openid);
            own.rules.issuers.clone_from(&base.rules.issuers);
        }
        _ => fill(&mut own.rules.issuers, &base.rules.issuers),
    }
    fill(&mut own.rules.audiences, &base.rules.audiences);
    if !reader.has(JWT.leeway) {
        own.rules.leeway = own.rules.leeway.min(base.rules.leeway);
    }
    own.require.retain(|claim| !base.require.contains(claim));
    own.require = [&base.require[..], &own.require].concat();
    let kept = base.headers.iter().filter(|(name, _)| own.headers.iter().all(|own| own.0 != *name));
    own.headers = kept.chain(&own.headers).cloned().collect();
}

/// The settings that may admit more.
fn inherit_permissions(own: &mut Jwt, base: &Jwt, reader: &JwtReader<'_>, has_passwords: bool) {
    if !reader.has(JWT.leeway) {
        own.rules.leeway = base.rules.leeway;
    }
    if !reader.has(JWT.from) {
        own.from = base.from.clone();
    }
    // A client could avoid any requirement by sending no token.
    let has_requirements = has_passwords
        || reader.has(JWT.require)
        || reader.has(JWT.issuer)
        || reader.has(JWT.audience)
        || reader.has(JWT.algorithms);
    if !reader.has(JWT.optional) && !has_requirements {
        own.is_optional = base.is_optional;
    }
}

fn hint_at_lost_rules(own: &Jwt, base: &Jwt, reader: &JwtReader<'_>) {
    let rules = [
        ("issuer", own.rules.issuers.is_empty() && !base.rules.issuers.is_empty()),
        ("audience", own.rules.audiences.is_empty() && !base.rules.audiences.is_empty()),
        ("require", base.require.iter().any(|claim| !own.require.contains(claim))),
    ];
    let lost: Vec<_> = rules.iter().filter(|(_, is_lost)| *is_lost).map(|(key, _)| *key).collect();
    if !lost.is_empty() {
        let lost = lost.join("`, `");
        reader.cx.hint(
            &reader.position,
            format!(
                "this route verifies tokens with other keys than its listener, and does not \
                inherit `{lost}`"
            ),
            "add inherit = true to apply them, or inherit = false if this is intended",
        );
    }
}
