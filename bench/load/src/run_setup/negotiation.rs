//! What a proxy negotiates in a TLS handshake. The system's OpenSSL settings can make a peer choose a
//! slow group, or ask for a second ClientHello, which would flatter the others.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use evenkeel_testkit::{Stream, TlsClient};
use rustls::pki_types::alg_id;
use rustls::{CipherSuite, HandshakeKind, NamedGroup, ProtocolVersion};

use super::RESPONSE_TIMEOUT;
use crate::check_client::HOST;

/// The lines that have been printed. Each run starts its proxy anew.
static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Prints what a full handshake with the proxy `name` negotiates.
///
/// # Errors
/// If its cost is not comparable with that of the other proxies.
pub(super) fn check(name: &str, address: SocketAddr, tls: &TlsClient) -> Result<()> {
    let negotiated = Negotiated::with(address, tls)?;
    let Negotiated { version, suite, group, key, kind } = negotiated;

    let line = format!(
        "{name} negotiates {version:?}, {suite:?} and {group:?}; key: {key:?}; handshake: {kind:?}"
    );
    ensure!(negotiated.is_comparable(), "{line}; rows need X25519, and a P-256 or RSA key");

    if PRINTED.lock().unwrap_or_else(PoisonError::into_inner).insert(line.clone()) {
        println!("{line}");
    }
    Ok(())
}

#[derive(Clone, Copy)]
struct Negotiated {
    version: ProtocolVersion,
    suite: CipherSuite,
    group: NamedGroup,
    key: KeyType,
    kind: HandshakeKind,
}

/// OpenSSL 3.0 takes about thirty times as long to sign with P-384 as with P-256.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum KeyType {
    P256,
    Rsa,
    Other,
}

impl KeyType {
    fn of(certificate: &[u8]) -> Self {
        let names =
            |algorithm: &[u8]| certificate.windows(algorithm.len()).any(|bytes| bytes == algorithm);
        if names(&alg_id::ECDSA_P256) {
            Self::P256
        } else if names(&alg_id::RSA_ENCRYPTION) {
            Self::Rsa
        } else {
            Self::Other
        }
    }
}

impl Negotiated {
    fn with(address: SocketAddr, tls: &TlsClient) -> Result<Self> {
        let stream = Stream::connect(&address.into(), RESPONSE_TIMEOUT)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT));
        let session = tls.clone().without_tickets().connect(stream, HOST)?.conn;

        Ok(Self {
            version: session.protocol_version().context("no TLS version")?,
            suite: session.negotiated_cipher_suite().context("no cipher suite")?.suite(),
            group: session.negotiated_key_exchange_group().context("no group")?.name(),
            key: KeyType::of(
                session.peer_certificates().and_then(<[_]>::first).context("no certificate")?,
            ),
            kind: session.handshake_kind().context("no handshake")?,
        })
    }

    /// Like a browser, the client sends key shares for these two groups.
    fn is_comparable(self) -> bool {
        self.version == ProtocolVersion::TLSv1_3
            && self.kind == HandshakeKind::Full
            && self.key != KeyType::Other
            && matches!(self.group, NamedGroup::X25519 | NamedGroup::X25519MLKEM768)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_group_or_key_or_a_second_hello_is_not_comparable() {
        let usual = Negotiated {
            version: ProtocolVersion::TLSv1_3,
            suite: CipherSuite::TLS13_AES_128_GCM_SHA256,
            group: NamedGroup::X25519,
            key: KeyType::P256,
            kind: HandshakeKind::Full,
        };

        assert!(usual.is_comparable());
        assert!(!Negotiated { key: KeyType::Other, ..usual }.is_comparable());
        assert!(!Negotiated { group: NamedGroup::secp384r1, ..usual }.is_comparable());
        assert!(
            !Negotiated { kind: HandshakeKind::FullWithHelloRetryRequest, ..usual }.is_comparable()
        );
        assert!(!Negotiated { version: ProtocolVersion::TLSv1_2, ..usual }.is_comparable());
    }
}
