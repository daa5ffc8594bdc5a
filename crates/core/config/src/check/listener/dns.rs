//! `[listener.NAME.dns]`, and the pools that it names.

use std::collections::HashSet;

use evenkeel_types::{PoolName, TargetAddr};

use crate::check::NamedSection;
use crate::checked::{DiscoverySource, DnsName, DnsService, Listener, OnAllDown, Pool};
use crate::diagnostics::value_error::ValueError;
use crate::keys::{self, DNS, Key, LISTENER, List, Table};
use crate::limits::MAX_DNS_NAMES;
use crate::read::{Item, ReadContext, Reader};
use crate::sections::pool::health::udp::is_domain;
use crate::sections::pool::references::PoolReference;

/// Leaves room, within the 253 bytes of a name, for a label with an IPv6 address in front of a
/// zone.
const MAX_NAME_BYTES: usize = 200;

/// Reads the table, and rejects the keys of other protocols.
pub(crate) fn read(
    listener: &Reader<'_, keys::Listener>,
    uses: &mut Vec<PoolReference>,
) -> Option<DnsService> {
    reject_unused_keys(listener);
    if !listener.has(LISTENER.dns) {
        let advice =
            format!("add [{}] with `zones`, `nameservers` and `names`", listener.title_of("dns"));
        listener.conflict(
            LISTENER.protocol,
            "this listener has no names to answer for",
            format!("{advice}; to forward queries to name servers, write protocol = \"udp\""),
        );
    }
    let reader = listener.table(LISTENER.dns)?;
    let mut dns = DnsService {
        zones: domains(&reader, DNS.zones),
        nameservers: domains(&reader, DNS.nameservers),
        names: Vec::new(),
        alpn: reader.entries(DNS.alpn).iter().filter_map(|item| item.read(protocol)).collect(),
        ttl: reader.duration(DNS.ttl),
        max_answers: reader.number(DNS.max_answers),
        on_all_down: reader.word(DNS.on_all_down).unwrap_or(OnAllDown::All),
        responses_per_second: Some(reader.number(DNS.responses_per_second)).filter(|max| *max > 0),
    };
    if dns.ttl.subsec_nanos() != 0 {
        reader.conflict(DNS.ttl, "`ttl` must be whole seconds", "write a time such as \"10s\"");
    }
    reader.required(DNS.names);
    let names = reader.map(DNS.names);
    if names.len() > MAX_DNS_NAMES {
        reader.conflict(
            DNS.names,
            format!("`names` has {} entries", names.len()),
            format!("it can have at most {MAX_DNS_NAMES}"),
        );
    }
    for (name, pool) in names.iter().take(MAX_DNS_NAMES) {
        add_name(&mut dns, name, pool, uses).unwrap_or_else(|value_error| pool.report(value_error));
    }
    for item in reader.entries(DNS.https) {
        let Some(name) = item.read(domain) else { continue };
        match dns.find(&name) {
            Some(index) => dns.names[index].is_https = true,
            None => item.problem(
                format!("{name:?} is not in `names`"),
                Some("add it there, with its pool".into()),
            ),
        }
    }
    for server in dns
        .nameservers
        .iter()
        .filter(|name| dns.zone_of(name).is_some() && dns.find(name).is_none())
    {
        let advice = "add it to `names`, with a pool that has its address, or use a name outside of the zones";
        reader.conflict(
            DNS.nameservers,
            format!("the name server {server:?} would not exist in its own zone"),
            advice,
        );
    }
    Some(dns)
}

fn reject_unused_keys(listener: &Reader<'_, keys::Listener>) {
    let own = [
        LISTENER.bind.name(),
        LISTENER.protocol.name(),
        LISTENER.allow.name(),
        LISTENER.deny.name(),
        LISTENER.max_connections.name(),
        LISTENER.backlog.name(),
        LISTENER.defer_accept.name(),
        LISTENER.dns.name(),
    ];
    let all = keys::Listener::SECTION.keys.iter().map(|key| Key::<keys::Listener, ()>::new(key));
    for key in all.filter(|key| listener.has(*key) && !own.contains(&key.name())) {
        let advice = if key.name() == LISTENER.pool.name() {
            "each entry of `dns.names` names its own pool"
        } else {
            "remove it"
        };
        listener.conflict(
            key,
            format!("`{}` does not work with protocol = \"dns\"", key.name()),
            advice,
        );
    }
}

