//! Verifies the signature of a certificate or a revocation list.

use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls_webpki::RawPublicKeyEntity;

use crate::der::{DerReader, SEQUENCE};
use crate::provider::PROVIDER;

const BIT_STRING: u8 = 0x03;

/// Whether `key` has signed `der` with one of the algorithms that certificate chains may use.
pub(super) fn is_signed_by(der: &[u8], key: &SubjectPublicKeyInfoDer<'_>) -> bool {
    let Some(signed) = Signed::read(der) else { return false };
    let Ok(key) = RawPublicKeyEntity::try_from(key) else { return false };
    PROVIDER.signature_verification_algorithms.all.iter().any(|algorithm| {
        algorithm.signature_alg_id().as_ref() == signed.algorithm
            && key.verify_signature(*algorithm, signed.message, signed.signature).is_ok()
    })
}

/// The outer structure of both (RFC 5280 §4.1, §5.1).
struct Signed<'d> {
    message: &'d [u8],
    algorithm: &'d [u8],
    signature: &'d [u8],
}

impl<'d> Signed<'d> {
    fn read(der: &'d [u8]) -> Option<Self> {
        let content = DerReader(der).take(SEQUENCE)?;
        let mut fields = DerReader(content);
        fields.take(SEQUENCE)?;
        let message = &content[..content.len() - fields.0.len()];
        let algorithm = fields.take(SEQUENCE)?;
        // The first byte counts the unused bits.
        let signature = fields.take(BIT_STRING)?.strip_prefix(&[0])?;
        Some(Self { message, algorithm, signature })
    }
}
