//! Reads the values that several of the other systems write in the same way.

use std::time::Duration;

use jiff::SignedDuration;

/// The words of Go's `ParseBool`, in any case.
pub fn boolean(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "1" | "t" | "true" => Some(true),
        "0" | "f" | "false" => Some(false),
        _ => None,
    }
}

/// Reads `5s` or `1h30m`. `other_units` are those beside `ms`, `s`, `m` and `h`, in milliseconds.
pub fn milliseconds(mut text: &str, other_units: &[(&str, u64)]) -> Option<u64> {
    let units = [("ms", 1), ("s", 1_000), ("m", 60_000), ("h", 3_600_000)];
    let mut sum = 0_u64;
    loop {
        let (number, rest) = split_while(text, |c| c.is_ascii_digit());
        let (unit, rest) = split_while(rest, |c| !c.is_ascii_digit());
        let (_, factor) = units.iter().chain(other_units).find(|(name, _)| *name == unit)?;
        sum = sum.checked_add(number.parse::<u64>().ok()?.checked_mul(*factor)?)?;
        if rest.is_empty() {
            return Some(sum);
        }
        text = rest;
    }
}

/// Reads what Go's `ParseDuration` accepts, such as `1m30s` or `1.5h`, if it is not negative.
pub fn go_duration(text: &str) -> Option<Duration> {
    sum_of_parts(text, go_duration_part)
}

/// [`go_duration`] with Caddy's further unit `d`.
pub fn caddy_duration(text: &str) -> Option<Duration> {
    sum_of_parts(text, |number, unit| match unit {
        "d" => go_duration_part(number, "h")?.checked_mul(24),
        _ => go_duration_part(number, unit),
    })
}

/// Go allows the units in any order and a fraction in each. jiff does not, so it reads one at a time.
fn sum_of_parts(text: &str, read: fn(&str, &str) -> Option<Duration>) -> Option<Duration> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    let mut sum = Duration::ZERO;
    if rest == "0" {
        return Some(sum);
    }
    loop {
        let (number, tail) = split_while(rest, is_numeric);
        let (unit, tail) = split_while(tail, |c| !is_numeric(c));
        sum = sum.checked_add(read(number, unit)?)?;
        if tail.is_empty() {
            return Some(sum);
        }
        rest = tail;
    }
}

fn go_duration_part(number: &str, unit: &str) -> Option<Duration> {
    let number = number.strip_suffix('.').unwrap_or(number);
    let unit = match unit {
        "\u{b5}s" | "\u{3bc}s" => "us",
        "ns" | "us" | "ms" | "s" | "m" | "h" => unit,
        _ => return None,
    };
    if number.is_empty() {
        return None;
    }
    format!("0{number}{unit}").parse::<SignedDuration>().ok()?.try_into().ok()
}

/// Splits `16k`, `1m` or `1g` into the number, and the bytes of its unit.
pub fn split_size(text: &str) -> (&str, u64) {
    for (unit, bits) in [(['k', 'K'], 10), (['m', 'M'], 20), (['g', 'G'], 30)] {
        if let Some(number) = text.strip_suffix(unit) {
            return (number, 1 << bits);
        }
    }
    (text, 1)
}

/// Splits what follows a `$` into the name of the variable, and the rest.
pub fn split_variable(text: &str) -> Option<(&str, &str)> {
    match text.strip_prefix('{') {
        Some(inner) => inner.split_once('}'),
        None => Some(split_while(text, |c| c.is_ascii_alphanumeric() || c == '_')),
    }
}

/// The entry of `hash_by` for a variable of nginx.
pub fn hash_input(variable: &str) -> Option<String> {
    Some(match (variable, variable.split_once('_')) {
        ("remote_addr" | "binary_remote_addr", _) => "client-ip".to_owned(),
        ("host" | "http_host", _) => "host".to_owned(),
        ("uri", _) => "path".to_owned(),
        ("args" | "query_string", _) => "query".to_owned(),
        (_, Some(("arg", name))) => format!("query:{name}"),
        (_, Some(("cookie", name))) => format!("cookie:{name}"),
        (_, Some(("http", name))) => format!("header:{}", name.replace('_', "-")),
        _ => return None,
    })
}

fn split_while(text: &str, belongs: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_go_and_caddy_read_them() {
        for (text, micros) in [
            ("0", 0),
            ("1.5s", 1_500_000),
            (".5s", 500_000),
            ("+2.s", 2_000_000),
            ("30s1m", 90_000_000),
            ("0.5m1ms", 30_001_000),
            ("250\u{b5}s", 250),
        ] {
            assert_eq!(go_duration(text), Some(Duration::from_micros(micros)), "{text}");
        }
        for wrong in ["", "5", "s", ".s", "1d", "1w", "1 s", "2 minutes", "PT1S", "-1s", "1.2.3s"] {
            assert_eq!(go_duration(wrong), None, "{wrong}");
        }
        assert_eq!(caddy_duration("1.5d1h"), Some(Duration::from_hours(37)));
    }
}
