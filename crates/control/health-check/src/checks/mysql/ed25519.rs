//! Ed25519 signatures (RFC 8032 §5.1.6) for MariaDB's `ed25519` plug-in.
//!
//! The plug-in uses the password, of any length, as the private key. aws-lc accepts only keys of 32
//! bytes, so the signature is composed here, and a test compares both for that length.

use aws_lc_rs::digest::{SHA512, digest};
use curve25519_dalek::scalar::clamp_integer;
use curve25519_dalek::{EdwardsPoint, Scalar};

pub(super) const SIGNATURE_BYTES: usize = 64;

pub(super) fn sign(password: &[u8], message: &[u8]) -> Vec<u8> {
    let hash_to_scalar = |parts: &[&[u8]]| Scalar::from_bytes_mod_order_wide(&hash(parts));
    let encoded_point = |scalar| EdwardsPoint::mul_base(scalar).compress().to_bytes();
    let expanded = hash(&[password]);
    let secret = Scalar::from_bytes_mod_order(clamp_integer(std::array::from_fn(|i| expanded[i])));
    let nonce = hash_to_scalar(&[&expanded[32..], message]);
    let commitment = encoded_point(&nonce);
    let challenge = hash_to_scalar(&[&commitment, &encoded_point(&secret), message]);
    [commitment, (challenge * secret + nonce).to_bytes()].concat()
}

fn hash(parts: &[&[u8]]) -> [u8; 64] {
    let digest = digest(&SHA512, &parts.concat());
    std::array::from_fn(|i| digest.as_ref()[i])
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
