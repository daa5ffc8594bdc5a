//! One query: its limit, its targets, and what is counted and logged of it.

use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use evenkeel_config::DnsService;
use evenkeel_config::limits::MAX_DNS_ANSWERS;
use evenkeel_state::{AddressFamily, Challenges, ClientInfo, DnsPools, SelectionContext, uptime};
use evenkeel_types::{ClientAddr, Reason};
use ipnet::IpNet;

use crate::query::ResponseBuilder;
use crate::zone::{self, TargetSource};

/// Over TCP, each message follows its length.
pub(crate) const LENGTH_BYTES: usize = 2;

/// The response to a datagram, if it gets one.
pub fn respond_to_datagram(client_info: &ClientInfo, query: &[u8]) -> Option<Vec<u8>> {
    let mut builder = begin(client_info, query)?;
    if is_within_limit(client_info) {
        let sizes = MessageSizes {
            query_bytes: query.len(),
            max_bytes: builder.udp_bytes,
            framing_bytes: 0,
        };
        return lookup(client_info, &mut builder, sizes);
    }
    // Not logged: a flood must not fill a disk.
    count(client_info, Reason::RateLimited);
    if client_info.worker.random().is_multiple_of(2) {
        return None;
    }
    // No larger than the query. A real client comes back over TCP, where addresses cannot be
    // forged.
    builder.message.metadata.truncation = true;
    builder.write(builder.udp_bytes)
}

/// The response to a message that came over TCP, if it gets one.
pub(crate) fn respond_to_tcp_message(client_info: &ClientInfo, query: &[u8]) -> Option<Vec<u8>> {
    let mut builder = begin(client_info, query)?;
    let sizes =
        MessageSizes { query_bytes: query.len(), max_bytes: u16::MAX, framing_bytes: LENGTH_BYTES };
    lookup(client_info, &mut builder, sizes)
}

/// The size of a query, and the maximum size of its response.
#[derive(Clone, Copy)]
struct MessageSizes {
    query_bytes: usize,
    max_bytes: u16,
    /// What the transport adds to each of them. Metrics count it, so the log does, too.
    framing_bytes: usize,
}

fn begin(client_info: &ClientInfo, query: &[u8]) -> Option<ResponseBuilder> {
    let builder = ResponseBuilder::for_query(query);
    if builder.is_none() {
        count(client_info, Reason::BadQuery);
    }
    builder
}

fn is_within_limit(client_info: &ClientInfo) -> bool {
    let Some(limiter) = client_info.view.zones.as_ref().and_then(DnsPools::limiter) else {
        return true;
    };
    // Limit per network, because an attacker who spoofs addresses can use all of a victim's
    // network.
    let net = client_info
        .client
        .ip()
        .and_then(|ip| IpNet::new(ip, if ip.is_ipv4() { 24 } else { 56 }).ok());
    net.is_none_or(|net| limiter.take(limiter.keys().of_address(net.network()), uptime()).is_ok())
}

/// Builds, counts and logs the response. `None` if the listener has no zones, or the response
/// cannot be encoded.
fn lookup(
    client_info: &ClientInfo,
    builder: &mut ResponseBuilder,
    sizes: MessageSizes,
) -> Option<Vec<u8>> {
    let (config, zones) = client_info.view.config.dns().zip(client_info.view.zones.as_ref())?;
    // With a prefix of 0, the client wants to stay unknown.
    let subnet = builder.subnet.filter(|net| net.prefix_len() > 0);
    let client = subnet.map_or(client_info.client, |net| ClientAddr::Ip((net.addr(), 0).into()));
    let context = client_info.worker.selection_context(client, Instant::now());
    let mut pools = PoolTargets {
        config,
        zones,
        context,
        challenges: &client_info.worker.automatic_certificates.challenges,
        is_subnet: subnet.is_some(),
        name: None,
        first: None,
    };
    if let Some(question) = builder.question() {
        zone::write_records(config, &question, &mut pools, &mut builder.message);
    }
    builder.is_for_subnet =
        pools.first.and(pools.name).is_some_and(|name| zones.depends_on_client(name));
    count(client_info, builder.reason());
    let response = builder.write(sizes.max_bytes);
    client_info.worker.log.line(&client_info.view.live, |out, format| {
        let question = builder.message.queries.first();
        let mut line = client_info.line(out, format, "dns");
        for (key, value) in [
            ("query", question.map(|question| zone::text(&question.name))),
            ("record", question.map(|question| question.query_type.to_string())),
            ("subnet", subnet.map(|net| net.to_string())),
            ("pool", pools.name.map(|name| config.names[name].pool.to_string())),
            ("target", pools.first.map(|at| at.to_string())),
        ] {
            line.maybe_bytes(key, value.as_deref().map(str::as_bytes));
        }
        let framed = |bytes: usize| (sizes.framing_bytes + bytes) as u64;
        line.number("bytes_in", framed(sizes.query_bytes));
        line.number("bytes_out", response.as_ref().map_or(0, |response| framed(response.len())));
        line.text("end", builder.reason().as_str());
        line.end();
    });
    response
}

fn count(client_info: &ClientInfo, reason: Reason) {
    client_info.view.live.counters(client_info.worker.id).request_ends.count(reason);
}

/// The targets of the current snapshot, and what was chosen of them.
struct PoolTargets<'v> {
    config: &'v DnsService,
    zones: &'v DnsPools,
    context: SelectionContext,
    challenges: &'v Challenges,
    is_subnet: bool,
    name: Option<usize>,
    first: Option<SocketAddr>,
}

impl TargetSource for PoolTargets<'_> {
    fn choose(&mut self, name: usize, family: AddressFamily) -> Option<Vec<SocketAddr>> {
        self.name = Some(name);
        let chosen = self
            .zones
            .select_addresses(
                name,
                family,
                &self.context,
                self.is_subnet,
                self.config.max_answers.into(),
            )
            .or_else(|| {
                // Exceed `max_answers`, since we do not know which of the targets works.
                let failed =
                    self.zones.fallback_addresses(name, family, self.config.on_all_down)?;
                Some(failed.take(MAX_DNS_ANSWERS as usize).collect())
            })?;
        self.first = chosen.first().copied();
        Some(chosen)
    }

    fn challenges(&self, name: &str) -> Option<Vec<String>> {
        self.challenges.dns(name)
    }

    fn has(&self, ip: IpAddr) -> bool {
        self.zones.addresses().any(|at| at.ip() == ip)
    }
}
