//! Translates certificate resolvers and the certificates in Traefik's files.

use std::collections::BTreeSet;

use evenkeel_config::CertificateName;

use super::read_file;
use super::routers::Router;
use super::settings::{Setting, Settings, implied};
use crate::draft::DraftConfig;
use crate::statement::Error;
use crate::statement::Status::{Changed, Missing, Required, Unneeded};
use crate::table::{Key, Table};
use crate::validation::make_valid;
use crate::values::list;

const ISSUER: &str = "letsencrypt";

/// Each provider with a key of `dns`, and the variables from which Traefik takes its value.
const DNS_SECRETS: [(&str, &str, &[&str]); 6] = [
    ("cloudflare", "token", &["CF_DNS_API_TOKEN", "CLOUDFLARE_DNS_API_TOKEN"]),
    ("desec", "token", &["DESEC_TOKEN"]),
    ("digitalocean", "token", &["DO_AUTH_TOKEN"]),
    ("duckdns", "token", &["DUCKDNS_TOKEN"]),
    ("porkbun", "token", &["PORKBUN_API_KEY"]),
    ("porkbun", "secret", &["PORKBUN_SECRET_API_KEY"]),
];

const UNTRANSLATED_NOTE: &str = "this setting is not translated";

/// The text of a draft that has no certificates yet, with an issuer that makes it valid.
pub(super) fn stand_in(draft: &mut DraftConfig, main_file: &str) -> Result<String, Error> {
    let key = key!("issuer.letsencrypt.accept_terms");
    draft.top.set(key, true, &implied());
    make_valid(draft, main_file)?;

    let text = draft.text();
    draft.top.unset(key);
    Ok(text)
}

pub(super) fn add(settings: &Settings<'_>, routers: &[Router<'_>], draft: &mut DraftConfig) {
    let files = files(settings);
    let resolver = chosen_resolver(settings, routers);
    let has_issuer = resolver.is_some() || !settings.has_traefik;

    for setting in settings.below("certificatesresolvers.") {
        if resolver == setting.path().get(1).copied() {
            add_to_issuer(setting, settings, &mut draft.top);
        } else {
            setting.line.note(Changed, "all certificates come from one issuer");
        }
    }
    if has_issuer {
        draft.top.set(key!("issuer.letsencrypt.accept_terms"), true, &implied());
    }

    // Without a DNS provider, each host gets a certificate of its own.
    let has_provider = draft.top.has(key!("issuer.letsencrypt.dns"));
    let names = if has_provider { names(settings, routers) } else { None };
    if names.is_none() && files.is_empty() {
        note_host_patterns(settings, routers);
    }

    for listener in draft.listeners.iter_mut().filter(|one| one.table.has(key!("tls"))) {
        listener.certificates.clone_from(&files);
        if !has_issuer || names.is_some() {
            listener.table.unset(key!("tls.automatic"));
        }
        if let Some(names) = &names {
            listener.table.set(key!("tls.automatic.names"), list(names), &implied());
        }
        if !has_issuer && files.is_empty() {
            // Traefik then has one self-signed certificate for all hosts. Without a name, we would
            // have none for a public host.
            listener.table.set(key!("tls.automatic.names"), list(["localhost"]), &implied());
            listener.table.set(key!("tls.automatic.issuers"), list(["local"]), &implied());
        }
    }
}

/// The wildcards that Traefik obtains, and the hosts that none of them covers. `None` without a wildcard.
fn names<'s>(settings: &'s Settings<'_>, routers: &[Router<'s>]) -> Option<BTreeSet<&'s str>> {
    let is_domain = |one: &&Setting| matches!(one.path()[..], [.., "main" | "sans"]);
    let lists = settings.all.iter().filter(is_domain).map(|one| &*one.value);
    let domains =
        lists.chain(routers.iter().flat_map(Router::domains)).flat_map(|list| list.split(','));

    let all = domains.map(str::trim).chain(routers.iter().flat_map(Router::hosts));
    let is_valid = |name: &&str| name.contains('.') && CertificateName::new(name).is_some();
    let all: BTreeSet<_> = all.filter(is_valid).collect();
    let parents: Vec<_> = all.iter().filter_map(|name| name.strip_prefix("*.")).collect();
    let resolver =
        settings.below("certificatesresolvers.").find(|one| one.path().contains(&"dnschallenge"));
    let resolver = resolver.filter(|_| !parents.is_empty())?;

    resolver.line.note(Changed, "add each new host outside the wildcards to `tls.automatic.names`");
    let is_covered = |name: &str| {
        name.split_once('.')
            .is_some_and(|(label, parent)| label != "*" && parents.contains(&parent))
    };
    Some(all.iter().copied().filter(|name| !is_covered(name)).collect())
}

