//! Lets targets see the public URL that a proxy in front of the original has described.
//!
//! We drop the `X-Forwarded-*` headers of a peer that is not trusted, and add a `Forwarded` about
//! our own connection, which frameworks may prefer to `X-Forwarded-Proto`. The originals do neither.
//! `http.trust_forwarded` is no substitute, since clients could then choose the address that
//! guards see.

use std::collections::BTreeSet;

use super::{DraftConfig, Listener, Protocol};
use crate::statement::{Line, Statement};
use crate::table::{HeaderChange, Side, Table};

/// The scheme and the host are passed on by [`Table::keep_proxy_headers`].
pub(crate) const URL_HEADERS: [&str; 4] =
    ["x-forwarded-port", "x-forwarded-prefix", "x-forwarded-scheme", "x-forwarded-ssl"];

impl DraftConfig {
    pub(crate) fn keep_url_headers(&mut self, program: &str) {
        let line = Statement::new(program, &["default"], None);

        for listener in self.listeners.iter_mut().filter(|own| own.needs_url_headers(program)) {
            // Loop detection needs `Forwarded`.
            let has_loop = !listener.looping_targets(&self.pools).is_empty();
            let mut identities = BTreeSet::new();
            for route in listener.routes_mut() {
                identities.extend(route.table.identity_headers().into_iter().map(str::to_owned));
            }

            for route in listener.routes_mut().filter(|route| route.table.has(key!("pool"))) {
                for name in URL_HEADERS.into_iter().filter(|name| !identities.contains(*name)) {
                    keep(name, &line, &mut route.table);
                }
                if !has_loop {
                    route.table.header(Side::Request, "forwarded", HeaderChange::Remove, &line);
                }
            }
        }
    }
}

impl Listener {
    fn needs_url_headers(&self, program: &str) -> bool {
        // A Caddy that obtains certificates and trusts no proxy is taken to face its clients.
        let is_edge = program == "caddy" && self.table.has(key!("tls.automatic"));
        // In nginx, trust only decides the address of the client.
        let trusts_headers = program != "nginx" && self.table.has(key!("http.trust_forwarded"));
        self.protocol == Protocol::Http && !trusts_headers && !is_edge
    }
}

/// Passes on a header, unless the original has a rule for it.
fn keep(name: &str, line: &Line, route: &mut Table) {
    let has_rule = route.changed_request_headers().any(|own| {
        own == name || own.strip_suffix('*').is_some_and(|prefix| name.starts_with(prefix))
    });
    let parameter = format!("HTTP_{}", name.to_ascii_uppercase().replace('-', "_"));

    if !has_rule && !route.named(&parameter).has_keys() {
        route.header(Side::Request, name, HeaderChange::Set(format!("{{header:{name}}}")), line);
    }
}
