//! `[listener.NAME.dns]`, and the pools that it names. All names are in lower case, without a
//! trailing dot.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_rate_limit::Rate;
use evenkeel_types::{PoolName, TargetAddr};

use super::{LISTENER, ListenerKeys};
use crate::sections::pool::health::udp::is_domain;
use crate::{DiscoverySource, Listener, Pool};
use evenkeel_schema::prelude::*;

const DOMAIN: ValueKind = ValueKind::CustomSyntax { what: "a name such as \"lb.example.com\"" };

/// Leaves room, within the 253 bytes of a name, for a label with an IPv6 address in front of a
/// zone.
const MAX_NAME_BYTES: usize = 200;

section! {
    /// Responds to DNS queries with the addresses of available targets, which clients then reach
    /// directly. Only with `protocol = "dns"`, which listens for UDP and TCP.
    DNS: DnsKeys = "listener.NAME.dns";
    pub struct DnsService, read(reader), validate;

    /// The domains that are delegated to this listener. Queries for all others are rejected
    /// (`zone-unknown`).
    pub zones: Vec<String> = one_or_list(&DOMAIN, MAX_ENTRIES).required(),
        read domains(reader, DNS.zones);
    /// The name servers that the zones are delegated to: this balancer, and others like it. For NS
    /// and SOA records.
    pub nameservers: Vec<String> = one_or_list(&DOMAIN, MAX_ENTRIES).required(),
        read domains(reader, DNS.nameservers);
    /// Whole names and their pools: `{ "www.lb.example.com" = "web" }`. Each has A, AAAA and SRV
    /// records, for the targets that the pool's algorithm and affinity choose.
    names: Map = map().required(),
        print |dns, out| {
            let pair = |one: &DnsName| (one.name.clone(), Value::Text(one.pool.to_string()));
            out.push(DNS.names, Value::Table(dns.names.iter().map(pair).collect()), false);
        };
    /// Those of the names that also have HTTPS records (RFC 9460). Browsers then use nothing but
    /// HTTPS for them.
    https: List = one_or_list(&DOMAIN, MAX_DNS_NAMES),
        print |dns, out| {
            out.texts(DNS.https, dns.names.iter().filter(|one| one.is_https).map(|one| &one.name));
        };
    /// The protocols that HTTPS records promise besides HTTP/1.1.
    pub alpn: Vec<String> = one_or_list(&ValueKind::CustomSyntax { what: "a name such as \"h2\"" }, MAX_ALPN),
        parse protocol;
    /// How long resolvers may cache an answer, in whole seconds. Clients may keep using a failed
    /// target for that long.
    /// Why this default: Probes need about as long to detect a failed target, and a resolver sends
    /// only six queries a minute.
    pub ttl: Duration = time(seconds(1), seconds(86_400), seconds(10)).zero_is("not at all");
    /// The most records in an answer. With several, clients can try another one, but resolvers
    /// shuffle them, so that weights and affinity have less effect.
    /// Why this default: Weights and affinity work only with a single record.
    pub max_answers: u8 = count(1, MAX_DNS_ANSWERS).or(1);
    /// What to return if no target of a pool is available. `all`: all that have failed.
    /// `last-known`: those that were the last to fail. `servfail`: an error, so that resolvers
    /// query another name server.
    /// Why this default: If every target seems down, the balancer's own network is the more likely
    /// cause.
    pub on_all_down: OnAllDown = word().or_text("all");
    /// The maximum rate of UDP responses to one network (/24, or /56 for IPv6), so that spoofed
    /// queries cannot flood it. Of further queries, half are dropped, and half are redirected to
    /// TCP (`rate-limited`). 0: unlimited.
    /// Why this default: It is far more than caching resolvers need, and sends a victim at most 2
    /// Mbit/s.
    pub responses_per_second: Option<u32> = count(0, Rate::MAX as u64).or(200);

    /// Sorted by name; each is in one of the zones.
    pub names: Vec<DnsName> => names(reader, &zones);
}

/// A name that stands for the targets of a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DnsName {
    /// The whole name.
    pub name: String,
    /// Its pool.
    pub pool: PoolName,
    /// It has HTTPS records.
    pub is_https: bool,
}

keyword_enum! {
    /// What to return if no target of a pool is available.
    pub enum OnAllDown {
        /// All that have failed.
        All = "all",
        /// Those that were the last to fail.
        LastKnown = "last-known",
        /// An error.
        ServFail = "servfail",
    }
}

