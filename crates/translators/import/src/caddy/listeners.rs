//! The sites on the same addresses become a listener.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::rc::Rc;

use super::addresses::Address;
use super::directives::files::error_pages;
use super::handlers::Compiler;
use super::interpreter::decide;
use super::matchers::SiteFacts;
use super::on_demand::AskService;
use super::options::{GlobalOptions, networks};
use super::request::{Request, SiteContext};
use super::syntax::sites;
use super::tls::TlsContext;
use crate::draft::original_route::Entrance;
use crate::draft::{DraftConfig, Listener, Protocol};
use crate::networks::network;
use crate::routes::{RequestCase, Route, explore};
use crate::site::{self, Site};
use crate::statement::{Error, Line, Source, Statement, Status, flattened};
use crate::table::Table;

/// The location of the redirects that Caddy adds.
const AUTOMATIC_REDIRECT: &str = "automatic HTTPS";

const NO_CERTIFICATE_NOTE: &str =
    "no site on this port has a certificate; see docs/guides/https.md";

/// One address of a site block.
#[derive(Clone)]
struct Member {
    block: Line,
    address: Address,
}

/// By the addresses that they listen on.
type Servers = BTreeMap<Vec<String>, Vec<Member>>;

pub(crate) fn translate(lines: &[Line], source: &dyn Source) -> Result<DraftConfig, Error> {
    let options = GlobalOptions::new(lines);
    let mut draft = DraftConfig::default();
    options.write(&mut draft.top);

    let mut servers = Servers::new();
    for block in sites(lines) {
        let own = [block.all("bind"), options.all("default_bind")].concat();
        if let Some(line) = own.iter().find(|line| line.is("* fd/*, * fdgram/*")) {
            return Err(
                line.error("an inherited socket has no address here; name the address instead")
            );
        }

        for address in Address::all(block, &options)? {
            servers
                .entry(binds(block, address.port, &options))
                .or_default()
                .push(Member { block: block.clone(), address });
        }
        block.all("log").into_iter().for_each(|line| access_log(line, &mut draft.top));
    }

    // Our sites find their listener by its port, and add a redirect on port 80 of all addresses.
    let ports: BTreeSet<_> = servers.values().map(|members| members[0].address.port).collect();
    let has_redirects = !options.disables("disable_redirects");
    let has_usual_redirects = has_redirects && (options.http_port, options.https_port) == (80, 443);
    let binds_all = servers.keys().flatten().all(|bind| bind.starts_with(':'));
    let has_tls = servers.values().flatten().any(|member| member.address.is_tls);
    let has_unix = servers.keys().flatten().any(|bind| bind.starts_with("unix:"));
    let uses_sites = ports.len() == servers.len()
        && !has_unix
        && (!has_tls || (has_usual_redirects && binds_all));

    if has_redirects && (!uses_sites || ports.contains(&options.http_port)) {
        add_redirects(&mut servers, &options);
    }

    let mut hosts = BTreeSet::new();
    // Of two sites with the same host, that with TLS gets the host as its name.
    let mut servers = Vec::from_iter(servers);
    servers.sort_by_key(|(_, members)| !members[0].address.is_tls);
    for (binds, members) in servers {
        let mut listener =
            Server { members: &members, options: &options, source }.listener(binds, &mut draft)?;
        for site in listener.sites.iter_mut().filter(|site| !hosts.insert(site.hosts[0].clone())) {
            site.name = Some(format!(
                "{}_{}",
                site.hosts[0].replace(['*', ':', '[', ']'], "_"),
                members[0].address.port
            ));
        }

        if !uses_sites {
            listener.routes = listener.all_routes();
            listener.sites.clear();
        }
        draft.listen(listener);
    }
    Ok(draft)
}

/// Where clients reach a site.
pub(crate) struct Endpoint {
    /// Empty for any host.
    pub(crate) host: String,
    pub(crate) binds: Vec<String>,
    pub(crate) is_tls: bool,
}

/// Those of a site in a configuration that has been translated.
pub(crate) fn endpoints(site: &Line, lines: &[Line]) -> Vec<Endpoint> {
    let options = GlobalOptions::new(lines);
    let endpoint = |Address { host, port, is_tls }| Endpoint {
        host,
        binds: binds(site, port, &options),
        is_tls,
    };
    Address::all(site, &options).into_iter().flatten().map(endpoint).collect()
}

