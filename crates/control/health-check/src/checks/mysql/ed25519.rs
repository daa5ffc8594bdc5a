//! Ed25519 signatures (RFC 8032 §5.1.6) for MariaDB's `ed25519` plug-in.
//!
//! The plug-in uses the password, of any length, as the private key. aws-lc accepts only keys of 32
//! bytes, whereas `ed25519-dalek` also accepts their hash.

use ed25519_dalek::hazmat::{ExpandedSecretKey, raw_sign};
use ed25519_dalek::{SIGNATURE_LENGTH, VerifyingKey};
use sha2::{Digest, Sha512};

pub(super) const SIGNATURE_BYTES: usize = SIGNATURE_LENGTH;

pub(super) fn sign(password: &[u8], message: &[u8]) -> Vec<u8> {
    let key = ExpandedSecretKey::from_bytes(&Sha512::digest(password).into());
    raw_sign::<Sha512>(&key, message, &VerifyingKey::from(&key)).to_bytes().to_vec()
}

#[cfg(test)]
mod tests {
    use aws_lc_rs::signature::Ed25519KeyPair;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn signatures_equal_those_of_aws_lc(key in any::<[u8; 32]>(), message in any::<Vec<u8>>()) {
            let expected = Ed25519KeyPair::from_seed_unchecked(&key).unwrap().sign(&message);
            prop_assert_eq!(sign(&key, &message), expected.as_ref());
        }
    }
}
