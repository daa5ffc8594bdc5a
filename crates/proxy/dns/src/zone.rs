//! The records of our zones.

use std::net::{IpAddr, SocketAddr};

use evenkeel_config::DnsService;
use evenkeel_state::AddressFamily;
use hickory_proto::op::{Message, Query, ResponseCode};
use hickory_proto::rr::rdata::svcb::{Alpn, IpHint, SvcParamKey, SvcParamValue};
use hickory_proto::rr::rdata::{A, AAAA, HTTPS, NS, SOA, SRV, SVCB, TXT};
use hickory_proto::rr::{Name, RData, Record, RecordType};

/// NS records do not depend on health, and may be kept for long.
const NS_TTL_S: u32 = 3600;
const HTTPS_PORT: u16 = 443;
/// SRV and HTTPS records need names for targets: this, and the address with dashes.
const HOST_PREFIX: &str = "ip-";

/// The targets behind the names.
pub(crate) trait TargetSource {
    /// The addresses for the name with this index; `None` if the lookup fails (SERVFAIL).
    fn choose(&mut self, name: usize, family: AddressFamily) -> Option<Vec<SocketAddr>>;

    /// Whether any target has this address.
    fn has(&self, ip: IpAddr) -> bool;

    /// The TXT records of ACME challenges; `None` if there are none at or below the name.
    fn challenges(&self, _name: &str) -> Option<Vec<String>> {
        None
    }
}

/// Writes the records and the response code for a question.
pub(crate) fn write_records(
    config: &DnsService,
    question: &Query,
    targets: &mut impl TargetSource,
    message: &mut Message,
) {
    let name = text(&question.name);
    let Some(apex) = config.zone_of(&name) else {
        message.metadata.response_code = ResponseCode::Refused;
        return;
    };
    let mut zone = ZoneLookup { config, apex, question, message };
    let code = zone.lookup(&name, targets);
    if code != ResponseCode::ServFail && zone.message.answers.is_empty() {
        // The SOA record says how long the negative response may be cached (RFC 2308).
        zone.message.authorities.push(Record::from_rdata(domain(apex), zone.ttl_s(), zone.soa()));
    }
    message.metadata.authoritative = code != ResponseCode::ServFail;
    message.metadata.response_code = code;
}

struct ZoneLookup<'z> {
    config: &'z DnsService,
    apex: &'z str,
    question: &'z Query,
    message: &'z mut Message,
}

