//! `[listener.NAME.tls.automatic]`: which certificates are obtained, and from which issuers.

mod check;
mod selector;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::Arc;

use evenkeel_rate_limit::Rate;
use evenkeel_route::HostPattern;
use evenkeel_types::PoolName;

pub(crate) use self::check::check;
pub use self::selector::IssuerSelector;
use crate::{CertificateName, Listener, Route};
use evenkeel_schema::prelude::*;

const ANY_NAME: &str = "*";

section! {
    /// Obtains and renews one certificate per name. A name that has a valid certificate in
    /// `certificates` gets none until that is close to expiry. See
    /// [Automatic HTTPS](../guides/https.md).
    AUTOMATIC: AutomaticKeys = "listener.NAME.tls.automatic";
    pub struct AutomaticTls;

    /// Host names, wildcards and IP addresses. Without this key, the hosts of the listener's routes.
    /// Those of its sites are always included.
    pub names: Option<Vec<CertificateName>> = one_or_list(&ValueKind::CustomSyntax { what: "a name such as \"example.com\" or \"*.example.com\"" }, MAX_CERTIFICATES);
    /// The issuers to try, in this order; `local` is the built-in CA for development. Without this
    /// key, every `[issuer.NAME]`, and `local` for private names that none of them certifies. The
    /// `issuer` of a site or route takes precedence.
    pub issuers: Vec<String> = one_or_list(&ValueKind::Text { what: "the name of an issuer, or \"local\"", max: 64 }, MAX_ENTRIES);
    pub on_demand: Option<Arc<OnDemand>> = one().inline();
}

section! {
    /// Obtains certificates for names that are not known in advance. Needs `agents` or `ask`.
    ON_DEMAND: OnDemandKeys = "listener.NAME.tls.automatic.on_demand";
    pub struct OnDemand, validate;

    /// The names that may get a certificate. `*.example.com` allows each host one level below, and
    /// `*` any host.
    pub names: Vec<String> = one_or_list(&ValueKind::CustomSyntax { what: "a pattern such as \"*.example.com\"" }, MAX_ENTRIES).required(),
        parse pattern;
    /// Order a certificate when an agent registers an endpoint that this listener serves:
    /// `shop.example.com` for the endpoint `shop` and the pattern `*.example.com`.
    /// Why this default: Each name appears in public Certificate Transparency logs.
    pub agents: bool = flag(false);
    pub ask: Option<AskService> = one();
    /// The most new names that are ordered. Retries and renewals do not count.
    /// Why this default: It stays below Let's Encrypt's limit of 300 orders in three hours.
    pub rate: Rate = form("a rate such as \"20/h\"").or_text("20/h");
}

section! {
    /// A service that decides whether a name in a handshake gets a certificate, and keeps it at each
    /// renewal. It gets `GET PATH?domain=NAME` in HTTP/1.1, and allows the name with a 2xx status.
    ASK: AskKeys = "listener.NAME.tls.automatic.on_demand.ask";
    pub struct AskService;

    /// The service's pool.
    pub pool?: PoolName = text("the name of a pool", 64).required();
    /// The path of the request.
    pub path?: String = form("a path such as \"/allow\"").required(),
        parse path;
}

impl AutomaticTls {
    /// The names that need a certificate regardless of demand. `listener` is the one with this table.
    pub fn fixed_names(&self, listener: &Listener) -> Vec<CertificateName> {
        let is_included =
            |route: &&Arc<Route>| self.names.is_none() || route.is_site() || route.issuer.is_some();
        let is_on_demand = |name: &CertificateName| {
            let patterns = self.on_demand.iter().flat_map(|on_demand| &on_demand.names);
            name.is_wildcard()
                && patterns.map(String::as_str).any(|one| [ANY_NAME, name.as_str()].contains(&one))
        };

        let mut all = self.names.clone().unwrap_or_default();
        let listed: BTreeSet<_> = all.iter().cloned().collect();
        let mut seen = listed.clone();
        for route in listener.routes().iter().filter(is_included) {
            for name in hosts_of(route) {
                let is_covered = route.issuer.is_none()
                    && CertificateName::wildcard_of(name.as_str())
                        .is_some_and(|wildcard| listed.contains(&*wildcard));
                if !is_covered && !is_on_demand(&name) && seen.insert(name.clone()) {
                    all.push(name);
                }
            }
        }
        all
    }
}

impl OnDemand {
    /// Whether `names` allows a certificate for this host.
    pub fn allows(&self, name: &CertificateName) -> bool {
        let wildcard = CertificateName::wildcard_of(name.as_str());
        let matches = |pattern: &String| {
            pattern == ANY_NAME || pattern == name.as_str() || Some(pattern) == wildcard.as_ref()
        };
        !name.is_wildcard() && name.ip().is_none() && self.names.iter().any(matches)
    }

    fn validate(&self, reader: &Reader<'_, OnDemandKeys>) {
        if reader.has(ON_DEMAND.ask) {
            return;
        }
        if !self.agents {
            let message = "`on_demand` needs `agents` or `ask`, or any client could cause orders";
            let advice = "add agents = true, or ask = { pool = \"NAME\", path = \"/allow\" }";
            reader.conflict(ON_DEMAND.names, message, advice);
        } else if self.names.iter().any(|pattern| pattern == ANY_NAME) {
            let message = "\"*\" gives the endpoints of agents no domain";
            reader.conflict(ON_DEMAND.names, message, "write a pattern such as \"*.example.com\"");
        }
    }
}

/// The hosts of a route that a certificate can name.
fn hosts_of(route: &Route) -> impl Iterator<Item = CertificateName> {
    let hosts = route.when.host.iter().flat_map(HostPattern::entries);
    hosts.filter_map(|host| CertificateName::new(&host.to_string()))
}

fn pattern(text: &str) -> Result<String, ValueError> {
    if text == ANY_NAME {
        Ok(text.to_owned())
    } else {
        CertificateName::parse(text).map(|name| name.to_string())
    }
}

fn path(text: &str) -> Result<String, ValueError> {
    if text.starts_with('/') && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'#') {
        return Ok(text.to_owned());
    }
    Err(ValueError::new(format!("{text:?} is not a path"), "write one such as \"/allow\""))
}
