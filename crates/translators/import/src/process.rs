//! Settings of the process that depend on the whole result: name servers and privileges.

use std::net::SocketAddr;

use crate::draft::{DraftConfig, NameLookup};
use crate::statement::{Line, Status};
use crate::values::list;

/// In a container, the system asks Docker's name server too.
const DOCKER_NAMESERVER: &str = "127.0.0.11:53";
/// Those of Cloudflare, Google and Quad9.
const PUBLIC_NAMESERVERS: [&str; 5] = ["1.1.1.1", "1.0.0.1", "8.8.8.8", "8.8.4.4", "9.9.9.9"];

/// Sets the name servers, if all names of targets use the same.
pub(crate) fn resolver(draft: &mut DraftConfig) {
    let lookups: Vec<&NameLookup> = draft.pools.iter().flat_map(|pool| &pool.lookups).collect();
    let own = lookups.iter().filter(|lookup| !lookup.nameservers.is_empty());
    let Some(first) = own.clone().next() else { return };

    if lookups.iter().all(|other| other.nameservers == first.nameservers) {
        draft.top.set(key!("resolver.nameservers"), list(&first.nameservers), &first.line);
        return own.for_each(|lookup| draft.top.cite(&lookup.line));
    }

    for NameLookup { nameservers, line } in own {
        if nameservers.iter().all(|server| knows_no_further_names(server)) {
            line.note(Status::Changed, "the name servers of the system are used for all targets");
        } else {
            line.note(
                Status::Required,
                "Evenkeel uses the same name servers for all targets, but the original uses these \
                 name servers only for some; see `[resolver]`",
            );
        }
    }
}

/// Whether the name servers of the system know all names that this one does.
fn knows_no_further_names(server: &str) -> bool {
    let is_public = |address: SocketAddr| PUBLIC_NAMESERVERS.contains(&&*address.ip().to_string());
    server == DOCKER_NAMESERVER || server.parse().is_ok_and(is_public)
}

/// Sets `privileges.user` or `privileges.group`.
pub(crate) fn identity(draft: &mut DraftConfig, key: &'static str, name: &str, line: &Line) {
    draft.top.set(key, name, line);
    line.note(
        Status::Changed,
        "reloads read the configuration as this user; remove `privileges` if the service manager sets the user",
    );
}

/// The files and folders with the certificates, keys and revocation lists of listeners and pools.
fn certificate_paths(draft: &DraftConfig) -> Vec<&str> {
    const KEYS: [&str; 10] = [
        key!("cert"),
        key!("key"),
        key!("directory"),
        key!("tls.client_ca"),
        key!("tls.client_crl"),
        key!("tls.ca"),
        key!("tls.certificate"),
        key!("tls.key"),
        key!("health.ca"),
        key!("health.certificate"),
    ];

    let mut tables: Vec<_> = draft.pools.iter().map(|pool| &pool.table).collect();
    for listener in &draft.listeners {
        tables.push(&listener.table);
        tables.extend(&listener.certificates);
    }
    tables.into_iter().flat_map(|table| KEYS.iter().filter_map(|key| table.string(key))).collect()
}

/// Sets `chroot`, unless the result needs files that HAProxy opens before it enters the folder.
pub(crate) fn chroot(draft: &mut DraftConfig, folder: &str, line: &Line) {
    let resolves = draft.pools.iter().any(|pool| !pool.lookups.is_empty());
    let mut binds = draft.listeners.iter().flat_map(|listener| &listener.binds);
    let is_unix = |address: &str| address.starts_with("unix:");
    if !resolves && certificate_paths(draft).is_empty() && !binds.any(|address| is_unix(address)) {
        draft.top.set(key!("privileges.chroot"), folder, line);
        return line.note(
            Status::Changed,
            "a reload needs the configuration inside of this folder; see docs/operations/systemd.md",
        );
    }
    let mut targets = draft.pools.iter().flat_map(|pool| &pool.targets);
    if targets.any(|target| target.string(key!("address")).is_some_and(is_unix)) {
        line.note(Status::Required, "put this folder before the socket paths of targets");
    }
    line.note(
        Status::Missing,
        "certificates, host names and listening sockets need files inside of `privileges.chroot`; see docs/operations/systemd.md",
    );
}