fn add_name(
    dns: &mut DnsService,
    name: &str,
    pool: &Item<'_>,
    uses: &mut Vec<PoolReference>,
) -> Result<(), ValueError> {
    let Some(text) = pool.value.as_str() else {
        let advice = "write both in quotes: \"www.lb.example.com\" = \"web\"";
        return Err(ValueError::new(
            format!("the value of {name:?} must be the name of a pool"),
            advice,
        ));
    };
    uses.push(PoolReference { name: text.to_owned(), position: pool.position.clone() });
    let name = domain(name)?;
    if let Some(zone) = dns.zones.first().filter(|_| dns.zone_of(&name).is_none()) {
        let advice =
            format!("write the whole name, such as \"www.{zone}\", or add its zone to `zones`");
        return Err(ValueError::new(format!("{name:?} is in none of the zones"), advice));
    }
    if dns.find(&name).is_some() {
        return Err(ValueError::new(
            format!("{name:?} is listed twice"),
            "neither case nor a final dot makes a difference",
        ));
    }
    // An invalid pool name is reported when pool references are checked.
    if let Ok(pool) = PoolName::new(text) {
        let index = dns.names.partition_point(|known| known.name < name);
        dns.names.insert(index, DnsName { name, pool, is_https: false });
    }
    Ok(())
}

fn domains(reader: &Reader<'_, keys::Dns>, key: Key<keys::Dns, List>) -> Vec<String> {
    let Some(item) = reader.required(key) else { return Vec::new() };
    if item.value.as_array().is_some_and(<[_]>::is_empty) {
        item.problem(format!("`{}` is empty", key.name()), Some("write at least one name".into()));
    }
    item.entries().iter().filter_map(|entry| entry.read(domain)).collect()
}

fn domain(text: &str) -> Result<String, ValueError> {
    let name = text.strip_suffix('.').unwrap_or(text);
    let is_address = name.parse::<std::net::IpAddr>().is_ok();
    if (1..=MAX_NAME_BYTES).contains(&name.len())
        && is_domain(name)
        && !name.contains('*')
        && !is_address
    {
        return Ok(name.to_ascii_lowercase());
    }
    let advice = format!(
        "write one such as \"lb.example.com\", with at most {MAX_NAME_BYTES} ASCII characters and no `*`"
    );
    Err(ValueError::new(format!("{text:?} is not a domain name"), advice))
}

fn protocol(text: &str) -> Result<String, ValueError> {
    let is_good =
        (1..=32).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic());
    let bad = || {
        ValueError::new(
            format!("{text:?} is not the name of a protocol"),
            "write one such as \"h2\"",
        )
    };
    is_good.then(|| text.to_owned()).ok_or_else(bad)
}

/// Rejects targets that have no IP address to put in an answer.
pub(crate) fn check(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Pool>],
    listeners: &[NamedSection<'_, Listener>],
) {
    let services = listeners.iter().filter_map(|listener| listener.value.as_ref()?.dns());
    let named: HashSet<&str> =
        services.flat_map(|dns| &dns.names).map(|name| name.pool.as_str()).collect();
    for placed in pools.iter().filter(|pool| named.contains(pool.name)) {
        let Some(pool) = &placed.value else { continue };
        let mut targets = pool.targets.iter().map(|target| &target.address).chain(&pool.emergency);
        let has_agents = pool.discover.as_ref().is_some_and(|discover| {
            matches!(discover.discovery_source, DiscoverySource::Agents(_))
        });
        if has_agents || targets.any(|address| matches!(address, TargetAddr::Unix(_))) {
            let message = format!(
                "the pool {:?} is used by a DNS listener, but has targets without an IP address",
                placed.name
            );
            cx.problem(
                &placed.position,
                message,
                Some("clients cannot reach unix sockets or agents directly".into()),
            );
        } else if pool.health.is_none() && pool.targets.len() > 1 {
            let message =
                format!("the pool {:?} is used by a DNS listener, but is not probed", placed.name);
            cx.hint(
                &placed.position,
                message,
                "add `health`: otherwise DNS responses also list targets that have failed",
            );
        }
    }
}
