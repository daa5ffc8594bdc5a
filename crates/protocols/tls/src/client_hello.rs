//! Extracts the server name (SNI) and the ALPN protocols from a TLS ClientHello. It only peeks at
//! the client's first bytes, which are then forwarded unchanged.

use std::borrow::Cow;

use evenkeel_types::{ByteReader, Truncated};

/// The longest hello accepted. Browsers send two to four thousand bytes, including post-quantum key
/// shares.
const MAX_HELLO_BYTES: usize = 16 * 1024;
/// RFC 8446 §5.1.
const MAX_RECORD_BYTES: usize = 16 * 1024;
pub(crate) const RECORD_HEAD_BYTES: usize = 5;
pub(crate) const HANDSHAKE: u8 = 22;
pub(crate) const CLIENT_HELLO: u8 = 1;
pub(crate) const SERVER_NAME: u16 = 0;
pub(crate) const HOST_NAME: u8 = 0;
const SUPPORTED_GROUPS: u16 = 10;
const ALPN: u16 = 16;
const SECP256R1: [u8; 2] = [0, 23];
const X25519: [u8; 2] = [0, 29];

/// What a connection's first bytes are.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ClientHelloPeek {
    /// More bytes are needed.
    Partial,
    /// Not TLS, or malformed.
    NotTls,
    /// A TLS hello.
    Tls {
        /// The host name, if there is one (RFC 6066 §3), without a port or a final dot.
        host: Option<String>,
        /// The protocols that the client offers, by their ALPN names (RFC 7301).
        protocols: Vec<String>,
    },
}

/// Examines everything received so far.
pub fn peek_hello(bytes: &[u8]) -> ClientHelloPeek {
    match client_hello(bytes).and_then(|hello| parse_extensions(&hello)) {
        Ok(hello) => hello,
        Err(HelloError::Incomplete) => ClientHelloPeek::Partial,
        Err(HelloError::Malformed) => ClientHelloPeek::NotTls,
    }
}

/// Whether these bytes are the start of a ClientHello, but not all of it.
pub fn is_partial_hello(bytes: &[u8]) -> bool {
    matches!(client_hello(bytes), Err(HelloError::Incomplete))
}

/// Whether these bytes start with a ClientHello that offers neither X25519 nor P-256.
pub fn lacks_common_group(bytes: &[u8]) -> bool {
    let Ok(hello) = client_hello(bytes) else { return false };
    extensions(&hello).find(|extension| extension.kind == SUPPORTED_GROUPS).is_some_and(|groups| {
        // The list starts with its length.
        let mut groups = groups.data.as_chunks::<2>().0.iter().skip(1);
        !groups.any(|group| [X25519, SECP256R1].contains(group))
    })
}

/// An extension of a ClientHello.
pub(crate) struct Extension<'h> {
    /// From the start of the message's body.
    pub(crate) offset: usize,
    pub(crate) kind: u16,
    pub(crate) data: &'h [u8],
}

impl Extension<'_> {
    pub(crate) fn data_offset(&self) -> usize {
        self.offset + 4
    }
}

/// The extensions in the body of a ClientHello, up to the first incomplete one.
pub(crate) fn extensions(body: &[u8]) -> impl Iterator<Item = Extension<'_>> {
    let mut rest = ByteReader(body);
    let length = skip_fixed_fields(&mut rest).and_then(|()| rest.number::<2>()).unwrap_or(0);
    let end = body.len() - rest.0.len() + length;
    std::iter::from_fn(move || {
        let offset = Some(body.len() - rest.0.len()).filter(|offset| *offset < end)?;
        let kind = rest.number::<2>().ok()? as u16;
        Some(Extension { offset, kind, data: rest.vector::<2>().ok()? })
    })
}

/// The host in a server name (SNI): without a port or a final dot.
pub fn sni_host(name: &str) -> &str {
    without_port(name).trim_end_matches('.')
}

/// A server name without the port that some clients append. An IPv6 address keeps its last group.
pub(crate) fn without_port(name: &str) -> &str {
    let Some((host, port)) = name.rsplit_once(':') else { return name };
    let is_host = !host.is_empty() && (!host.contains(':') || host.ends_with(']'));
    if is_host && port.parse::<u16>().is_ok() { host } else { name }
}

/// Why the bytes are not a complete ClientHello.
pub(crate) enum HelloError {
    Incomplete,
    Malformed,
}

