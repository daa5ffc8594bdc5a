//! Reads the values that several of the other systems write in the same way.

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

fn split_while(text: &str, belongs: fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|c| !belongs(c)).unwrap_or(text.len()))
}
