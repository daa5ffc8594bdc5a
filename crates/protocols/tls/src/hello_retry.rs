//! Inspects a client's input up to its second ClientHello (RFC 8446 §4.1.2).
//!
//! The transcript hash of the fallback provider reverses [`hide_sni_port`] in every hello, so it
//! would also conceal the same change by a third party. rustls must therefore get no hello that was
//! not inspected, however the input is split into records and reads.

use crate::client_hello::{HANDSHAKE, RECORD_HEAD_BYTES, SERVER_NAME, client_hello, extensions};
use crate::sni_port::{HIDDEN_SERVER_NAME, MESSAGE_HEAD_BYTES, SniPort, hide_sni_port};

/// What is known of the first ClientHello.
#[derive(Debug)]
pub struct HelloRetry {
    hello_bytes: usize,
    server_name: Option<Vec<u8>>,
}

/// What the input after a HelloRetryRequest starts with.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RetryInput {
    /// More bytes are needed.
    Partial,
    /// This many bytes without a handshake message: ChangeCipherSpec, an alert or early data.
    Other(usize),
    /// This many bytes with the second hello, whose port is now hidden.
    Hello(usize),
    /// A hello that is malformed, or has another server name than the first.
    Invalid,
}

impl HelloRetry {
    /// Reads the hello that these records start with, after [`hide_sni_port`]. `None` if it is
    /// malformed, or shares a record with another message.
    pub fn new(records: &[u8]) -> Option<Self> {
        let body = client_hello(records).ok()?;
        let mut missing = MESSAGE_HEAD_BYTES + body.len();
        let mut hello_bytes = 0;
        while missing > 0 {
            let length = record_bytes(&records[hello_bytes..])?;
            missing = missing.checked_sub(length - RECORD_HEAD_BYTES)?;
            hello_bytes += length;
        }
        let name =
            extensions(&body).find(|one| matches!(one.kind, SERVER_NAME | HIDDEN_SERVER_NAME));
        Some(Self { hello_bytes, server_name: name.map(|name| name.data.to_vec()) })
    }

    /// The length of the records with the first hello.
    pub fn hello_bytes(&self) -> usize {
        self.hello_bytes
    }

    /// Examines the input that rustls has not read yet.
    pub fn inspect(&self, records: &mut [u8]) -> RetryInput {
        if records.first() != Some(&HANDSHAKE) {
            return record_bytes(records).map_or(RetryInput::Partial, RetryInput::Other);
        }
        match hide_sni_port(records) {
            SniPort::Partial => RetryInput::Partial,
            SniPort::AlreadyHidden => RetryInput::Invalid,
            SniPort::Absent | SniPort::Hidden => Self::new(records)
                .filter(|second| second.server_name == self.server_name)
                .map_or(RetryInput::Invalid, |second| RetryInput::Hello(second.hello_bytes)),
        }
    }
}

/// The length of the first record with its head, if it is complete.
fn record_bytes(records: &[u8]) -> Option<usize> {
    let &[.., high, low] = records.first_chunk::<RECORD_HEAD_BYTES>()?;
    let length = RECORD_HEAD_BYTES + usize::from(u16::from_be_bytes([high, low]));
    (length <= records.len()).then_some(length)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::client_hello::tests::{hello, sni_extension};

    #[test]
    fn waits_for_the_whole_hello_with_any_record_size() {
        for record in [1, 2, 7, 10_000] {
            let mut sent = hello(&sni_extension(b"a.test:443"), record);
            let mut hidden = sent.clone();
            hide_sni_port(&mut hidden);
            let retry = HelloRetry::new(&hidden).unwrap();
            for end in 0..sent.len() {
                assert_eq!(retry.inspect(&mut sent[..end]), RetryInput::Partial);
            }
            assert_eq!(retry.inspect(&mut sent), RetryInput::Hello(hidden.len()));
            assert_eq!(sent, hidden);
            assert_eq!(retry.inspect(&mut hidden), RetryInput::Invalid);
        }
    }
}