/// The message without its header. Usually it is in a single record, but it may be split into
/// several.
pub(crate) fn client_hello(bytes: &[u8]) -> Result<Cow<'_, [u8]>, HelloError> {
    let mut rest = bytes;
    let mut message = Cow::Borrowed(&[][..]);
    loop {
        // TLS is recognised by its first byte, and by the version's major part, which has never
        // changed.
        let is_handshake = rest.first().is_none_or(|kind| *kind == HANDSHAKE)
            && rest.get(1).is_none_or(|high| *high == 3);
        if !is_handshake {
            return Err(HelloError::Malformed);
        }
        let (head, more) =
            rest.split_first_chunk::<RECORD_HEAD_BYTES>().ok_or(HelloError::Incomplete)?;
        let length = usize::from(u16::from_be_bytes([head[3], head[4]]));
        if length == 0 || length > MAX_RECORD_BYTES {
            return Err(HelloError::Malformed);
        }
        let payload = &more[..length.min(more.len())];
        if message.is_empty() {
            message = Cow::Borrowed(payload);
        } else {
            message.to_mut().extend_from_slice(payload);
        }
        if let Some(body) = body_range(&message)? {
            return Ok(match message {
                Cow::Borrowed(message) => Cow::Borrowed(&message[body]),
                Cow::Owned(message) => Cow::Owned(message[body].to_vec()),
            });
        }
        rest = more.get(length..).ok_or(HelloError::Incomplete)?;
    }
}

/// The range of the message's content, once it is complete.
fn body_range(message: &[u8]) -> Result<Option<std::ops::Range<usize>>, HelloError> {
    if message.first().is_some_and(|kind| *kind != CLIENT_HELLO) {
        return Err(HelloError::Malformed);
    }
    let Some([_, length @ ..]) = message.first_chunk::<4>() else { return Ok(None) };
    let length = length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte));
    if length > MAX_HELLO_BYTES {
        return Err(HelloError::Malformed);
    }
    Ok((message.len() >= 4 + length).then_some(4..4 + length))
}

/// Skips the version and the random bytes, the session id, the cipher suites and the compression
/// methods.
fn skip_fixed_fields(hello: &mut ByteReader<'_>) -> Result<(), Truncated> {
    hello.take(2 + 32)?;
    hello.vector::<1>()?;
    hello.vector::<2>()?;
    hello.vector::<1>()?;
    Ok(())
}

fn parse_extensions(hello: &[u8]) -> Result<ClientHelloPeek, HelloError> {
    let mut host = None;
    let mut protocols = Vec::new();
    let mut hello = ByteReader(hello);
    skip_fixed_fields(&mut hello)?;
    if hello.0.is_empty() {
        return Ok(ClientHelloPeek::Tls { host, protocols });
    }
    let mut extensions = ByteReader(hello.vector::<2>()?);
    while !extensions.0.is_empty() {
        let kind = extensions.number::<2>()?;
        let mut extension = ByteReader(extensions.vector::<2>()?);
        if kind == usize::from(SERVER_NAME) && host.is_none() {
            host = server_name(&mut extension)?;
        } else if kind == usize::from(ALPN) {
            let mut names = ByteReader(extension.vector::<2>()?);
            while !names.0.is_empty() {
                protocols.push(String::from_utf8_lossy(names.vector::<1>()?).into_owned());
            }
        }
    }
    Ok(ClientHelloPeek::Tls { host, protocols })
}

fn server_name(extension: &mut ByteReader<'_>) -> Result<Option<String>, HelloError> {
    let mut names = ByteReader(extension.vector::<2>()?);
    while !names.0.is_empty() {
        let kind = names.number::<1>()?;
        let name = names.vector::<2>()?;
        if kind == usize::from(HOST_NAME) {
            let is_name =
                !name.is_empty() && name.len() <= 255 && name.iter().all(u8::is_ascii_graphic);
            let name =
                std::str::from_utf8(name).ok().filter(|_| is_name).ok_or(HelloError::Malformed)?;
            return Ok(Some(sni_host(name).to_owned()));
        }
    }
    Ok(None)
}

