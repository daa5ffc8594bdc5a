//! Combines the keys of two policies, so that a request must satisfy both.

use std::collections::BTreeSet;

use evenkeel_config::{Authentication, Combination, authentication_of, combination_of};
use serde_json::Value as Json;

use super::Keys;
use crate::spec::networks;

/// Why a policy cannot apply to a rule.
#[derive(Debug, thiserror::Error)]
pub(super) enum Conflict {
    #[error("another policy has a different {0}, and a route can have only one")]
    Different(String),
    #[error("with both basic_auth and jwt, a client would need only one of them")]
    Alternatives,
    #[error("it would replace the token that the listener requires")]
    ListenerToken,
    #[error("a route cannot have both forward_auth and the filter ExternalAuth")]
    ExternalAuth,
    #[error("the route sets {0}, by which the service of forward_auth may decide")]
    Header(String),
    #[error("{0} works only for HTTP; name the HTTP listeners in sectionName")]
    NotHttp(String),
}

/// `inner` must be valid, and is from the policy that is nearer to the rule.
/// The values that it overrides key by key move to `overridden`, to be merged into the route later.
pub(super) fn add(all: &mut Keys, overridden: &mut Vec<Keys>, inner: Keys) -> Result<(), Conflict> {
    let [of_outer, of_inner] = [&*all, &inner].map(credentials);
    if !of_outer.is_empty() && !of_inner.is_empty() && of_outer != of_inner {
        return Err(Conflict::Alternatives);
    }

    for (name, value) in inner {
        let combined = match all.remove(&name) {
            None => Some(value),
            Some(outer) if outer == value => Some(value),
            Some(outer) if combination_of(&name) == Combination::Merged => {
                overridden.push(Keys::from_iter([(name.clone(), outer)]));
                if value == false {
                    overridden.retain(|keys| !keys.contains_key(&name));
                }
                Some(value)
            }
            Some(outer) => both(&name, outer, value),
        };
        let combined = combined.ok_or_else(|| Conflict::Different(name.clone()))?;
        all.insert(name, combined);
    }
    Ok(())
}

/// The guards among these keys of which a client needs to pass only one.
fn credentials(keys: &Keys) -> BTreeSet<&String> {
    keys.keys().filter(|key| authentication_of(key) == Some(Authentication::Credentials)).collect()
}

/// Whether a `jwt` only adds claims to the requirements of another.
pub(super) fn only_narrows(jwt: &Json) -> bool {
    jwt.as_object().is_some_and(|keys| keys.keys().all(|key| key == "require"))
}

/// The text, or those in a list.
pub(super) fn texts(value: &Json) -> impl Iterator<Item = &str> {
    let entries = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    entries.iter().filter_map(Json::as_str)
}

/// `None` if no single value has the effect of both.
fn both(name: &str, outer: Json, inner: Json) -> Option<Json> {
    match combination_of(name) {
        Combination::Intersection => {
            networks::intersection(texts(&outer), texts(&inner)).map(Json::from)
        }
        Combination::Union => Some(texts(&outer).chain(texts(&inner)).collect()),
        Combination::Claims if only_narrows(&inner) || has_same_rules(&outer, &inner) => {
            Some(with_claims(outer, &inner))
        }
        Combination::Claims if only_narrows(&outer) => Some(with_claims(inner, &outer)),
        Combination::Either => Some((outer == true || inner == true).into()),
        Combination::LowerRate => stricter_rate(outer, inner),
        Combination::Smaller => Some(if amount(&inner)? < amount(&outer)? { inner } else { outer }),
        Combination::Equal | Combination::Claims | Combination::Merged => None,
    }
}

/// Whether two tables `jwt` differ at most in their claims.
fn has_same_rules(one: &Json, other: &Json) -> bool {
    let rules = |jwt: &Json| {
        let mut keys = jwt.as_object()?.clone();
        keys.remove("require");
        Some(keys)
    };
    rules(one) == rules(other)
}

fn with_claims(mut jwt: Json, narrowing: &Json) -> Json {
    for (claim, wanted) in narrowing["require"].as_object().into_iter().flatten() {
        // A list requires all of its values.
        let all: Json = texts(&jwt["require"][claim]).chain(texts(wanted)).collect();
        jwt["require"][claim] = all;
    }

    // A client could avoid the claims by sending no token.
    if let Some(keys) = jwt.as_object_mut() {
        keys.remove("optional");
    }
    jwt
}

/// `None` unless both count the same clients, and one allows no more than the other in any period.
fn stricter_rate(outer: Json, inner: Json) -> Option<Json> {
    let quota = |limit: &Json| {
        let (count, unit) = limit["rate"].as_str()?.split_once('/')?;
        let count: u64 = count.trim().parse().ok()?;
        let periods = [("s", 86_400), ("m", 1_440), ("h", 24), ("d", 1)];
        let (_, per_day) = periods.into_iter().find(|(name, _)| *name == unit.trim())?;
        Some([count.saturating_mul(per_day), limit["burst"].as_u64().unwrap_or(count)])
    };
    let counting = |limit: &Json| {
        (limit["key"].as_str().unwrap_or("client-ip").to_owned(), limit["shared"] == true)
    };
    if counting(&outer) != counting(&inner) || outer["max_delay"] != inner["max_delay"] {
        return None;
    }

    let is_within = |one: [u64; 2], other: [u64; 2]| one[0] <= other[0] && one[1] <= other[1];
    let (of_outer, of_inner) = (quota(&outer)?, quota(&inner)?);
    if is_within(of_inner, of_outer) {
        return Some(inner);
    }
    is_within(of_outer, of_inner).then_some(outer)
}

/// A count, or a size in bytes.
fn amount(value: &Json) -> Option<u64> {
    value.as_u64().or_else(|| evenkeel_config::read_size(value.as_str()?).ok())
}