/// In our syntax.
pub(super) fn binds(block: &Line, port: u16, options: &GlobalOptions<'_>) -> Vec<String> {
    let own = block.all("bind");
    let lines = if own.is_empty() { options.all("default_bind") } else { own };
    lines.iter().for_each(|line| drop(line.cite()));

    let address = |word: &str| match word.split_once('/').unwrap_or(("", word)) {
        ("unix", path) => format!("unix:{path}"),
        ("", "0.0.0.0" | "::" | "[::]") => format!(":{port}"),
        (_, "localhost") => format!("127.0.0.1:{port}"),
        (_, host) if host.contains(':') => format!("[{}]:{port}", host.trim_matches(['[', ']'])),
        (_, host) => format!("{host}:{port}"),
    };
    let all: BTreeSet<_> = lines.iter().flat_map(|line| line.rest(1)).map(address).collect();
    if all.is_empty() { vec![address("")] } else { Vec::from_iter(all) }
}

fn access_log(line: &Line, top: &mut Table) {
    if line.all("output discard").is_empty() {
        top.set(
            key!("access_log.format"),
            "json",
            &Statement::new(&line.location, &line.words(), None),
        );
    }
    line.note(
        Status::Changed,
        "one access log has all sites, with its own fields and without filters; see `[access_log]`",
    );
}

/// Adds a site on the HTTP port for each host that has only one with TLS.
fn add_redirects(servers: &mut Servers, options: &GlobalOptions<'_>) {
    let all = servers.values().flatten();
    let on_http = all.clone().filter(|member| member.address.port == options.http_port);
    let mut taken: BTreeSet<_> = on_http.map(|member| member.address.host.clone()).collect();
    let mut secure: Vec<_> = all.filter(|member| member.address.is_tls).cloned().collect();
    secure.sort_by_key(|member| member.address.port != options.https_port);

    for Member { block, address } in
        secure.into_iter().filter(|member| taken.insert(member.address.host.clone()))
    {
        let is_usual = [443, options.https_port].contains(&address.port);
        let port = if is_usual { String::new() } else { format!(":{}", address.port) };
        let redirect = Statement::new(
            AUTOMATIC_REDIRECT,
            &["redir", &format!("https://{{host}}{port}{{uri}}"), "308"],
            None,
        );

        servers.entry(binds(&block, options.http_port, options)).or_default().push(Member {
            block: Statement::new(&block.location, &block.words(), Some(vec![redirect])),
            address: Address { port: options.http_port, is_tls: false, ..address },
        });
    }
}

fn is_automatic_redirect(block: &Line) -> bool {
    matches!(block.children(), [only] if only.location == AUTOMATIC_REDIRECT)
}

struct Server<'a> {
    /// At least one.
    members: &'a [Member],
    options: &'a GlobalOptions<'a>,
    source: &'a dyn Source,
}

