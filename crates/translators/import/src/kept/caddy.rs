//! Caddy behind Evenkeel. The copy has only the forwarded sites. Evenkeel obtains their public
//! certificates, so Caddy gets its own from its internal CA.

use std::collections::BTreeMap;

use super::{Selection, Server, only};
use crate::caddy::{Endpoint, added, block, endpoints, sites, write};
use crate::draft::original_route::header_obstacle;
use crate::statement::{Forwarding, Line, Statement, flattened};

/// The global options about ports and certificates.
const OF_CONNECTIONS: &str = "http_port, https_port, default_bind, servers, auto_https, email, acme_*, cert_issuer, local_certs, \
    on_demand_tls, default_sni, fallback_sni, skip_install_trust";
const GLOBAL_OPTIONS: [&str; 4] =
    ["auto_https disable_redirects", "default_bind 127.0.0.1", "local_certs", "skip_install_trust"];

pub(super) fn servers(lines: &[Line]) -> Vec<Server> {
    let sites = sites(lines).map(|site| Server::new(site, &site.words().join(" "), true));
    let layer4 = global_options(lines).iter().filter(|line| line.is("layer4"));
    sites.chain(layer4.map(|block| Server::new(block, "layer4", false))).collect()
}

fn global_options(lines: &[Line]) -> &[Line] {
    lines.first().filter(|first| first.words().is_empty()).map_or(&[], |block| block.children())
}

pub(super) fn reduced(lines: &[Line], selection: &Selection) -> Vec<Line> {
    let is_ours = |option: &&Line| {
        !selection.has(option)
            && (!selection.is_all || option.is(OF_CONNECTIONS) || option.is("admin"))
    };
    let reduce = |line: &Line| {
        if line.words().is_empty() {
            let options = line.children().iter().filter(is_ours).cloned().collect();
            return Statement::new(&line.location, &line.words(), Some(options));
        }
        if line.block.is_none() || !selection.has(line) {
            return line.clone();
        }

        let obstacle = header_obstacle(&flattened(line.children()));
        let forwarding = Forwarding::new(&selection.ports, obstacle);
        Statement::forwarded(line, only(line, "bind, tls, log"), forwarding)
    };
    lines.iter().map(reduce).collect()
}

pub(super) fn copy(lines: &[Line], selection: &Selection, ports: &BTreeMap<String, u16>) -> String {
    let own_options = global_options(lines);
    let mut global: Vec<_> =
        own_options.iter().filter(|line| !line.is(OF_CONNECTIONS)).cloned().collect();
    global.extend(GLOBAL_OPTIONS.map(added));

    let mut servers = BTreeMap::new();
    let mut routes = Vec::new();
    let mut copies = Vec::new();
    for site in sites(lines).filter(|site| selection.has(site)) {
        for endpoint in endpoints(site, lines) {
            let Some(&port) = ports.get(&endpoint.binds.join(" ")) else { continue };
            servers.entry(port).or_insert_with(|| server_options(port, &endpoint, own_options));
            copies.push(moved_site(site, &endpoint, port, &mut routes));
        }
    }
    global.extend(servers.into_values());

    let mut text = String::new();
    write(&[vec![block("", global)], routes, copies].concat(), &mut text);
    text
}

fn moved_site(site: &Line, endpoint: &Endpoint, port: u16, routes: &mut Vec<Line>) -> Line {
    let own = site.children().iter().filter(|line| !line.is("bind, tls"));
    let handles_errors = flattened(site.children()).iter().any(|line| line.is("handle_errors"));
    let mut directives: Vec<_> = own.map(|line| adapted(line, handles_errors, routes)).collect();
    if endpoint.is_tls && endpoint.host.is_empty() {
        directives.push(block("tls internal", vec![added("on_demand")]));
    }

    let scheme = if endpoint.is_tls { "https" } else { "http" };
    block(&format!("{scheme}://{}:{port}", endpoint.host), directives)
}

/// The line as it must be in the copy. Reading has put each named route into its `invoke`.
fn adapted(line: &Line, handles_errors: bool, routes: &mut Vec<Line>) -> Line {
    // A close would count as a failure of Caddy. `error` is next in the order of directives, but
    // `handle_errors` could pass the request on.
    if line.is("abort") && !handles_errors {
        return Statement::new("", &[&["error"], &line.rest(1)[..], &["403"]].concat(), None);
    }

    let Some(inner) = &line.block else { return line.clone() };
    let inner: Vec<_> = inner.iter().map(|own| adapted(own, handles_errors, routes)).collect();
    let mut words = line.words();
    if !line.is("invoke") {
        return Statement::new("", &words, Some(inner));
    }

    let name = format!("{}-{}", words.pop().unwrap_or_default(), routes.len());
    routes.push(block(&format!("&({name})"), inner));
    words.push(&name);
    Statement::new("", &words, None)
}

/// The `servers` block of a port on loopback, with the options that the public port had.
fn server_options(port: u16, endpoint: &Endpoint, global: &[Line]) -> Line {
    let blocks = || global.iter().filter(|line| line.is("servers"));
    let own = blocks().find(|block| endpoint.binds.iter().any(|bind| bind == block.word(1)));
    let own = own.or_else(|| blocks().find(|block| block.word(1).is_empty()));

    let options = own.into_iter().flat_map(|block| block.children());
    let mut options: Vec<_> =
        options.filter(|line| !line.is("name, protocols, listener_wrappers")).cloned().collect();

    let proxy_protocol = block("proxy_protocol", vec![added("allow 127.0.0.1/32")]);
    options.push(block("listener_wrappers", vec![proxy_protocol, added("tls")]));
    options.push(added("protocols h1 h2"));
    block(&format!("servers 127.0.0.1:{port}"), options)
}
