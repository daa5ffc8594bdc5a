//! Percentages with fractions, such as `0.5%`.

use std::fmt;
use std::str::FromStr;

use crate::diagnostics::value_error::ValueError;

/// A share, in millionths.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Percentage(u32);

const ALL: u32 = 1_000_000;

impl Percentage {
    /// From 0 to 1.
    pub fn fraction(self) -> f64 {
        f64::from(self.0) / f64::from(ALL)
    }

    /// Whether a trace is sampled. `random` is the trace's own random bits, so that the result is
    /// the same everywhere.
    pub fn includes(self, random: u64) -> bool {
        (u128::from(random) * u128::from(ALL)) >> 64 < u128::from(self.0)
    }
}

impl fmt::Display for Percentage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}%", f64::from(self.0) / f64::from(ALL / 100))
    }
}

impl FromStr for Percentage {
    type Err = ValueError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let number = text.strip_suffix('%').map(str::trim_end).filter(|number| {
            !number.is_empty() && number.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.')
        });
        let percent = number
            .and_then(|number| number.parse::<f64>().ok())
            .filter(|percent| *percent <= 100.0);
        let percent = percent.ok_or_else(|| {
            ValueError::new(
                "this is not a percentage",
                "write one from \"0%\" to \"100%\", such as \"0.5%\"",
            )
        })?;
        let millionths = (percent * f64::from(ALL / 100)).round() as u32;
        if millionths == 0 && percent > 0.0 {
            return Err(ValueError::new(
                "this is less than one in a million",
                "write \"0.0001%\" or more",
            ));
        }
        Ok(Self(millionths))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_read_as_written() {
        for text in ["0%", "1%", "100%", "0.5%", "33.3333%", "0.0001%"] {
            assert_eq!(text.parse::<Percentage>().unwrap().to_string(), text);
        }
        for wrong in ["", "%", "1", "101%", "-1%", "1e1%", "0.00001%", "..%", "NaN%", "1%%"] {
            assert!(wrong.parse::<Percentage>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn samples_the_configured_share() {
        let share = |text: &str| {
            let sample: Percentage = text.parse().unwrap();
            (0..1_000).filter(|n| sample.includes(u64::MAX / 1_000 * n + 1_000)).count()
        };
        assert_eq!((share("0%"), share("10%"), share("100%")), (0, 100, 1_000));
        assert!("100%".parse::<Percentage>().unwrap().includes(u64::MAX));
    }
}