impl Server<'_> {
    fn listener(&self, binds: Vec<String>, draft: &mut DraftConfig) -> Result<Listener, Error> {
        let Self { members, options, source } = *self;
        let mut listener = self.with_defaults(binds);
        let rejection = options.write_server(&listener.binds, &mut listener.table).err();
        self.trust_proxies(&mut listener.table);

        let hosts = self.hosts()?;
        let tls = TlsContext {
            options,
            source,
            is_alone: members.iter().all(|member| Rc::ptr_eq(&member.block, &members[0].block)),
        };
        let mut last_block = None;

        for member @ Member { block, address } in members {
            let of_tls = address
                .is_tls
                .then(|| tls.translate(block, address, &mut listener, &mut draft.top).err())
                .flatten();
            let routes = match of_tls.as_ref().or(rejection.as_ref()) {
                Some(rejection) => explore(block, &mut |_| rejection.clone())?,
                None if let Some(forwarding) = &block.forwarding => {
                    let Listener { binds, table, .. } = &listener;
                    let name = binds.join(" ");
                    let entrance = Entrance { name: &name, binds, table, is_tls: address.is_tls };
                    explore(block, &mut |_| forwarding.route(block, &entrance, draft))?
                }
                None => self.routes(member, &hosts, &listener.table, draft)?,
            };

            if address.host.is_empty() {
                listener.routes = routes;
                continue;
            }
            if !address.is_exact() {
                block.note(Status::Changed, "`*` also stands for several labels");
            }

            let site = Site {
                header: address.header(),
                hosts: vec![address.host.clone()],
                name: None,
                line: block.clone(),
                keys: tls.site_keys(block, address),
                routes,
                shares_keys: true,
                names_listener: false,
            };
            let belongs_to_last = last_block.replace(block).is_some_and(|last| {
                Rc::ptr_eq(last, block)
                    || is_automatic_redirect(last) && is_automatic_redirect(block)
            });
            match listener.sites.last_mut() {
                Some(last) if belongs_to_last && last.can_have_alias(&site) => {
                    last.hosts.extend(site.hosts);
                }
                _ => listener.sites.push(site),
            }
        }

        self.certify_on_demand(&tls, &mut listener.table, draft);

        let mut files = HashSet::new();
        listener.certificates.retain(|certificate| files.insert(certificate.content()));
        if members[0].address.is_tls
            && files.is_empty()
            && !listener.table.has(key!("tls.automatic"))
        {
            // No handshake succeeds in Caddy. A listener cannot have TLS without a certificate.
            let rejection = Table::closed(&members[0].block, NO_CERTIFICATE_NOTE);
            listener.routes = explore(&members[0].block, &mut |_| rejection.clone())?;
            listener.sites.clear();
            [key!("tls"), key!("http3")].into_iter().for_each(|key| listener.table.unset(key));
        }

        site::separate(&mut listener.sites, &mut listener.routes);
        Ok(listener)
    }

    fn certify_on_demand(
        &self,
        tls: &TlsContext<'_>,
        listener: &mut Table,
        draft: &mut DraftConfig,
    ) {
        let asking =
            self.members.iter().filter(|member| tls.asks_service(&member.block, &member.address));
        let hosts: Vec<_> = asking.map(|member| member.address.host.as_str()).collect();

        if !hosts.is_empty()
            && let Some(service) = AskService::of(self.options)
        {
            service.write(&hosts, listener, draft);
        }
    }

    /// A listener with Caddy's defaults, where ours would break applications.
    fn with_defaults(&self, binds: Vec<String>) -> Listener {
        let Member { block, address } = &self.members[0];
        let origin = Statement::new(&block.location, &["Caddy's", "defaults"], None);

        // Targets get the canonical path. Caddy reads `/a/.` as `/a`, where routes see `/a/`, so the
        // original path could pass a guard.
        let mut table = Table::default();
        if address.is_tls {
            table.set(key!("http3"), true, &origin);
        }

        let name = match address.port {
            80 | 443 => address.scheme().to_owned(),
            port => format!("{}-{port}", address.scheme()),
        };
        Listener { name, protocol: Protocol::Http, binds, table, ..Listener::default() }
    }

    fn hosts(&self) -> Result<BTreeSet<&str>, Error> {
        let mut hosts = BTreeSet::new();

        for Member { block, address } in self.members {
            if address.is_tls != self.members[0].address.is_tls {
                return Err(
                    block.error("this port has sites with and without TLS; write their schemes")
                );
            }
            if !hosts.insert(&*address.host) {
                return Err(block.error("an earlier site has the same address"));
            }
        }
        Ok(hosts)
    }

    /// In a `reverse_proxy`, `trusted_proxies` only decides on the forwarded headers. For a listener,
    /// it would also let the proxies choose the address that matchers see.
    fn trust_proxies(&self, listener: &mut Table) {
        let lines: Vec<_> =
            self.members.iter().flat_map(|member| flattened(member.block.children())).collect();
        let tests_addresses = lines
            .iter()
            .flat_map(|line| line.words())
            .any(|word| word.contains("remote_ip") || word.contains("client_ip"));

        for line in lines.into_iter().filter(|line| line.is("trusted_proxies")) {
            match (networks(&line.rest(1)), listener.value(key!("http.trust_forwarded"))) {
                (Some(own), Some(known)) if own == *known => {}
                (Some(own), None) if !tests_addresses => {
                    listener.set(key!("http.trust_forwarded"), own, line);
                }
                _ => line.note(
                    Status::Required,
                    "these proxies are not trusted, since that would change other rules",
                ),
            }
        }
    }

    fn routes(
        &self,
        member: &Member,
        hosts: &BTreeSet<&str>,
        listener: &Table,
        draft: &mut DraftConfig,
    ) -> Result<Vec<Route>, Error> {
        let Member { block, address } = member;
        let proxies = listener.value(key!("http.trust_forwarded"));
        let trusts_proxies = proxies.is_some();

        let servers = self.options.all("servers");
        let is_strict = servers.iter().any(|block| !block.all("trusted_proxies_strict").is_empty());
        let strict_words =
            proxies.filter(|_| is_strict).into_iter().flat_map(|list| list.data.strings());
        let strict_proxies: Vec<_> = strict_words.filter_map(network).collect();

        let facts = SiteFacts {
            host: &address.host,
            listener_hosts: hosts,
            is_tls: address.is_tls,
            trusts_proxies,
            strict_proxies: &strict_proxies,
        };
        let steps = Compiler { order: &self.options.order, facts: &facts }.site(block)?;

        let has_php = flattened(block.children())
            .iter()
            .any(|line| line.is("php_fastcgi, transport fastcgi"));
        let site = SiteContext { block, address, source: self.source, has_php, trusts_proxies };
        let pages = error_pages(&mut Request::new(&mut RequestCase::default(), draft, &site, true));

        explore(block, &mut |case| {
            let mut route = decide(&steps, &site, case, draft);
            if route.has(key!("pool")) || route.has(key!("files")) {
                route.extend(&pages);
            }
            route
        })
    }
}
