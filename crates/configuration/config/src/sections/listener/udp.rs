//! `[listener.NAME.udp]`, and the pool settings that a UDP listener cannot use.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::{PoolName, ProxyVersion, TargetAddr};

use crate::sections::pool::loops::pools_of;
use crate::{Listener, Pool};
use evenkeel_schema::prelude::*;

section! {
    /// How datagrams are relayed. Only with `protocol = "udp"`. The datagrams of one client, and
    /// their replies, are a flow. It ends when it is idle, when all expected replies have arrived,
    /// or when a newer flow needs its slot.
    UDP: UdpKeys = "listener.NAME.udp";
    pub struct UdpService,
        read(reader, pool: Option<PoolName>, idle_timeout: Option<Duration>, is_set: bool);

    /// Which datagrams go to the same target. `client`: those from the same address and port.
    /// `client-address`: those from the same address, whatever the port. `none`: the target is
    /// chosen for each datagram, so that even a single client is served by all targets. `quic`: as
    /// `client`, and a QUIC connection keeps its target when a NAT changes its address.
    /// Why this default: Most UDP protocols (QUIC, SIP, games) keep state per client port.
    pub flow: FlowKeyMode = word().or_text("client");
    /// How many replies each datagram gets, after which its flow ends: 1 for DNS. With 0, targets
    /// never reply, as with syslog, and all flows share a socket. Without this key, any number of
    /// replies may come.
    /// Why this default: Only the protocol determines the number. For port 53, `evenkeel udp` sets
    /// 1.
    pub answers as expected_replies: Option<u32> = count(0, MAX_UDP_REPLIES);
    /// Which ports of the target's address may reply; other addresses never may. `same`: only the
    /// target's own. `any`: all. `follow`: the first one that replies, which then also gets the
    /// client's datagrams. Without this key, TFTP transfers are followed, and other flows accept
    /// another port while they wait for a reply, until the target's own port has replied; with
    /// `answers`, the default is `same`.
    /// Why this default: TFTP needs no setting, and other programs on the target's machine cannot
    /// write into a flow whose target replies in the usual way.
    pub reply_port: Option<ReplyPort> = word();
    /// What happens to a flow whose target goes down, or is ejected. `move`: its next datagram goes
    /// to another target. `keep`: it stays. A flow also leaves a target whose port is unreachable,
    /// and one that was removed and has stopped replying.
    /// Why this default: The client's state at a failed target is usually lost anyway.
    pub on_down: OnDown = word().or_text("move");
    /// Which datagrams begin with a PROXY header, if the pool has `send_proxy_protocol`. `first`:
    /// the first one of a flow, and the first after it has moved. `every`: all, as name servers
    /// expect it. With `answers = 0`, all have it in any case, since flows share a socket.
    /// Why this default: As on a connection, the client is named once, and later datagrams keep
    /// their size.
    pub proxy_header: ProxyHeaderMode = word().or_text("first");
    /// Which datagrams the `trusted` proxies put their header on. Required with `proxy_protocol`.
    /// `every`: all, so that no client can forge one. `first`: only a client's first one; a client
    /// can then impersonate another whenever it has no flow, so `allow` and `deny` can be bypassed.
    /// Why this default: A client's header looks like its proxy's, so a wrong guess would let
    /// clients forge their addresses.
    pub trusted_header: Option<ProxyHeaderMode> = word();
    /// The most sockets per worker. One socket can serve a flow of every target at the same time,
    /// so this is also the most flows per target and worker. Beyond that, a new one replaces
    /// another (`flow-replaced`).
    /// Why this default: It is about a third of Linux's 28,000 ephemeral ports. Each socket takes
    /// about 1 KiB of kernel memory.
    pub max_sockets: u32 = count(1, MAX_TARGET_SOCKETS).or(10_000);

    /// Where they go. `None` only if the configuration is invalid.
    pub pool: Option<PoolName> => pool;
    /// A flow without a datagram in either direction ends after this time; `None`: never.
    pub idle_timeout: Option<Duration> => idle_timeout;
    /// `idle_timeout` is written in the configuration, and so applies to new flows too.
    pub is_idle_timeout_set: bool => is_set;
}

keyword_enum! {
    /// Which datagrams go to the same target.
    pub enum FlowKeyMode {
        /// Those from the same address and port.
        Client = "client",
        /// Those from the same address.
        ClientAddress = "client-address",
        /// None: the target is chosen for each.
        Datagram = "none",
        /// Those from the same address and port, or with the same QUIC connection ID.
        Quic = "quic",
    }
}

keyword_enum! {
    /// Which ports of a target's address may reply to a flow.
    pub enum ReplyPort {
        /// Only the target's own.
        Same = "same",
        /// All of them. The client's datagrams still go to the target's own.
        Any = "any",
        /// The first one that replies, which then also gets the client's datagrams.
        Follow = "follow",
    }
}

