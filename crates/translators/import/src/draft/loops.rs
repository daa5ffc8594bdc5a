//! Finds routes that forward to their own listener. The originals allow that, for example with
//! another host or path, but we reject the second pass as a loop.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use super::{DraftConfig, Listener, Pool, Protocol};
use crate::pattern::Pattern;
use crate::request_set::Field;
use crate::site::host_pattern;
use crate::statement::{Line, Status};

const NOTE: &str = "a request that returns to its listener gets 508; name the final target instead";

impl DraftConfig {
    pub(crate) fn note_loops(&self) {
        for listener in self.listeners.iter().filter(|own| own.protocol == Protocol::Http) {
            for line in listener.looping_targets(&self.pools) {
                line.note(Status::Required, NOTE);
            }
        }
    }
}

impl Listener {
    /// The lines of the targets that lead back to this listener.
    pub(super) fn looping_targets<'p>(&self, pools: &'p [Pool]) -> Vec<&'p Line> {
        let used: BTreeSet<_> =
            self.written_routes().filter_map(|route| route.table.string(key!("pool"))).collect();
        let of_sites: Vec<_> =
            self.sites.iter().flat_map(|site| &site.hosts).map(|host| host_pattern(host)).collect();
        let of_routes =
            self.written_routes().filter_map(|route| route.when.texts.get(&Field::Host));
        let hosts = of_routes.chain(&of_sites);
        // A name without a dot is more likely that of another container.
        let hosts = hosts.map(Pattern::example).filter(|host| host.contains('.')).collect();

        let mut lines = Vec::new();
        let pools = pools.iter().filter(|pool| used.contains(&*pool.name));
        for target in pools.flat_map(|pool| &pool.targets) {
            if let Some(address) = target.string(key!("address"))
                && self.binds.iter().any(|bind| reaches(address, bind, &hosts))
                && let Some(line) = target.line(key!("address"))
            {
                lines.push(line);
            }
        }
        lines
    }
}

/// Returns true if a connection to `target` arrives at `bind`, whose listener serves `hosts`.
fn reaches(target: &str, bind: &str, hosts: &BTreeSet<String>) -> bool {
    let Some((host, port)) = target.rsplit_once(':') else { return false };
    let Some(bound) = bind.strip_suffix(&format!(":{port}")) else { return false };
    let is_loopback = target.parse::<SocketAddr>().is_ok_and(|own| own.ip().is_loopback());

    match bound {
        _ if host == bound || hosts.contains(host) => true,
        "" | "0.0.0.0" | "[::]" => is_loopback || host == "localhost",
        "127.0.0.1" | "[::1]" => host == "localhost",
        _ => false,
    }
}
