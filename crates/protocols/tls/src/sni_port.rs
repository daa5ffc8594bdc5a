//! Accepts a port in the server name (SNI), as in `example.com:443`.
//!
//! RFC 6066 forbids it, but some clients copy `Host` there, and OpenSSL-based servers accept them.
//! rustls rejects the name and has no option for it. So [`hide_sni_port`] changes one 16-bit field
//! of the ClientHello before rustls reads it, and the transcript hash changes that field back. Both
//! sides therefore authenticate exactly the bytes that the client sent.
//!
//! The field is the length of the name, which then ends before the colon; rustls skips the rest as
//! an entry of an unknown type. A bracketed IPv6 address is no name even without its port, so there
//! the field is the type of the extension, and the client counts as one without SNI.

use std::borrow::Cow;

use evenkeel_types::ByteReader;
use rustls::crypto::CipherSuiteCommon;
use rustls::crypto::hash::{Context, Hash, HashAlgorithm, Output};
use rustls::{SupportedCipherSuite, Tls12CipherSuite, Tls13CipherSuite};

use crate::client_hello::{
    CLIENT_HELLO, HOST_NAME, HelloError, RECORD_HEAD_BYTES, SERVER_NAME, client_hello, extensions,
    without_port,
};

/// An extension type for private use (RFC 8446 §11).
pub(crate) const HIDDEN_SERVER_NAME: u16 = 0xff7e;
pub(crate) const MESSAGE_HEAD_BYTES: usize = 4;

/// The result of [`hide_sni_port`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SniPort {
    /// The hello is incomplete.
    Partial,
    /// There is no port, or no hello; nothing was changed.
    Absent,
    /// The hello was changed, so the handshake needs
    /// [`fallback_server_provider`](crate::fallback_server_provider).
    Hidden,
    /// The hello arrived in the changed form. It must be rejected, because the transcript would
    /// not reveal who changed it.
    AlreadyHidden,
}

/// A new value for a 16-bit field of a ClientHello.
struct Edit {
    /// From the start of the message's body.
    offset: usize,
    value: u16,
}

/// Hides the port in the ClientHello that these records start with. For the hello that follows a
/// HelloRetryRequest, use [`HelloRetry`](crate::HelloRetry).
pub fn hide_sni_port(records: &mut [u8]) -> SniPort {
    let edit = match client_hello(records) {
        Ok(body) if restoring_edit(&body).is_some() => return SniPort::AlreadyHidden,
        Ok(body) => hiding_edit(&body),
        Err(HelloError::Incomplete) => return SniPort::Partial,
        Err(HelloError::Malformed) => None,
    };
    let Some(Edit { offset, value }) = edit else { return SniPort::Absent };
    for (index, byte) in value.to_be_bytes().into_iter().enumerate() {
        if let Some(place) = message_byte(records, MESSAGE_HEAD_BYTES + offset + index) {
            *place = byte;
        }
    }
    SniPort::Hidden
}

/// Handshake messages as the client sent them. The first one may be cut short, as it is for a PSK
/// binder.
pub(crate) fn restore_sni_port(messages: &[u8]) -> Cow<'_, [u8]> {
    let body = messages.get(MESSAGE_HEAD_BYTES..).filter(|_| messages[0] == CLIENT_HELLO);
    let Some(Edit { offset, value }) = body.and_then(restoring_edit) else {
        return Cow::Borrowed(messages);
    };
    let mut restored = messages.to_vec();
    restored[MESSAGE_HEAD_BYTES + offset..][..2].copy_from_slice(&value.to_be_bytes());
    Cow::Owned(restored)
}

/// The same suite with a transcript hash that applies [`restore_sni_port`]. rustls needs static
/// suites, so this leaks one and must be called once per suite.
pub(crate) fn with_restoring_hash(suite: SupportedCipherSuite) -> SupportedCipherSuite {
    let common = |common: &CipherSuiteCommon| CipherSuiteCommon {
        hash_provider: Box::leak(Box::new(RestoringHash(common.hash_provider))),
        ..*common
    };
    match suite {
        SupportedCipherSuite::Tls12(suite) => {
            let suite = Tls12CipherSuite { common: common(&suite.common), ..*suite };
            SupportedCipherSuite::Tls12(Box::leak(Box::new(suite)))
        }
        SupportedCipherSuite::Tls13(suite) => {
            let suite = Tls13CipherSuite { common: common(&suite.common), ..*suite };
            SupportedCipherSuite::Tls13(Box::leak(Box::new(suite)))
        }
    }
}

/// The first entry of a `server_name` extension.
struct NameEntry<'h> {
    /// The offset of the name's length in the extension's data.
    length_offset: usize,
    name: &'h [u8],
    /// The rest of the list.
    rest: &'h [u8],
}

