//! What a proxy negotiates in a TLS handshake. The system's OpenSSL settings can make a peer choose a
//! slow group, or ask for a second ClientHello, which would flatter the others.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

use anyhow::{Context, Result, ensure};
use evenkeel_testkit::{Stream, TlsClient};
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
    let Negotiated { version, suite, group, kind } = negotiated;

    let line =
        format!("{name} negotiates {version:?}, {suite:?} and {group:?}; handshake: {kind:?}");
    ensure!(negotiated.is_comparable(), "{line}; name X25519 in its configuration");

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
    kind: HandshakeKind,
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
            kind: session.handshake_kind().context("no handshake")?,
        })
    }

    /// Like a browser, the client sends key shares for these two groups.
    fn is_comparable(self) -> bool {
        self.version == ProtocolVersion::TLSv1_3
            && self.kind == HandshakeKind::Full
            && matches!(self.group, NamedGroup::X25519 | NamedGroup::X25519MLKEM768)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_group_or_a_second_hello_is_not_comparable() {
        let usual = Negotiated {
            version: ProtocolVersion::TLSv1_3,
            suite: CipherSuite::TLS13_AES_128_GCM_SHA256,
            group: NamedGroup::X25519,
            kind: HandshakeKind::Full,
        };

        assert!(usual.is_comparable());
        assert!(!Negotiated { group: NamedGroup::secp384r1, ..usual }.is_comparable());
        assert!(
            !Negotiated { kind: HandshakeKind::FullWithHelloRetryRequest, ..usual }.is_comparable()
        );
        assert!(!Negotiated { version: ProtocolVersion::TLSv1_2, ..usual }.is_comparable());
    }
}
