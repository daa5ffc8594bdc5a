//! Ed25519 signatures (RFC 8032 §5.1.6) for MariaDB's `ed25519` plug-in.
//!
//! The plug-in uses the password, of any length, as the private key. aws-lc accepts only keys of 32
//! bytes, so the arithmetic is here, and tests compare both for that length. No branch or index
//! depends on a secret.

use std::array::from_fn;
use std::ops::{Add, Mul, Sub};

use aws_lc_rs::digest::{SHA512, digest};

pub(super) const SIGNATURE_BYTES: usize = 64;
const LIMB_BITS: usize = 51;
const LIMB_MASK: u64 = (1 << LIMB_BITS) - 1;
/// Twice the curve's constant `d`.
const TWO_D: Field =
    Field([0x69b9426b2f159, 0x35050762add7a, 0x3cf44c0038052, 0x6738cc7407977, 0x2406d9dc56dff]);
/// The coordinates of the base point, and its order.
const BASE_X: Field =
    Field([0x62d608f25d51a, 0x412a4b4f6592a, 0x75b7171a4b31d, 0x1ff60527118fe, 0x216936d3cd6e5]);
const BASE_Y: Field =
    Field([0x6666666666658, 0x4cccccccccccc, 0x1999999999999, 0x3333333333333, 0x6666666666666]);
const ORDER: [u64; 4] = [0x5812631a5cf5d3ed, 0x14def9dea2f79cd6, 0x0, 0x1000000000000000];

pub(super) fn sign(password: &[u8], message: &[u8]) -> Vec<u8> {
    let hash = |parts: &[&[u8]]| digest(&SHA512, &parts.concat()).as_ref().to_vec();
    let mut expanded = hash(&[password]);
    let (secret, prefix) = expanded.split_at_mut(32);
    secret[0] &= 0xf8;
    secret[31] = secret[31] & 0x7f | 0x40;
    let public = Point::multiple_of_base(secret).encode();
    let nonce = Scalar::ONE.times(&hash(&[prefix, message]));
    let commitment = Point::multiple_of_base(&nonce.encode()).encode();
    let challenge = hash(&[&commitment, &public, message]);
    let proof = Scalar::ONE.times(secret).times(&challenge) + nonce;
    [commitment, proof.encode()].concat()
}

/// The bits of a little-endian number, most significant first, each as a mask of 64 equal bits.
fn bit_masks(number: &[u8]) -> impl Iterator<Item = u64> {
    let bits = |byte: u8| (0..8).rev().map(move |bit| u64::from((byte >> bit) & 1));
    number.iter().rev().copied().flat_map(bits).map(|bit| std::hint::black_box(bit.wrapping_neg()))
}

/// `if_set` if all bits of the mask are set, `if_clear` if none is.
fn select<const N: usize>(mask: u64, if_set: [u64; N], if_clear: [u64; N]) -> [u64; N] {
    from_fn(|i| if_set[i] & mask | if_clear[i] & !mask)
}

/// A number modulo 2^255 - 19, in five limbs of 51 bits. A limb may be up to twice as large.
#[derive(Clone, Copy)]
struct Field([u64; 5]);

impl Field {
    const ZERO: Self = Self([0; 5]);
    const ONE: Self = Self([1, 0, 0, 0, 0]);

    fn carried(mut wide: [u128; 5]) -> Self {
        for i in [0, 1, 2, 3, 4, 0] {
            // 2^255 is 19.
            wide[(i + 1) % 5] += (wide[i] >> LIMB_BITS) * if i == 4 { 19 } else { 1 };
            wide[i] &= u128::from(LIMB_MASK);
        }
        Self(wide.map(|limb| limb as u64))
    }

    /// The power with the exponent 2^255 - 21, in which only the bits 2 and 4 are clear.
    fn inverse(self) -> Self {
        (0..254).rev().fold(self, |power, bit| match bit {
            2 | 4 => power * power,
            _ => power * power * self,
        })
    }

    /// The smallest representative, in little-endian order.
    fn encode(self) -> [u8; 32] {
        let mut limbs = self.0;
        // 1 if the number is at least the modulus.
        let excess = limbs.iter().fold(19, |carry, limb| (limb + carry) >> LIMB_BITS);
        let mut carry = 19 * excess;
        for limb in &mut limbs {
            *limb += carry;
            carry = *limb >> LIMB_BITS;
            *limb &= LIMB_MASK;
        }
        let mut bytes = [0; 32];
        for bit in 0..255 {
            bytes[bit / 8] |=
                ((limbs[bit / LIMB_BITS] >> (bit % LIMB_BITS)) as u8 & 1) << (bit % 8);
        }
        bytes
    }
}

