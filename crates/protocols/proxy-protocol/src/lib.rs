//! The PROXY protocol, versions 1 and 2: a header at the start of a connection that carries the
//! original client's address (<https://www.haproxy.org/download/3.0/doc/proxy-protocol.txt>).
//!
//! Owns: reading and writing these headers, for streams and for datagrams.
//!
//! Does not know: sockets, or which peers are trusted to send one.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::{FromStr, from_utf8};

use evenkeel_types::{ByteReader, ProxyVersion, Reason};

/// The longest header accepted. Most have less than 200 bytes; a client's certificate takes a few
/// thousand.
pub const MAX_PROXY_HEADER_BYTES: usize = 8 * 1024;
/// Our own TLVs never make a header longer: common receivers have room for the longest addresses,
/// which are those of unix sockets, and for nothing else.
const MAX_SENT_BYTES: usize = PREFIX_BYTES + 216;

const V1_SIGNATURE: &[u8] = b"PROXY";
/// The longest line of version 1, with its end.
const MAX_LINE_BYTES: usize = 107;
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Signature, command, family and length.
const PREFIX_BYTES: usize = 16;

const ALPN: u8 = 0x01;
const AUTHORITY: u8 = 0x02;
const CRC32C: u8 = 0x03;
const NOOP: u8 = 0x04;
const UNIQUE_ID: u8 = 0x05;
const SSL: u8 = 0x20;
const SSL_VERSION: u8 = 0x21;
/// Within `SSL`: the client uses TLS.
const CLIENT_SSL: u8 = 1;

/// The checksum TLV as it is summed.
const ZERO_CHECKSUM: [u8; 7] = [CRC32C, 0, 4, 0, 0, 0, 0];

const MAX_UNIQUE_ID_BYTES: usize = 128;
const MAX_HOST_BYTES: usize = 255;

/// What a header says about a connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ProxyHeader<'b> {
    /// The client's address, and the one that it connected to. `None`: the proxy does not know
    /// them, or connects for itself, as for a health check; then the addresses of the connection
    /// itself apply.
    pub addresses: Option<(SocketAddr, SocketAddr)>,
    /// The client sends datagrams (UDP).
    pub is_datagram: bool,
    /// The protocol agreed on inside TLS, by its ALPN name.
    pub alpn: Option<&'b [u8]>,
    /// The host name that the client requested.
    pub authority: Option<&'b str>,
    /// Identifies the client's connection.
    pub unique_id: Option<&'b [u8]>,
    /// The client's TLS version such as `TLSv1.3`, empty if unknown; `None`: no TLS.
    pub tls: Option<&'b str>,
    /// All TLVs as they were received, known or not.
    pub tlvs: &'b [u8],
}

impl ProxyHeader<'_> {
    /// The TLVs without ALPN, for a target that may be spoken to in another protocol.
    pub fn tlvs_without_alpn(&self) -> Vec<u8> {
        let kept = split_tlvs(self.tlvs).filter(|(kind, _)| *kind != ALPN);
        kept.flat_map(|(_, tlv)| tlv).copied().collect()
    }
}

/// What the first bytes of a connection are.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProxyHeaderParse<'b> {
    /// More bytes are needed.
    Partial,
    /// Something other than a header.
    NotProxy,
    /// A header, and its length in bytes.
    Header(ProxyHeader<'b>, usize),
}

/// Examines everything received so far.
///
/// # Errors
/// [`Reason::ProxyHeaderBad`] for a malformed header; the connection must then be closed.
pub fn read_proxy_header(bytes: &[u8]) -> Result<ProxyHeaderParse<'_>, Reason> {
    let begins = |with: &[u8]| bytes.iter().zip(with).all(|(byte, with)| byte == with);
    let read = if begins(V2_SIGNATURE) {
        parse_v2(bytes)
    } else if begins(V1_SIGNATURE) {
        parse_v1(bytes)
    } else {
        return Ok(ProxyHeaderParse::NotProxy);
    };
    match read {
        Some(Some((header, len))) => Ok(ProxyHeaderParse::Header(header, len)),
        Some(None) => Ok(ProxyHeaderParse::Partial),
        None => Err(Reason::ProxyHeaderBad),
    }
}

