//! Finds the certificate that belongs to a private key, and puts its issuers in order.

use std::sync::Arc;

use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use x509_parser::parse_x509_certificate;
use x509_parser::public_key::PublicKey;

use super::{CertificateLoadError, ExpiringIssuer, short_name};
use crate::pem::certificates::{Entry, MAX_SORTED_CERTIFICATES, entries};
use crate::pem::write::KeyDer;
use crate::pem::{Block, MAX_NOTES, PemFile, PemKind};
use crate::provider::PROVIDER;

const MIN_RSA_BITS: usize = 2048;

/// A key with its chain, in the order of RFC 8446 §4.4.2.
pub(crate) struct Chain {
    pub(crate) key: CertifiedKey,
    pub(crate) key_der: KeyDer,
    pub(crate) expiring_issuer: Option<ExpiringIssuer>,
    /// What is unusual about the file with the certificates.
    pub(crate) notes: Vec<String>,
    /// What is unusual about the file with the key.
    pub(crate) key_notes: Vec<String>,
}

impl Chain {
    /// Both arguments may be the same file.
    pub(crate) fn read(chain: &[u8], key: &[u8]) -> Result<Self, CertificateLoadError> {
        use CertificateLoadError as Error;
        let file = PemFile::parse(chain).map_err(Error::Pem)?;
        let all = file.contents(PemKind::Certificate).map_err(Error::Pem)?;
        let first = all.first().ok_or(Error::NoCertificate)?;
        parse_x509_certificate(first).map_err(|_| Error::BadCertificate)?;
        let entries = entries(&file);
        let key_file = PemFile::parse(key).map_err(Error::KeyPem)?;
        let (leaf, key_block, signing_key) = find_leaf(&entries, &key_file)?;
        let levels = issuer_levels(leaf, &entries);
        let mut ordered = vec![leaf.der];
        ordered.extend(levels.iter().flatten().map(|issuer| issuer.der));

        let mut notes = file.unused(&[PemKind::Certificate, PemKind::PrivateKey]);
        let unrelated: Vec<_> = other_certificates(&file, &ordered).collect();
        notes.extend(unrelated.iter().map(|(block, _)| {
            block.error("is neither the certificate of the key nor one of its issuers").to_string()
        }));
        // A client may know how these fit, so they are sent too.
        ordered.extend(unrelated.iter().map(|(_, der)| *der));
        if leaf.parsed.version().0 == 0 {
            let what = "is an X.509 version 1 certificate, which many peers reject; use version 3";
            notes.push(leaf.block.error(what).to_string());
        }
        let unused_keys = |file: &PemFile| -> Vec<String> {
            let others =
                file.blocks(PemKind::PrivateKey).filter(|block| block.der() != key_block.der());
            others.map(|block| block.error("is not used: another key is").to_string()).collect()
        };
        notes.extend(unused_keys(&file));
        let mut key_notes = Vec::new();
        if chain != key {
            key_notes = key_file.unused(&[PemKind::Certificate, PemKind::PrivateKey]);
            key_notes.extend(unused_keys(&key_file));
            key_notes.extend(other_certificates(&key_file, &ordered).map(|(block, _)| {
                block.error("is not used: only the key is read from this file").to_string()
            }));
        }
        notes.truncate(MAX_NOTES);
        key_notes.truncate(MAX_NOTES);

        let ordered = ordered.into_iter().map(|der| CertificateDer::from(der.to_vec())).collect();
        Ok(Self {
            key: CertifiedKey::new(ordered, signing_key),
            key_der: KeyDer(key_block.der().map_err(Error::KeyPem)?.into()),
            expiring_issuer: expiring_issuer(leaf, &levels),
            notes,
            key_notes,
        })
    }
}

impl PemFile {
    /// Whether it holds only what accompanies a server's certificate: the certificates of
    /// authorities, or parameters.
    pub fn is_auxiliary(&self) -> bool {
        let is_authority = |block: &Block| {
            let parsed = block.der().ok().and_then(|der| parse_x509_certificate(der).ok());
            parsed.is_some_and(|(_, parsed)| {
                // `openssl req -x509` marks a server's certificate as an authority too.
                let name = short_name(parsed.subject());
                let is_host = name == "localhost" || name.contains('.') && !name.contains(' ');
                let has_hosts = parsed.subject_alternative_name().is_ok_and(|all| all.is_some());
                parsed.is_ca() && !is_host && !has_hosts
            })
        };
        let is_auxiliary = |block: &Block| match block.kind() {
            PemKind::Certificate => is_authority(block),
            _ => block.label == "DH PARAMETERS",
        };
        !self.blocks.is_empty() && self.blocks.iter().all(is_auxiliary)
    }
}