impl From<Truncated> for HelloError {
    fn from(_: Truncated) -> Self {
        Self::Malformed
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A hello for a host, split into records of this size.
    pub(crate) fn hello(extensions: &[u8], record: usize) -> Vec<u8> {
        let mut body = vec![3, 3];
        body.extend([7; 32]);
        body.extend([0, 0, 2, 0x13, 0x01, 1, 0]);
        body.extend(u16::try_from(extensions.len()).unwrap().to_be_bytes());
        body.extend(extensions);
        let mut message = u32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
        message[0] = CLIENT_HELLO;
        message.extend(body);
        let head = |piece: &[u8]| {
            [&[HANDSHAKE, 3, 1][..], &u16::try_from(piece.len()).unwrap().to_be_bytes()].concat()
        };
        message.chunks(record).flat_map(|piece| [head(piece), piece.to_vec()].concat()).collect()
    }

    pub(crate) fn sni_extension(name: &[u8]) -> Vec<u8> {
        let length = |more: usize| u16::try_from(name.len() + more).unwrap().to_be_bytes();
        [&[0, 43, 0, 1, 9, 0, 0][..], &length(5), &length(3), &[HOST_NAME], &length(0), name]
            .concat()
    }

    #[test]
    fn finds_the_host_with_any_record_size() {
        let named = ClientHelloPeek::Tls { host: Some("a.test".to_owned()), protocols: Vec::new() };
        for record in [1, 2, 7, 50, 10_000] {
            let bytes = hello(&sni_extension(b"a.test"), record);
            assert_eq!(peek_hello(&bytes), named, "in records of {record}");
            for end in 0..bytes.len() {
                assert_eq!(
                    peek_hello(&bytes[..end]),
                    ClientHelloPeek::Partial,
                    "{end} bytes, in records of {record}"
                );
            }
            assert_eq!(peek_hello(&[&bytes[..], b"more"].concat()), named);
        }
        let nothing = ClientHelloPeek::Tls { host: None, protocols: Vec::new() };
        assert_eq!(peek_hello(&hello(&[], 10_000)), nothing);
        // As large as with post-quantum key shares, which come first here, and in several records.
        let shares = [&[0, 51, 0x20, 0][..], &[7; 0x2000]].concat();
        let protocols = b"\0\x10\0\x0e\0\x0c\x02h2\x08http/1.1";
        let all = [&shares[..], &sni_extension(b"a.test"), protocols].concat();
        let expected = ClientHelloPeek::Tls {
            host: Some("a.test".to_owned()),
            protocols: vec!["h2".into(), "http/1.1".into()],
        };
        for record in [100, 1_400, 16_000] {
            let bytes = hello(&all, record);
            assert_eq!(peek_hello(&bytes), expected, "in records of {record}");
            assert_eq!(peek_hello(&bytes[..bytes.len() - 1]), ClientHelloPeek::Partial);
        }
    }

    #[test]
    fn detects_clients_with_only_large_curves() {
        let lacks = |groups: [u8; 2]| {
            lacks_common_group(&hello(&[0, 10, 0, 6, 0, 4, 0, groups[0], 0, groups[1]], 7))
        };
        assert!(lacks([24, 25]));
        assert!(!lacks([24, 23]) && !lacks([29, 24]));
        assert!(!lacks_common_group(&hello(&[], 7)) && !lacks_common_group(b"GET"));
    }

    #[test]
    fn detects_non_tls_input_early() {
        let good = hello(&sni_extension(b"a.test"), 10_000);
        let with = |at: usize, byte: u8| {
            let mut bytes = good.clone();
            bytes[at] = byte;
            peek_hello(&bytes)
        };
        for (other, what) in [
            (peek_hello(b"GET"), "HTTP"),
            (peek_hello(b"\x16\x02"), "SSL 2"),
            (peek_hello(b"\x16\x03\x01\x00\x00"), "an empty record"),
            (peek_hello(b"\x16\x03\x01\xff\xff"), "a record that is too long"),
            (peek_hello(b"\x16\x03\x01\x00\x04\x02"), "a server's greeting"),
            (peek_hello(b"\x16\x03\x01\x40\x00\x01\x01\x00\x00"), "a greeting of 64 KiB"),
            (with(8, 9), "a greeting that ends in the middle"),
            (with(43, 200), "a session beyond the end"),
            (peek_hello(&hello(&sni_extension(b""), 10_000)), "an empty name"),
            (peek_hello(&hello(&sni_extension(b"a\ntest"), 10_000)), "a name of two lines"),
            (peek_hello(&hello(&sni_extension(&[b'a'; 256]), 10_000)), "a name that is too long"),
            (peek_hello(&hello(&[0, 0, 0, 9, 1], 10_000)), "an extension beyond the end"),
        ] {
            assert_eq!(other, ClientHelloPeek::NotTls, "{what}");
        }
    }
}
