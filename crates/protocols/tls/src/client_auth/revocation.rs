//! Checks that no certificate between a client and a root is revoked.
//!
//! webpki ends a chain at the first certificate that is listed in `client_ca`, and never examines
//! that one. Like OpenSSL, we continue through its listed issuers. Their validity periods count
//! too, because revocation lists omit expired certificates.

use std::collections::HashMap;

use rustls::pki_types::CertificateDer;

use super::crl::Crl;
use super::fields::CertificateFields;
use super::signature::is_signed_by;
use crate::pem::MAX_NOTES;
use crate::verify::RevocationError;

/// The certificates in `client_ca`, and the lists in `client_crl`.
#[derive(Debug)]
pub(super) struct RevocationStore {
    listed: Vec<CertificateFields>,
    /// For each listed certificate, the indexes of the others that have signed it.
    issuers: Vec<Vec<usize>>,
    lists: Vec<Crl>,
}

impl RevocationStore {
    /// `None` if a certificate is malformed.
    pub(super) fn new(certificates: &[CertificateDer<'_>], lists: Vec<Crl>) -> Option<Self> {
        // Being listed is enough to sign lists, as it is to sign certificates.
        let read = |der: &CertificateDer<'_>| {
            Some(CertificateFields { may_sign_crls: true, ..CertificateFields::read(der)? })
        };
        let listed: Vec<_> = certificates.iter().map(read).collect::<Option<_>>()?;
        let mut by_name: HashMap<&[u8], Vec<usize>> = HashMap::new();
        for (index, certificate) in listed.iter().enumerate() {
            by_name.entry(&certificate.subject.name).or_default().push(index);
        }
        let issuers = listed.iter().zip(certificates).map(|(own, der)| {
            let is_root = own.issuer.matches(&own.subject);
            let named = by_name.get(&own.issuer.name[..]).filter(|_| !is_root);
            let named = named.into_iter().flatten().copied();
            named.filter(|index| is_signed_by(der, &listed[*index].key)).collect()
        });
        let issuers = issuers.collect();
        Some(Self { listed, issuers, lists })
    }

    /// The lists in DER form.
    pub(super) fn lists(&self) -> Vec<&[u8]> {
        self.lists.iter().map(|list| &list.der[..]).collect()
    }

