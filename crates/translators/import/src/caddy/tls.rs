//! `tls`, and automatic HTTPS.

use super::addresses::Address;
use super::dns;
use super::on_demand::AskService;
use super::options::GlobalOptions;
use crate::draft::Listener;
use crate::statement::Status::{Changed, Missing, Required};
use crate::statement::{Line, NoteRule, Source, UNKNOWN_DIRECTIVE_NOTE};
use crate::table::{Key, RuleResult, Table};

const ISSUER: &str = "acme";
/// For the sites with a DNS provider of their own.
const DNS_ISSUER: &str = "dns";

const REMARKS: &[NoteRule] = &[
    (
        Changed,
        "ciphers, curves, protocols, alpn, key_type, reuse_private_keys",
        "TLS 1.2 and 1.3 are used, with all ciphers that are secure",
    ),
    (Missing, "resolvers, propagation_*, dns_ttl", "see `dns` of the issuer"),
    (
        Required,
        "on_demand",
        "these hosts get no certificate without an `ask` with a plain HTTP URL; see `tls.automatic.on_demand`",
    ),
    (Required, "dns*, issuer, eab, get_certificate, ca, ca_root", "see docs/guides/https.md"),
];

pub(super) struct TlsContext<'a> {
    pub(super) options: &'a GlobalOptions<'a>,
    pub(super) source: &'a dyn Source,
    /// Whether the listener serves only one site block, and so can take that block's settings.
    pub(super) is_alone: bool,
}