impl ZoneLookup<'_> {
    fn lookup(&mut self, name: &str, targets: &mut impl TargetSource) -> ResponseCode {
        let kind = self.question.query_type;
        if name == self.apex && matches!(kind, RecordType::SOA | RecordType::ANY) {
            self.add(self.ttl_s(), self.soa());
        } else if name == self.apex && kind == RecordType::NS {
            for server in &self.config.nameservers {
                self.add(NS_TTL_S, RData::NS(NS(domain(server))));
            }
        } else if kind == RecordType::TXT
            && let Some(values) = targets.challenges(name)
        {
            for text in values.into_iter().flat_map(TXT::try_from) {
                self.add(0, RData::TXT(text));
            }
        } else if let Some(index) = self.config.find(name) {
            return self.balance(index, targets);
        } else if let Some(ip) = self.host_address(name).filter(|ip| targets.has(*ip)) {
            if kind == RecordType::ANY || kind == address(ip).record_type() {
                self.add(self.ttl_s(), address(ip));
            }
        } else if !self.config.has_any_within(name) && targets.challenges(name).is_none() {
            // To resolvers, this says that there is nothing below the name either (RFC 8020).
            return ResponseCode::NXDomain;
        }
        ResponseCode::NoError
    }

    fn balance(&mut self, index: usize, targets: &mut impl TargetSource) -> ResponseCode {
        let family = match self.question.query_type {
            RecordType::A => AddressFamily::V4,
            RecordType::AAAA => AddressFamily::V6,
            // A response to ANY need not contain every record (RFC 8482).
            RecordType::SRV | RecordType::ANY => AddressFamily::Any,
            RecordType::HTTPS if self.config.names[index].is_https => AddressFamily::Any,
            _ => return ResponseCode::NoError,
        };
        let Some(chosen) = targets.choose(index, family) else { return ResponseCode::ServFail };
        // Resolvers shuffle records; priorities keep our order.
        for (priority, at) in (1..).zip(chosen) {
            let data = match self.question.query_type {
                RecordType::SRV => RData::SRV(SRV::new(priority, 0, at.port(), self.host(at.ip()))),
                RecordType::HTTPS => self.https(priority, at),
                _ => address(at.ip()),
            };
            self.add(self.ttl_s(), data);
        }
        ResponseCode::NoError
    }

    fn https(&mut self, priority: u16, at: SocketAddr) -> RData {
        let alpn = &self.config.alpn;
        let alpn = (!alpn.is_empty())
            .then(|| (SvcParamKey::Alpn, SvcParamValue::Alpn(Alpn(alpn.clone()))));
        let port =
            (at.port() != HTTPS_PORT).then(|| (SvcParamKey::Port, SvcParamValue::Port(at.port())));
        // Some browsers follow no name other than the queried one. But a non-default port is only
        // valid for its own host.
        let host = if port.is_some() { self.host(at.ip()) } else { Name::root() };
        let hint = match at.ip() {
            IpAddr::V4(ip) => (SvcParamKey::Ipv4Hint, SvcParamValue::Ipv4Hint(IpHint(vec![A(ip)]))),
            IpAddr::V6(ip) => {
                (SvcParamKey::Ipv6Hint, SvcParamValue::Ipv6Hint(IpHint(vec![AAAA(ip)])))
            }
        };
        RData::HTTPS(HTTPS(SVCB::new(
            priority,
            host,
            alpn.into_iter().chain(port).chain([hint]).collect(),
        )))
    }

    /// The name for an address. Adds its record, which saves the client a query.
    fn host(&mut self, ip: IpAddr) -> Name {
        // A label must not end with a dash.
        let mut label = ip.to_string().replace(['.', ':'], "-");
        label.extend(label.ends_with('-').then_some('0'));
        let name = domain(&format!("{HOST_PREFIX}{label}.{}", self.apex));
        let record = Record::from_rdata(name.clone(), self.ttl_s(), address(ip));
        add_once(&mut self.message.additionals, record);
        name
    }

    fn host_address(&self, name: &str) -> Option<IpAddr> {
        let (label, _) = name
            .strip_prefix(HOST_PREFIX)?
            .split_once('.')
            .filter(|(_, rest)| *rest == self.apex)?;
        [".", ":"].iter().find_map(|separator| label.replace('-', separator).parse().ok())
    }

    fn add(&mut self, ttl_s: u32, data: RData) {
        add_once(
            &mut self.message.answers,
            Record::from_rdata(self.question.name.clone(), ttl_s, data),
        );
    }

    fn soa(&self) -> RData {
        let primary = domain(self.config.nameservers.first().map_or(self.apex, String::as_str));
        // Zones are not transferred, so the serial and the times for that are only the usual ones
        // (RIPE-203).
        let mailbox = domain(&format!("hostmaster.{}", self.apex));
        RData::SOA(SOA::new(primary, mailbox, 1, 86_400, 7_200, 3_600_000, self.ttl_s()))
    }

    fn ttl_s(&self) -> u32 {
        self.config.ttl.as_secs() as u32
    }
}

/// Targets may differ in nothing but their ports.
fn add_once(records: &mut Vec<Record>, record: Record) {
    if !records.iter().any(|known| known.data == record.data) {
        records.push(record);
    }
}

fn address(ip: IpAddr) -> RData {
    match ip {
        IpAddr::V4(ip) => RData::A(A(ip)),
        IpAddr::V6(ip) => RData::AAAA(AAAA(ip)),
    }
}

/// A name that the configuration has checked.
fn domain(text: &str) -> Name {
    Name::from_labels(text.split('.').map(str::as_bytes)).unwrap_or_else(|_| Name::root())
}

/// A name as the configuration has it. Bytes that none of its labels can have, such as dots, become
/// `?`.
pub(crate) fn text(name: &Name) -> String {
    let plain = |byte: &u8| match byte.to_ascii_lowercase() {
        byte @ (b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_') => char::from(byte),
        _ => '?',
    };
    let mut text = String::with_capacity(name.len());
    text.extend(name.iter().flat_map(|label| label.iter().map(plain).chain(['.'])));
    text.pop();
    text
}
