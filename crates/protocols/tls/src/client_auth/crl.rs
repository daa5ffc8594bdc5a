//! Certificate revocation lists (RFC 5280 §5), of version 1 or 2.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use rustls::pki_types::SubjectPublicKeyInfoDer;
use x509_parser::extensions::{ParsedExtension, X509Extension};
use x509_parser::num_bigint::BigUint;
use x509_parser::oid_registry::{
    OID_X509_EXT_DELTA_CRL_INDICATOR, OID_X509_EXT_ISSUER, OID_X509_EXT_ISSUER_DISTRIBUTION_POINT,
};
use x509_parser::parse_x509_crl;

use super::fields::{CertificateFields, KeyName, point_names};
use super::signature::is_signed_by;
use crate::der::SEQUENCE;
use crate::pem::{Block, PemError, PemFile, PemKind};

/// Why a file with revocation lists cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CrlError {
    /// It has no list.
    #[error("it contains no valid revocation list (`BEGIN X509 CRL`)")]
    Missing,
    /// It is not valid PEM, or the list in one of its blocks cannot be used.
    #[error(transparent)]
    Pem(#[from] PemError),
    /// A list in DER form cannot be used.
    #[error("its revocation list {0}")]
    Der(String),
}

#[derive(Debug)]
pub(super) struct Crl {
    pub(super) der: Vec<u8>,
    pub(super) issuer: KeyName,
    /// When it is due for replacement, in seconds since 1970.
    pub(super) next_update: Option<i64>,
    this_update: i64,
    number: Option<BigUint>,
    scope: Scope,
    serials: BTreeSet<Box<[u8]>>,
    /// The key that has verified it, so that handshakes need not hash megabytes.
    signer: OnceLock<SubjectPublicKeyInfoDer<'static>>,
}

/// Which of its issuer's certificates a list is about (RFC 5280 §5.2.5).
#[derive(Debug, Default, PartialEq)]
struct Scope {
    distribution_point: Option<Vec<Vec<u8>>>,
    only_users: bool,
    only_cas: bool,
}

#[derive(Debug, thiserror::Error)]
enum Defect {
    #[error("is damaged")]
    Malformed,
    #[error("is a delta list, which is not supported; use the complete list")]
    Delta,
    #[error("is an indirect list, which is not supported; use each authority's own list")]
    Indirect,
    #[error("covers only some reasons, or only attribute certificates; use the complete list")]
    Partial,
    #[error("has the unsupported critical extension {0}")]
    Critical(String),
}

impl Crl {
    /// The lists in a file, in PEM or DER format; at least one.
    pub(super) fn read_all(mut bytes: &[u8]) -> Result<Vec<Self>, CrlError> {
        let file = PemFile::parse(bytes);
        let mut lists = Vec::new();
        // DER starts with this byte, but so may a comment.
        if bytes.first() == Some(&SEQUENCE)
            && !file.as_ref().is_ok_and(|file| file.has(PemKind::Crl))
        {
            while !bytes.trim_ascii().is_empty() {
                let list = Self::read(bytes).map_err(|defect| CrlError::Der(defect.to_string()))?;
                bytes = &bytes[list.der.len()..];
                lists.push(list);
            }
        } else {
            lists = file?.blocks(PemKind::Crl).map(Self::read_block).collect::<Result<_, _>>()?;
        }
        if lists.is_empty() { Err(CrlError::Missing) } else { Ok(lists) }
    }

    /// Whether it would name this certificate of its issuer, if that were revoked.
    pub(super) fn covers(&self, certificate: &CertificateFields) -> bool {
        let Scope { distribution_point, only_users, only_cas } = &self.scope;
        let is_excluded = if certificate.is_ca { only_users } else { only_cas };
        let points = distribution_point.as_ref().zip(certificate.distribution_points.as_ref());
        !is_excluded && points.is_none_or(|(own, other)| own.iter().any(|one| other.contains(one)))
    }

    pub(super) fn revokes(&self, certificate: &CertificateFields) -> bool {
        self.serials.contains(&certificate.serial[..])
    }

    /// Whether it replaces another list of the same issuer. One from the future does not yet.
    pub(super) fn supersedes(&self, other: &Self, now: i64) -> bool {
        let numbers = self.number.as_ref().zip(other.number.as_ref());
        let is_newer = self.this_update > other.this_update
            || self.this_update == other.this_update
                && numbers.is_some_and(|(own, other)| own > other);
        is_newer && self.this_update <= now && self.scope == other.scope
    }

    pub(super) fn is_signed_by(&self, issuer: &CertificateFields) -> bool {
        let is_signed =
            self.signer.get() == Some(&issuer.key) || is_signed_by(&self.der, &issuer.key);
        if is_signed {
            self.signer.get_or_init(|| issuer.key.clone());
        }
        is_signed
    }

    fn read_block(block: &Block) -> Result<Self, PemError> {
        let der = block.der()?;
        let whole = |list: Self| if list.der == der { Ok(list) } else { Err(Defect::Malformed) };
        Self::read(der).and_then(whole).map_err(|defect| block.error(&defect.to_string()))
    }

    /// Reads the list that these bytes start with.
    fn read(der: &[u8]) -> Result<Self, Defect> {
        let (_, parsed) = parse_x509_crl(der).map_err(|_| Defect::Malformed)?;
        let mut scope = Scope::default();
        for extension in parsed.extensions() {
            if extension.oid == OID_X509_EXT_ISSUER_DISTRIBUTION_POINT {
                scope = Scope::read(extension)?;
            } else {
                check_extension(extension)?;
            }
        }
        let mut serials = BTreeSet::new();
        for entry in parsed.iter_revoked_certificates() {
            entry.extensions().iter().try_for_each(check_extension)?;
            serials.insert(entry.raw_serial().into());
        }
        Ok(Self {
            der: parsed.as_raw().to_vec(),
            issuer: KeyName::of_issuer(parsed.issuer(), parsed.extensions()),
            next_update: parsed.next_update().map(|time| time.timestamp()),
            this_update: parsed.last_update().timestamp(),
            number: parsed.crl_number().cloned(),
            scope,
            serials,
            signer: OnceLock::new(),
        })
    }
}

impl Scope {
    fn read(extension: &X509Extension<'_>) -> Result<Self, Defect> {
        let ParsedExtension::IssuingDistributionPoint(point) = extension.parsed_extension() else {
            return Err(Defect::Malformed);
        };
        if point.indirect_crl {
            return Err(Defect::Indirect);
        }
        if point.only_some_reasons.is_some() || point.only_contains_attribute_certs {
            return Err(Defect::Partial);
        }
        Ok(Self {
            distribution_point: point.distribution_point.as_ref().map(point_names),
            only_users: point.only_contains_user_certs,
            only_cas: point.only_contains_ca_certs,
        })
    }
}

/// Rejects an extension that changes the meaning of a list or of an entry.
fn check_extension(extension: &X509Extension<'_>) -> Result<(), Defect> {
    match extension.parsed_extension() {
        _ if extension.oid == OID_X509_EXT_DELTA_CRL_INDICATOR => Err(Defect::Delta),
        _ if extension.oid == OID_X509_EXT_ISSUER => Err(Defect::Indirect),
        ParsedExtension::AuthorityKeyIdentifier(_)
        | ParsedExtension::CRLNumber(_)
        | ParsedExtension::ReasonCode(_)
        | ParsedExtension::InvalidityDate(_) => Ok(()),
        _ if extension.critical => Err(Defect::Critical(extension.oid.to_id_string())),
        _ => Ok(()),
    }
}
