//! Verifies signatures with `jsonwebtoken`.
//!
//! Only its verifiers are used, not `jsonwebtoken::decode`. That function reads the system clock,
//! accepts duplicate claims, and uses the crypto provider of the process. It panics if an embedding
//! application enables a second backend, and installing ours would override that application's
//! choice.

use aws_lc_rs::rsa::PublicEncryptingKey;
use aws_lc_rs::signature::{
    ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, ECDSA_P521_SHA512_FIXED, ED25519,
    ParsedPublicKey, UnparsedPublicKey,
};
use jsonwebtoken::DecodingKey;
use jsonwebtoken::crypto::aws_lc::DEFAULT_PROVIDER;

use super::algorithm::{Algorithm, KeyType};

/// A shorter secret could be guessed from a single token (RFC 7518 §3.2).
pub(super) const MIN_SECRET_BYTES: usize = 32;

/// A key that is valid and strong enough. `jsonwebtoken` would find out only when it is used.
#[derive(Clone)]
pub(super) struct VerifyingKey {
    pub(super) key_type: KeyType,
    key: DecodingKey,
}

impl VerifyingKey {
    /// `None` if the secret is too short.
    pub(super) fn secret(secret: &[u8]) -> Option<Self> {
        let key = DecodingKey::from_secret(secret).ok()?;
        (secret.len() >= MIN_SECRET_BYTES).then_some(Self { key_type: KeyType::Secret, key })
    }

    /// A public key in DER, or just the point of its curve. `None` if it fits no algorithm.
    pub(super) fn public(bytes: &[u8]) -> Option<Self> {
        let (key_type, key) = if PublicEncryptingKey::from_der(bytes).is_ok() {
            (KeyType::Rsa, DecodingKey::from_rsa_der(bytes))
        } else if ParsedPublicKey::new(&ED25519, bytes).is_ok() {
            (KeyType::Ed25519, DecodingKey::from_ed_der(bytes))
        } else {
            let curves = [
                (KeyType::P256, &ECDSA_P256_SHA256_FIXED),
                (KeyType::P384, &ECDSA_P384_SHA384_FIXED),
                (KeyType::P521, &ECDSA_P521_SHA512_FIXED),
            ];
            let (key_type, _) = curves
                .into_iter()
                .find(|(_, curve)| ParsedPublicKey::new(*curve, bytes).is_ok())?;
            (key_type, DecodingKey::from_ec_der(bytes))
        };
        Some(Self { key_type, key })
    }

    /// Whether the signature was made with this key and algorithm.
    pub(super) fn verify(&self, algorithm: Algorithm, message: &[u8], signature: &Vec<u8>) -> bool {
        if algorithm == Algorithm::Es512 {
            // `jsonwebtoken` lacks this algorithm.
            return self.key.try_get_as_bytes().is_ok_and(|key| {
                UnparsedPublicKey::new(&ECDSA_P521_SHA512_FIXED, key)
                    .verify(message, signature)
                    .is_ok()
            });
        }
        let verifier = algorithm
            .as_str()
            .parse()
            .and_then(|algorithm| (DEFAULT_PROVIDER.verifier_factory)(&algorithm, &self.key));
        verifier.is_ok_and(|verifier| verifier.verify(message, signature).is_ok())
    }
}
