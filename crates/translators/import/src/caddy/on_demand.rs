//! `on_demand_tls`: a service decides which names get a certificate.

use super::addresses::Address;
use super::options::GlobalOptions;
use crate::draft::{DraftConfig, Pool};
use crate::statement::{Line, Status};
use crate::table::Table;
use crate::values::list;

/// The service of `ask`.
pub(super) struct AskService<'l> {
    line: &'l Line,
    address: String,
    path: &'l str,
}

impl<'l> AskService<'l> {
    /// `None` unless it has a plain HTTP URL without a query.
    pub(super) fn of(options: &GlobalOptions<'l>) -> Option<Self> {
        let line = options.all("on_demand_tls").pop()?.all("ask, permission http").pop()?;
        let url = line.words().pop()?.strip_prefix("http://")?;
        if url.contains(['?', '{', '@']) {
            return None;
        }

        let (host, path) = url.find('/').map_or((url, "/"), |at| url.split_at(at));
        let has_port = host.contains(':') && !host.ends_with(']');
        let address = if has_port { host.to_owned() } else { format!("{host}:80") };
        Some(Self { line, address, path })
    }

    /// The service, if the certificates for this address of a site depend on it.
    pub(super) fn for_site(
        block: &Line,
        address: &Address,
        options: &GlobalOptions<'l>,
    ) -> Option<Self> {
        let is_on_demand = block.all("tls").iter().any(|line| !line.all("on_demand").is_empty());
        let is_internal =
            !block.all("tls internal").is_empty() || !options.all("local_certs").is_empty();
        if !is_on_demand || is_internal || !address.is_tls || address.is_exact() {
            return None;
        }
        Self::of(options)
    }

    /// `hosts` are wildcards, or empty for any host.
    pub(super) fn write(&self, hosts: &[&str], listener: &mut Table, draft: &mut DraftConfig) {
        let Self { line, address, path } = self;
        let mut target = Table::default();
        target.set(key!("address"), address, line);
        let pool =
            draft.pool(Pool { name: "ask".to_owned(), targets: vec![target], ..Pool::default() });

        let names = hosts.iter().map(|host| if host.is_empty() { "*" } else { host });
        listener.unset(key!("tls.automatic"));
        listener.set(key!("tls.automatic.on_demand.names"), list(names), line);
        listener.set(key!("tls.automatic.on_demand.ask.pool"), pool, line);
        listener.set(key!("tls.automatic.on_demand.ask.path"), *path, line);
        line.note(Status::Changed, "`on_demand.rate` limits how many new names are ordered");
    }
}
