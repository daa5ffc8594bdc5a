//! Durations, sizes and status codes as an operator writes them.

use std::time::Duration;

use evenkeel_types::{DURATION_UNITS, DurationError, parse_duration};

use crate::diagnostics::value_error::ValueError;

/// Reads a duration as a configuration has it: `500ms`, `2s`, `1h30m`, or `0`.
///
/// # Errors
/// What is wrong with it, and what to write.
pub fn read_duration(text: &str) -> Result<Duration, ValueError> {
    Ok(parse_duration(text)?)
}

impl From<DurationError> for ValueError {
    fn from(error: DurationError) -> Self {
        let advice = "write a number and a unit: \"500ms\", \"2s\", \"5m\", \"1h\" or \"1d\"";
        Self::new(error.to_string(), advice)
    }
}

/// The shortest form that [`read_duration`] reads back; fractions of a millisecond are lost.
pub fn duration_text(value: Duration) -> String {
    let millis = u64::try_from(value.as_millis()).unwrap_or(u64::MAX);
    if millis == 0 {
        return "0".into();
    }
    let fits = DURATION_UNITS.iter().rev().find(|(_, unit)| millis.is_multiple_of(*unit));
    let (name, unit) = fits.copied().unwrap_or(("ms", 1));
    format!("{}{name}", millis / unit)
}

const SIZE_UNITS: [(&str, u64); 4] =
    [("GiB", 1 << 30), ("MiB", 1 << 20), ("KiB", 1 << 10), ("B", 1)];

/// Reads a size as a configuration has it: `16KiB`, `1MiB`, or plain bytes.
///
/// # Errors
/// What is wrong with it, and what to write.
pub fn read_size(text: &str) -> Result<u64, ValueError> {
    let (number, unit) = split_number(text);
    let advice = "write bytes, or a number with KiB, MiB or GiB";
    if number.is_empty() {
        return Err(ValueError::new(format!("{text:?} is not a size"), advice));
    }
    let factor = match SIZE_UNITS.iter().find(|(name, _)| *name == unit) {
        Some((_, factor)) => *factor,
        None if unit.is_empty() => 1,
        None => {
            let known = SIZE_UNITS
                .iter()
                .find(|(name, _)| name[..1].eq_ignore_ascii_case(unit.get(..1).unwrap_or("")));
            let advice =
                known.map_or(advice.into(), |(name, _)| format!("write \"{number}{name}\""));
            return Err(ValueError::new(format!("{unit:?} is not a unit of size"), advice));
        }
    };
    let bytes = number.parse::<u64>().ok().and_then(|n| n.checked_mul(factor));
    bytes.ok_or_else(|| ValueError::new(format!("{text:?} is too large"), advice))
}

/// The shortest form that [`read_size`] reads back.
pub fn size_text(bytes: u64) -> String {
    let fits = SIZE_UNITS.iter().find(|(_, unit)| bytes > 0 && bytes.is_multiple_of(*unit));
    match fits {
        Some((name, unit)) if *unit > 1 => format!("{}{name}", bytes / unit),
        _ => bytes.to_string(),
    }
}

/// Inclusive ranges of `200`, `200-299` or `200-204,301`.
pub fn statuses(text: &str) -> Result<Vec<(u16, u16)>, ValueError> {
    text.split(',').map(|part| status_range(part.trim())).collect()
}

fn status_range(text: &str) -> Result<(u16, u16), ValueError> {
    let advice = "status codes are 100 to 599: \"200\", \"200-299\" or \"200-204,301\"";
    let one = |part: &str| {
        let digits = part.len() == 3 && part.bytes().all(|b| b.is_ascii_digit());
        let code = part.parse::<u16>().ok().filter(|code| digits && (100..=599).contains(code));
        code.ok_or_else(|| ValueError::new(format!("{part:?} is not a status code"), advice))
    };
    let (from, to) = text.split_once('-').unwrap_or((text, text));
    let range = (one(from.trim())?, one(to.trim())?);
    if range.0 > range.1 {
        return Err(ValueError::new(
            format!("{text:?} is a range whose end is below its start"),
            advice,
        ));
    }
    Ok(range)
}

/// The form that [`statuses`] reads back.
pub fn statuses_text(ranges: &[(u16, u16)]) -> String {
    let one = |(from, to): &(u16, u16)| {
        if from == to { from.to_string() } else { format!("{from}-{to}") }
    };
    ranges.iter().map(one).collect::<Vec<_>>().join(",")
}

/// A number in TOML with separators, such as `50_000`.
pub fn grouped(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) && digits.len() > 4 {
            text.push('_');
        }
        text.push(digit);
    }
    text
}

fn split_number(text: &str) -> (&str, &str) {
    text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn durations_read_as_written() {
        let ms = |text: &str| read_duration(text).unwrap().as_millis();
        assert_eq!(
            (ms("500ms"), ms("2s"), ms("5m"), ms("1h"), ms("1d")),
            (500, 2_000, 300_000, 3_600_000, 86_400_000)
        );
        assert_eq!((ms("1h30m"), ms("0"), ms("0s")), (5_400_000, 0, 0));
        for wrong in [
            "",
            "2",
            "s",
            "-1s",
            "1.5s",
            "2 s",
            "2sec",
            "2S",
            "99999999999999999999s",
            "213503982335d",
            "é",
        ] {
            assert!(read_duration(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn sizes_read_as_written() {
        assert_eq!(
            (read_size("16KiB"), read_size("1MiB"), read_size("7"), read_size("7B")),
            (Ok(16384), Ok(1 << 20), Ok(7), Ok(7))
        );
        assert_eq!(read_size("16kb").unwrap_err().advice.as_deref(), Some("write \"16KiB\""));
        for wrong in ["", "KiB", "-1", "1.5MiB", "99999999999GiB", "1 KiB", "1é"] {
            assert!(read_size(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn statuses_read_as_written() {
        assert_eq!(statuses("200-204, 301"), Ok(vec![(200, 204), (301, 301)]));
        for wrong in ["", "20", "600", "299-200", "2xx", "200-", "+200", "200,,201"] {
            assert!(statuses(wrong).is_err(), "{wrong}");
        }
        assert_eq!(statuses_text(&[(200, 204), (301, 301)]), "200-204,301");
    }

    proptest! {
        #[test]
        fn texts_read_back(millis in 0_u64..1 << 50, bytes in 0_u64..1 << 60) {
            let time = Duration::from_millis(millis);
            prop_assert_eq!(read_duration(&duration_text(time)), Ok(time));
            prop_assert_eq!(read_size(&size_text(bytes)), Ok(bytes));
        }

        #[test]
        fn no_text_panics(text in ".{0,12}") {
            let _ = (read_duration(&text), read_size(&text), statuses(&text));
        }
    }
}
