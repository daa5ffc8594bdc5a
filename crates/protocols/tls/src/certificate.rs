//! One certificate with its chain and key.

mod chain;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

use rustls::sign::CertifiedKey;
use rustls::{NamedGroup, SignatureAlgorithm, SignatureScheme};
use x509_parser::extensions::{GeneralName, ParsedExtension};
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::X509Certificate;
use x509_parser::x509::X509Name;

use self::chain::Chain;
use crate::ocsp::{self, OcspError};
use crate::pem::PemError;
use crate::pem::write::{KeyDer, blocks};

/// A server's certificate with its chain to a root, and the matching private key.
#[derive(Debug, Clone)]
pub struct Certificate {
    pub(crate) key: Arc<CertifiedKey>,
    /// Kept because rustls cannot export a key.
    key_der: Arc<KeyDer>,
    names: Vec<String>,
    /// Replaces `names` in the choice of a certificate.
    hosts: Option<Arc<[String]>>,
    pub(crate) owner: usize,
    issuer: String,
    not_before: i64,
    not_after: i64,
    pub(crate) staple_expiry: Option<i64>,
    expiring_issuer: Option<ExpiringIssuer>,
    notes: Box<[String]>,
    key_notes: Box<[String]>,
}

/// An issuer in a chain that expires before the certificate itself.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExpiringIssuer {
    /// Its short name.
    pub name: String,
    /// When it expires, in seconds since 1970.
    pub not_after: i64,
}

/// Why a certificate cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CertificateLoadError {
    /// The file with the certificates is not valid PEM.
    #[error(transparent)]
    Pem(PemError),
    /// The file with the private key is not valid PEM.
    #[error(transparent)]
    KeyPem(PemError),
    /// The text has no certificate.
    #[error("it contains no certificate (no `BEGIN CERTIFICATE` line)")]
    NoCertificate,
    /// The text has no private key.
    #[error("it contains no private key (no `BEGIN … PRIVATE KEY` line)")]
    NoKey,
    /// The private key is encrypted with a passphrase.
    #[error("its private key has a passphrase; remove it (openssl pkey -in OLD -out NEW)")]
    EncryptedKey,
    /// The certificate is malformed.
    #[error("its certificate is damaged")]
    BadCertificate,
    /// The private key is malformed or of an unsupported type.
    #[error("its private key is damaged, or neither RSA, ECDSA (P-256, P-384, P-521) nor Ed25519")]
    BadKey,
    /// The private key is an RSA key that is too short.
    #[error("its RSA key has fewer than 2048 bits; create a longer one")]
    WeakKey,
    /// The private key belongs to another certificate.
    #[error("the private key belongs to another certificate")]
    KeyMismatch,
    /// It names no host.
    #[error("its certificate has no host name")]
    NoName,
    /// Its OCSP response cannot be used.
    #[error(transparent)]
    Ocsp(OcspError),
}

impl CertificateLoadError {
    /// Whether the fault is in the file with the private key.
    pub fn is_about_key(&self) -> bool {
        matches!(
            self,
            Self::KeyPem(_)
                | Self::NoKey
                | Self::EncryptedKey
                | Self::BadKey
                | Self::WeakKey
                | Self::KeyMismatch
        )
    }
}

/// The type of key, for display.
const fn kind(algorithm: SignatureAlgorithm) -> &'static str {
    match algorithm {
        SignatureAlgorithm::ECDSA => "ecdsa",
        SignatureAlgorithm::ED25519 => "ed25519",
        _ => "rsa",
    }
}

impl Certificate {
    /// Reads PEM files: the server's own certificate and its issuers in any order, and the private
    /// key. Both arguments may be the same file.
    ///
    /// # Errors
    /// What is missing or malformed, or does not match.
    pub fn read(
        chain: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
    ) -> Result<Self, CertificateLoadError> {
        let read = Self::read_any(chain, key)?;
        if read.names.is_empty() { Err(CertificateLoadError::NoName) } else { Ok(read) }
    }

    /// [`Certificate::read`] for a certificate that need not name a host, such as a client's.
    ///
    /// # Errors
    /// Like those of [`Certificate::read`].
    pub fn read_any(
        chain: impl AsRef<[u8]>,
        key: impl AsRef<[u8]>,
    ) -> Result<Self, CertificateLoadError> {
        let Chain { key, key_der, expiring_issuer, notes, key_notes } =
            Chain::read(chain.as_ref(), key.as_ref())?;
        let leaf = key.end_entity_cert().map_err(|_| CertificateLoadError::NoCertificate)?;
        let (_, parsed) =
            parse_x509_certificate(leaf).map_err(|_| CertificateLoadError::BadCertificate)?;
        let names = names(&parsed);
        let not_before = parsed.validity.not_before.timestamp();
        let not_after = parsed.validity.not_after.timestamp();
        let issuer = short_name(parsed.issuer());
        let key = Arc::new(key);
        let key_der = Arc::new(key_der);
        Ok(Self {
            key,
            key_der,
            names,
            hosts: None,
            owner: 0,
            issuer,
            not_before,
            not_after,
            staple_expiry: None,
            expiring_issuer,
            notes: notes.into(),
            key_notes: key_notes.into(),
        })
    }

