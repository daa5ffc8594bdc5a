//! The targets of a pool.

use std::collections::HashMap;

use evenkeel_types::{AgentKind, Labels, TargetAddr, TargetName, Weight};

use evenkeel_schema::prelude::*;
use evenkeel_schema::values::{address, labels};

pub(super) const ADDRESS: &str =
    "an address such as \"10.0.0.1:8080\", \"web1:8080\" or \"unix:/run/app.sock\"";

/// An entry of `targets`.
pub(super) const ENTRY: ValueKind =
    ValueKind::CustomSyntaxOr { what: ADDRESS, table: TargetKeys::SECTION };

table! {
    /// Targets that are listed outside of the configuration.
    LISTING: ListingKeys = "";

    /// As in a pool.
    targets: List = list(&ENTRY, MAX_TARGETS).required();
}

section! {
    /// A target with options: `{ address = "10.0.0.2:8080", weight = 3 }`.
    TARGET: TargetKeys = "pool.NAME.targets";
    pub struct Target, read(reader, schemes: &mut Schemes<'a>);

    /// A host name is a single target: it is looked up again when its TTL expires, and its
    /// addresses are tried in order until one accepts; those that recently did not respond are
    /// tried last. A trailing dot (`db.internal.:5432`) disables search domains. `http://` is
    /// optional; without a port it means port 80. `https://` enables TLS for the whole pool;
    /// without a port it means port 443.
    pub address?: TargetAddr = form(ADDRESS).required(),
        read reader.required(TARGET.address).and_then(|item| schemes.address(&item));
    /// Shown beside the address in `status`, `top` and the dashboard. `evenkeel target` and the API
    /// accept it instead of the address, if only one target of the pool has it.
    pub name: Option<TargetName> = form("a name such as \"web1\"");
    /// Such as `{ shard = "a" }`. Routes, scripts and filters can [select targets](../guides/subsets.md)
    /// by them.
    pub labels: Labels = map(),
        read labels::read(reader, TARGET.labels),
        print |target, out| labels::print(TARGET.labels, &target.labels, out);
    /// The target's share of the traffic, relative to the others; 0 drains it.
    /// Why this default: Targets get equal shares.
    weight: u16 = count(0, Weight::MAX as u64).or(1),
        print |target, out| out.put(TARGET.weight, &target.weight.as_u16());
    let weight = read_count(reader, TARGET.weight);
    /// Its share of the traffic.
    pub weight: Weight => weight.and_then(Weight::new).unwrap_or(Weight::ONE);
    /// Lower numbers are preferred: a higher one is used only if all lower ones are unavailable.
    /// Why this default: No target is a backup.
    pub priority: u16 = count(0, MAX_PRIORITY).or(0),
        read read_count(reader, TARGET.priority).unwrap_or(0);
    /// The most concurrent connections (TCP) or requests (HTTP) over all workers. Idle HTTP/1
    /// connections count too, and move to the worker that needs one. Probes do not count, but one
    /// connection is closed if a probe gets no prompt response at the limit. Without this key, there
    /// is no limit.
    pub max_connections: Option<u32> = count(1, MAX_CONNECTIONS),
        read read_count(reader, TARGET.max_connections);
    /// Probes of this target use this port, even if `health.port` is set.
    pub health_port: Option<u16> = count(1, 65_535),
        read read_count::<_, u16>(reader, TARGET.health_port);
    let () = if health_port.is_some() && matches!(address, Some(TargetAddr::Unix(_))) {
        reader.conflict(TARGET.health_port, "a unix socket has no port", "remove `health_port`");
    };

    /// It is an agent that serves a range of ports.
    pub has_ports: bool => false;
    /// The traffic that it serves, if it is an agent.
    pub agent_kind: AgentKind => AgentKind::Unknown;
}

impl Target {
    /// A target with default settings.
    pub fn new(address: TargetAddr) -> Self {
        Self {
            address,
            name: None,
            labels: Labels::default(),
            weight: Weight::ONE,
            priority: 0,
            max_connections: None,
            health_port: None,
            has_ports: false,
            agent_kind: AgentKind::Unknown,
        }
    }

    /// As an entry of `targets`: only the address, or a table if there is more.
    pub(crate) fn to_value(&self) -> Value {
        if *self == Self::new(self.address.clone()) {
            return Value::Text(self.address.to_string());
        }
        Value::inline(|out| self.print(out))
    }
}

/// The first `http://` and the first `https://` address of a pool.
#[derive(Default)]
pub(crate) struct Schemes<'a> {
    pub(super) http: Option<Item<'a>>,
    pub(crate) https: Option<Item<'a>>,
}

impl<'a> Schemes<'a> {
    /// Reads an address.
    pub(crate) fn address(&mut self, item: &Item<'a>) -> Option<TargetAddr> {
        let address = item.read(address::target)?;
        if let Some(is_https) = item.text().and_then(address::url_uses_tls) {
            let first = if is_https { &mut self.https } else { &mut self.http };
            first.get_or_insert_with(|| item.clone());
        }
        Some(address)
    }
}

/// The entries of a list of targets, which is called `title` in messages.
pub(super) fn read_list<'a>(
    list: &Item<'a>,
    title: &str,
    schemes: &mut Schemes<'a>,
) -> Vec<Target> {
    let mut seen = HashMap::new();
    let mut targets = Vec::new();
    for item in list.entries() {
        let Some(target) = target(&item, title, schemes) else { continue };
        if let Some(other) =
            seen.insert(address::normalized_key(&target.address), item.position.clone())
        {
            let message = format!("the target {} is in this pool twice", target.address);
            let advice = "write it once; for a larger share, give it a weight";
            item.add(
                PendingDiagnostic::new(&item.position, message)
                    .with_advice(advice)
                    .with_related(&other),
            );
        }
        targets.push(target);
    }
    targets
}

/// An address, or a table, called `title` in messages.
pub(crate) fn target<'a>(
    item: &Item<'a>,
    title: &str,
    schemes: &mut Schemes<'a>,
) -> Option<Target> {
    if !item.value.is_table() {
        return schemes.address(item).map(Target::new);
    }
    Target::read(&item.table(title.to_owned())?, schemes)
}

/// Lists of targets often come from templates and key-value stores, which quote every value.
fn read_count<K, N: TryFrom<u64>>(
    reader: &Reader<'_, TargetKeys>,
    key: Key<TargetKeys, K>,
) -> Option<N> {
    reader.item(key)?.lenient_count()?.try_into().ok()
}