fn other_certificates<'f>(
    file: &'f PemFile,
    known: &[&[u8]],
) -> impl Iterator<Item = (&'f Block, &'f [u8])> {
    let all =
        file.blocks(PemKind::Certificate).filter_map(|block| Some((block, block.der().ok()?)));
    all.filter(|(_, der)| !known.contains(der))
}

/// The certificate for the first key that has one. If no key has, the error is that of the first.
fn find_leaf<'f, 'k>(
    entries: &'f [Entry<'f>],
    key_file: &'k PemFile,
) -> Result<(&'f Entry<'f>, &'k Block, Arc<dyn SigningKey>), CertificateLoadError> {
    // An issuer's key must not turn the issuer into the server's certificate.
    let leaves: Vec<&Entry<'_>> = entries
        .iter()
        .enumerate()
        .filter(|(index, entry)| *index == 0 || entry.is_leaf_among(entries))
        .map(|(_, entry)| entry)
        .collect();
    let mut first_error = None;
    for block in key_file.blocks(PemKind::PrivateKey).take(MAX_SORTED_CERTIFICATES) {
        let found = load_key(block, &leaves).and_then(|key| {
            let public = key.public_key().map(|public| public.to_vec());
            let is_match = |leaf: &&&Entry<'_>| {
                public.as_deref().is_none_or(|public| public == leaf.parsed.public_key().raw)
            };
            let leaf = leaves.iter().find(is_match).ok_or(CertificateLoadError::KeyMismatch)?;
            Ok((*leaf, block, key))
        });
        match found {
            Ok(found) => return Ok(found),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    let mistaken = || key_file.mistaken_for(PemKind::PrivateKey).map(CertificateLoadError::KeyPem);
    Err(first_error.or_else(mistaken).unwrap_or(CertificateLoadError::NoKey))
}

fn load_key(
    block: &Block,
    leaves: &[&Entry<'_>],
) -> Result<Arc<dyn SigningKey>, CertificateLoadError> {
    if block.is_encrypted() {
        return Err(CertificateLoadError::EncryptedKey);
    }
    let der = block.der().map_err(CertificateLoadError::KeyPem)?;
    // The content decides the format, since some tools write the wrong label.
    let key = PrivateKeyDer::try_from(der).map_err(|_| CertificateLoadError::BadKey)?;
    PROVIDER.key_provider.load_private_key(key.clone_key()).map_err(|_| {
        match leaves.first().map(|leaf| leaf.parsed.public_key().parsed()) {
            Some(Ok(PublicKey::RSA(rsa))) if rsa.modulus.len() * 8 < MIN_RSA_BITS => {
                CertificateLoadError::WeakKey
            }
            _ => CertificateLoadError::BadKey,
        }
    })
}

/// The issuers of the leaf, then their issuers, and so on. A level has several entries if an
/// authority was renewed or cross-signed.
fn issuer_levels<'f>(leaf: &'f Entry<'f>, entries: &'f [Entry<'f>]) -> Vec<Vec<&'f Entry<'f>>> {
    let mut rest: Vec<&Entry<'_>> = entries.iter().filter(|entry| entry.der != leaf.der).collect();
    let mut levels = Vec::new();
    let mut last = vec![leaf];
    loop {
        let is_issuer = |entry: &&Entry<'_>| last.iter().any(|below| entry.has_issued(below));
        let (level, others): (Vec<_>, Vec<_>) = rest.into_iter().partition(is_issuer);
        if level.is_empty() {
            return levels;
        }
        rest = others;
        last.clone_from(&level);
        levels.push(level);
    }
}

/// The issuer that expires first, if that is before the leaf. Within a level, one valid
/// certificate is enough.
fn expiring_issuer(leaf: &Entry<'_>, levels: &[Vec<&Entry<'_>>]) -> Option<ExpiringIssuer> {
    let latest = levels.iter().filter_map(|level| level.iter().max_by_key(|one| one.not_after()));
    let first = latest.min_by_key(|issuer| issuer.not_after())?;
    (first.not_after() < leaf.not_after()).then(|| ExpiringIssuer {
        name: short_name(first.parsed.subject()),
        not_after: first.not_after(),
    })
}