impl Add for Field {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self::carried(from_fn(|i| u128::from(self.0[i] + other.0[i])))
    }
}

impl Sub for Field {
    type Output = Self;

    #[expect(clippy::suspicious_arithmetic_impl, reason = "modular arithmetic")]
    fn sub(self, other: Self) -> Self {
        // Adding four times the modulus keeps every limb positive.
        let modulus = [LIMB_MASK - 18, LIMB_MASK, LIMB_MASK, LIMB_MASK, LIMB_MASK];
        Self::carried(from_fn(|i| u128::from(self.0[i] + 4 * modulus[i] - other.0[i])))
    }
}

impl Mul for Field {
    type Output = Self;

    fn mul(self, other: Self) -> Self {
        let mut wide = [0; 5];
        for i in 0..5 {
            for j in 0..5 {
                let product = u128::from(self.0[i]) * u128::from(other.0[j]);
                wide[(i + j) % 5] += if i + j < 5 { product } else { 19 * product };
            }
        }
        Self::carried(wide)
    }
}

/// A point in extended coordinates: X, Y, Z and T.
#[derive(Clone, Copy)]
struct Point([Field; 4]);

impl Point {
    fn multiple_of_base(factor: &[u8]) -> Self {
        let base = Self([BASE_X, BASE_Y, Field::ONE, BASE_X * BASE_Y]);
        let neutral = Self([Field::ZERO, Field::ONE, Field::ONE, Field::ZERO]);
        bit_masks(factor).fold(neutral, |point, mask| {
            let doubled = point + point;
            let added = doubled + base;
            Self(from_fn(|i| Field(select(mask, added.0[i].0, doubled.0[i].0))))
        })
    }

    /// RFC 8032 §5.1.2.
    fn encode(self) -> [u8; 32] {
        let [x, y, z, _] = self.0;
        let inverse = z.inverse();
        let mut bytes = (y * inverse).encode();
        bytes[31] |= (x * inverse).encode()[0] << 7;
        bytes
    }
}

impl Add for Point {
    type Output = Self;

    /// RFC 8032 §5.1.4; the formulas also hold for equal points.
    fn add(self, other: Self) -> Self {
        let [x1, y1, z1, t1] = self.0;
        let [x2, y2, z2, t2] = other.0;
        let a = (y1 - x1) * (y2 - x2);
        let b = (y1 + x1) * (y2 + x2);
        let c = t1 * TWO_D * t2;
        let d = (z1 + z1) * z2;
        let [e, f, g, h] = [b - a, d - c, d + c, b + a];
        Self([e * f, g * h, f * g, e * h])
    }
}

/// A number below [`ORDER`], least significant limb first.
#[derive(Clone, Copy)]
struct Scalar([u64; 4]);

impl Scalar {
    const ONE: Self = Self([1, 0, 0, 0]);

    /// The product with a little-endian number of any length.
    fn times(self, factor: &[u8]) -> Self {
        bit_masks(factor)
            .fold(Self([0; 4]), |sum, mask| sum + sum + Self(select(mask, self.0, [0; 4])))
    }

    fn encode(self) -> [u8; 32] {
        from_fn(|i| self.0[i / 8].to_le_bytes()[i % 8])
    }
}

impl Add for Scalar {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        let (sum, _) = add_limbs(self.0, other.0, 0);
        // Subtracts in two's complement: there is a carry unless the difference is negative.
        let (reduced, carry) = add_limbs(sum, ORDER.map(|limb| !limb), 1);
        Self(select(std::hint::black_box(carry.wrapping_neg()), reduced, sum))
    }
}

/// The sum and its carry.
fn add_limbs(a: [u64; 4], b: [u64; 4], mut carry: u64) -> ([u64; 4], u64) {
    let sum = from_fn(|i| {
        let wide = u128::from(a[i]) + u128::from(b[i]) + u128::from(carry);
        carry = (wide >> 64) as u64;
        wide as u64
    });
    (sum, carry)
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

    #[test]
    fn numbers_around_the_modulus_are_encoded_as_their_remainder() {
        let above = |n| Field([LIMB_MASK - 18 + n, LIMB_MASK, LIMB_MASK, LIMB_MASK, LIMB_MASK]);
        assert_eq!(above(0).encode(), [0; 32]);
        assert_eq!(above(1).encode(), Field::ONE.encode());
        assert_eq!((Field::ZERO - Field::ONE).encode()[..2], [0xec, 0xff]);
    }
}
