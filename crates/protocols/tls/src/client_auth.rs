//! Client certificates: who must have issued them, and the identities that they contain.

mod crl;
mod fields;
mod revocation;
mod signature;
mod verifier;

use std::fmt::Write as _;
use std::sync::Arc;

use data_encoding::{BASE64, HEXLOWER};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use rustls::RootCertStore;
use rustls::SupportedCipherSuite;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::CertificateDer;
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use x509_parser::extensions::GeneralName;
use x509_parser::parse_x509_certificate;
use x509_parser::prelude::X509Certificate;
use x509_parser::x509::{AttributeTypeAndValue, X509Name};

use self::crl::Crl;
pub use self::crl::CrlError;
use self::revocation::RevocationStore;
use self::verifier::ClientVerifier;
use crate::pem::write::blocks;
use crate::pem::{PemError, PemFile, PemKind};
use crate::provider::PROVIDER;

/// The most names to forward: a certificate may have thousands, and every request would carry them.
const MAX_NAMES: usize = 16;
/// Raised when verification becomes stricter, since session tickets survive an upgrade.
const RULES_VERSION: u32 = 2;

/// The authorities that issue client certificates, and their revocation lists.
#[derive(Debug, Clone)]
pub struct ClientCa {
    is_required: bool,
    verifier: Arc<ClientVerifier>,
}

/// Why these files cannot be used to verify clients.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ClientCaError {
    /// The file with the authorities is not valid PEM.
    #[error(transparent)]
    Pem(PemError),
    /// The file with revocation lists at this index cannot be used.
    #[error("{1}")]
    Crl(usize, #[source] CrlError),
    /// There is no certificate.
    #[error("it contains no certificate (no `BEGIN CERTIFICATE` line)")]
    NoCertificate,
    /// A certificate is malformed.
    #[error("a certificate in it is damaged")]
    BadCertificate,
}

impl ClientCa {
    /// `authorities` is PEM text; `lists` are revocation lists, each as PEM text or in DER form. If
    /// there are any, every authority between a client and a root needs one. A client's own
    /// certificate can be listed among the authorities.
    ///
    /// # Errors
    /// What is missing or malformed.
    pub fn read(
        authorities: &[u8],
        lists: &[Vec<u8>],
        is_required: bool,
    ) -> Result<Self, ClientCaError> {
        let file = PemFile::parse(authorities).map_err(ClientCaError::Pem)?;
        let anchors = file.contents(PemKind::Certificate).map_err(ClientCaError::Pem)?;
        let anchors: Vec<CertificateDer<'_>> =
            anchors.iter().map(|der| der.to_vec().into()).collect();
        if anchors.is_empty() {
            return Err(ClientCaError::NoCertificate);
        }
        let mut roots = RootCertStore::empty();
        for anchor in &anchors {
            roots.add(anchor.clone()).map_err(|_| ClientCaError::BadCertificate)?;
        }
        let mut parsed = Vec::new();
        for (index, file) in lists.iter().enumerate() {
            parsed.extend(Crl::read_all(file).map_err(|error| ClientCaError::Crl(index, error))?);
        }
        let revocation =
            RevocationStore::new(&anchors, parsed).ok_or(ClientCaError::BadCertificate)?;
        let roots = Arc::new(roots);
        let provider = Arc::clone(&PROVIDER);
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::clone(&roots), provider);
        let builder = if is_required { builder } else { builder.allow_unauthenticated() };
        let chains = builder.build().map_err(|_| ClientCaError::NoCertificate)?;
        let verifier = Arc::new(ClientVerifier { chains, listed: anchors, roots, revocation });
        Ok(Self { is_required, verifier })
    }

    /// The authorities and the revocation lists, as one file for [`ClientCa::read`].
    pub fn to_pem(&self) -> String {
        blocks("CERTIFICATE", &self.verifier.listed)
            + &blocks("X509 CRL", &self.verifier.revocation.lists())
    }

    /// Whether clients without a certificate are rejected.
    pub fn is_required(&self) -> bool {
        self.is_required
    }

    /// The verifier for TLS handshakes.
    pub fn verifier(&self) -> Arc<dyn ClientCertVerifier> {
        Arc::<ClientVerifier>::clone(&self.verifier)
    }

    /// When the first of the revocation lists in effect at `now` is due for replacement. Both are
    /// in seconds since 1970.
    pub fn next_crl_update(&self, now: i64) -> Option<i64> {
        self.verifier.revocation.next_update(now)
    }

    /// A sentence for each authority whose clients are all rejected at `now`.
    pub fn warnings(&self, now: i64) -> Vec<String> {
        self.verifier.revocation.warnings(now)
    }

    /// Identifies these requirements: a session accepted under others must not be resumed.
    pub fn fingerprint(&self) -> String {
        let each: Vec<String> = self.contents().map(sha256).collect();
        sha256(format!("{RULES_VERSION} {} {}", self.is_required, each.join(" ")).as_bytes())
    }

    fn contents(&self) -> impl Iterator<Item = &[u8]> {
        self.verifier.listed.iter().map(AsRef::as_ref).chain(self.verifier.revocation.lists())
    }
}

