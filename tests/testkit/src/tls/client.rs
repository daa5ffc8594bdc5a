//! TLS clients.

use std::io;
use std::sync::Arc;

use rustls::client::{ClientSessionStore, Resumption};
use rustls::crypto::aws_lc_rs::{self, kx_group};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};

use crate::net::stream::Stream;
use crate::tls::server::{IssuedCert, TestCa};

/// The configuration of a TLS client. Clones share their session tickets.
#[derive(Debug, Clone)]
pub struct TlsClient(Arc<ClientConfig>);

impl TlsClient {
    /// Trusts certificates that this authority has signed.
    pub fn trusting(authority: &TestCa) -> Self {
        Self::trusting_pem(&authority.pem())
    }

    /// Trusts the authorities in this text.
    pub fn trusting_pem(authorities: &str) -> Self {
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_slice_iter(authorities.as_bytes()) {
            roots.add(root.unwrap()).unwrap();
        }
        let mut provider = aws_lc_rs::default_provider();
        // The preferences of browsers, with key shares for the first two.
        provider.kx_groups = vec![kx_group::X25519MLKEM768, kx_group::X25519, kx_group::SECP256R1];
        let builder = ClientConfig::builder_with_provider(Arc::new(provider));
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        Self(Arc::new(builder.with_root_certificates(roots).with_no_client_auth()))
    }

    /// Offers only this protocol, given by its ALPN name.
    #[must_use]
    pub fn with_alpn(mut self, protocol: &str) -> Self {
        Arc::make_mut(&mut self.0).alpn_protocols = vec![protocol.into()];
        self
    }

    /// Presents this certificate to servers that request one.
    #[must_use]
    pub fn with_certificate(mut self, own: &IssuedCert) -> Self {
        let chain = vec![CertificateDer::from_pem_slice(own.cert.as_bytes()).unwrap()];
        let key = PrivateKeyDer::from_pem_slice(own.key.as_bytes()).unwrap();
        let config = Arc::make_mut(&mut self.0);
        let key = CertifiedKey::from_der(chain, key, config.crypto_provider()).unwrap();
        config.client_auth_cert_resolver = Arc::new(SingleCertAndKey::from(key));
        self
    }

    /// Keeps its session tickets in this store.
    #[must_use]
    pub fn with_tickets_in(mut self, store: Arc<dyn ClientSessionStore>) -> Self {
        Arc::make_mut(&mut self.0).resumption = Resumption::store(store);
        self
    }

    /// Never resumes a session.
    #[must_use]
    pub fn without_tickets(mut self) -> Self {
        Arc::make_mut(&mut self.0).resumption = Resumption::disabled();
        self
    }

    /// For clients with their own I/O.
    pub fn config(self) -> Arc<ClientConfig> {
        self.0
    }

    /// Completes a handshake with `host` over an open connection.
    pub fn connect(
        &self,
        mut stream: Stream,
        host: &str,
    ) -> io::Result<StreamOwned<ClientConnection, Stream>> {
        let host = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let mut session =
            ClientConnection::new(Arc::clone(&self.0), host).map_err(io::Error::other)?;
        while session.is_handshaking() {
            if let Err(error) = session.complete_io(&mut stream) {
                // Send the alert that gives the reason.
                while session.wants_write() && session.write_tls(&mut stream).is_ok() {}
                // Closing with unread bytes would reset the connection, and the last alert might be
                // lost.
                let _ = io::copy(&mut stream, &mut io::sink());
                return Err(error);
            }
        }
        Ok(StreamOwned::new(session, stream))
    }
}