keyword_enum! {
    /// What becomes of a flow whose target goes down.
    pub enum OnDown {
        /// It goes to another one.
        Move = "move",
        /// It waits for the target.
        Keep = "keep",
    }
}

keyword_enum! {
    /// Which datagrams of a flow get a PROXY header.
    pub enum ProxyHeaderMode {
        /// The first one that a target gets.
        First = "first",
        /// All of them.
        Every = "every",
    }
}

/// Hints if each datagram is a query of its own, but only a flow's first one names its client.
fn hint_at_first_header(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    named: &NamedSection<'_, Listener>,
) {
    let Some(listener) = &named.value else { return };
    let Some(udp) = listener.udp().filter(|udp| udp.proxy_header == ProxyHeaderMode::First) else {
        return;
    };
    let mut pools = pools.iter().filter_map(|pool| pool.value.as_ref());
    let Some(pool) = pools
        .find(|pool| pool.send_proxy_protocol.is_some() && udp.pool.as_ref() == Some(&pool.name))
    else {
        return;
    };
    let targets = pool.targets.iter().map(|target| target.address.to_string());
    let is_dns = targets.chain(listener.bind_texts()).any(|address| address.ends_with(":53"));
    if udp.expected_replies.map_or(is_dns, |replies| replies > 0) {
        cx.hint(
            &named.position,
            "only the first query of a flow gets a PROXY header, and name servers drop the others",
            "add udp.proxy_header = \"every\"",
        );
    }
}

/// Rejects pool settings that a UDP listener cannot use, and ambiguous PROXY protocol settings.
pub(crate) fn check(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Arc<Pool>>],
    listeners: &[NamedSection<'_, Listener>],
) {
    listeners.iter().for_each(|listener| check_proxies(cx, listener));
    listeners.iter().for_each(|listener| hint_at_first_header(cx, pools, listener));
    let listeners = || listeners.iter().filter_map(|listener| listener.value.as_ref());
    let udp = listeners().filter(|listener| listener.udp().is_some());
    let used: HashSet<&str> = udp.flat_map(pools_of).collect();
    for placed in pools.iter().filter(|pool| used.contains(pool.name)) {
        let Some(pool) = &placed.value else { continue };
        let targets = pool.targets.iter().map(|target| &target.address).chain(&pool.emergency);
        for unix in targets.filter(|address| matches!(address, TargetAddr::Unix(_))) {
            let message = format!(
                "the pool {:?} is used by a UDP listener, which cannot reach {unix}",
                placed.name
            );
            cx.problem(&placed.position, message, Some("write an address with a port".into()));
        }
        if pool.discover.as_ref().is_some_and(|discover| discover.is_for_any_endpoint()) {
            let message = format!(
                "the pool {:?} is used by a UDP listener, whose clients cannot name an endpoint",
                placed.name
            );
            cx.problem(
                &placed.position,
                message,
                Some("write the name of one in `discover.agents`".into()),
            );
        }
        if pool.tls.is_some() {
            let message =
                format!("the pool {:?} is used by a UDP listener, but has TLS", placed.name);
            cx.problem(&placed.position, message, Some("remove `tls`".into()));
        }
        if pool.send_proxy_protocol == Some(ProxyVersion::V1) {
            let message = format!(
                "the pool {:?} is used by a UDP listener, but version 1 of the PROXY protocol is only for TCP",
                placed.name
            );
            cx.problem(
                &placed.position,
                message,
                Some("write send_proxy_protocol = \"v2\"".into()),
            );
        }
    }
}

/// The names of the pools to which only datagrams are sent.
pub fn udp_only_pools(config: &crate::Config) -> HashSet<&str> {
    let is_udp = |listener: &Listener| {
        listener.udp().is_some()
            || listener.dsr().is_some_and(|dsr| dsr.transport == super::dsr::DsrTransport::Udp)
    };
    let listeners = || config.listeners.iter().map(|listener| &**listener);

    let mut pools: HashSet<&str> =
        listeners().filter(|one| is_udp(one)).flat_map(pools_of).collect();
    if !pools.is_empty() {
        for shared in listeners().filter(|one| !is_udp(one)).flat_map(pools_of) {
            pools.remove(shared);
        }
    }
    pools
}

/// A PROXY header forged by a client looks like one from its proxy, so guessing which datagrams
/// carry one would accept forgeries.
fn check_proxies(cx: &ReadContext<'_>, placed: &NamedSection<'_, Listener>) {
    let Some(listener) = &placed.value else { return };
    if listener.proxies.is_some() && listener.udp().is_some_and(|udp| udp.trusted_header.is_none())
    {
        let message = format!(
            "the UDP listener {:?} has `proxy_protocol`, which needs `udp.trusted_header`",
            placed.name
        );
        let advice = "make the proxies put a header on every datagram, and write udp.trusted_header = \"every\"; \
                      with \"first\", their clients can forge addresses";
        cx.problem(&placed.position, message, Some(advice.into()));
    }
}