/// The header with which a datagram begins, if any, and its length. Only version 2 is defined for
/// datagrams.
///
/// # Errors
/// [`Reason::ProxyHeaderBad`] for a header that is malformed, or longer than the datagram.
pub fn read_datagram_header(datagram: &[u8]) -> Result<Option<(ProxyHeader<'_>, usize)>, Reason> {
    if !datagram.starts_with(V2_SIGNATURE) {
        return Ok(None);
    }
    parse_v2(datagram).flatten().map(Some).ok_or(Reason::ProxyHeaderBad)
}

/// A header and its length; `Some(None)`: not complete; `None`: malformed.
type ParseResult<'b> = Option<Option<(ProxyHeader<'b>, usize)>>;

fn parse_v1(bytes: &[u8]) -> ParseResult<'_> {
    let first = &bytes[..bytes.len().min(MAX_LINE_BYTES)];
    let Some(end) = first.iter().position(|byte| *byte == b'\n') else {
        return (first.len() < MAX_LINE_BYTES).then_some(None);
    };
    let line = from_utf8(first[..end].strip_suffix(b"\r")?).ok()?;
    let line = line.strip_prefix("PROXY ")?;
    let addresses = match line.split_once(' ') {
        _ if line == "UNKNOWN" || line.starts_with("UNKNOWN ") => None,
        Some(("TCP4", rest)) => Some(parse_text_addresses::<Ipv4Addr>(rest)?),
        Some(("TCP6", rest)) => Some(parse_text_addresses::<Ipv6Addr>(rest)?),
        _ => return None,
    };
    Some(Some((ProxyHeader { addresses, ..ProxyHeader::default() }, end + 1)))
}

/// Two addresses, then their ports.
fn parse_text_addresses<A: FromStr + Into<IpAddr>>(text: &str) -> Option<(SocketAddr, SocketAddr)> {
    let mut words = text.split(' ');
    let mut ip = || Some(words.next()?.parse::<A>().ok()?.into());
    let client = ip()?;
    let server = ip()?;
    let mut port = || {
        let word = words.next()?;
        let is_number = word.bytes().all(|byte| byte.is_ascii_digit())
            && (word == "0" || !word.starts_with('0'));
        word.parse().ok().filter(|_| is_number)
    };
    let addresses = (SocketAddr::new(client, port()?), SocketAddr::new(server, port()?));
    words.next().is_none().then_some(addresses)
}

fn parse_v2(bytes: &[u8]) -> ParseResult<'_> {
    let command = match bytes.get(V2_SIGNATURE.len()) {
        None => return Some(None),
        Some(0x20) => Command::Local,
        Some(0x21) => Command::Proxy,
        Some(_) => return None,
    };
    let Some(prefix) = bytes.get(..PREFIX_BYTES) else { return Some(None) };
    let len = PREFIX_BYTES + usize::from(u16::from_be_bytes([prefix[14], prefix[15]]));
    if len > MAX_PROXY_HEADER_BYTES {
        return None;
    }
    let Some(whole) = bytes.get(..len) else { return Some(None) };
    let header = match command {
        // Whatever it contains is skipped.
        Command::Local => ProxyHeader::default(),
        Command::Proxy => parse_address_block(prefix[13], whole)?,
    };
    Some(Some((header, len)))
}

enum Command {
    Local,
    Proxy,
}

/// Parses the addresses and TLVs of a header with the `PROXY_NOTES` command.
fn parse_address_block(family: u8, whole: &[u8]) -> Option<ProxyHeader<'_>> {
    let mut rest = ByteReader(&whole[PREFIX_BYTES..]);
    let network = family >> 4;
    let transport = family & 15;
    if network > 3 || transport > 2 {
        return None;
    }
    let addresses = match network {
        // The layout of the rest is unspecified.
        _ if network == 0 || transport == 0 => return Some(ProxyHeader::default()),
        1 => Some(parse_binary_addresses::<4>(&mut rest)?),
        2 => Some(parse_binary_addresses::<16>(&mut rest)?),
        _ => {
            rest.take(2 * 108).ok()?;
            None
        }
    };
    let mut header = ProxyHeader {
        addresses,
        is_datagram: transport == 2,
        tlvs: rest.0,
        ..ProxyHeader::default()
    };
    while !rest.0.is_empty() {
        let at = whole.len() - rest.0.len();
        let (kind, value) = read_tlv(&mut rest)?;
        match kind {
            ALPN => header.alpn = Some(value),
            AUTHORITY => header.authority = Some(host(value)?),
            UNIQUE_ID if value.len() > MAX_UNIQUE_ID_BYTES => return None,
            UNIQUE_ID => header.unique_id = Some(value),
            SSL => header.tls = tls(value)?,
            CRC32C => {
                let expected = u32::from_be_bytes(value.try_into().ok()?);
                // The sum was computed with zeros in its own place.
                let before = &whole[..at + 3];
                let after = &whole[at + 3 + 4..];
                let covered = before.iter().chain(&[0; 4]).chain(after);
                if crc32c(covered.copied()) != expected {
                    return None;
                }
            }
            _ => {}
        }
    }
    Some(header)
}

