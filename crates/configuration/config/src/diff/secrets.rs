//! Finds secrets and CAs whose content changed although their source did not. A changed source is
//! reported like any other value.

use std::collections::{BTreeMap, HashMap};

use evenkeel_tls::TlsClient;

use crate::{
    AffinityCookie, AffinitySource, Check, Config, HealthCheck, HealthTls, JwksLocation, Jwt,
    Listener, Login, Notify, Page, Policies, PolicySecret, Pool, Secret, SecretSource, SecretUrl,
    ServiceUrl, StaticToken,
};

pub(super) fn of_docker(old: &Config, new: &Config) -> Option<&'static str> {
    let (old, new) = old.docker.as_ref().zip(new.docker.as_ref())?;
    let is_changed = old.middlewares == new.middlewares && old.users_files != new.users_files;
    is_changed.then_some("docker.traefik_middlewares: users changed")
}

pub(super) fn of_fleet_token(old: &Config, new: &Config) -> Option<&'static str> {
    let (old, new) = old.fleet.as_ref().zip(new.fleet.as_ref())?;
    let is_changed = old.token_from == new.token_from && old.url()?.token != new.url()?.token;
    is_changed.then_some("fleet.token changed")
}

/// All URLs and tokens.
pub(super) fn of_notify(notify: &Notify) -> Vec<(Option<SecretUrl>, Option<Secret>)> {
    let mut all = vec![(notify.heartbeat.clone(), None)];
    let with_url = notify.receivers().into_iter().filter(|receiver| receiver.url.is_some());
    all.extend(with_url.map(|receiver| (receiver.url, receiver.token)));
    all
}

pub(super) fn of_listener(old: &Listener, new: &Listener) -> Vec<String> {
    let mut lines = Vec::new();
    lines.extend(old.jwt().zip(new.jwt()).and_then(|(old, new)| of_jwt(old, new)));
    if let (Some(old), Some(new)) = (old.http(), new.http()) {
        lines.extend(of_headers(&old.policies, &new.policies));
    }
    if proxy(old).zip(proxy(new)).is_some_and(|(old, new)| has_other_token(old, new)) {
        lines.push("agent.proxy_credentials changed".to_owned());
    }
    if let (Some(old), Some(new)) = (old.tunnel(), new.tunnel()) {
        let earlier = old.tokens.as_deref().unwrap_or_default();
        lines.extend(
            new.tokens.iter().flatten().filter_map(|token| of_static_token(earlier, token)),
        );
        let before: HashMap<_, _> =
            old.tenants.iter().map(|tenant| (&tenant.id, &tenant.jwt)).collect();
        for tenant in &new.tenants {
            if let Some(line) = before.get(&tenant.id).and_then(|old| of_jwt(old, &tenant.jwt)) {
                lines.push(format!("tenant {}: {line}", tenant.id));
            }
        }
    }
    let before: HashMap<_, _> =
        old.routes().iter().map(|route| (&route.label, &route.policies)).collect();
    for route in new.routes() {
        let Some(old) = before.get(&route.label) else { continue };
        for secret in route.policies.secrets() {
            let line = old.secrets().find_map(|earlier| of_policy(earlier, secret));
            lines.extend(line.map(|line| format!("route {}: {line}", route.shown_label())));
        }
    }
    let before = pages(old);
    for (name, page) in pages(new) {
        if before.get(name).is_some_and(|old| *old != page) {
            lines.push(format!("the page {name:?} changed"));
        }
    }
    lines
}

fn of_policy(old: PolicySecret<'_>, new: PolicySecret<'_>) -> Option<String> {
    match new {
        PolicySecret::Users(new) => {
            let PolicySecret::Users(old) = old else { return None };
            (old.file == new.file && old.users != new.users)
                .then(|| "basic_auth.users changed".to_owned())
        }
        PolicySecret::TokenKeys(new) => {
            let PolicySecret::TokenKeys(old) = old else { return None };
            of_jwt(old, new)
        }
        PolicySecret::PassKey(new) => {
            let PolicySecret::PassKey(old) = old else { return None };
            (old != new).then(|| "challenge.secret changed".to_owned())
        }
        PolicySecret::HeaderValues(new) => {
            let PolicySecret::HeaderValues(old) = old else { return None };
            of_headers(old, new)
        }
        PolicySecret::SessionKeys(new) if new.provider.is_inline => {
            let PolicySecret::SessionKeys(old) = old else { return None };
            let (old, new) = (&old.provider, &new.provider);
            (old.file == new.file && old.users != new.users)
                .then(|| "login.users changed".to_owned())
        }
        // These are reported once, for `[login.NAME]` and `[script.NAME]`.
        PolicySecret::SessionKeys(_) | PolicySecret::Scripts(_) => None,
    }
}

fn of_headers(old: &Policies, new: &Policies) -> Option<String> {
    let changed = new.secret_headers().filter(|(name, value)| {
        old.secret_headers().any(|(earlier_name, earlier)| {
            earlier_name == name && earlier.source() == value.source() && earlier != value
        })
    });

    let names: Vec<_> = changed.map(|(name, _)| &**name).collect();
    (!names.is_empty()).then(|| format!("headers: the secret of {} changed", names.join(", ")))
}

/// Error pages and the files of `respond`, by name.
fn pages(listener: &Listener) -> BTreeMap<&str, &Page> {
    let routes = listener.routes().iter();
    let policies = routes
        .clone()
        .map(|route| &route.policies)
        .chain(listener.http().map(|http| &http.policies));
    let of_errors = policies.filter_map(|own| own.errors.on()).flat_map(|errors| &errors.pages);
    let all =
        of_errors.map(|(_, page)| page).chain(routes.filter_map(|route| route.respond_file()));
    all.map(|page| (&*page.name, page)).collect()
}

