//! A rate as users write it.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Requests per second, minute, hour or day: `100/s`, `10/m`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Rate {
    count: u32,
    unit: TimeUnit,
}

/// How many requests a client may make.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Quota {
    /// How fast a used budget fills up again.
    pub rate: Rate,
    /// The whole budget, which may be used at once; 1 to [`Quota::MAX_BURST`].
    pub burst: u32,
}

impl Quota {
    /// The largest budget.
    pub const MAX_BURST: u32 = 1_000_000;
}

/// Why a string is not a valid [`Rate`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ParseRateError {
    /// It is not a number, `/` and a unit.
    Syntax,
    /// The number is 0, or higher than [`Rate::MAX`].
    Range,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct TimeUnit {
    name: &'static str,
    seconds: u32,
}

const UNITS: [TimeUnit; 4] = [
    TimeUnit { name: "s", seconds: 1 },
    TimeUnit { name: "m", seconds: 60 },
    TimeUnit { name: "h", seconds: 3_600 },
    TimeUnit { name: "d", seconds: 86_400 },
];

impl Rate {
    /// The maximum number of requests per unit.
    pub const MAX: u32 = 1_000_000;

    /// A rate of `count` per second; 0 counts as 1.
    pub const fn per_second(count: u32) -> Self {
        Self { count: if count == 0 { 1 } else { count }, unit: UNITS[0] }
    }

    /// A rate of `count` per minute; 0 counts as 1.
    pub const fn per_minute(count: u32) -> Self {
        Self { unit: UNITS[1], ..Self::per_second(count) }
    }

    /// A rate of `count` per hour; 0 counts as 1.
    pub const fn per_hour(count: u32) -> Self {
        Self { unit: UNITS[2], ..Self::per_second(count) }
    }

    /// How many requests, in [`Rate::window`].
    pub const fn count(&self) -> u32 {
        self.count
    }

    /// The second, minute, hour or day.
    pub const fn window(&self) -> Duration {
        Duration::from_secs(self.unit.seconds as u64)
    }
}

impl FromStr for Rate {
    type Err = ParseRateError;

    fn from_str(text: &str) -> Result<Self, ParseRateError> {
        let (count, unit) = text.split_once('/').ok_or(ParseRateError::Syntax)?;
        let unit =
            UNITS.into_iter().find(|known| known.name == unit).ok_or(ParseRateError::Syntax)?;
        if count.is_empty() || !count.bytes().all(|b| b.is_ascii_digit() || b == b'_') {
            return Err(ParseRateError::Syntax);
        }
        match count.replace('_', "").parse() {
            Ok(count @ 1..=Self::MAX) => Ok(Self { count, unit }),
            _ => Err(ParseRateError::Range),
        }
    }
}

impl fmt::Display for Rate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.count, self.unit.name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_a_number_and_a_unit() {
        for (text, count, seconds) in [
            ("1/s", 1, 1),
            ("600/m", 600, 60),
            ("1_000/h", 1_000, 3_600),
            ("1000000/d", 1_000_000, 86_400),
        ] {
            let rate: Rate = text.parse().unwrap();
            assert_eq!((rate.count(), rate.window().as_secs()), (count, seconds));
            assert_eq!(rate.to_string(), text.replace('_', ""));
        }
        for text in ["", "5", "5/", "/s", "5/sec", "5 /s", "-5/s", "+5/s", "1.5/s", "s/5", "5/s/s"]
        {
            assert_eq!(text.parse::<Rate>(), Err(ParseRateError::Syntax), "{text}");
        }
        for text in ["0/s", "1000001/s", "99999999999/d", "_/s"] {
            assert_eq!(text.parse::<Rate>(), Err(ParseRateError::Range), "{text}");
        }
    }
}
