//! The DNS providers of `dns` and `acme_dns`.

use crate::statement::{Line, Status};
use crate::table::{Key, Table};

/// Caddy's modules have the same names.
const PROVIDERS: [&str; 5] = ["cloudflare", "desec", "digitalocean", "duckdns", "porkbun"];
const TOKENS: &str = "api_token, token, auth_token, api_key";

/// The directives whose values are a provider's secrets.
pub(super) const WITH_SECRET: [&str; 7] =
    ["dns", "acme_dns", "api_token", "token", "auth_token", "api_key", "api_secret_key"];

/// The keys of an issuer's `dns`. `None` if the provider or an option is unknown.
pub(super) fn provider(line: &Line, issuer: &str) -> Option<Table> {
    let name = PROVIDERS.into_iter().find(|name| *name == line.word(1))?;

    let mut secrets = Vec::from_iter(line.rest(2).first().map(|value| ("token", *value, line)));
    for option in line.children() {
        let key = match option.word(0) {
            "api_secret_key" => "secret",
            _ if option.is(TOKENS) => "token",
            _ => return None,
        };
        secrets.push((key, option.word(1), option));
    }
    secrets.first()?;

    let mut keys = Table::default();
    keys.set(Key::named(key!("issuer.NAME.dns.provider"), issuer), name, line);
    for (key, value, line) in secrets {
        let (source, place) = secret_source(value).unwrap_or_else(|| {
            let variable = format!("{name}_{key}").to_ascii_uppercase();
            line.note(
                Status::Required,
                &format!("a secret is not copied; put it in the variable {variable}"),
            );
            ("env", variable)
        });
        keys.set(Key::dns_secret(issuer, key, source), place, line);
    }
    Some(keys)
}

/// Reads `{env.NAME}` and `{file.PATH}`.
fn secret_source(value: &str) -> Option<(&'static str, String)> {
    let (kind, place) = value.strip_prefix('{')?.strip_suffix('}')?.split_once('.')?;
    Some((["env", "file"].into_iter().find(|known| *known == kind)?, place.to_owned()))
}
