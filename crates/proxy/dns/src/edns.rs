//! Finds and reads the OPT record of a query (RFC 6891).
//!
//! A resolver takes an error without an OPT record to mean that the server lacks EDNS. So the record
//! is looked for even in a message that is malformed, too large or not a query. This allocates
//! nothing and follows no compression pointers.

use std::net::IpAddr;

use evenkeel_types::ByteReader;
use hickory_proto::op::{HeaderCounts, ResponseCode};
use ipnet::IpNet;

pub(crate) const HEADER_BYTES: usize = 12;
const OPT_TYPE: [u8; 2] = [0, 41];
const DNSSEC_OK: u8 = 0x80;
const CLIENT_SUBNET: [u8; 2] = [0, 8];

/// The OPT record of a query.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OptRecord<'q> {
    /// The largest UDP response that the sender accepts.
    pub(crate) max_payload: u16,
    pub(crate) version: u8,
    pub(crate) dnssec_ok: bool,
    options: &'q [u8],
}

/// What the sections of a message contain.
#[derive(Debug, Default)]
pub(crate) struct Sections<'q> {
    /// The first OPT record.
    pub(crate) opt: Option<OptRecord<'q>>,
    /// All records are complete, and OPT is alone, in the additional section and named by the root.
    pub(crate) is_well_formed: bool,
}

impl<'q> Sections<'q> {
    pub(crate) fn scan(message: &'q [u8], counts: &HeaderCounts) -> Self {
        let mut sections = Self::default();
        sections.is_well_formed = sections.walk(message, counts).is_some();
        sections
    }

    /// Stops with `None` at the first defect.
    fn walk(&mut self, message: &'q [u8], counts: &HeaderCounts) -> Option<()> {
        let mut rest = ByteReader(message.get(HEADER_BYTES..)?);
        for _ in 0..counts.queries {
            skip_name(&mut rest)?;
            rest.take(4).ok()?;
        }
        let first_additional = u32::from(counts.answers) + u32::from(counts.authorities);
        for index in 0..first_additional + u32::from(counts.additionals) {
            let is_root = rest.0.first() == Some(&0);
            skip_name(&mut rest)?;
            // Type, class and TTL.
            let fixed: [u8; 8] = rest.take(8).ok()?.try_into().ok()?;
            let data = rest.vector::<2>().ok();
            if fixed[..2] == OPT_TYPE {
                let is_first = self.opt.is_none();
                self.opt.get_or_insert(OptRecord {
                    max_payload: u16::from_be_bytes([fixed[2], fixed[3]]),
                    version: fixed[5],
                    dnssec_ok: fixed[6] & DNSSEC_OK != 0,
                    options: data.unwrap_or_default(),
                });
                (is_first && is_root && index >= first_additional).then_some(())?;
            }
            data?;
        }
        Some(())
    }
}

impl OptRecord<'_> {
    /// The client subnet (RFC 7871). Unknown options are ignored.
    ///
    /// # Errors
    /// FORMERR if an option is incomplete, or the subnet is invalid.
    pub(crate) fn client_subnet(&self) -> Result<Option<IpNet>, ResponseCode> {
        let mut rest = ByteReader(self.options);
        let mut subnet = None;
        while !rest.0.is_empty() {
            let code = rest.take(2).map_err(|_| ResponseCode::FormErr)?;
            let value = rest.vector::<2>().map_err(|_| ResponseCode::FormErr)?;
            // Without a family and a prefix, the option only asks for privacy.
            if code == CLIENT_SUBNET && value != [0; 4] {
                subnet = subnet.or(Some(read_subnet(value).ok_or(ResponseCode::FormErr)?));
            }
        }
        Ok(subnet)
    }
}

fn read_subnet(value: &[u8]) -> Option<IpNet> {
    let [0, family, prefix, _scope, address @ ..] = value else { return None };
    let mut octets = [0; 16];
    octets.get_mut(..address.len())?.copy_from_slice(address);
    let ip = match family {
        1 => IpAddr::from([octets[0], octets[1], octets[2], octets[3]]),
        2 => IpAddr::from(octets),
        _ => return None,
    };
    let is_exact = address.len() == usize::from(*prefix).div_ceil(8);
    IpNet::new(ip, *prefix).ok().filter(|net| is_exact && net.trunc() == *net)
}

fn skip_name(rest: &mut ByteReader<'_>) -> Option<()> {
    loop {
        match *rest.take(1).ok()?.first()? {
            0 => return Some(()),
            len @ 1..=63 => rest.take(len.into()).ok()?,
            // A pointer.
            0xc0.. => return rest.take(1).ok().map(drop),
            // Extended label types are deprecated (section 5).
            _ => return None,
        };
    }
}
