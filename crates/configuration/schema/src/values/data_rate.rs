//! Bits or bytes per second, as an operator writes them.

use std::fmt;
use std::num::NonZeroU64;

use crate::prelude::*;

/// Each unit in bits. They are printed in this order of preference.
const UNITS: [(&str, u64); 6] = [
    ("Gbit", 1_000_000_000),
    ("Mbit", 1_000_000),
    ("GiB", 8 << 30),
    ("MiB", 8 << 20),
    ("KiB", 8 << 10),
    ("kbit", 1_000),
];
const MIN_BITS: u64 = 8_000;
const MAX_BITS: u64 = 1_000_000_000_000;

/// A data rate from 8 kbit/s to 1,000 Gbit/s.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct DataRate {
    bits: u64,
}

impl DataRate {
    /// Reads a rate such as `15Mbit`, `2.5 Mbit/s` or `500KiB`.
    ///
    /// # Errors
    /// What is wrong with it, and what to write. Units such as `M`, `Mb` and `MB` are rejected, because
    /// people use each of them for both bits and bytes.
    pub fn parse(text: &str) -> Result<Self, ValueError> {
        let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
        let (digits, unit) = text.split_at(text.find(|c| !is_numeric(c)).unwrap_or(text.len()));
        let unit = unit.trim_start();
        let unit = unit.strip_suffix("/s").unwrap_or(unit);

        // A `b` means bits to many people, so only the spelled-out unit may have any case.
        let is_unit =
            |name: &str| name == unit || name.ends_with("bit") && name.eq_ignore_ascii_case(unit);
        let factor = UNITS.iter().find(|(name, _)| is_unit(name)).map(|(_, factor)| *factor);
        let (Ok(number), Some(factor)) = (digits.parse::<f64>(), factor) else {
            return Err(ValueError::new(
                format!("{text:?} is not a data rate"),
                "write bits per second as \"500kbit\", \"15Mbit\" or \"1Gbit\", or bytes per second as \"500KiB\" or \"2MiB\"",
            ));
        };

        let bits = (number * factor as f64).round() as u64;
        if !(MIN_BITS..=MAX_BITS).contains(&bits) {
            let advice = "it may be \"8kbit\" to \"1000Gbit\"; for no limit, leave the key out";
            return Err(ValueError::new(format!("{text:?} is out of range"), advice));
        }
        Ok(Self { bits })
    }

    /// The nearest rate in the valid range.
    pub fn of_bytes_per_second(bytes: u64) -> Self {
        Self { bits: bytes.saturating_mul(8).clamp(MIN_BITS, MAX_BITS) }
    }

    /// The rate in bytes per second, rounded down.
    pub fn bytes_per_second(self) -> NonZeroU64 {
        NonZeroU64::new(self.bits / 8).unwrap_or(NonZeroU64::MIN)
    }
}

impl fmt::Display for DataRate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match UNITS.iter().find(|(_, factor)| self.bits.is_multiple_of(*factor)) {
            Some((name, factor)) => write!(f, "{}{name}", self.bits / factor),
            None => write!(f, "{}kbit", self.bits as f64 / 1000.0),
        }
    }
}

text_value!(DataRate, DataRate::parse);

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn bits_and_bytes_have_units_that_cannot_be_confused() {
        let bytes = |text| DataRate::parse(text).map(|rate| rate.bytes_per_second().get()).ok();
        for text in ["20Mbit", "20mbit", "20 MBit/s", "0.02Gbit", "20000kbit"] {
            assert_eq!(bytes(text), Some(2_500_000), "{text}");
        }
        assert_eq!([bytes("2MiB"), bytes("1.5KiB/s")], [Some(2 << 20), Some(1536)]);

        let wrong = [
            "", "15", "15M", "15Mb", "15MB", "15Mbps", "15Mib", "1,5Mbit", "-1Mbit", "0Mbit",
            "2000Gbit",
        ];
        assert_eq!(wrong.map(bytes), wrong.map(|_| None));
    }

    proptest! {
        #[test]
        fn its_text_reads_back(bits in MIN_BITS..=MAX_BITS) {
            let rate = DataRate { bits };
            prop_assert_eq!(DataRate::parse(&rate.to_string()), Ok(rate));
        }
    }
}
