//! UDP health checks: a DNS query, or an arbitrary datagram.

use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::task::Poll;
use std::time::Duration;

use evenkeel_config::{DnsCode, DnsRecord};
use evenkeel_net::datagram::DatagramSocket;
use evenkeel_net::socket::failed_addrs::DialAttempt;
use evenkeel_types::{Destination, Reason};
use hickory_proto::op::{Message, MessageType, Query};
use hickory_proto::rr::{Name, RecordType};

use crate::error::ProbeError;

/// A server that stays silent for this percentage of the timeout is assumed to accept datagrams. The
/// kernel needs three seconds to report a machine that is off.
const SILENCE_PERCENT: u32 = 85;
/// This machine is not off, and rejects a datagram for a closed port immediately.
const MAX_LOOPBACK_SILENCE: Duration = Duration::from_millis(100);

/// The maximum size of a reply.
const MAX_REPLY_BYTES: usize = 64 << 10;

/// A DNS query and the expected response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DnsCheck<'p> {
    pub(crate) query: &'p str,
    pub(crate) record: DnsRecord,
    pub(crate) codes: &'p [DnsCode],
    pub(crate) address: Option<IpAddr>,
}

/// Queries a name server.
pub(crate) async fn dns(to: &Destination, dns_check: DnsCheck<'_>) -> Result<(), ProbeError> {
    any_address(to, to.timeout(), |address| dns_at(to, address, dns_check)).await
}

async fn dns_at(
    to: &Destination,
    address: SocketAddr,
    dns_check: DnsCheck<'_>,
) -> Result<(), ProbeError> {
    // The configuration has been checked.
    let name = Name::from_ascii(format!("{}.", dns_check.query)).map_err(|_| ProbeError::Local)?;
    let mut make_query = Message::query();
    make_query.metadata.recursion_desired = true;
    make_query.add_query(Query::query(name, RecordType::from(dns_check.record.number())));
    let bytes = make_query.to_vec().map_err(|_| ProbeError::Local)?;
    let socket = send(to, address, &bytes).await?;
    let mut space = vec![0; MAX_REPLY_BYTES];
    loop {
        let len = socket.receive(&mut space).await.map_err(|error| classify_io_error(&error))?;
        // Anything else may be a late response to another query.
        let Ok(response) = Message::from_vec(&space[..len]) else { continue };
        if response.metadata.id == make_query.metadata.id
            && response.metadata.message_type == MessageType::Response
        {
            return check_response(&response, dns_check).map_err(ProbeError::from);
        }
    }
}

fn check_response(response: &Message, dns_check: DnsCheck<'_>) -> Result<(), Reason> {
    let code = u16::from(response.metadata.response_code);
    let is_good = match dns_check.codes {
        [] => code != DnsCode::ServFail.number(),
        codes => codes.iter().any(|good| good.number() == code),
    };
    if !is_good {
        return Err(Reason::ProbeStatus);
    }
    let has =
        |address| response.answers.iter().any(|record| record.data.ip_addr() == Some(address));
    if dns_check.address.is_none_or(has) { Ok(()) } else { Err(Reason::ProbeBody) }
}

/// Sends a datagram. The check passes if the port does not reject it and the reply contains
/// `expected`, if given.
pub(crate) async fn udp(
    to: &Destination,
    bytes: &[u8],
    expected: Option<&[u8]>,
    time: Duration,
) -> Result<(), ProbeError> {
    any_address(to, time, |address| udp_at(to, address, time, bytes, expected)).await
}

async fn udp_at(
    to: &Destination,
    address: SocketAddr,
    time: Duration,
    bytes: &[u8],
    expected: Option<&[u8]>,
) -> Result<(), ProbeError> {
    let socket = send(to, address, bytes).await?;
    let Some(expected) = expected else {
        let mut silence = time * SILENCE_PERCENT / 100;
        if address.ip().is_loopback() {
            silence = MAX_LOOPBACK_SILENCE.min(time / 2);
        }
        return socket
            .wait_for_icmp_error(silence)
            .await
            .map_err(|error| classify_io_error(&error));
    };
    let mut space = vec![0; MAX_REPLY_BYTES];
    let len = socket.receive(&mut space).await.map_err(|error| classify_io_error(&error))?;
    let is_there =
        expected.is_empty() || space[..len].windows(expected.len()).any(|part| part == expected);
    if is_there { Ok(()) } else { Err(Reason::ProbeBody.into()) }
}

