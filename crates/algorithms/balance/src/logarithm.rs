//! Fixed-point logarithms, with which factors become sums.

/// The logarithm of 2.
pub(crate) const DOUBLING: i32 = 1 << FRACTION_BITS;
const FRACTION_BITS: u32 = 12;

/// The binary logarithm in units of 1/[`DOUBLING`], too low by at most 0.09 doublings. A float's
/// exponent and mantissa are just that: exact at powers of two, and linear between them.
#[inline]
pub(crate) fn log2(value: u64) -> i32 {
    let bits = (value.min(u32::MAX.into()) as u32 as f32).to_bits();
    (bits >> (23 - FRACTION_BITS)).cast_signed() - 127 * DOUBLING
}

/// The inverse of [`log2`].
pub(crate) fn exp2(logarithm: i32) -> u64 {
    f32::from_bits((logarithm + 127 * DOUBLING).cast_unsigned() << (23 - FRACTION_BITS)) as u64
}
