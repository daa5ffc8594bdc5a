//! Durations as our configuration and our command lines write them.

use std::time::Duration;

/// The units of a duration, with their milliseconds, in ascending order.
pub const DURATION_UNITS: [(&str, u64); 5] =
    [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000), ("d", 86_400_000)];

/// Why a text is not a duration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DurationError {
    /// The text is empty.
    #[error("the duration is empty")]
    Empty,
    /// The text is not a sequence of whole numbers with units.
    #[error("{0:?} is not a duration")]
    Malformed(String),
    /// The last number of the text has no unit.
    #[error("{0:?} has no unit")]
    NoUnit(String),
    /// The unit is none of [`DURATION_UNITS`].
    #[error("{0:?} is not a unit of time")]
    UnknownUnit(String),
    /// The milliseconds of the text do not fit in 64 bits.
    #[error("{0:?} is too long")]
    TooLong(String),
}

/// Reads `500ms`, `2s`, `1h30m`, or `0`.
///
/// # Errors
/// What is wrong with the text.
pub fn parse_duration(text: &str) -> Result<Duration, DurationError> {
    match text {
        "" => return Err(DurationError::Empty),
        "0" => return Ok(Duration::ZERO),
        _ => {}
    }

    let mut rest = text;
    let mut total_ms: u64 = 0;
    while !rest.is_empty() {
        let (number, after) = split_while(rest, char::is_ascii_digit);
        let (unit, after) = split_while(after, char::is_ascii_alphabetic);
        if number.is_empty() || (unit.is_empty() && !after.is_empty()) {
            return Err(DurationError::Malformed(text.to_owned()));
        }
        if unit.is_empty() {
            return Err(DurationError::NoUnit(text.to_owned()));
        }
        let Some((_, unit_ms)) = DURATION_UNITS.iter().find(|(name, _)| *name == unit) else {
            return Err(DurationError::UnknownUnit(unit.to_owned()));
        };

        let part_ms = number.parse::<u64>().ok().and_then(|count| count.checked_mul(*unit_ms));
        let sum_ms = part_ms.and_then(|part_ms| total_ms.checked_add(part_ms));
        total_ms = sum_ms.ok_or_else(|| DurationError::TooLong(text.to_owned()))?;
        rest = after;
    }
    Ok(Duration::from_millis(total_ms))
}

/// [`parse_duration`] for a command line, where a number without a unit means seconds.
///
/// # Errors
/// What is wrong with the text.
pub fn parse_duration_argument(text: &str) -> Result<Duration, DurationError> {
    let is_bare = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_bare { parse_duration(&format!("{text}s")) } else { parse_duration(text) }
}

fn split_while(text: &str, belongs: fn(&char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(&c)).unwrap_or(text.len()))
}
