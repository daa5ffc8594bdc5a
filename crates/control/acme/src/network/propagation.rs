//! Finds whether the name servers of a zone have a TXT record. They are asked directly, since a
//! resolver would cache the record's absence.
//!
//! With split DNS, the resolver has a private zone of the same name, whose servers never get the
//! record. So the servers that the parent zone names are asked too.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use evenkeel_discovery::{NameResolver, exchange_tcp};
use hickory_proto::op::{Message, Query};
use hickory_proto::rr::{Name, RData, Record, RecordType};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::dns_lookup::{TxtRecord, zone_of};

const DNS_PORT: u16 = 53;
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The servers of the parent zone are not ours, so they are asked less often.
const PARENT_POLL_INTERVAL: Duration = Duration::from_secs(30);
const PARENT_TIMEOUT: Duration = Duration::from_secs(3);

/// The addresses of one name server.
type Server = Vec<SocketAddr>;

/// `zone` is the public zone, if it is known. A firewall may block only our queries, so a timeout is
/// no failure.
pub(super) async fn wait(
    names: &NameResolver,
    record: &TxtRecord,
    zone: Option<&str>,
    limit: Duration,
) {
    let of_resolver = async {
        while !have_record(names, &resolved_servers(names, record).await, record).await {
            sleep(POLL_INTERVAL).await;
        }
    };
    let of_parent = async {
        let mut servers = delegated_servers(names, record, zone).await;
        while servers.is_empty() {
            sleep(PARENT_POLL_INTERVAL).await;
            servers = delegated_servers(names, record, zone).await;
        }
        while !have_record(names, &servers, record).await {
            sleep(POLL_INTERVAL).await;
        }
    };
    let either = async {
        tokio::select! {
            () = of_resolver => {}
            () = of_parent => {}
        }
    };

    if !limit.is_zero() && timeout(limit, either).await.is_err() {
        warn!("not all name servers confirm the TXT record {}; asking the CA anyway", record.name);
    }
}

/// Whether a server of the zone has another value in place of ours.
pub(super) async fn is_replaced(names: &NameResolver, record: &TxtRecord) -> bool {
    let Some(server) = resolved_servers(names, record).await.pop() else { return false };
    let values = values_at(names, server, record).await;

    !values.is_empty() && !record.is_among(&values)
}

async fn have_record(names: &NameResolver, servers: &[Server], record: &TxtRecord) -> bool {
    for server in servers {
        if !record.is_among(&values_at(names, server.clone(), record).await) {
            return false;
        }
    }
    !servers.is_empty()
}

async fn values_at(names: &NameResolver, server: Server, record: &TxtRecord) -> Vec<RData> {
    let response = names.query_at(server, Query::query(record.name.clone(), RecordType::TXT)).await;
    let answers = response.into_iter().flat_map(|response| response.answers);
    answers.map(|one| one.data).filter(|data| matches!(data, RData::TXT(_))).collect()
}

/// The servers of the record's zone, according to the resolver.
async fn resolved_servers(names: &NameResolver, record: &TxtRecord) -> Vec<Server> {
    let Some(zone) = zone_of(names, &[], &record.name).await else { return Vec::new() };
    let Some(response) = names.query(Query::query(zone, RecordType::NS)).await else {
        return Vec::new();
    };
    servers_in(names, &response.answers, &[]).await
}

/// The servers of the record's zone, according to its parent zone.
async fn delegated_servers(
    names: &NameResolver,
    record: &TxtRecord,
    zone: Option<&str>,
) -> Vec<Server> {
    let zone = match zone {
        Some(zone) => Name::from_ascii(format!("{zone}.")).ok(),
        None => zone_of(names, &[], &record.name).await,
    };
    let Some(zone) = zone else { return Vec::new() };
    let Some(referral) = referral(names, &zone).await else { return Vec::new() };

    let mut records = [referral.answers, referral.authorities].concat();
    records.retain(|one| one.name == zone);
    servers_in(names, &records, &referral.additionals).await
}

/// The response of a server of the parent zone, which a resolver would not pass on.
async fn referral(names: &NameResolver, zone: &Name) -> Option<Message> {
    let parent = zone_of(names, &[], &zone.base_name()).await?;
    let of_parent = names.query(Query::query(parent, RecordType::NS)).await?;

    let mut request = Message::query();
    request.add_query(Query::query(zone.clone(), RecordType::NS));
    for one in &of_parent.answers {
        let servers = servers_in(names, std::slice::from_ref(one), &[]).await;
        for address in servers.concat() {
            let deadline = Instant::now() + PARENT_TIMEOUT;
            if let Ok(response) = exchange_tcp(address, &request, deadline).await {
                return Some(response);
            }
        }
    }
    None
}

/// The servers of the NS records among `records`. One whose name does not resolve has no address.
async fn servers_in(names: &NameResolver, records: &[Record], glue: &[Record]) -> Vec<Server> {
    let mut servers = Vec::new();
    for record in records {
        let RData::NS(server) = &record.data else { continue };

        // The private zone would hide a server whose name lies in the zone itself.
        let of_server = glue.iter().filter(|one| one.name == server.0);
        let mut addresses: Vec<IpAddr> = of_server.filter_map(|one| one.data.ip_addr()).collect();
        if addresses.is_empty() {
            addresses = names.addresses(&server.0.to_ascii()).await.unwrap_or_default();
        }
        servers.push(addresses.into_iter().map(|ip| (ip, DNS_PORT).into()).collect());
    }
    servers
}