impl<'h> NameEntry<'h> {
    fn read(data: &'h [u8]) -> Option<Self> {
        let mut list = ByteReader(ByteReader(data).vector::<2>().ok()?);
        if list.number::<1>().ok()? != usize::from(HOST_NAME) {
            return None;
        }
        let name = list.vector::<2>().ok()?;
        Some(Self { length_offset: 3, name, rest: list.0 })
    }
}

fn hiding_edit(body: &[u8]) -> Option<Edit> {
    let extension = extensions(body).find(|extension| extension.kind == SERVER_NAME)?;
    let entry = NameEntry::read(extension.data).filter(|entry| entry.rest.is_empty())?;
    let name = str::from_utf8(entry.name).ok()?;
    let host = without_port(name);
    if host.starts_with('[') && host.ends_with(']') {
        return Some(Edit { offset: extension.offset, value: HIDDEN_SERVER_NAME });
    }
    let value = u16::try_from(host.len()).ok().filter(|_| host != name)?;
    Some(Edit { offset: extension.data_offset() + entry.length_offset, value })
}

fn restoring_edit(body: &[u8]) -> Option<Edit> {
    let extension =
        extensions(body).find(|one| matches!(one.kind, SERVER_NAME | HIDDEN_SERVER_NAME))?;
    let entry = NameEntry::read(extension.data)?;
    if extension.kind == HIDDEN_SERVER_NAME {
        return Some(Edit { offset: extension.offset, value: SERVER_NAME });
    }
    let value = u16::try_from(entry.name.len() + entry.rest.len()).ok()?;
    let offset = extension.data_offset() + entry.length_offset;
    entry.rest.starts_with(b":").then_some(Edit { offset, value })
}

/// The byte at this offset of a message that may be split into several records.
fn message_byte(mut records: &mut [u8], mut offset: usize) -> Option<&mut u8> {
    loop {
        let (head, rest) = records.split_first_chunk_mut::<RECORD_HEAD_BYTES>()?;
        let length = usize::from(u16::from_be_bytes([head[3], head[4]]));
        if offset < length {
            return rest.get_mut(offset);
        }
        offset -= length;
        records = rest.get_mut(length..)?;
    }
}

struct RestoringHash(&'static dyn Hash);

struct RestoringContext(Box<dyn Context>);

impl Hash for RestoringHash {
    fn start(&self) -> Box<dyn Context> {
        Box::new(RestoringContext(self.0.start()))
    }

    fn hash(&self, data: &[u8]) -> Output {
        self.0.hash(data)
    }

    fn output_len(&self) -> usize {
        self.0.output_len()
    }

    fn algorithm(&self) -> HashAlgorithm {
        self.0.algorithm()
    }
}

impl Context for RestoringContext {
    fn fork_finish(&self) -> Output {
        self.0.fork_finish()
    }

    fn fork(&self) -> Box<dyn Context> {
        Box::new(Self(self.0.fork()))
    }

    fn finish(self: Box<Self>) -> Output {
        self.0.finish()
    }

    /// rustls passes a ClientHello in a call of its own.
    fn update(&mut self, data: &[u8]) {
        self.0.update(&restore_sni_port(data));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client_hello::tests::{hello, sni_extension};
    use crate::{ClientHelloPeek, peek_hello};

    #[test]
    fn hiding_and_restoring_are_inverse_with_any_record_size() {
        for (name, expected, seen) in [
            ("a.test:443", SniPort::Hidden, Some("a.test")),
            ("a.test.:8443", SniPort::Hidden, Some("a.test")),
            ("10.0.0.1:443", SniPort::Hidden, Some("10.0.0.1")),
            ("[::1]:443", SniPort::Hidden, None),
            ("[::1]", SniPort::Hidden, None),
            ("::1", SniPort::Absent, Some("::1")),
            ("a.test", SniPort::Absent, Some("a.test")),
            ("a.test:x", SniPort::Absent, Some("a.test:x")),
            (":443", SniPort::Absent, Some(":443")),
        ] {
            for record in [1, 2, 7, 10_000] {
                let sent = hello(&sni_extension(name.as_bytes()), record);
                for end in 0..sent.len() {
                    assert_eq!(hide_sni_port(&mut sent[..end].to_vec()), SniPort::Partial);
                }
                let mut hidden = sent.clone();
                assert_eq!(hide_sni_port(&mut hidden), expected, "{name}");
                let host = seen.map(str::to_owned);
                assert_eq!(peek_hello(&hidden), ClientHelloPeek::Tls { host, protocols: vec![] });
                let message = |records: &[u8]| {
                    [&[CLIENT_HELLO, 0, 0, 0][..], &client_hello(records).ok().unwrap()].concat()
                };
                assert_eq!(restore_sni_port(&message(&hidden)), message(&sent), "{name}");
                let again = hide_sni_port(&mut hidden.clone());
                assert_eq!(again == SniPort::AlreadyHidden, expected == SniPort::Hidden, "{name}");
            }
        }
    }
}
