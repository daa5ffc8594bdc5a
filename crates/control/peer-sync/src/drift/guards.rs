//! Digests of what guards have read from files and variables: users, keys, tokens, authorities and
//! scripts.

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_auth::Users;
use evenkeel_config::{
    JwksLocation, Jwt, Listener, Policies, PolicySecret, Route, RouteLogin, Script, StaticToken,
};
use evenkeel_state::Snapshot;

use crate::drift::digest::Digest;
use crate::drift::settings::Settings;

pub(crate) struct GuardContents<'s> {
    snapshot: &'s Snapshot,
    /// By the address of the list, since thousands of routes may share a long one.
    users: HashMap<usize, [Digest; 2]>,
}

impl<'s> GuardContents<'s> {
    pub(crate) fn new(snapshot: &'s Snapshot) -> Self {
        Self { snapshot, users: HashMap::new() }
    }

    pub(crate) fn of_listener(&self, listener: &Listener) -> Settings {
        let token = listener.tunnel().and_then(|tunnel| tunnel.token.as_ref());
        let tokens = listener.tunnel().and_then(|tunnel| tunnel.tokens.as_ref());

        let tenants = listener.tenants().iter().filter_map(|tenant| {
            Some([tenant.id.as_bytes(), &self.keys(&tenant.jwt)?.to_bytes()].concat())
        });

        settings([
            ("jwt keys", listener.jwt().and_then(|jwt| self.keys(jwt))),
            ("tls.client_ca or client_crl", self.authorities(listener)),
            ("tunnel.token", token.map(|token| Digest::of_list([&token.0]))),
            ("tunnel.tokens", tokens.map(|all| Digest::of_set(all.iter().map(static_token)))),
            ("script code", listener.http().and_then(|http| scripts(&http.policies.scripts))),
            ("secrets of headers", listener.http().and_then(|http| header_values(&http.policies))),
            ("tunnel.tenant keys", Some(Digest::of_set(tenants))),
        ])
    }

    /// Without what the route inherits, which is reported for its listener or site.
    pub(crate) fn of_route(&mut self, route: &'s Route, has_own_keys: bool) -> Settings {
        let mut all = Settings::default();
        for secret in route.own_policies().secrets() {
            all.extend(match secret {
                PolicySecret::TokenKeys(_) if !has_own_keys => continue,
                PolicySecret::TokenKeys(jwt) => settings([("jwt keys", self.keys(jwt))]),
                PolicySecret::Scripts(own) => settings([("script code", scripts(own))]),
                // They also depend on the issuer and the client.
                PolicySecret::SessionKeys(login) => {
                    let mut own = settings([("login provider or secret", sealing_keys(login))]);
                    if let Some(users) = &login.provider.users {
                        own.extend(self.users("login", users));
                    }
                    own
                }
                PolicySecret::PassKey(key) => {
                    settings([("challenge.secret", Some(Digest::of_list([key.fingerprint()])))])
                }
                PolicySecret::HeaderValues(policies) => {
                    settings([("secrets of headers", header_values(policies))])
                }
                PolicySecret::Users(auth) => self.users("basic_auth", &auth.users),
            });
        }
        all
    }

    /// `key` is that of the guard.
    fn users(&mut self, key: &str, users: &Users) -> Settings {
        let [names, hashes] =
            *self.users.entry(std::ptr::from_ref(users).addr()).or_insert_with(|| {
                let names = users.entries().map(|(name, _)| name);
                let hashes = users.entries().map(|(_, hash)| hash);
                [Digest::of_list(names), Digest::of_list(hashes)]
            });
        settings([
            (&format!("{key} users"), Some(names)),
            (&format!("{key} password hashes"), Some(hashes)),
        ])
    }

    fn keys(&self, jwt: &Jwt) -> Option<Digest> {
        let keys = match &jwt.keys.location {
            // Each node fetches these at its own time, and at once for a token with a new key.
            JwksLocation::Url(_) => return None,
            JwksLocation::Secret(_) => jwt.keys.keys.clone(),
            // Files are watched, so the configuration may have older keys than those in use.
            file => self.snapshot.key_sets.iter().find(|set| set.source.location == *file)?.keys(),
        };
        Some(Digest::of_set(keys?.fingerprints()))
    }

    fn authorities(&self, listener: &Listener) -> Option<Digest> {
        let certificates = self.snapshot.listeners.get(&listener.name)?.certificates.as_ref()?;
        let pem = certificates.files.client_ca.as_ref()?.authority.to_pem();
        Some(Digest::of_set(pem.split("-----BEGIN")))
    }
}

/// With their secrets and metadata, but without variables, which may describe the node.
fn scripts(all: &[Arc<Script>]) -> Option<Digest> {
    let parts = all.iter().flat_map(|script| {
        let program = &script.code.program;
        let settings = [&program.settings().secret, &program.settings().metadata];
        program.texts().chain(settings.map(|text| text.as_deref().unwrap_or_default()))
    });
    (!all.is_empty()).then(|| Digest::of_list(parts))
}

fn header_values(policies: &Policies) -> Option<Digest> {
    let values: Vec<_> = policies.secret_headers().map(|(_, value)| value.as_str()).collect();
    (!values.is_empty()).then(|| Digest::of_list(values))
}

fn sealing_keys(login: &RouteLogin) -> Option<Digest> {
    Some(Digest::of_set(login.provider.keys.as_ref()?.fingerprints()))
}

fn static_token(token: &StaticToken) -> Vec<u8> {
    let mut bytes = token.sha256.0.to_ascii_lowercase().into_bytes();
    if let Some(endpoints) = &token.endpoints {
        bytes.extend(Digest::of_set(endpoints).to_bytes());
    }
    bytes
}

fn settings<const N: usize>(all: [(&str, Option<Digest>); N]) -> Settings {
    all.into_iter().filter_map(|(name, digest)| Some((name.to_owned(), vec![digest?]))).collect()
}
