//! Which keys of a route a RoutePolicy may have. They follow from the roles of the policies and from
//! the definitions of their keys, so a new policy needs no entry here.

use std::sync::LazyLock;

use evenkeel_config::{KeyDefinition, Role, Section, ValueKind, all_sections, key, policy_roles};

/// These run programs, or need a route that no object can describe.
const EXCLUDED: [&str; 4] = ["external", "filters", "internal", "scripts"];

/// A key that names a pool or a file, and the reference to an object that stands in for it.
pub(super) struct Replacement {
    pub(super) table: &'static str,
    pub(super) key: &'static str,
    pub(super) reference: &'static str,
}

pub(super) const BACKEND: Replacement =
    Replacement { table: key!("forward_auth"), key: "pool", reference: "backendRef" };
pub(super) const SECRET: Replacement =
    Replacement { table: key!("basic_auth"), key: "users", reference: "secretRef" };

/// The keys of `jwt` that take a URL. `jwks` could also name a file.
pub(super) const URLS: [&str; 2] = ["jwks", "openid"];

static POLICIES: LazyLock<Vec<(&'static KeyDefinition, Role)>> = LazyLock::new(|| {
    let route = all_sections().into_iter().find(|section| section.path == "listener.NAME.route");
    let is_offered = |(name, role): &(&str, Role)| {
        matches!(role, Role::Guard | Role::Limit | Role::Edit) && !EXCLUDED.contains(name)
    };

    let offered = policy_roles().into_iter().filter(is_offered);
    offered.filter_map(|(name, role)| Some((route?.key(name)?, role))).collect()
});

/// The keys of `spec`, besides `targetRefs`.
pub(super) fn all() -> impl Iterator<Item = &'static KeyDefinition> {
    POLICIES.iter().map(|(key, _)| *key)
}

pub(super) fn role(name: &str) -> Option<Role> {
    POLICIES.iter().find(|(key, _)| key.name == name).map(|(_, role)| *role)
}

/// The keys that the table of `outer` may have, without the references.
pub(super) fn inner(outer: &KeyDefinition) -> Vec<&'static KeyDefinition> {
    let is_offered = |key: &&KeyDefinition| match (outer.name, key.name) {
        ("jwt", name) if URLS.contains(&name) => true,
        // It would drop the rules of the listener.
        ("jwt", "inherit") => false,
        // Only the configuration file has the users of a login.
        ("login", "hashes") => false,
        names if names == (BACKEND.table, BACKEND.key) => false,
        _ => is_harmless(key),
    };
    outer.kind.section().into_iter().flat_map(Section::all_keys).filter(is_offered).collect()
}

/// The name of the reference that the table of this key may have.
pub(super) fn reference(outer: &KeyDefinition) -> Option<&'static str> {
    [BACKEND, SECRET].into_iter().find(|one| one.table == outer.name).map(|one| one.reference)
}

/// Whether it names no file, variable or program. A table is harmless if any of its keys is.
fn is_harmless(key: &KeyDefinition) -> bool {
    !key.is_privileged
        && !matches!(key.kind, ValueKind::Unsupported)
        && key.kind.section().is_none_or(|section| section.all_keys().any(is_harmless))
}