fn parse_binary_addresses<const BYTES: usize>(
    rest: &mut ByteReader<'_>,
) -> Option<(SocketAddr, SocketAddr)> {
    let mut ip = || {
        let bytes = rest.take(BYTES).ok()?;
        match (<[u8; 4]>::try_from(bytes), <[u8; 16]>::try_from(bytes)) {
            (Ok(v4), _) => Some(IpAddr::from(v4)),
            (_, Ok(v6)) => Some(IpAddr::from(v6)),
            _ => None,
        }
    };
    let client = ip()?;
    let server = ip()?;
    let mut port = || u16::try_from(rest.number::<2>().ok()?).ok();
    Some((SocketAddr::new(client, port()?), SocketAddr::new(server, port()?)))
}

/// Reads one TLV, and returns its type and value.
fn read_tlv<'b>(rest: &mut ByteReader<'b>) -> Option<(u8, &'b [u8])> {
    let kind = u8::try_from(rest.number::<1>().ok()?).ok()?;
    Some((kind, rest.vector::<2>().ok()?))
}

/// The type and all bytes of each TLV.
fn split_tlvs(mut tlvs: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (kind, value) = read_tlv(&mut ByteReader(tlvs))?;
        let (tlv, rest) = tlvs.split_at(3 + value.len());
        tlvs = rest;
        Some((kind, tlv))
    })
}

fn host(value: &[u8]) -> Option<&str> {
    let is_name = !value.is_empty()
        && value.len() <= MAX_HOST_BYTES
        && value.iter().all(u8::is_ascii_graphic);
    from_utf8(value).ok().filter(|_| is_name)
}

/// The client's TLS version. `Some(None)`: it uses no TLS.
fn tls(value: &[u8]) -> Option<Option<&str>> {
    let mut rest = ByteReader(value);
    // The client flags are followed by four bytes with the result of certificate verification.
    let client = rest.take(1 + 4).ok()?[0];
    let mut version = "";
    while !rest.0.is_empty() {
        if let (SSL_VERSION, value) = self::read_tlv(&mut rest)? {
            version = from_utf8(value).ok()?;
        }
    }
    Some((client & CLIENT_SSL != 0).then_some(version))
}

/// RFC 9260, appendix A: bit by bit, since headers are short.
fn crc32c(bytes: impl Iterator<Item = u8>) -> u32 {
    !bytes.fold(!0, |sum, byte| {
        let shift = |sum: u32, _| if sum & 1 == 1 { sum >> 1 ^ 0x82f6_3b78 } else { sum >> 1 };
        (0..8).fold(sum ^ u32::from(byte), shift)
    })
}

/// Writes a header. Version 1 has only the addresses of TCP clients. Version 2 also has `alpn`,
/// `authority` and `unique_id`, as long as they fit into what common receivers accept, followed by
/// the `tlvs` of other types. Padding is left out, and a checksum is computed anew. Without
/// addresses, the header says that nothing is known; see [`write_local_proxy_header`] for our own
/// connections.
pub fn write_proxy_header(out: &mut Vec<u8>, version: ProxyVersion, header: &ProxyHeader<'_>) {
    match version {
        ProxyVersion::V1 => write_v1(out, header.addresses),
        ProxyVersion::V2 => write_v2(out, header),
    }
}

/// Writes the header of a connection that the balancer makes for itself, such as a probe. `ends`
/// are its own addresses, which version 1 has to include, because some receivers reject `UNKNOWN`.
pub fn write_local_proxy_header(
    out: &mut Vec<u8>,
    version: ProxyVersion,
    addresses: Option<(SocketAddr, SocketAddr)>,
) {
    match version {
        ProxyVersion::V1 => write_v1(out, addresses),
        ProxyVersion::V2 => out.extend_from_slice(&[V2_SIGNATURE, &[0x20, 0, 0, 0]].concat()),
    }
}

