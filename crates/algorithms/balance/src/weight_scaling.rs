//! Scales weights when some targets get only a fraction of their share.

use evenkeel_types::Weight;

/// Takes each target's weight and the fraction of it that applies, in tenths. Returns integer
/// weights in the resulting proportions.
pub fn reduced_weights(targets: &[(u16, u8)]) -> Vec<u16> {
    let is_whole = targets.windows(2).all(|pair| pair[0].1 == pair[1].1);
    if is_whole {
        // All targets have the same fraction, or there is only one, so the proportions do not
        // change.
        return targets.iter().map(|(weight, _)| *weight).collect();
    }
    let parts = targets.iter().map(|(weight, tenths)| u32::from(*weight) * u32::from(*tenths));
    fitted_weights(parts.collect())
}

/// Weights in the proportions of `parts`, scaled down if one would exceed the largest weight.
pub fn fitted_weights(parts: Vec<u32>) -> Vec<u16> {
    let max = parts.iter().copied().max().unwrap_or(0).max(Weight::MAX.into());
    let scaled =
        |part: u32| u16::try_from(u64::from(part) * u64::from(Weight::MAX) / u64::from(max));
    // A non-zero weight never rounds down to zero.
    parts
        .into_iter()
        .map(|part| scaled(part).unwrap_or(Weight::MAX).max(u16::from(part > 0)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_proportions_and_non_zero_weights() {
        for (targets, expected) in [
            (&[(1, 10), (1, 10)][..], &[1, 1][..]),
            (&[(1, 3), (5, 3)], &[1, 5]),
            (&[(1, 1), (1, 10)], &[1, 10]),
            (&[(3, 5), (2, 10), (0, 1)], &[15, 20, 0]),
            (&[(1000, 10), (1000, 5)], &[1000, 500]),
            (&[(1000, 10), (1, 1)], &[1000, 1]),
            (&[(7, 1)], &[7]),
            (&[], &[]),
        ] {
            assert_eq!(reduced_weights(targets), expected, "{targets:?}");
        }
    }
}