    /// Staples an OCSP response (RFC 6960, in DER form) to the certificate, so that clients need
    /// not query its revocation status.
    ///
    /// # Errors
    /// If the response is malformed, is for another certificate, does not say "good", or is not
    /// valid at `now`.
    pub fn staple(
        &mut self,
        response: &[u8],
        now: Option<i64>,
    ) -> Result<(), CertificateLoadError> {
        let leaf = self.key.end_entity_cert().map_err(|_| CertificateLoadError::NoCertificate)?;
        let (_, parsed) =
            parse_x509_certificate(leaf).map_err(|_| CertificateLoadError::BadCertificate)?;
        self.staple_expiry =
            ocsp::check(response, parsed.issuer().as_raw(), parsed.raw_serial(), now)
                .map_err(CertificateLoadError::Ocsp)?;
        Arc::make_mut(&mut self.key).ocsp = Some(response.to_vec());
        Ok(())
    }

    /// The chain and the private key, as one file for [`Certificate::read`]. It is a secret.
    pub fn reveal_pem(&self) -> String {
        self.chain_pem() + &self.reveal_key_pem()
    }

    /// The chain in PEM format, leaf first.
    pub fn chain_pem(&self) -> String {
        blocks("CERTIFICATE", &self.key.cert)
    }

    /// The private key in PEM format.
    pub fn reveal_key_pem(&self) -> String {
        // The reader takes the key's format from its content, not from the label.
        blocks("PRIVATE KEY", &[&self.key_der.0])
    }

    /// What rustls needs to present it.
    pub fn certified_key(&self) -> &Arc<CertifiedKey> {
        &self.key
    }

    /// The authority key identifier and the serial number, which identify it to its CA (RFC 9773).
    pub fn renewal_id(&self) -> Option<(&[u8], &[u8])> {
        let (_, parsed) = parse_x509_certificate(self.key.cert.first()?).ok()?;
        let authority = parsed.iter_extensions().find_map(|one| match one.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => Some(id.key_identifier.as_ref()?.0),
            _ => None,
        });
        Some((authority?, parsed.tbs_certificate.raw_serial()))
    }

    /// The OCSP response that is stapled to it.
    pub fn ocsp_response(&self) -> Option<&[u8]> {
        self.key.ocsp.as_deref()
    }

    /// Whether it has an OCSP response that has not expired at `now`, in seconds since 1970.
    pub fn is_stapled(&self, now: i64) -> bool {
        self.key.ocsp.is_some() && self.staple_expiry.is_none_or(|expiry| now < expiry)
    }

    /// The host names and addresses it is valid for, in lower case. `*.example.com` stands for
    /// every host exactly one level below.
    pub fn names(&self) -> &[String] {
        &self.names
    }

    /// Presents it for exactly these hosts, whatever its names are. `*` stands for clients that
    /// request no host or an unknown one.
    #[must_use]
    pub fn for_hosts(self, hosts: Option<Arc<[String]>>) -> Self {
        Self { hosts, ..self }
    }

    /// Sets the rank of its owner. While an owner has a valid certificate for a host, those of
    /// higher ranks are not presented for that host.
    #[must_use]
    pub fn owned_by(self, owner: usize) -> Self {
        Self { owner, ..self }
    }

    /// The hosts for which it is presented.
    pub(crate) fn hosts(&self) -> &[String] {
        self.hosts.as_deref().unwrap_or(&self.names)
    }

    pub(crate) fn has_own_hosts(&self) -> bool {
        self.hosts.is_some()
    }

    /// When it becomes valid, in seconds since 1970.
    pub fn not_before(&self) -> i64 {
        self.not_before
    }

    /// When it expires, in seconds since 1970.
    pub fn not_after(&self) -> i64 {
        self.not_after
    }

    /// The issuer in its chain that expires first, if that is before [`Certificate::not_after`].
    pub fn expiring_issuer(&self) -> Option<&ExpiringIssuer> {
        self.expiring_issuer.as_ref()
    }

    /// When it or an issuer in its chain expires, in seconds since 1970.
    pub fn chain_not_after(&self) -> i64 {
        self.expiring_issuer.as_ref().map_or(self.not_after, |issuer| issuer.not_after)
    }

    /// What is unused or unusual in the file with the certificates.
    pub fn notes(&self) -> &[String] {
        &self.notes
    }

    /// What is unused in the file with the key, if that is another file.
    pub fn key_notes(&self) -> &[String] {
        &self.key_notes
    }

    /// The issuer's short name.
    pub fn issuer(&self) -> &str {
        &self.issuer
    }

    /// `ecdsa`, `rsa` or `ed25519`.
    pub fn kind(&self) -> &'static str {
        kind(self.key.key.algorithm())
    }

    /// If a client supports several types, it gets the one with the lowest rank: smaller signatures
    /// cost both sides less.
    pub(crate) fn rank(&self) -> u8 {
        match self.key.key.algorithm() {
            SignatureAlgorithm::ECDSA => 0,
            SignatureAlgorithm::ED25519 => 1,
            _ => 2,
        }
    }
}

