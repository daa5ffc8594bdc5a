//! The fields that relate a certificate to its issuer and to revocation lists.

use std::ops::RangeInclusive;

use rustls::pki_types::SubjectPublicKeyInfoDer;
use x509_parser::extensions::{DistributionPointName, GeneralName, ParsedExtension, X509Extension};
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Name;

use crate::certificate::short_name;
use crate::verify::sanitize;

#[derive(Debug)]
pub(super) struct CertificateFields {
    /// The short name, for messages.
    pub(super) name: String,
    pub(super) subject: KeyName,
    pub(super) issuer: KeyName,
    pub(super) serial: Vec<u8>,
    pub(super) key: SubjectPublicKeyInfoDer<'static>,
    /// In seconds since 1970.
    pub(super) validity: RangeInclusive<i64>,
    pub(super) is_ca: bool,
    pub(super) may_sign_crls: bool,
    /// Where its revocation lists are published, if it says so.
    pub(super) distribution_points: Option<Vec<Vec<u8>>>,
}

/// A distinguished name with a key identifier. An authority may keep its name for a new key.
#[derive(Debug)]
pub(super) struct KeyName {
    pub(super) name: Vec<u8>,
    key_id: Option<Vec<u8>>,
}

impl CertificateFields {
    /// `None` if the certificate is malformed.
    pub(super) fn read(der: &[u8]) -> Option<Self> {
        let (_, parsed) = parse_x509_certificate(der).ok()?;
        let validity = parsed.validity();
        let mut fields = Self {
            name: sanitize(&short_name(parsed.subject())),
            subject: KeyName { name: parsed.subject().as_raw().to_vec(), key_id: None },
            issuer: KeyName::of_issuer(parsed.issuer(), parsed.extensions()),
            serial: parsed.raw_serial().to_vec(),
            key: parsed.public_key().raw.to_vec().into(),
            validity: validity.not_before.timestamp()..=validity.not_after.timestamp(),
            is_ca: parsed.is_ca(),
            may_sign_crls: true,
            distribution_points: None,
        };
        for extension in parsed.extensions() {
            match extension.parsed_extension() {
                ParsedExtension::SubjectKeyIdentifier(id) => {
                    fields.subject.key_id = Some(id.0.to_vec());
                }
                ParsedExtension::KeyUsage(usage) => fields.may_sign_crls = usage.crl_sign(),
                ParsedExtension::CRLDistributionPoints(points) => {
                    let names = points
                        .iter()
                        .filter(|point| point.reasons.is_none() && point.crl_issuer.is_none())
                        .filter_map(|point| point.distribution_point.as_ref());
                    fields.distribution_points = Some(names.flat_map(point_names).collect());
                }
                _ => {}
            }
        }
        Some(fields)
    }
}

impl KeyName {
    /// The issuer of a certificate or a revocation list with these extensions.
    pub(super) fn of_issuer(name: &X509Name<'_>, extensions: &[X509Extension<'_>]) -> Self {
        let key_id = extensions.iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(id) => id.key_identifier.as_ref(),
            _ => None,
        });
        Self { name: name.as_raw().to_vec(), key_id: key_id.map(|id| id.0.to_vec()) }
    }

    /// Whether the names are equal, and the key identifiers too if both have one.
    pub(super) fn matches(&self, other: &Self) -> bool {
        let key_ids = self.key_id.as_ref().zip(other.key_id.as_ref());
        self.name == other.name && key_ids.is_none_or(|(own, other)| own == other)
    }
}

/// The URIs and directory names of a distribution point.
pub(super) fn point_names(point: &DistributionPointName<'_>) -> Vec<Vec<u8>> {
    let DistributionPointName::FullName(names) = point else { return Vec::new() };
    let bytes = |name: &GeneralName<'_>| match name {
        GeneralName::URI(uri) => Some(uri.as_bytes().to_vec()),
        GeneralName::DirectoryName(name) => Some(name.as_raw().to_vec()),
        _ => None,
    };
    names.iter().filter_map(bytes).collect()
}
