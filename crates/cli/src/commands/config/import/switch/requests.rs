//! The requests by which the script compares the sites before and after the switch.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use evenkeel_config::{Config, Listener, Protocol};
use evenkeel_import::{Authenticator, Renewal};
use evenkeel_route::{HostPattern, PathPattern};
use evenkeel_types::BindAddr;

/// The most paths of one host, with `/`.
const MAX_PATHS: usize = 5;
/// Stands for the hosts of a listener whose routes name none.
const ANY_HOST: &str = "localhost";

/// One line for each request: the address to connect to, and the URL. `hosts` are those that the routes
/// may not name.
pub(super) fn of_sites(config: &Config, hosts: &[String]) -> String {
    let mut lines = String::new();
    for (listener, address) in listeners(config) {
        let scheme = if listener.tls.is_some() { "https" } else { "http" };

        // A browser leaves out the default port, and redirects may repeat the host as it was written.
        let port = match (scheme, address.port()) {
            ("http", 80) | ("https", 443) => String::new(),
            (_, port) => format!(":{port}"),
        };

        for (host, paths) in paths_by_host(listener, hosts) {
            for path in paths.iter().take(MAX_PATHS) {
                lines += &format!("{address} {scheme}://{host}{port}{path}\n");
            }
        }
    }
    lines
}

/// One line for each host that certbot needs: the address, the start of the URL, and the folder.
pub(super) fn of_challenges(config: &Config, renewals: &[Renewal]) -> String {
    let mut lines = String::new();
    for renewal in renewals {
        let Authenticator::Webroot { folder, port, names } = &renewal.authenticator else {
            continue;
        };
        let Some((_, address)) = listeners(config).find(|(_, own)| own.port() == *port) else {
            continue;
        };

        for name in names {
            lines += &format!("{address} http://{name}:{port} {folder}\n");
        }
    }
    lines
}

/// The listeners that an HTTP client on this machine can ask, each with one address for every port.
fn listeners(config: &Config) -> impl Iterator<Item = (&Listener, SocketAddr)> {
    let http = config.listeners.iter().filter(|own| own.protocol() == Protocol::Http);
    let direct = http.filter(|own| own.proxies.as_ref().is_none_or(|proxies| !proxies.is_required));

    direct.flat_map(|listener| {
        let addresses = listener.bind.iter().rev().filter_map(local_address);
        let by_port: BTreeMap<_, _> = addresses.map(|own| (own.port(), own)).collect();
        by_port.into_values().map(move |address| (&**listener, address))
    })
}

fn local_address(bind: &BindAddr) -> Option<SocketAddr> {
    let address = match bind {
        BindAddr::Ip(address) => *address,
        BindAddr::Any(port) => (Ipv4Addr::UNSPECIFIED, *port).into(),
        BindAddr::Unix(_) => return None,
    };

    let ip = match address.ip() {
        IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        ip => ip,
    };
    Some(SocketAddr::new(ip, address.port()))
}

/// Only folders are asked for, since a request for a single script may start a job.
fn paths_by_host(listener: &Listener, more: &[String]) -> BTreeMap<String, BTreeSet<String>> {
    let mut by_host = BTreeMap::<_, BTreeSet<_>>::new();
    let mut for_any_host = BTreeSet::new();

    for route in listener.routes() {
        let prefix =
            route.when.path.iter().filter(|own| !own.is_exact()).map(PathPattern::literal_prefix);
        let folders = prefix.map(|prefix| format!("{}/", prefix.trim_end_matches('/')));
        let paths =
            folders.filter(|path| !path.starts_with("/.well-known/") && !path.contains(' '));

        let Some(pattern) = &route.when.host else {
            for_any_host.extend(paths);
            continue;
        };
        for host in pattern.entries().iter().filter_map(HostPattern::exact) {
            by_host.entry(host.to_owned()).or_default().extend(paths.clone());
        }
    }

    for host in more {
        by_host.entry(host.clone()).or_insert_with(|| for_any_host.clone());
    }
    if by_host.is_empty() {
        by_host.insert(ANY_HOST.to_owned(), for_any_host);
    }

    by_host.values_mut().for_each(|paths| _ = paths.insert("/".to_owned()));
    by_host
}
