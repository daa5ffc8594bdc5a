//! The `User-Agent` of a sampled request.

/// Crawlers begin like a browser and name themselves last, so the end is kept.
const MAX_BYTES: usize = 80;

/// The end of a `User-Agent`, kept without allocating.
#[derive(Debug, Clone)]
pub struct UserAgent {
    bytes: [u8; MAX_BYTES],
    /// Before it was shortened.
    len: usize,
}

impl UserAgent {
    /// Keeps the end of a field's value.
    pub fn of(value: &[u8]) -> Self {
        let end = &value[value.len().saturating_sub(MAX_BYTES)..];

        let mut bytes = [0; MAX_BYTES];
        bytes[..end.len()].copy_from_slice(end);
        Self { bytes, len: value.len() }
    }

    /// The text, with `?` in place of quotes and of anything but printable ASCII; `None` if it is empty.
    pub fn text(&self) -> Option<String> {
        let printable = |byte: &u8| match byte {
            b' '..=b'~' if *byte != b'"' => char::from(*byte),
            _ => '?',
        };
        let text: String = self.bytes[..self.len.min(MAX_BYTES)].iter().map(printable).collect();

        let ellipsis = if self.len > MAX_BYTES { "…" } else { "" };
        (self.len > 0).then(|| format!("{ellipsis}{text}"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_end_is_kept_as_printable_text() {
        let text = |value: &str| UserAgent::of(value.as_bytes()).text();
        assert_eq!(text(""), None);
        assert_eq!(text("a\t\"b\u{9b}").unwrap(), "a??b??");

        let long = text(&format!("{}ExampleBot/1.0", "x".repeat(200))).unwrap();
        assert!(long.starts_with("…x") && long.ends_with("xExampleBot/1.0"), "{long}");
    }
}