impl TlsContext<'_> {
    /// Gives the listener a certificate for one address of a site.
    pub(super) fn translate(
        &self,
        block: &Line,
        address: &Address,
        listener: &mut Listener,
        top: &mut Table,
    ) -> RuleResult {
        let lines = block.all("tls");
        let settings: Vec<_> = lines.iter().flat_map(|line| line.children()).collect();

        let files: Vec<_> =
            lines.iter().chain(&settings).filter_map(|line| self.certificate(line)).collect();
        if files.is_empty() {
            self.automate(block, address, &mut listener.table, top);
        }
        listener.certificates.extend(files);

        for line in settings {
            match line.words()[..] {
                ["load", _] | ["issuer", "internal"] => drop(line.cite()),
                ["dns", ..] if dns::provider(line, "").is_some() => drop(line.cite()),
                ["on_demand"] if self.asks_service(block, address) => listener.table.cite(line),
                ["on_demand"] if self.needs_no_request(block, address) => {
                    line.note(Changed, "the certificate is obtained at the start");
                }
                ["protocols", "tls1.3", ..] if self.is_alone => listener.table.set(key!("tls.min_version"), "1.3", line),
                ["client_auth"] => self.client_auth(line, &mut listener.table).ok_or_else(|| {
                    Table::closed(line, "client certificates need one CA file, and apply to all sites of a listener; see `tls.client_ca`")
                })?,
                _ if line.remark(REMARKS).is_some() => {}
                _ => return Err(Table::closed(line, UNKNOWN_DIRECTIVE_NOTE)),
            }
        }
        Ok(())
    }

    /// The keys that the site of an address needs.
    pub(super) fn site_keys(&self, block: &Line, address: &Address) -> Table {
        let has_files = block
            .all("tls")
            .iter()
            .any(|line| line.words().len() == 3 || !line.all("load").is_empty());
        let needs_certificate =
            address.is_tls && !has_files && !self.options.disables("disable_certs");

        let mut keys = Table::default();
        if needs_certificate
            && !self.source.is_local_host(&address.host)
            && let Some(line) = self.internal_issuer(block)
        {
            keys.set(key!("issuer"), "local", line);
        } else if needs_certificate && let Some(line) = own_provider(block) {
            keys.set(key!("issuer"), DNS_ISSUER, line);
        } else if needs_certificate
            && self.lacks_dns_provider(address)
            && !self.asks_service(block, address)
        {
            keys.set(key!("issuer"), "local", block);
            block.note(
                Required,
                "a public certificate for a wildcard needs a DNS provider, so this site has one from \
                 Evenkeel's own CA; see docs/guides/wildcard-certificates.md",
            );
        }
        keys
    }

    pub(super) fn asks_service(&self, block: &Line, address: &Address) -> bool {
        AskService::for_site(block, address, self.options).is_some()
    }

    /// Whether the certificate of a site can be obtained before a client has named its host.
    fn needs_no_request(&self, block: &Line, address: &Address) -> bool {
        address.is_exact() || (!address.host.is_empty() && self.internal_issuer(block).is_some())
    }

    /// For a site without a provider of its own.
    fn lacks_dns_provider(&self, address: &Address) -> bool {
        let mut providers = self.options.all("acme_dns").into_iter();

        address.host.starts_with('*')
            && !self.source.is_local_host(&address.host)
            && providers.all(|line| dns::provider(line, "").is_none())
    }

    /// The line that chooses Caddy's own CA.
    fn internal_issuer<'l>(&'l self, block: &'l Line) -> Option<&'l Line> {
        let short = [block.all("tls internal"), self.options.all("local_certs")].concat().pop();
        short.or_else(|| block.all("tls").iter().find_map(|line| line.all("issuer internal").pop()))
    }

    fn certificate(&self, line: &Line) -> Option<Table> {
        let keys: &[&str] = match line.words()[..] {
            ["tls", _, _] => &[key!("cert"), key!("key")],
            ["load", _] => &[key!("directory")],
            _ => return None,
        };

        let mut table = Table::default();
        for (key, file) in keys.iter().zip(line.rest(1)) {
            table.set(*key, self.source.absolute(file), line);
        }
        drop(line.cite());
        Some(table)
    }

    fn automate(&self, block: &Line, address: &Address, listener: &mut Table, top: &mut Table) {
        let own = block.all("tls");
        let internal = self.internal_issuer(block);

        let has_names = !address.host.is_empty() || self.asks_service(block, address);
        if !has_names || self.options.disables("disable_certs") {
            return block.note(
                Changed,
                "this site has no certificate of its own; see docs/guides/https.md",
            );
        }
        if internal.is_some() || self.source.is_local_host(&address.host) {
            internal.unwrap_or(block).note(
                Changed,
                "the certificate is from Evenkeel's own CA; run `evenkeel certificate trust`",
            );
            return listener.set(key!("tls.automatic"), true, block);
        }

        listener.set(key!("tls.automatic"), true, block);
        let provider = own_provider(block);
        let issuer = if provider.is_some() { DNS_ISSUER } else { ISSUER };

        let line = provider.or(self.options.all("acme_dns").pop());
        if let Some((line, keys)) = line.and_then(|line| Some((line, dns::provider(line, issuer)?)))
        {
            let earlier = top.named(issuer).part(&[key!("issuer.NAME.dns")]);
            if earlier.has_keys() && earlier != keys {
                line.note(
                    Required,
                    "an earlier site has another provider or token; add an issuer for this site",
                );
            } else {
                top.extend(&keys);
            }
        }

        if !top.named(issuer).has(key!("issuer.NAME.accept_terms")) {
            top.set(Key::named(key!("issuer.NAME.accept_terms"), issuer), true, block);
            block.note(Changed, "`accept_terms` agrees to the terms of the CA, which is Let's Encrypt by default, as running Caddy did");
        }
        for line in self.options.all("email, acme_ca, acme_ca_root").into_iter().chain(own) {
            let (key, value) = match line.words()[..] {
                ["acme_ca", url] => (key!("issuer.NAME.directory"), url.to_owned()),
                ["acme_ca_root", file] => (key!("issuer.NAME.ca"), self.source.absolute(file)),
                [_, email] if email.contains('@') => (key!("issuer.NAME.email"), email.to_owned()),
                _ => continue,
            };
            top.set(Key::named(key, issuer), value, line);
        }
    }

    fn client_auth(&self, block: &Line, listener: &mut Table) -> Option<()> {
        let mut keys = Table::default();

        for line in block.children() {
            let file = match line.words()[..] {
                ["mode", mode @ ("require_and_verify" | "verify_if_given")] => {
                    let mode = if mode == "verify_if_given" { "optional" } else { "required" };
                    keys.set(key!("tls.client_certificate"), mode, line);
                    continue;
                }
                ["trusted_ca_cert_file", file] | ["trust_pool", "file", file]
                    if line.block.is_none() =>
                {
                    file
                }
                ["trust_pool", "file"]
                    if let [only] = line.children()
                        && let ["pem_file", file] = only.words()[..] =>
                {
                    keys.cite(only);
                    file
                }
                _ => return None,
            };
            (!keys.has(key!("tls.client_ca")))
                .then(|| keys.set(key!("tls.client_ca"), self.source.absolute(file), line))?;
        }

        (self.is_alone && keys.has(key!("tls.client_ca"))).then(|| listener.extend(&keys))
    }
}

/// The `dns` of a site, if we know its provider.
fn own_provider(block: &Line) -> Option<&Line> {
    let mut lines = block.all("tls").into_iter().flat_map(|line| line.all("dns"));
    lines.find(|line| dns::provider(line, "").is_some())
}