impl DnsService {
    /// The innermost zone that contains a name.
    pub fn zone_of(&self, name: &str) -> Option<&str> {
        self.zones
            .iter()
            .map(String::as_str)
            .filter(|zone| is_within(name, zone))
            .max_by_key(|zone| zone.len())
    }

    /// The index of a name.
    pub fn find(&self, name: &str) -> Option<usize> {
        self.names.binary_search_by(|known| known.name.as_str().cmp(name)).ok()
    }

    /// Whether there is a name or a zone at this one, or below it.
    pub fn has_any_within(&self, domain: &str) -> bool {
        self.names
            .iter()
            .map(|known| &known.name)
            .chain(&self.zones)
            .any(|name| is_within(name, domain))
    }

    fn validate(&self, reader: &Reader<'_, DnsKeys>) {
        if self.ttl.subsec_nanos() != 0 {
            reader.conflict(DNS.ttl, "`ttl` must be whole seconds", "write a time such as \"10s\"");
        }
        let is_missing = |name: &&String| self.zone_of(name).is_some() && self.find(name).is_none();
        for server in self.nameservers.iter().filter(is_missing) {
            let message = format!("the name server {server:?} would not exist in its own zone");
            let advice = "add it to `names`, with a pool that has its address, or use a name outside of the zones";
            reader.conflict(DNS.nameservers, message, advice);
        }
    }
}

fn is_within(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain).is_some_and(|front| front.is_empty() || front.ends_with('.'))
}

/// Reads the table, and rejects the keys of other protocols.
pub(super) fn read(listener: &Reader<'_, ListenerKeys>) -> Option<DnsService> {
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
    DnsService::read(&listener.table(LISTENER.dns)?)
}

fn reject_unused_keys(listener: &Reader<'_, ListenerKeys>) {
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
    for key in Key::all().filter(|key| listener.has(*key) && !own.contains(&key.name())) {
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

/// `names` and `https`, sorted by name.
fn names(reader: &Reader<'_, DnsKeys>, zones: &[String]) -> Vec<DnsName> {
    reader.required(DNS.names);
    let written = reader.map(DNS.names);
    if written.len() > MAX_DNS_NAMES {
        let message = format!("`names` has {} entries", written.len());
        reader.conflict(DNS.names, message, format!("it can have at most {MAX_DNS_NAMES}"));
    }
    let mut names = Vec::new();
    for (name, pool) in written.iter().take(MAX_DNS_NAMES) {
        add_name(&mut names, zones, name, pool).unwrap_or_else(|error| pool.report(error));
    }
    for item in reader.entries(DNS.https) {
        let Some(name) = item.read(domain) else { continue };
        match names.binary_search_by(|known| known.name.cmp(&name)) {
            Ok(index) => names[index].is_https = true,
            Err(_) => item.problem(
                format!("{name:?} is not in `names`"),
                Some("add it there, with its pool".into()),
            ),
        }
    }
    names
}

fn add_name(
    names: &mut Vec<DnsName>,
    zones: &[String],
    name: &str,
    pool: &Item<'_>,
) -> Result<(), ValueError> {
    let Some(text) = pool.value.as_str() else {
        let message = format!("the value of {name:?} must be the name of a pool");
        let advice = "write both in quotes: \"www.lb.example.com\" = \"web\"";
        return Err(ValueError::new(message, advice));
    };
    pool.cx.refer_to_pool(text, &pool.position);
    let name = domain(name)?;
    if let Some(zone) = zones.first().filter(|_| !zones.iter().any(|zone| is_within(&name, zone))) {
        let advice =
            format!("write the whole name, such as \"www.{zone}\", or add its zone to `zones`");
        return Err(ValueError::new(format!("{name:?} is in none of the zones"), advice));
    }
    let Err(index) = names.binary_search_by(|known| known.name.cmp(&name)) else {
        let advice = "neither case nor a final dot makes a difference";
        return Err(ValueError::new(format!("{name:?} is listed twice"), advice));
    };
    // An invalid pool name is reported when pool references are checked.
    if let Ok(pool) = PoolName::new(text) {
        names.insert(index, DnsName { name, pool, is_https: false });
    }
    Ok(())
}

fn domains(reader: &Reader<'_, DnsKeys>, key: Key<DnsKeys, Vec<String>>) -> Vec<String> {
    if let Some(item) = reader.item(key).filter(|_| !reader.has_entries(key)) {
        item.problem(format!("`{}` is empty", key.name()), Some("write at least one name".into()));
    }
    reader.get_with(key, |entry| entry.read(domain))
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
    pools: &[NamedSection<'_, Arc<Pool>>],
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
