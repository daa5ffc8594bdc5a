//! `[listener.NAME.dns]`.

use std::time::Duration;

use evenkeel_rate_limit::Rate;

use crate::checked::OnAllDown;
use crate::keys::{Keyword, ValueKind};
use crate::limits::{MAX_ALPN, MAX_DNS_ANSWERS, MAX_DNS_NAMES, MAX_ENTRIES};
use crate::schema::table::table;
use crate::schema::value_spec::*;

const DOMAIN: ValueKind = ValueKind::CustomSyntax { what: "a name such as \"lb.example.com\"" };

table! {
    /// Responds to DNS queries with the addresses of available targets, which clients then reach
    /// directly. Only with `protocol = "dns"`, which listens for UDP and TCP.
    DNS: Dns = "listener.NAME.dns";

    /// The domains that are delegated to this listener. Queries for all others are rejected
    /// (`zone-unknown`).
    zones: List = one_or_list(&DOMAIN, MAX_ENTRIES).required();
    /// The name servers that the zones are delegated to: this balancer, and others like it. For NS
    /// and SOA records.
    nameservers: List = one_or_list(&DOMAIN, MAX_ENTRIES).required();
    /// Whole names and their pools: `{ "www.lb.example.com" = "web" }`. Each has A, AAAA and SRV
    /// records, for the targets that the pool's algorithm and affinity choose.
    names: Map = map().required();
    /// Those of the names that also have HTTPS records (RFC 9460). Browsers then use nothing but
    /// HTTPS for them.
    https: List = one_or_list(&DOMAIN, MAX_DNS_NAMES);
    /// The protocols that HTTPS records promise besides HTTP/1.1.
    alpn: List = one_or_list(&ValueKind::CustomSyntax { what: "a name such as \"h2\"" }, MAX_ALPN);
    /// How long resolvers may cache an answer, in whole seconds. Clients may keep using a failed
    /// target for that long.
    /// Why this default: Probes need about as long to detect a failed target, and a resolver sends
    /// only six queries a minute.
    ttl: Duration = time(seconds(1), seconds(86_400), seconds(10)).zero_is("not at all");
    /// The most records in an answer. With several, clients can try another one, but resolvers
    /// shuffle them, so that weights and affinity have less effect.
    /// Why this default: Weights and affinity work only with a single record.
    max_answers: u8 = count(1, MAX_DNS_ANSWERS).or(1);
    /// What to return if no target of a pool is available. `all`: all that have failed.
    /// `last-known`: those that were the last to fail. `servfail`: an error, so that resolvers
    /// query another name server.
    /// Why this default: If every target seems down, the balancer's own network is the more likely
    /// cause.
    on_all_down: OnAllDown = word().or_text("all");
    /// The maximum rate of UDP responses to one network (/24, or /56 for IPv6), so that spoofed
    /// queries cannot flood it. Of further queries, half are dropped, and half are redirected to
    /// TCP (`rate-limited`). 0: unlimited.
    /// Why this default: It is far more than caching resolvers need, and sends a victim at most 2
    /// Mbit/s.
    responses_per_second: u32 = count(0, Rate::MAX as u64).or(200);
}

impl Keyword for OnAllDown {
    const ALL: &'static [Self] = &[Self::All, Self::LastKnown, Self::ServFail];

    fn as_str(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::LastKnown => "last-known",
            Self::ServFail => "servfail",
        }
    }
}