fn write_v1(out: &mut Vec<u8>, addresses: Option<(SocketAddr, SocketAddr)>) {
    let line = match addresses.map(|(client, server)| same_family(client, server)) {
        None => "PROXY UNKNOWN\r\n".to_owned(),
        Some((client, server)) => {
            let family = if client.is_ipv4() { "TCP4" } else { "TCP6" };
            let from = client.ip();
            let to = server.ip();
            format!("PROXY {family} {from} {to} {} {}\r\n", client.port(), server.port())
        }
    };
    out.extend_from_slice(line.as_bytes());
}

fn write_v2(out: &mut Vec<u8>, header: &ProxyHeader<'_>) {
    let begin = out.len();
    out.extend_from_slice(V2_SIGNATURE);
    let transport = 1 + u8::from(header.is_datagram);
    let family = match header.addresses.map(|(client, server)| same_family(client, server)) {
        None => 0,
        Some((client, _)) if client.is_ipv4() => 0x10 | transport,
        Some(_) => 0x20 | transport,
    };
    out.extend_from_slice(&[0x21, family, 0, 0]);
    let mut has_checksum = false;
    if let Some((client, server)) =
        header.addresses.map(|(client, server)| same_family(client, server))
    {
        for ip in [client.ip(), server.ip()] {
            match ip {
                IpAddr::V4(ip) => out.extend_from_slice(&ip.octets()),
                IpAddr::V6(ip) => out.extend_from_slice(&ip.octets()),
            }
        }
        [client, server].iter().for_each(|end| out.extend_from_slice(&end.port().to_be_bytes()));
        let authority = header.authority.map(str::as_bytes);
        let own_begin = out.len();
        for (kind, value) in
            [(UNIQUE_ID, header.unique_id), (AUTHORITY, authority), (ALPN, header.alpn)]
        {
            let Some(value) = value else { continue };
            if let Ok(len) = u16::try_from(value.len())
                && out.len() - begin + 3 + value.len() <= MAX_SENT_BYTES
            {
                out.push(kind);
                out.extend_from_slice(&len.to_be_bytes());
                out.extend_from_slice(value);
            }
        }
        has_checksum = pass_on_tlvs(out, begin, own_begin, header.tlvs);
    }
    // At most `MAX_PROXY_HEADER_BYTES`.
    let len = (out.len() - begin - PREFIX_BYTES) as u16;
    out[begin + 14..begin + PREFIX_BYTES].copy_from_slice(&len.to_be_bytes());
    if has_checksum {
        let sum = crc32c(out[begin..].iter().copied());
        out.truncate(out.len() - 4);
        out.extend_from_slice(&sum.to_be_bytes());
    }
}

/// Appends received TLVs to the header at `begin`, except for the types that it has from
/// `own_begin` on. Returns whether it ends with a checksum, which is still zero.
fn pass_on_tlvs(out: &mut Vec<u8>, begin: usize, own_begin: usize, tlvs: &[u8]) -> bool {
    let own_end = out.len();
    let has_checksum = split_tlvs(tlvs).any(|(kind, _)| kind == CRC32C);
    let checksum: &[u8] = if has_checksum { &ZERO_CHECKSUM } else { &[] };
    for (kind, tlv) in split_tlvs(tlvs) {
        let is_replaced = split_tlvs(&out[own_begin..own_end]).any(|(own, _)| own == kind);
        let fits = out.len() - begin + tlv.len() + checksum.len() <= MAX_PROXY_HEADER_BYTES;
        if fits && !is_replaced && !matches!(kind, CRC32C | NOOP) {
            out.extend_from_slice(tlv);
        }
    }
    out.extend_from_slice(checksum);
    has_checksum
}

/// A header has one family for both addresses: if only one is IPv4, it is written as IPv6.
fn same_family(client: SocketAddr, server: SocketAddr) -> (SocketAddr, SocketAddr) {
    let plain = |end: SocketAddr| SocketAddr::new(end.ip().to_canonical(), end.port());
    let mapped = |end: SocketAddr| match end.ip() {
        IpAddr::V4(ip) => SocketAddr::new(ip.to_ipv6_mapped().into(), end.port()),
        IpAddr::V6(_) => end,
    };
    let client = plain(client);
    let server = plain(server);
    if client.is_ipv4() == server.is_ipv4() {
        (client, server)
    } else {
        (mapped(client), mapped(server))
    }
}

#[cfg(test)]
mod tests;
