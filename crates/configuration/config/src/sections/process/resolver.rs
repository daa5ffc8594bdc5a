//! `[resolver]`.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use evenkeel_schema::prelude::*;

section! {
    /// How the names of targets are resolved.
    RESOLVER: ResolverKeys = "resolver", alone nameservers;
    pub struct Resolver: Default, validate;

    /// Name servers, with port 53 unless another one is given. Without this key, those in
    /// `/etc/resolv.conf`. They are queried in order: the next one if a server fails or is silent.
    pub nameservers: Vec<SocketAddr> = one_or_list(
        &ValueKind::CustomSyntax { what: "an address such as \"10.0.0.53\" or \"10.0.0.53:5353\"" }, MAX_ENTRIES),
        parse nameserver;
    /// The longest time for one look-up, shared by all name servers. With search domains, it
    /// applies to each name that is tried.
    /// Why this default: A nearby resolver responds in milliseconds, so it is better to try the
    /// next one. Known addresses stay in use meanwhile.
    pub timeout: Duration = time(MIN_TIMEOUT, seconds(60), seconds(2));
    /// Names are looked up again no sooner than this, even if their TTL is shorter.
    /// Why this default: A TTL of 0 must not cause a query for every request.
    pub min_ttl: Duration = keep(seconds(1));
    /// Names are looked up again after this time, even if their TTL is longer. The names of a pool with
    /// traffic are looked up every few seconds.
    /// Why this default: Probes follow a server that moves within minutes, even if its record has a
    /// TTL of a day.
    pub max_ttl: Duration = keep(seconds(300));
    /// The most addresses to use for one name; further ones are ignored.
    /// Why this default: It is about what a response of 4 KiB holds. One over TCP could list
    /// thousands, each of which takes memory.
    pub max_addresses: u16 = count(1, MAX_ADDRESSES).or(256);
    /// What to do with known addresses if name servers report that the name does not exist or has no
    /// address. `drop`: drain them, once that is repeated or they are 30 seconds old. `keep`: continue
    /// to use them, and report it.
    /// Why this default: Another service may get the address of one that has ended.
    pub on_nxdomain: OnNxdomain = word().or_text("drop");
    /// Addresses are dropped if no name server has confirmed them for this long, whatever the
    /// cause.
    /// Why this default: The length of a DNS outage is unpredictable, and old addresses are better
    /// than none.
    pub max_stale: Option<Duration> = keep(seconds(0)).zero_is("never");
}

keyword_enum! {
    /// What to do with the last good addresses once name servers say that there are none.
    pub enum OnNxdomain {
        /// Keep using them.
        Keep = "keep",
        /// Drop them.
        Drop = "drop",
    }
}

impl Resolver {
    fn validate(&self, reader: &Reader<'_, ResolverKeys>) {
        if self.min_ttl > self.max_ttl {
            let key =
                if reader.has(RESOLVER.min_ttl) { RESOLVER.min_ttl } else { RESOLVER.max_ttl };
            let advice = "make `min_ttl` at most `max_ttl`";
            reader.conflict(key, "`min_ttl` is longer than `max_ttl`", advice);
        }
    }
}

fn nameserver(text: &str) -> Result<SocketAddr, ValueError> {
    let bare = text.parse::<IpAddr>().map(|ip| SocketAddr::new(ip, 53));
    let server = bare.or_else(|_| text.parse::<SocketAddr>());
    server.ok().filter(|server| server.port() != 0).ok_or_else(|| {
        let advice =
            "write an IP address: \"10.0.0.53\", \"10.0.0.53:5353\" or \"[2001:db8::53]:53\"";
        ValueError::new(format!("{text:?} is not the address of a name server"), advice)
    })
}
