//! Parses a query and encodes its response, except for choosing the records.

use evenkeel_types::Reason;
use hickory_proto::op::{
    Edns, Header, Message, MessageType, Metadata, OpCode, Query, ResponseCode,
};
use hickory_proto::rr::rdata::opt::{ClientSubnet, EdnsOption};
use hickory_proto::rr::{DNSClass, RecordType};
use hickory_proto::serialize::binary::{BinDecodable, BinDecoder};
use ipnet::IpNet;

use crate::edns::{HEADER_BYTES, OptRecord, Sections};

/// The largest response over UDP, which is not fragmented on any IPv6 path (DNS Flag Day 2020).
const MAX_UDP_BYTES: u16 = 1232;
/// The largest one for a client without EDNS (RFC 1035).
const PLAIN_UDP_BYTES: u16 = 512;
/// Longer queries are rejected. Real ones have a few hundred bytes, with padding and a signature.
pub(crate) const MAX_QUERY_BYTES: usize = 4096;

/// A response under construction.
#[derive(Debug)]
pub(crate) struct ResponseBuilder {
    pub(crate) message: Message,
    /// The client subnet that a resolver queries for (RFC 7871).
    pub(crate) subnet: Option<IpNet>,
    /// The records are meant for that network alone.
    pub(crate) is_for_subnet: bool,
    /// How large it may be over UDP.
    pub(crate) udp_bytes: u16,
}

impl ResponseBuilder {
    /// Starts the response to a message. `None` if it gets none: two servers that responded to
    /// responses would never stop.
    pub(crate) fn for_query(bytes: &[u8]) -> Option<Self> {
        let header = Header::from_bytes(bytes)
            .ok()
            .filter(|header| header.metadata.message_type == MessageType::Query)?;
        let mut message = Message::response(header.metadata.id, header.metadata.op_code);
        message.metadata = Metadata::response_from_request(&header.metadata);
        let mut builder =
            Self { message, subnet: None, is_for_subnet: false, udp_bytes: PLAIN_UDP_BYTES };
        if let Err(code) = builder.read(&header, bytes) {
            builder.message.metadata.response_code = code;
        }
        Some(builder)
    }

    fn read(
        &mut self,
        Header { metadata, counts }: &Header,
        bytes: &[u8],
    ) -> Result<(), ResponseCode> {
        // Errors have the question and an OPT record too (RFC 6891 section 7).
        let mut decoder = BinDecoder::new(bytes);
        if counts.queries == 1 && decoder.read_slice(HEADER_BYTES).is_ok() {
            self.message.queries.extend(Query::read(&mut decoder).ok());
        }
        let sections = Sections::scan(bytes, counts);
        if let Some(theirs) = &sections.opt {
            self.negotiate(theirs)?;
        }
        if sections.is_well_formed && metadata.op_code != OpCode::Query {
            return Err(ResponseCode::NotImp);
        }
        // A query may have a SOA record (IXFR), EDNS and a signature.
        let is_small = counts.answers == 0 && counts.authorities <= 1 && counts.additionals <= 2;
        let is_valid = sections.is_well_formed && is_small && bytes.len() <= MAX_QUERY_BYTES;
        if !is_valid || self.message.queries.is_empty() {
            // Other operations may lay out their messages differently.
            let is_foreign = metadata.op_code != OpCode::Query && sections.opt.is_none();
            return Err(if is_foreign { ResponseCode::NotImp } else { ResponseCode::FormErr });
        }
        self.subnet = sections.opt.map_or(Ok(None), |theirs| theirs.client_subnet())?;
        match self
            .message
            .queries
            .first()
            .map(|question| (question.query_class, question.query_type))
        {
            Some((_, RecordType::AXFR | RecordType::IXFR)) => Err(ResponseCode::NotImp),
            Some((DNSClass::IN, _)) => Ok(()),
            _ => Err(ResponseCode::Refused),
        }
    }

    /// Adds our OPT record. The options of another version cannot be interpreted, so this comes
    /// before all other checks.
    fn negotiate(&mut self, theirs: &OptRecord<'_>) -> Result<(), ResponseCode> {
        let ours = self.message.edns.insert(Edns::new());
        ours.set_max_payload(MAX_UDP_BYTES).set_dnssec_ok(theirs.dnssec_ok);
        self.udp_bytes = theirs.max_payload.clamp(PLAIN_UDP_BYTES, MAX_UDP_BYTES);
        if theirs.version > 0 { Err(ResponseCode::BADVERS) } else { Ok(()) }
    }

    /// The question to look up, unless the response is already an error.
    pub(crate) fn question(&self) -> Option<Query> {
        self.message.queries.first().filter(|_| self.reason() == Reason::Finished).cloned()
    }

    /// The response code as a named reason.
    pub(crate) fn reason(&self) -> Reason {
        match self.message.metadata.response_code {
            ResponseCode::NoError => Reason::Finished,
            ResponseCode::NXDomain => Reason::NameUnknown,
            ResponseCode::Refused => Reason::ZoneUnknown,
            ResponseCode::ServFail => Reason::NoTarget,
            _ => Reason::BadQuery,
        }
    }

    /// Encodes the response in at most `most` bytes. Additional records are left out first, which
    /// is no truncation (RFC 2181 section 9).
    pub(crate) fn write(&mut self, max: u16) -> Option<Vec<u8>> {
        if let Some((edns, net)) = self.message.edns.as_mut().zip(self.subnet) {
            let scope = if self.is_for_subnet { net.prefix_len() } else { 0 };
            edns.options_mut().insert(EdnsOption::Subnet(ClientSubnet::new(
                net.addr(),
                net.prefix_len(),
                scope,
            )));
        }
        let fitting =
            |message: &Message| message.to_vec().ok().filter(|bytes| bytes.len() <= max.into());
        fitting(&self.message)
            .or_else(|| {
                self.message.additionals.clear();
                fitting(&self.message)
            })
            .or_else(|| fitting(&self.message.truncate()))
    }
}