    /// Checks a chain whose signatures are valid. It starts with the client's certificate, and the
    /// listed certificate at index `anchor` has issued its last one.
    pub(super) fn check_chain(
        &self,
        chain: &[CertificateDer<'_>],
        anchor: usize,
        now: i64,
    ) -> Result<(), RevocationError> {
        self.check_listed(anchor, now)?;
        if self.lists.is_empty() {
            return Ok(());
        }
        let chain: Option<Vec<_>> = chain.iter().map(|der| CertificateFields::read(der)).collect();
        let chain = chain.ok_or(RevocationError::Malformed)?;
        let mut issuer = &self.listed[anchor];
        for certificate in chain.iter().rev() {
            self.check_issued(certificate, issuer, now)?;
            issuer = certificate;
        }
        Ok(())
    }

    /// Checks a listed certificate and its listed issuers. If an issuer was renewed or
    /// cross-signed, one good path is enough.
    pub(super) fn check_listed(&self, index: usize, now: i64) -> Result<(), RevocationError> {
        let mut result = Ok(());
        let mut seen = vec![index];
        let mut pending = vec![index];
        while let Some(index) = pending.pop() {
            let certificate = &self.listed[index];
            if !certificate.validity.contains(&now) {
                result = Err(RevocationError::OutOfDate(certificate.name.clone()));
                continue;
            }
            if self.issuers[index].is_empty() {
                match self.check_without_issuer(certificate, now) {
                    Ok(()) => return Ok(()),
                    error => result = error,
                }
            }
            for &issuer in &self.issuers[index] {
                if let Err(error) = self.check_issued(certificate, &self.listed[issuer], now) {
                    result = Err(error);
                } else if !seen.contains(&issuer) {
                    seen.push(issuer);
                    pending.push(issuer);
                }
            }
        }
        result
    }

    /// When the first of the lists in effect is due for replacement.
    pub(super) fn next_update(&self, now: i64) -> Option<i64> {
        let is_in_effect = |list: &&Crl| {
            !self
                .lists
                .iter()
                .any(|new| new.issuer.matches(&list.issuer) && new.supersedes(list, now))
        };
        self.lists.iter().filter(is_in_effect).filter_map(|list| list.next_update).min()
    }

    /// A sentence for each listed authority whose clients are all rejected.
    pub(super) fn warnings(&self, now: i64) -> Vec<String> {
        let authorities = self.listed.iter().enumerate().filter(|(_, listed)| listed.is_ca);
        let warnings = authorities.filter_map(|(index, authority)| {
            let mut renewals = self.listed.iter().enumerate().filter(|(_, other)| {
                other.key == authority.key && other.subject.name == authority.subject.name
            });
            let error = match self.check_listed(index, now) {
                Ok(()) if self.lists.is_empty() => return None,
                Ok(()) => self.lists_of(authority, |_| true, now).err()?,
                Err(_) if renewals.any(|(other, _)| self.check_listed(other, now).is_ok()) => {
                    return None;
                }
                Err(error) => error,
            };
            Some(format!("certificates issued by \"{}\" are rejected: {error}", authority.name))
        });
        warnings.take(MAX_NOTES).collect()
    }

    fn check_issued(
        &self,
        certificate: &CertificateFields,
        issuer: &CertificateFields,
        now: i64,
    ) -> Result<(), RevocationError> {
        if self.lists.is_empty() {
            return Ok(());
        }
        let lists = self.lists_of(issuer, |list| list.covers(certificate), now)?;
        check_serial(certificate, &lists, now)
    }

    /// A certificate that is trusted on its own needs no list. Without its issuer's key, lists
    /// cannot be verified; they count nevertheless, since the operator has provided them.
    fn check_without_issuer(
        &self,
        certificate: &CertificateFields,
        now: i64,
    ) -> Result<(), RevocationError> {
        let lists = self.lists.iter().filter(|list| list.issuer.matches(&certificate.issuer));
        check_serial(certificate, &lists.collect::<Vec<_>>(), now)
    }

    /// The relevant lists that this authority has signed; at least one.
    fn lists_of(
        &self,
        issuer: &CertificateFields,
        is_relevant: impl Fn(&Crl) -> bool,
        now: i64,
    ) -> Result<Vec<&Crl>, RevocationError> {
        let name = &issuer.subject.name;
        let named = self.lists.iter().filter(|list| list.issuer.name == *name && is_relevant(list));
        let (signed, others): (Vec<_>, Vec<_>) = named.partition(|list| list.is_signed_by(issuer));
        // Falling back from a damaged list to an older one would admit revoked clients.
        let is_damaged = |list: &Crl| {
            list.issuer.matches(&issuer.subject)
                && !signed.iter().any(|new| new.supersedes(list, now))
                && !self
                    .listed
                    .iter()
                    .any(|one| one.subject.name == *name && list.is_signed_by(one))
        };
        if others.into_iter().any(is_damaged) {
            Err(RevocationError::BadSignature(issuer.name.clone()))
        } else if signed.is_empty() {
            Err(RevocationError::NoList(issuer.name.clone()))
        } else if !issuer.may_sign_crls {
            Err(RevocationError::NotCrlSigner(issuer.name.clone()))
        } else {
            Ok(signed)
        }
    }
}

/// Looks for a certificate in those lists of its issuer that no other one supersedes.
fn check_serial(
    certificate: &CertificateFields,
    lists: &[&Crl],
    now: i64,
) -> Result<(), RevocationError> {
    let mut revoking = lists.iter().filter(|list| list.revokes(certificate));
    if revoking.all(|list| lists.iter().any(|new| new.supersedes(list, now))) {
        Ok(())
    } else if certificate.is_ca {
        Err(RevocationError::AuthorityRevoked(certificate.name.clone()))
    } else {
        Err(RevocationError::Revoked)
    }
}