/// A certificate is obtained only for a host that a route names.
fn note_host_patterns(settings: &Settings<'_>, routers: &[Router<'_>]) {
    let needs_name = |router: &Router<'_>| {
        let is_secure = router.has_tls()
            || router.entry_points().iter().any(|name| matches!(*name, "websecure" | "https"));
        is_secure && router.get("rule").is_some_and(|rule| rule.contains("HostRegexp("))
    };
    if let Some(setting) =
        settings.below("entrypoints.").next().filter(|_| routers.iter().any(needs_name))
    {
        let why =
            "the hosts of `HostRegexp` get no certificate; list them in `tls.automatic.names`";
        setting.line.note(Required, why);
    }
}

/// Of those that are used, one with a DNS challenge, since that works for every host.
fn chosen_resolver<'s>(settings: &'s Settings<'_>, routers: &[Router<'_>]) -> Option<&'s str> {
    let of_settings = settings.all.iter().filter(|one| one.line.word(0).ends_with("resolver"));
    let of_routers = routers.iter().filter_map(|router| router.get("tls.certresolver"));
    let used: Vec<_> =
        of_routers.chain(of_settings.map(|one| &*one.value)).map(str::to_lowercase).collect();

    let paths = settings.below("certificatesresolvers.").map(Setting::path);
    let rank = |path: &Vec<&str>| {
        (used.iter().any(|name| name == path[1]), path.contains(&"dnschallenge"))
    };
    paths.max_by_key(rank).map(|path| path[1])
}

fn add_to_issuer(setting: &Setting, settings: &Settings<'_>, top: &mut Table) {
    let Setting { value, line, .. } = setting;
    match setting.path()[2..] {
        ["acme", "email"] if !value.contains('@') => line.note(Missing, "a variable is not set"),
        ["acme", "email"] => top.set(key!("issuer.letsencrypt.email"), value, line),
        ["acme", "caserver"] if !value.contains('$') => {
            top.set(key!("issuer.letsencrypt.directory"), value, line);
        }
        ["acme", "dnschallenge", "provider"] => add_dns(setting, settings, top),
        [
            "acme",
            "storage"
            | "keytype"
            | "httpchallenge"
            | "tlschallenge"
            | "dnschallenge"
            | "certificatesduration",
            ..,
        ] => {
            line.note(Unneeded, "Evenkeel obtains its own certificates");
        }
        _ => line.note(Required, UNTRANSLATED_NOTE),
    }
}

fn add_dns(provider: &Setting, settings: &Settings<'_>, top: &mut Table) {
    let line = &provider.line;
    let mut keys = Table::default();
    keys.set(key!("issuer.letsencrypt.dns.provider"), &provider.value, line);

    let mut secrets = DNS_SECRETS.iter().filter(|(name, ..)| *name == provider.value).peekable();
    if secrets.peek().is_none() {
        let why = "Evenkeel has no client for this DNS provider; see docs/guides/wildcard-certificates.md";
        return line.note(Required, why);
    }

    for (_, key, variables) in secrets {
        let file = |name: &&str| settings.environment.get(&format!("{name}_FILE"))?.as_deref();
        let variable = variables.iter().find(|name| settings.environment.contains_key(**name));

        if let Some(file) = variables.iter().find_map(file) {
            let path = settings.files.absolute_name(file);
            keys.set(Key::dns_secret(ISSUER, key, "file"), path, line);
        } else {
            let name = variable.unwrap_or(&variables[0]);
            keys.set(Key::dns_secret(ISSUER, key, "env"), *name, line);
            let status = if variable.is_some() { Changed } else { Required };
            line.note(status, &format!("give Evenkeel the variable {name}, with an API token"));
        }
    }
    top.extend(&keys);
}

/// The default certificate comes first.
fn files(settings: &Settings<'_>) -> Vec<Table> {
    let mut all: Vec<Table> = Vec::new();
    let default = settings.below("tls.stores.");
    let others =
        settings.below("tls.").filter(|one| !matches!(one.path()[1], "stores" | "options"));

    for setting in default.chain(others) {
        let Setting { key, value, line } = setting;
        match setting.path()[..] {
            [.., "certfile"] => {
                let stem = &key[..key.len() - "certfile".len()];
                // Each file numbers its own certificates.
                let is_its_key = |one: &&Setting| {
                    one.line.location == line.location
                        && one.key.eq_ignore_ascii_case(&format!("{stem}keyfile"))
                };
                let key_file = settings.all.iter().find(is_its_key).map_or(value, |one| &one.value);

                let mut table = Table::default();
                for (key, path) in [(key!("cert"), value), (key!("key"), key_file)] {
                    let path = settings.files.absolute_name(path);
                    if read_file(&path, settings.files.source).is_none() {
                        line.note(Required, &format!("{path} cannot be read"));
                    }
                    table.set(key, path, line);
                }

                drop(line.cite());
                if all.iter().all(|known| *known != table) {
                    all.push(table);
                }
            }
            [.., "keyfile" | "stores"] | [_, "stores", _] => drop(line.cite()),
            [_, "stores", _, "defaultgeneratedcert", ..] => {
                line.note(Changed, "there is no default certificate for other hosts");
            }
            _ => line.note(Required, UNTRANSLATED_NOTE),
        }
    }
    all
}
