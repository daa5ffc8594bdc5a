//! The keys of listeners and pools whose secrets have changed although they are stored where they were. A secret
//! that has moved is reported as any other value is.

use std::collections::HashMap;

use crate::checked::{
    AffinityBy, AffinityCookie, Check, Endpoint, Jwt, JwtRule, KeyPlace, Listener, Login, Pool,
};

pub(super) fn of_listener(old: &Listener, new: &Listener) -> Vec<String> {
    let mut keys = Vec::new();
    if old.jwt().zip(new.jwt()).is_some_and(|(old, new)| has_other_secret(old, new)) {
        keys.push("jwt.secret".to_owned());
    }
    if let (Some(old), Some(new)) = (old.tunnel(), new.tunnel()) {
        let before: HashMap<_, _> = old.tenants.iter().map(|tenant| (&tenant.id, &tenant.jwt)).collect();
        for tenant in &new.tenants {
            if before.get(&tenant.id).is_some_and(|old| has_other_secret(old, &tenant.jwt)) {
                keys.push(format!("tenant {}: jwt.secret", tenant.id));
            }
        }
    }
    let before: HashMap<_, _> =
        old.routes().iter().map(|route| (&route.label, &route.policies.guard)).collect();
    for route in new.routes() {
        let (Some(old), new) = (before.get(&route.label), &route.policies.guard) else { continue };
        if let (Some(old), Some(new)) = (&old.basic_auth, &new.basic_auth)
            && old.file == new.file
            && old.users != new.users
        {
            keys.push(format!("route {}: basic_auth.users", route.label));
        }
        if let (JwtRule::Own(old), JwtRule::Own(new)) = (&old.jwt, &new.jwt)
            && has_other_secret(old, new)
        {
            keys.push(format!("route {}: jwt.secret", route.label));
        }
    }
    keys
}

pub(super) fn of_pool(old: &Pool, new: &Pool) -> impl Iterator<Item = &'static str> {
    let affinity =
        cookie(old).zip(cookie(new)).is_some_and(|(old, new)| old.from == new.from && old.keys != new.keys);
    let token = feed(old)
        .zip(feed(new))
        .is_some_and(|(old, new)| old.token_from == new.token_from && old.token != new.token);
    let password = logins(new).any(|new| {
        logins(old).any(|old| old.password_from == new.password_from && old.password != new.password)
    });
    [("affinity.secret", affinity), ("discover.token", token), ("health.password", password)]
        .into_iter()
        .filter_map(|(key, is_changed)| is_changed.then_some(key))
}

/// Public keys are left out: they are followed, so a reload does not change them.
fn has_other_secret(old: &Jwt, new: &Jwt) -> bool {
    let (old, new) = (&old.keys, &new.keys);
    matches!(new.place, KeyPlace::Secret(_)) && old.place == new.place && old.keys != new.keys
}

fn cookie(pool: &Pool) -> Option<&AffinityCookie> {
    match &pool.affinity.as_ref()?.by {
        AffinityBy::Cookie(cookie) => Some(cookie),
        AffinityBy::ClientIp | AffinityBy::Header(_) => None,
    }
}

fn feed(pool: &Pool) -> Option<&Endpoint> {
    pool.discover.as_ref()?.feed.endpoint()
}

fn logins(pool: &Pool) -> impl Iterator<Item = &Login> {
    pool.health.iter().flat_map(|health| &health.questions).filter_map(|question| match &question.check {
        Check::Redis { login, .. } | Check::Postgres { login, .. } => Some(login),
        _ => None,
    })
}
