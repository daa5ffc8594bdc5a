//! Writes the servers of an address as sites, where that means the same as routes with hosts.

use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_route::HostPattern;

use crate::draft::Listener;
use crate::request_set::{Field, RequestSet};
use crate::routes::{MAX_ORDER, Route};
use crate::site::{self, Site, host_pattern};
use crate::statement::{Error, Line};
use crate::table::{PATH_REWRITES, Table};

/// More hosts are written as routes, whose number has a clear limit. Aliases add no routes.
const MAX_HOSTS: usize = 4 * evenkeel_config::limits::MAX_ROUTES;

/// Returns the routes of a server for some requests.
pub(super) type Explore<'e, 'l> =
    dyn FnMut(&'l Line, RequestSet) -> Result<ServerRoutes, Error> + 'e;

pub(super) struct ServerRoutes {
    pub(super) routes: Vec<Route>,
    /// Otherwise, every host of the server has these routes.
    pub(super) depends_on_host: bool,
}

type SitesAndRoutes = (Vec<Site>, Vec<Route>);

struct ServerHost<'l> {
    host: String,
    server: &'l Line,
    line: &'l Line,
}

/// The sites, and the routes of the default server. `None` if sites cannot express these servers.
pub(super) fn of_servers<'l>(
    servers: &[&'l Line],
    default: &'l Line,
    explore: &mut Explore<'_, 'l>,
) -> Result<Option<SitesAndRoutes>, Error> {
    let Some(hosts) = hosts(servers, default) else { return Ok(None) };

    let mut sites: Vec<Site> = Vec::new();
    // The server of the last site, if its routes are the same for all its hosts.
    let mut uniform_server = None;
    for ServerHost { host, server, line } in &hosts {
        let routes = match sites.last() {
            Some(last) if uniform_server == Some(Rc::as_ptr(server)) => last.routes.clone(),
            _ => {
                let Some(found) = routes_of_host(host, server, explore)? else { return Ok(None) };
                uniform_server = (!found.depends_on_host).then_some(Rc::as_ptr(server));
                found.routes
            }
        };

        let site = Site {
            header: host.clone(),
            hosts: vec![host.clone()],
            name: None,
            line: Line::clone(line),
            keys: Table::default(),
            routes,
            shares_keys: true,
            names_listener: true,
        };
        match sites.last_mut() {
            Some(last) if Rc::ptr_eq(&last.line, line) && last.can_have_alias(&site) => {
                last.hosts.push(host.clone());
            }
            _ => sites.push(site),
        }
    }

    let mut others = explore(default, RequestSet::default())?.routes;
    let patterns: Vec<_> = hosts.iter().map(|one| host_pattern(&one.host)).collect();
    let mut own_hosts = others.iter().filter_map(|route| route.when.texts.get(&Field::Host));
    if own_hosts.any(|own| !patterns.iter().all(|pattern| pattern.excludes(own))) {
        return Ok(None);
    }

    site::separate(&mut sites, &mut others);
    let mut all = sites.iter().flat_map(|site| &site.routes).chain(&others);
    let fits = all.all(|route| route.order <= Some(MAX_ORDER));
    Ok(fits.then_some((sites, others)))
}

/// The routes without their condition for the host. `None` if a site cannot express them.
fn routes_of_host<'l>(
    host: &str,
    server: &'l Line,
    explore: &mut Explore<'_, 'l>,
) -> Result<Option<ServerRoutes>, Error> {
    let pattern = host_pattern(host);
    let mut found = explore(server, RequestSet::text(Field::Host, pattern.clone()))?;

    let mut all_hosts = found.routes.iter_mut().map(|route| route.when.texts.remove(&Field::Host));
    let has_one_host = all_hosts.all(|own| own.as_ref() == Some(&pattern));
    Ok((has_one_host && !rewrites_past_rules(&found.routes)).then_some(found))
}

/// Gives the further sites of a host another header and name. The site with TLS keeps the host's.
pub(super) fn distinguish(listeners: &mut [Listener]) {
    let mut listeners: Vec<_> = listeners.iter_mut().collect();
    listeners.sort_by_key(|listener| listener.certificates.is_empty());

    let mut headers = BTreeSet::new();
    for listener in listeners {
        let scheme = if listener.certificates.is_empty() { "http" } else { "https" };
        let port = listener.binds[0].rsplit(':').next().unwrap_or_default();
        for site in &mut listener.sites {
            let host = &site.hosts[0];
            if headers.contains(&site.header) {
                site.name = Some(format!("{}_{port}", host.replace('*', "_")));
                site.header = format!("{scheme}://{host}");
            }
            if headers.contains(&site.header) {
                site.header = format!("{scheme}://{host}:{port}");
            }
            headers.insert(site.header.clone());
        }
    }
}

/// `None` if there is none, or if a server has another kind of name than a host or `*.HOST`.
fn hosts<'l>(servers: &[&'l Line], default: &'l Line) -> Option<Vec<ServerHost<'l>>> {
    let lines = servers
        .iter()
        .flat_map(|server| server.all("server_name").into_iter().map(|line| (*server, line)));
    let names: Vec<_> = lines
        .flat_map(|(server, line)| line.rest(1).into_iter().map(move |name| (server, line, name)))
        .collect();
    let exact: BTreeSet<_> = names.iter().map(|(.., name)| name.to_ascii_lowercase()).collect();

    let mut seen = BTreeSet::new();
    let mut all = Vec::new();
    for (server, line, name) in names {
        let name = name.to_ascii_lowercase();
        let forms = match name.strip_prefix('.') {
            Some(parent) if exact.contains(parent) => vec![format!("*{name}")],
            Some(parent) => vec![parent.to_owned(), format!("*{name}")],
            // By convention, it stands for no host.
            None if name == "_" => continue,
            None => vec![name],
        };

        for host in forms.into_iter().filter(|host| seen.insert(host.clone())) {
            if !host.starts_with('~') && !host.contains('$') && host.parse::<HostPattern>().is_ok()
            {
                all.push(ServerHost { host, server, line });
            } else if !Rc::ptr_eq(server, default) || host.contains('$') {
                return None;
            }
        }
    }

    // The default server needs a site only where a wildcard would take its host.
    let of_others = all.iter().filter(|one| !Rc::ptr_eq(one.server, default));
    let suffixes: Vec<_> =
        of_others.filter_map(|one| Some(one.host.strip_prefix('*')?.to_owned())).collect();
    all.retain(|one| {
        !Rc::ptr_eq(one.server, default) || suffixes.iter().any(|end| one.host.ends_with(end))
    });

    Some(all).filter(|all| (1..=MAX_HOSTS).contains(&all.len()))
}

/// A site applies its rules to the path after a rewrite too, and nginx does not.
fn rewrites_past_rules(routes: &[Route]) -> bool {
    let tables = || routes.iter().map(|route| &route.table);
    let guards = evenkeel_config::guard_keys();
    let has_other_rules = |own: &Table, other: &Table| {
        let rejects = other.is_rejection();
        let has_same_content = own.value(key!("pool")) == other.value(key!("pool"))
            || (own.has(key!("files")) && other.has(key!("files")));
        rejects
            || (has_same_content
                && (other.has(key!("files")) || own.part(&guards) != other.part(&guards))
                && !std::ptr::eq(own, other))
    };

    let mut rewriting = tables().filter(|table| table.part(&PATH_REWRITES).has_keys());
    rewriting.any(|own| tables().any(|other| has_other_rules(own, other)))
}