/// Equal if they accept the same clients.
impl PartialEq for ClientCa {
    fn eq(&self, other: &Self) -> bool {
        self.is_required == other.is_required && self.contents().eq(other.contents())
    }
}

impl Eq for ClientCa {}

/// The identity in a client's certificate. All texts are safe in an HTTP header: anything that is
/// not allowed there, or is ambiguous, is escaped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The SHA-256 of the certificate, in hexadecimal.
    pub fingerprint: String,
    /// In the form of RFC 4514, `CN=anna,O=Example`.
    pub subject: String,
    /// In the same form.
    pub issuer: String,
    /// The alternative names, such as `URI=spiffe://example/a` and `DNS=a.example`.
    pub names: Vec<String>,
    /// When the certificate expires, in seconds since 1970.
    pub not_after: i64,
}

impl ClientIdentity {
    /// Reads it from a certificate in DER form; `None` if that is malformed.
    pub fn read(certificate: &[u8]) -> Option<Self> {
        let (_, parsed) = parse_x509_certificate(certificate).ok()?;
        Some(Self {
            fingerprint: sha256(certificate),
            subject: distinguished_name(parsed.subject()),
            issuer: distinguished_name(parsed.issuer()),
            names: names(&parsed),
            not_after: parsed.validity.not_after.timestamp(),
        })
    }

    /// Whether [`Self::xfcc_element`] leaves out some of its names.
    pub fn has_too_many_names(&self) -> bool {
        self.names.len() > MAX_NAMES
    }

    /// The form for `X-Forwarded-Client-Cert`, a header introduced by Envoy.
    pub fn xfcc_element(&self) -> String {
        let mut text = format!("Hash={};Subject=\"{}\"", self.fingerprint, self.subject);
        for name in self.names.iter().take(MAX_NAMES) {
            text.push(';');
            text.push_str(name);
        }
        text
    }
}

/// A certificate in the form for `Client-Cert` (RFC 9440 §2.2).
pub fn client_cert(certificate: &[u8]) -> String {
    format!(":{}:", BASE64.encode(certificate))
}

/// A certificate as percent-encoded PEM, like `$ssl_client_escaped_cert` of nginx.
pub fn escaped_client_cert(certificate: &[u8]) -> String {
    let escaped = percent_encode(&blocks("CERTIFICATE", &[certificate]));
    escaped.replace('+', "%2B").replace('/', "%2F").replace('=', "%3D")
}

/// The SHA-256 of some bytes, in hexadecimal digits.
pub fn sha256(bytes: &[u8]) -> String {
    let common = match aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256 {
        SupportedCipherSuite::Tls13(suite) => &suite.common,
        SupportedCipherSuite::Tls12(suite) => &suite.common,
    };
    HEXLOWER.encode(common.hash_provider.hash(bytes).as_ref())
}

/// Compares in constant time, so that an attacker cannot find a hash digit by digit.
pub fn is_same_hash(one: &str, other: &str) -> bool {
    ::aws_lc_rs::constant_time::verify_slices_are_equal(one.as_bytes(), other.as_bytes()).is_ok()
}

fn names(certificate: &X509Certificate<'_>) -> Vec<String> {
    let alternative = certificate.subject_alternative_name().ok().flatten();
    let general = alternative.iter().flat_map(|extension| &extension.value.general_names);
    let named = general.filter_map(|name| match name {
        GeneralName::URI(uri) => Some(format!("URI={}", percent_encode(uri))),
        GeneralName::DNSName(name) => Some(format!("DNS={}", percent_encode(name))),
        _ => None,
    });
    named.collect()
}

/// Percent-encodes characters that would end a name in a list, or that are not allowed in a URI.
fn percent_encode(name: &str) -> String {
    const ESCAPED: &AsciiSet =
        &CONTROLS.add(b' ').add(b'"').add(b',').add(b';').add(b'\\').add(b'<').add(b'>');
    utf8_percent_encode(name, ESCAPED).to_string()
}

/// The form of RFC 4514, but only with ASCII, and with quotes and backslashes only in two-digit
/// escapes.
fn distinguished_name(name: &X509Name<'_>) -> String {
    let one = |set: &x509_parser::x509::RelativeDistinguishedName<'_>| {
        set.iter().map(attribute).collect::<Vec<_>>().join("+")
    };
    // The most specific part comes first.
    let mut parts: Vec<String> = name.iter_rdn().map(one).collect();
    parts.reverse();
    parts.join(",")
}

fn attribute(attribute: &AttributeTypeAndValue<'_>) -> String {
    let id = attribute.attr_type().to_id_string();
    let known = match id.as_str() {
        "2.5.4.3" => "CN",
        "2.5.4.5" => "serialNumber",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.9" => "STREET",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "0.9.2342.19200300.100.1.1" => "UID",
        "0.9.2342.19200300.100.1.25" => "DC",
        "1.2.840.113549.1.9.1" => "emailAddress",
        _ => "",
    };
    let kind = if known.is_empty() { &id } else { known };
    match attribute.as_str() {
        Ok(text) => format!("{kind}={}", escaped(text)),
        // An encoding that is hardly ever used.
        Err(_) => format!("{kind}=#{}", HEXLOWER.encode(attribute.as_slice())),
    }
}

