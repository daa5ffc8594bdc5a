//! Finds or adds the listener of a site.
//!
//! Listeners are read after their routes are known, so this looks at their unchecked values.

use super::address::Port;
use super::{Generated, SITE, SiteKeys};
use crate::sections::listener::http::HTTP;
use crate::sections::listener::port_ranges;
use crate::sections::listener::tls::TLS;
use crate::sections::listener::{LISTENER, ListenerKeys};
use evenkeel_schema::prelude::*;
use evenkeel_schema::tree::{self, Data};

/// A listener that sites may use.
#[derive(Debug, Clone)]
pub(super) struct KnownListener {
    pub(super) name: String,
    ports: Vec<u16>,
    is_http: bool,
    has_tls: bool,
    /// It has `tls.redirect_from`.
    pub(super) has_redirect: bool,
    /// It was added for a site.
    pub(super) is_added: bool,
    /// The listener has `http.trust_forwarded`.
    pub(super) trusts_proxies: bool,
    /// The listener has keys that may keep clients from its sites.
    pub(super) may_restrict: bool,
}

impl KnownListener {
    /// The port that URLs should name.
    pub(super) fn port(&self) -> Port {
        let usual = if self.has_tls { Port::HTTPS } else { Port::HTTP };
        match self.ports.first() {
            Some(first) if !self.ports.contains(&usual.number) => Port { number: *first, ..usual },
            _ => usual,
        }
    }

    /// Whether a site's header may name this port. The usual one stands for the scheme alone.
    pub(super) fn serves(&self, port: Port) -> bool {
        let is_usual = port == Port::HTTP || port == Port::HTTPS;
        port.has_tls == self.has_tls && (is_usual || self.ports.contains(&port.number))
    }

    fn of(listener: &NamedTable<'_, ListenerKeys>) -> Self {
        let reader = &listener.reader;
        let protocol = reader.item(LISTENER.protocol).and_then(|item| item.value.as_str());
        let tls = reader.item(LISTENER.tls).map(|item| item.value);

        let http = reader.table.and_then(|table| table.get(LISTENER.http.name())?.data.as_table());
        let trust = http.and_then(|http| http.get(HTTP.trust_forwarded.name()));

        let mut ports = Vec::new();
        if let Some(bind) = reader.item(LISTENER.bind)
            && protocol != Some("udp")
        {
            let addresses = bind.value.strings().flat_map(port_ranges::parse).flatten();
            ports.extend(addresses.filter_map(|address| address.port()));
        }

        Self {
            name: listener.name.to_owned(),
            ports,
            is_http: protocol == Some("http"),
            has_tls: tls.is_some(),
            has_redirect: tls
                .and_then(Data::as_table)
                .is_some_and(|tls| tls.contains_key(TLS.redirect_from.name())),
            is_added: false,
            trusts_proxies: trust.is_some_and(|value| value.data.as_bool() != Some(false)),
            may_restrict: reader.table.is_some_and(may_restrict),
        }
    }
}

/// Whether a listener has any key but those that only say how clients connect.
fn may_restrict(listener: &tree::Table) -> bool {
    const CONNECTION_KEYS: [&str; 7] = [
        LISTENER.bind.name(),
        LISTENER.protocol.name(),
        LISTENER.tls.name(),
        LISTENER.http.name(),
        LISTENER.timeouts.name(),
        LISTENER.compress.name(),
        LISTENER.security_headers.name(),
    ];

    let tls = listener.get(LISTENER.tls.name()).and_then(|tls| tls.data.as_table());
    tls.is_some_and(|tls| tls.contains_key(TLS.client_ca.name()))
        || listener.members().iter().any(|key| !CONNECTION_KEYS.contains(&&*key.name))
}

/// The configured listeners, and those that were added so far.
pub(super) struct SiteListeners {
    known: Vec<KnownListener>,
    pub(super) added: Vec<Generated>,
}

impl SiteListeners {
    pub(super) fn new(configured: &[NamedTable<'_, ListenerKeys>]) -> Self {
        Self { known: configured.iter().map(KnownListener::of).collect(), added: Vec::new() }
    }

    /// The listener that a site names.
    pub(super) fn by_name(&self, name: &str, site: &Reader<'_, SiteKeys>) -> Option<KnownListener> {
        let found =
            self.known.iter().find(|known| known.name == name && known.is_http && !known.is_added);

        if found.is_none() && !site.cx.is_incomplete.get() {
            let advice =
                format!("add [listener.{name}] with protocol = \"http\", or remove `listener`");
            site.conflict(SITE.listener, format!("there is no HTTP listener {name:?}"), advice);
        }
        found.cloned()
    }

    /// The listener on this port, which is added if there is none.
    pub(super) fn by_port(
        &mut self,
        port: Port,
        site: &Reader<'_, SiteKeys>,
    ) -> Option<KnownListener> {
        let Port { number, has_tls } = port;
        let found: Vec<_> =
            self.known.iter().filter(|known| known.ports.contains(&number)).collect();

        let (message, advice) = match found[..] {
            [] => return Some(self.add(port, site)),
            [only] if only.is_http && only.has_tls == has_tls => return Some(only.clone()),
            [only] => (
                format!(
                    "this site needs {} on port {number}, which the listener {:?} does not serve",
                    port.scheme().to_uppercase(),
                    only.name
                ),
                if only.is_http && has_tls {
                    "add tls.automatic = true to that listener, or give the site another scheme, port or `listener`"
                } else {
                    "change that listener, or give the site another scheme, port or `listener`"
                },
            ),
            [first, second, ..] => (
                format!(
                    "the listeners {:?} and {:?} both have port {number}",
                    first.name, second.name
                ),
                "name the site's `listener`",
            ),
        };

        site.cx.problem(&site.position, message, Some(advice.into()));
        None
    }

    fn add(&mut self, port: Port, site: &Reader<'_, SiteKeys>) -> KnownListener {
        let scheme = port.scheme();
        let is_usual = port == Port::HTTP || port == Port::HTTPS;
        let is_taken = self.known.iter().any(|known| known.name == scheme);
        let name = if is_usual && !is_taken {
            scheme.to_owned()
        } else {
            format!("{scheme}-{}", port.number)
        };

        let mut table =
            tree::Table::new().with("bind", format!(":{}", port.number)).with("protocol", "http");
        if port.has_tls {
            table.set("tls.automatic", true);
        }
        self.added.push(Generated::new(&name, table, site));

        let listener = KnownListener {
            name,
            ports: vec![port.number],
            is_http: true,
            has_tls: port.has_tls,
            has_redirect: false,
            is_added: true,
            trusts_proxies: false,
            may_restrict: false,
        };
        self.known.push(listener.clone());
        listener
    }
}
