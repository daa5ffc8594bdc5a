//! Verifies client certificates: those issued by an authority, and those that are listed
//! themselves (pinned).

use std::cell::Cell;
use std::sync::Arc;

use rustls::client::danger::HandshakeSignatureValid;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, RootCertStore,
    SignatureScheme,
};
use rustls_webpki::{Cert, EndEntityCert, KeyUsage, VerifiedPath};
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::X509Certificate;

use super::revocation::RevocationStore;
use crate::provider::PROVIDER;
use crate::sni_port::restore_sni_port;
use crate::verify::check_validity;

#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) chains: Arc<dyn ClientCertVerifier>,
    pub(super) listed: Vec<CertificateDer<'static>>,
    /// The listed certificates, in the same order.
    pub(super) roots: Arc<RootCertStore>,
    pub(super) revocation: RevocationStore,
}

impl ClientVerifier {
    /// Searches for a path to a listed certificate on which nothing is revoked.
    fn verify_chain(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        let roots = &self.roots.roots;
        let rejection = Cell::new(None);
        let check = |path: &VerifiedPath<'_>| {
            // By address, because a renewed certificate makes an equal anchor.
            let anchor = roots.iter().position(|root| std::ptr::eq(root, path.anchor()));
            let anchor = anchor.ok_or(rustls_webpki::Error::UnknownIssuer)?;
            let mut certificates = vec![path.end_entity().der()];
            certificates.extend(path.intermediate_certificates().map(Cert::der));
            self.revocation.check_chain(&certificates, anchor, seconds(now)).map_err(|error| {
                rejection.set(Some(error));
                rustls_webpki::Error::CertRevoked
            })
        };
        let algorithms = PROVIDER.signature_verification_algorithms.all;
        let usage = KeyUsage::client_auth();
        if EndEntityCert::try_from(leaf).is_ok_and(|leaf| {
            leaf.verify_for_usage(algorithms, roots, chain, now, usage, None, Some(&check)).is_ok()
        }) {
            return Ok(());
        }
        if let Some(error) = rejection.take() {
            return Err(error.into());
        }
        // rustls does not export its translation of webpki's errors, which selects the alert.
        self.chains.verify_client_cert(leaf, chain, now)?;
        Err(CertificateError::ApplicationVerificationFailure.into())
    }

    fn verify_pinned(
        &self,
        leaf: &X509Certificate<'_>,
        index: usize,
        now: UnixTime,
    ) -> Result<(), Error> {
        check_validity(leaf, now)?;
        let usage = leaf.extended_key_usage().map_err(|_| CertificateError::BadEncoding)?;
        if usage.is_some_and(|usage| !usage.value.client_auth && !usage.value.any) {
            return Err(CertificateError::InvalidPurpose.into());
        }
        Ok(self.revocation.check_listed(index, seconds(now))?)
    }
}

fn seconds(time: UnixTime) -> i64 {
    i64::try_from(time.as_secs()).unwrap_or(i64::MAX)
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.chains.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.chains.root_hint_subjects()
    }

    fn verify_client_cert(
        &self,
        leaf: &CertificateDer<'_>,
        chain: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let Err(error) = self.verify_chain(leaf, chain, now) else {
            return Ok(ClientCertVerified::assertion());
        };
        // Rejects version 1 and unknown critical extensions, whether it is pinned or not.
        ParsedCertificate::try_from(leaf)?;
        let Ok((_, parsed)) = parse_x509_certificate(leaf) else { return Err(error) };
        // `openssl req -x509` marks a self-signed certificate as an authority, and no chain may
        // start with one. For any other certificate, the verdict of a known issuer stands.
        let has_no_issuer = parsed.issuer() == parsed.subject()
            || error == Error::from(CertificateError::UnknownIssuer);
        if has_no_issuer
            && let Some(index) =
                self.listed.iter().position(|listed| listed.as_ref() == leaf.as_ref())
        {
            return self
                .verify_pinned(&parsed, index, now)
                .map(|()| ClientCertVerified::assertion());
        }
        match error {
            Error::InvalidCertificate(CertificateError::Other(_))
                if has_no_issuer && parsed.is_ca() =>
            {
                Err(CertificateError::UnknownIssuer.into())
            }
            error => Err(error),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        // In TLS 1.2, the client signs the messages themselves instead of the transcript hash.
        self.chains.verify_tls12_signature(&restore_sni_port(message), leaf, signed)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        leaf: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.chains.verify_tls13_signature(message, leaf, signed)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.chains.supported_verify_schemes()
    }
}
