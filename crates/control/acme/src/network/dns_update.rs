//! Adds and removes a TXT record on another name server, by RFC 2136 or with a program.

use std::net::SocketAddr;
use std::time::Duration;

use evenkeel_config::{DnsChallenge, TsigAlgorithm};
use evenkeel_discovery::{NameResolver, exchange_tcp};
use evenkeel_health_check::run_program;
use evenkeel_types::TargetAddr;
use hickory_proto::op::{Message, ResponseCode, update_message};
use hickory_proto::rr::rdata::tsig;
use hickory_proto::rr::{Name, Record, TSigner};
use tokio::time::{Instant, timeout};

use super::dns_lookup::{TxtRecord, zone_of};
use crate::clock::unix_time;
use crate::error::OrderError;
use crate::schedule::FailureKind;

const COMMAND_TIMEOUT: Duration = Duration::from_secs(300);
const UPDATE_TIMEOUT: Duration = Duration::from_secs(10);
const TTL_S: u32 = 30;
/// The permitted difference between clocks, as RFC 8945 §10 recommends it.
const TSIG_FUDGE_S: u16 = 300;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Present,
    Cleanup,
}

pub(super) async fn apply(
    dns: &DnsChallenge,
    names: &NameResolver,
    action: Action,
    record: &TxtRecord,
) -> Result<(), OrderError> {
    let Some(server) = &dns.update else { return run_command(&dns.command, action, record).await };
    let failed = |what: String| error(format!("the update at {server} failed: {what}"));
    let addresses: Vec<SocketAddr> = match server {
        TargetAddr::Ip(address) => vec![*address],
        TargetAddr::Name { host, port } => {
            let all = names.addresses(host).await.map_err(|error| failed(error.to_string()))?;
            all.into_iter().map(|ip| (ip, *port).into()).collect()
        }
        TargetAddr::Unix(_) | TargetAddr::Agent(_) => Vec::new(),
    };
    let zone = zone_of(names, &addresses, &record.name).await;
    let zone = zone.ok_or_else(|| failed(format!("no zone was found for {}", record.name)))?;
    let data = record.data().ok_or_else(|| failed("the value is too long".to_owned()))?;
    // Other values of the record stay, since they may belong to another ACME client.
    let set = Record::from_rdata(record.name.clone(), TTL_S, data).into();
    let mut request = match action {
        Action::Present => update_message::append(set, zone.clone(), false, false),
        Action::Cleanup => update_message::delete_by_rdata(set, zone.clone(), false),
    };
    sign(dns, &mut request).ok_or_else(|| failed("`key_name` is not a valid name".to_owned()))?;
    for address in addresses {
        let Ok(response) = exchange_tcp(address, &request, Instant::now() + UPDATE_TIMEOUT).await
        else {
            continue;
        };
        return match response.metadata.response_code {
            ResponseCode::NoError => Ok(()),
            code => Err(failed(format!(
                "{code}; check the TSIG key, the clock, and the permissions for the zone {zone}"
            ))),
        };
    }
    Err(failed("it does not respond over TCP".to_owned()))
}

fn sign(dns: &DnsChallenge, request: &mut Message) -> Option<()> {
    let Some((name, key)) = dns.key_name.as_ref().zip(dns.key.as_ref()) else { return Some(()) };
    let algorithm = match dns.algorithm {
        TsigAlgorithm::Sha256 => tsig::TsigAlgorithm::HmacSha256,
        TsigAlgorithm::Sha384 => tsig::TsigAlgorithm::HmacSha384,
        TsigAlgorithm::Sha512 => tsig::TsigAlgorithm::HmacSha512,
    };
    let name = Name::from_ascii(name.to_ascii_lowercase()).ok()?;
    let signer = TSigner::new(key.decode_base64()?, algorithm, name, TSIG_FUDGE_S).ok()?;
    request.finalize(&signer, unix_time().cast_unsigned()).ok().map(drop)
}

async fn run_command(
    command: &[String],
    action: Action,
    record: &TxtRecord,
) -> Result<(), OrderError> {
    let action = if action == Action::Present { "present" } else { "cleanup" };
    let name = record.name.to_ascii();
    let fill = |word: &String| {
        word.replace("{action}", action)
            .replace("{record}", &name)
            .replace("{value}", &record.value)
    };
    let mut words: Vec<String> = command.iter().map(fill).collect();
    if !command.iter().any(|word| word.contains("{value}")) {
        words.extend([action.to_owned(), name, record.value.clone()]);
    }
    let ended = timeout(COMMAND_TIMEOUT, run_program(words)).await;
    let ended = ended.map_err(|_| error("`dns.command` did not end in time".to_owned()))?;
    ended.map_err(|cause| error(cause.to_string()))
}

fn error(message: String) -> OrderError {
    OrderError::new(FailureKind::Validation, message)
}