/// Probes all addresses of a name at once, and passes if any does. Flows may use any of the addresses,
/// and move only away from those known to have failed.
async fn any_address<F: Future<Output = Result<(), ProbeError>>>(
    to: &Destination,
    time: Duration,
    probe_addr: impl Fn(SocketAddr) -> F,
) -> Result<(), ProbeError> {
    if let [only] = to.addresses() {
        return probe_addr(*only).await;
    }

    // An address that times out must not make the whole probe time out.
    let limit = time - time / 10;
    let probe_in_time = async |address: SocketAddr| {
        let attempt = DialAttempt::new(address);
        let result = tokio::time::timeout(limit, probe_addr(address)).await;
        let result = result.unwrap_or_else(|_| Err(Reason::ProbeTimeout.into()));
        attempt.finish(result.is_err().then_some(Reason::ProbeFailed));
        result
    };
    let mut running: Vec<_> =
        to.addresses().iter().map(|address| Box::pin(probe_in_time(*address))).collect();

    let mut results = Vec::new();
    poll_fn(|cx| {
        running
            .retain_mut(|probe| probe.as_mut().poll(cx).map(|end| results.push(end)).is_pending());
        if running.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;

    // An address of a family that this machine lacks must not hide what the others did.
    let best = results.into_iter().min_by_key(|end| (end.is_err(), *end == Err(ProbeError::Local)));
    best.unwrap_or_else(|| Err(Reason::ProbeFailed.into()))
}

async fn send(
    to: &Destination,
    address: SocketAddr,
    bytes: &[u8],
) -> Result<DatagramSocket, ProbeError> {
    let header = evenkeel_net::encode_proxy_header(to, None).unwrap_or_default();
    let socket =
        DatagramSocket::connect(address, to.source()).map_err(|error| classify_io_error(&error))?;
    socket.send(&[&header, bytes].concat()).await.map_err(|error| classify_io_error(&error))?;
    Ok(socket)
}

fn classify_io_error(error: &std::io::Error) -> ProbeError {
    match error.kind() {
        ErrorKind::ConnectionRefused => Reason::ProbeRefused.into(),
        ErrorKind::HostUnreachable | ErrorKind::NetworkUnreachable => Reason::ProbeFailed.into(),
        // Without descriptors, ports or memory, nothing is known about the target.
        _ => ProbeError::Local,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use hickory_proto::op::{OpCode, ResponseCode};
    use hickory_proto::rr::rdata::A;
    use hickory_proto::rr::{RData, Record};

    #[test]
    fn dns_response_is_checked_by_code_and_addresses() {
        let mut response = Message::response(1, OpCode::Query);
        response.add_answer(Record::from_rdata(Name::root(), 1, RData::A(A::new(192, 0, 2, 1))));
        let dns_check = DnsCheck { query: "", record: DnsRecord::A, codes: &[], address: None };
        let with = |ip: &str| DnsCheck {
            address: ip.parse().ok(),
            codes: &[DnsCode::NoError],
            ..dns_check
        };
        assert_eq!(check_response(&response, dns_check), Ok(()));
        assert_eq!(check_response(&response, with("192.0.2.1")), Ok(()));
        assert_eq!(check_response(&response, with("192.0.2.2")), Err(Reason::ProbeBody));
        response.metadata.response_code = ResponseCode::Refused;
        assert_eq!(
            check_response(&response, dns_check),
            Ok(()),
            "it works, but does not know the name"
        );
        assert_eq!(check_response(&response, with("192.0.2.1")), Err(Reason::ProbeStatus));
        response.metadata.response_code = ResponseCode::ServFail;
        assert_eq!(check_response(&response, dns_check), Err(Reason::ProbeStatus));
    }
}