/// The curve of an ECDSA key.
pub(crate) fn curve(key: &CertifiedKey) -> Option<NamedGroup> {
    let curves = [
        (SignatureScheme::ECDSA_NISTP256_SHA256, NamedGroup::secp256r1),
        (SignatureScheme::ECDSA_NISTP384_SHA384, NamedGroup::secp384r1),
        (SignatureScheme::ECDSA_NISTP521_SHA512, NamedGroup::secp521r1),
    ];
    let own = curves.into_iter().find(|(scheme, _)| key.key.choose_scheme(&[*scheme]).is_some());
    own.map(|(_, curve)| curve)
}

/// Equal if they are identical from a client's point of view.
impl PartialEq for Certificate {
    fn eq(&self, other: &Self) -> bool {
        self.hosts == other.hosts
            && self.key.cert == other.key.cert
            && self.key.ocsp == other.key.ocsp
    }
}

impl Eq for Certificate {}

/// The common name, or else the organisation.
pub(crate) fn short_name(name: &X509Name<'_>) -> String {
    let mut parts = name.iter_common_name().chain(name.iter_organization());
    parts.find_map(|part| part.as_str().ok()).unwrap_or_default().to_owned()
}

/// The alternative names. The common name counts only if there are none, as in old certificates.
pub(crate) fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let alternative = certificate.subject_alternative_name().ok().flatten();
    let general = alternative.iter().flat_map(|extension| &extension.value.general_names);
    let names: Vec<String> = general
        .filter_map(|name| match name {
            GeneralName::DNSName(name) => Some(name.to_ascii_lowercase()),
            GeneralName::IPAddress(bytes) => address(bytes).map(|ip| ip.to_string()),
            _ => None,
        })
        .collect();
    if !names.is_empty() {
        return names;
    }
    let common = certificate.subject().iter_common_name();
    common.filter_map(|name| name.as_str().ok()).map(str::to_ascii_lowercase).collect()
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    match bytes.len() {
        4 => <[u8; 4]>::try_from(bytes).ok().map(|bytes| Ipv4Addr::from(bytes).into()),
        _ => <[u8; 16]>::try_from(bytes).ok().map(|bytes| Ipv6Addr::from(bytes).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resolver::tests::{pem, signed};

    #[test]
    fn reads_names_and_validity() {
        let (chain, key) = pem(&["Example.com", "*.example.com", "10.0.0.1", "::1"]);
        let read = Certificate::read(&chain, &key).unwrap();
        assert_eq!(read.names(), ["example.com", "*.example.com", "10.0.0.1", "::1"]);
        assert!(read.not_before() < read.not_after());
        assert_eq!((read.kind(), read.is_stapled(0)), ("ecdsa", false));
        assert_eq!(Certificate::read(format!("{key}{chain}"), format!("{chain}{key}")), Ok(read));
    }

    #[test]
    fn reports_each_load_error() {
        let (chain, key) = pem(&["a"]);
        let (_, other) = pem(&["a"]);
        let damaged = chain.replacen("MII", "AAA", 1);
        let error = |chain: &str, key: &str| Certificate::read(chain, key).unwrap_err();
        assert_eq!(error("", &key), CertificateLoadError::NoCertificate);
        assert_eq!(error(&key, &key), CertificateLoadError::NoCertificate);
        assert_eq!(error(&damaged, &key), CertificateLoadError::BadCertificate);
        assert_eq!(error(&chain, ""), CertificateLoadError::NoKey);
        assert_eq!(error(&chain, &chain), CertificateLoadError::NoKey);
        assert_eq!(
            error(&chain, &key.replace("PRIVATE", "ENCRYPTED PRIVATE")),
            CertificateLoadError::EncryptedKey
        );
        assert_eq!(error(&chain, &other), CertificateLoadError::KeyMismatch);
        let (nameless, leaf) = signed(&[], &rcgen::PKCS_ECDSA_P256_SHA256);
        assert_eq!(error(&nameless, &leaf), CertificateLoadError::NoName);
        assert!(Certificate::read_any(&nameless, &leaf).is_ok());
    }
}