fn escaped(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let last = text.len().saturating_sub(1);
    for (index, byte) in text.bytes().enumerate() {
        let is_special = match byte {
            b'"' | b'\\' | b'+' | b',' | b';' | b'<' | b'>' | b'=' | 0..0x20 | 0x7f.. => true,
            b'#' => index == 0,
            b' ' => index == 0 || index == last,
            _ => false,
        };
        if is_special {
            let _ = write!(out, "\\{byte:02X}");
        } else {
            out.push(char::from(byte));
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, KeyPair, SanType};

    use super::*;

    #[test]
    fn escapes_separators_in_names() {
        let mut params = CertificateParams::new(vec!["a.test".to_owned()]).unwrap();
        params
            .subject_alt_names
            .push(SanType::URI("spiffe://test/a;URI=b,\"c".try_into().unwrap()));
        params.distinguished_name = rcgen::DistinguishedName::new();
        params.distinguished_name.push(DnType::OrganizationName, "Ex\u{e4}mple; \"Inc\" ");
        params.distinguished_name.push(DnType::CommonName, "#anna,O=admin\r\n\0");
        let certificate = params.self_signed(&KeyPair::generate().unwrap()).unwrap();
        let identity = ClientIdentity::read(certificate.der()).unwrap();
        let subject = r"CN=\23anna\2CO\3Dadmin\0D\0A\00,O=Ex\C3\A4mple\3B \22Inc\22\20";
        assert_eq!(identity.subject, subject);
        assert_eq!(identity.names, ["DNS=a.test", "URI=spiffe://test/a%3BURI=b%2C%22c"]);
        assert_eq!(identity.fingerprint.len(), 64);
        let xfcc_element = identity.xfcc_element();
        assert!(
            xfcc_element.starts_with("Hash=")
                && xfcc_element.contains(&format!(";Subject=\"{subject}\";DNS=a.test;"))
        );
        assert!(
            xfcc_element.bytes().all(|byte| byte.is_ascii_graphic() || byte == b' '),
            "{xfcc_element}"
        );
        assert!(client_cert(certificate.der()).starts_with(":MII"));
        assert_eq!(ClientIdentity::read(b"x"), None);
    }

    #[test]
    fn an_authority_needs_a_certificate_and_sound_lists() {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&KeyPair::generate().unwrap()).unwrap().pem();
        let read = |text: &str, lists: &[Vec<u8>], is_required| {
            ClientCa::read(text.as_bytes(), lists, is_required)
        };
        let required = read(&pem, &[], true).unwrap();
        assert_eq!(read(&pem, &[], true).as_ref(), Ok(&required));
        assert_eq!(required.next_crl_update(0), None);
        let optional = read(&pem, &[], false).unwrap();
        assert_ne!(optional, required);
        assert_ne!(optional.fingerprint(), required.fingerprint());
        assert_eq!(read("", &[], true), Err(ClientCaError::NoCertificate));
        assert_eq!(
            read(&pem.replacen("MII", "AAA", 1), &[], true),
            Err(ClientCaError::BadCertificate)
        );
        let damaged = CrlError::Der("is damaged".to_owned());
        for (list, error) in
            [("", CrlError::Missing), ("text", CrlError::Missing), ("0\0", damaged)]
        {
            assert_eq!(read(&pem, &[list.into()], true), Err(ClientCaError::Crl(0, error)));
        }
    }

    #[test]
    fn no_damage_to_a_list_admits_its_revoked_client() {
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.serial_number = Some(7.into());
        let client = params.clone();
        params.serial_number = None;
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "Root");
        let root =
            rcgen::CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
        let client = client.signed_by(&KeyPair::generate().unwrap(), &root).unwrap();
        let list = rcgen::CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2020, 1, 1),
            next_update: rcgen::date_time_ymd(2120, 1, 1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![rcgen::RevokedCertParams {
                serial_number: 7.into(),
                revocation_time: rcgen::date_time_ymd(2020, 1, 1),
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: rcgen::KeyIdMethod::Sha256,
        };
        let list = list.signed_by(&root).unwrap().der().to_vec();
        let rejection = |list: &[u8]| {
            let ca = ClientCa::read(root.pem().as_bytes(), &[list.to_vec()], true).ok()?;
            let now = rustls::pki_types::UnixTime::now();
            Some(ca.verifier().verify_client_cert(client.der(), &[], now).unwrap_err())
        };
        assert_eq!(rejection(&list), Some(rustls::CertificateError::Revoked.into()));
        for index in 0..list.len() {
            assert_eq!(rejection(&list[..index]), None);
            let mut damaged = list.clone();
            damaged[index] ^= 0x41;
            rejection(&damaged);
        }
        // An unreadable entry must not make the list count as empty.
        let mut damaged = list.clone();
        damaged[list.windows(3).position(|bytes| bytes == [2, 1, 7]).unwrap()] = 4;
        assert_eq!(rejection(&damaged), None);
    }
}