pub(super) fn of_pool(old: &Pool, new: &Pool) -> Vec<String> {
    let affinity = cookie(old)
        .zip(cookie(new))
        .is_some_and(|(old, new)| old.from == new.from && old.keys != new.keys);
    let discovery_sources = discovery_source(old).zip(discovery_source(new));
    let token = discovery_sources.is_some_and(|(old, new)| has_other_token(old, new));
    let password = logins(new).any(|new| {
        logins(old)
            .any(|old| old.password_from == new.password_from && old.password != new.password)
    });
    let headers = secret_probe_headers(new).any(|(source, value)| {
        secret_probe_headers(old).any(|old| old.0 == source && old.1 != value)
    });
    let keys = [
        ("affinity.secret", affinity),
        ("discover.token", token),
        ("health.password", password),
        ("health.headers", headers),
    ];
    let changed = keys.into_iter().filter(|(_, is_changed)| *is_changed);
    let mut lines: Vec<String> = changed.map(|(key, _)| format!("{key} changed")).collect();
    lines.extend(discovery_sources.and_then(|(old, new)| of_endpoint("discover", old, new)));
    let verifies = |tls: &&HealthTls| tls.client.settings().authorities.is_some();
    lines.extend(checks_by_tls(new).filter(verifies).find_map(|new| {
        checks_by_tls(old)
            .filter(verifies)
            .find_map(|old| renewed("health", (&old.ca, &old.client), (&new.ca, &new.client)))
    }));
    let is_renewed = checks_by_tls(new).any(|new| {
        checks_by_tls(old).any(|old| {
            old.certificate == new.certificate && old.own_certificate() != new.own_certificate()
        })
    });
    lines.extend(is_renewed.then(|| "health.certificate renewed".to_owned()));
    lines
}

/// `table`: the one that has the key `ca`.
pub(super) fn of_endpoint(table: &str, old: &ServiceUrl, new: &ServiceUrl) -> Option<String> {
    let (old, new) = old.tls.as_ref().zip(new.tls.as_ref())?;
    renewed(table, (&old.ca, &old.client), (&new.ca, &new.client))
}

/// The diff line for changed CAs in the same files. Each side is the file names and the TLS client
/// built from them.
pub(super) fn renewed(
    table: &str,
    old: (&[String], &TlsClient),
    new: (&[String], &TlsClient),
) -> Option<String> {
    let whose = if new.0.is_empty() { ": the system's authorities" } else { ".ca" };
    let is_renewed = old.0 == new.0 && old.1.settings().authorities != new.1.settings().authorities;
    is_renewed.then(|| format!("{table}{whose} renewed"))
}

fn of_static_token(old: &[StaticToken], new: &StaticToken) -> Option<String> {
    let location = match new.from.as_ref()? {
        SecretSource::Env(name) => name.clone(),
        SecretSource::File(path) => path.display().to_string(),
    };
    let is_changed = old.iter().any(|old| old.from == new.from && old.sha256 != new.sha256);
    is_changed.then(|| format!("tunnel.tokens {location} changed"))
}

/// Public keys are left out: they are watched, so a reload does not change them.
fn of_jwt(old: &Jwt, new: &Jwt) -> Option<String> {
    let old = &old.keys;
    let new = &new.keys;
    match (&old.location, &new.location) {
        (JwksLocation::Secret(before), JwksLocation::Secret(now))
            if before == now && old.keys != new.keys =>
        {
            Some("jwt.secret changed".to_owned())
        }
        (JwksLocation::Url(before), JwksLocation::Url(now)) => of_endpoint("jwt", before, now),
        _ => None,
    }
}

fn has_other_token(old: &ServiceUrl, new: &ServiceUrl) -> bool {
    old.token_from == new.token_from && old.token != new.token
}

fn proxy(listener: &Listener) -> Option<&ServiceUrl> {
    listener.agent.as_ref()?.proxy.as_ref()
}

fn cookie(pool: &Pool) -> Option<&AffinityCookie> {
    match &pool.affinity.as_ref()?.by {
        AffinitySource::Cookie(cookie) => Some(cookie),
        AffinitySource::ClientIp
        | AffinitySource::Header(_)
        | AffinitySource::ApplicationCookie(_) => None,
    }
}

fn discovery_source(pool: &Pool) -> Option<&ServiceUrl> {
    pool.discover.as_ref()?.discovery_source.url()
}

fn logins(pool: &Pool) -> impl Iterator<Item = &Login> {
    pool.health.iter().flat_map(|health| &health.probes).filter_map(|probe| match &probe.check {
        Check::Redis { login, .. } | Check::Postgres { login, .. } | Check::Mysql { login, .. } => {
            Some(login)
        }
        _ => None,
    })
}

fn secret_probe_headers(pool: &Pool) -> impl Iterator<Item = (&SecretSource, &Secret)> {
    let probes = pool.health.iter().flat_map(|health| &health.probes);
    let headers = probes.flat_map(|probe| match &probe.check {
        Check::Http(check) => check.secret_headers.as_slice(),
        _ => &[],
    });
    headers.map(|header| (&header.source, &header.value))
}

fn checks_by_tls(pool: &Pool) -> impl Iterator<Item = &HealthTls> {
    pool.health.iter().flat_map(HealthCheck::own_tls)
}
