//! The method and the path of a sampled request.

use std::fmt::Write as _;

/// How much of a request line is kept. An escape of a byte beyond ASCII counts as one byte, or a path
/// in Cyrillic would be cut after 19 letters.
const MAX_LINE_BYTES: usize = 120;

/// The beginning of a request line, kept without allocating. The query is left out, as it may hold
/// secrets.
#[derive(Debug, Clone)]
pub struct RequestLine {
    bytes: [u8; MAX_LINE_BYTES],
    /// More than [`MAX_LINE_BYTES`] if it was shortened.
    len: usize,
}

impl RequestLine {
    /// Extracts the line from an HTTP/1 head; anything else gives an empty line.
    pub fn of(head: &[u8]) -> Self {
        let line = head.split(|byte| *byte == b'\r').next().unwrap_or_default();
        let line = line.strip_suffix(b" HTTP/1.1").or_else(|| line.strip_suffix(b" HTTP/1.0"));
        let line =
            line.and_then(|line| line.split(|byte| *byte == b'?').next()).unwrap_or_default();
        let mut bytes = [0; MAX_LINE_BYTES];
        let mut rest = line;
        let mut len = 0;
        while len < MAX_LINE_BYTES
            && let Some((byte, after)) = split_byte(rest)
        {
            bytes[len] = byte;
            len += 1;
            rest = after;
        }
        Self { bytes, len: len + rest.len() }
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.bytes[..self.len.min(MAX_LINE_BYTES)]
    }

    /// Such as `GET /shop`; `None` if it is empty.
    pub fn text(&self) -> Option<String> {
        let mut text = String::new();
        for byte in self.as_bytes() {
            if byte.is_ascii() {
                text.push(char::from(*byte));
            } else {
                let _ = write!(text, "%{byte:02X}");
            }
        }

        if self.len > MAX_LINE_BYTES {
            text.push('…');
        }
        (self.len > 0).then_some(text)
    }
}

/// The first byte and the rest. An escape is decoded only if its byte is beyond ASCII.
fn split_byte(line: &[u8]) -> Option<(u8, &[u8])> {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    if let [b'%', high, low, rest @ ..] = line
        && let (Some(high @ 8..), Some(low)) = (digit(high), digit(low))
    {
        return Some(((high * 16 + low) as u8, rest));
    }
    line.split_first().map(|(byte, rest)| (*byte, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_method_and_path_are_kept() {
        let text = |head: &str| RequestLine::of(head.as_bytes()).text();
        assert_eq!(text("GET /a?key=secret HTTP/1.1\r\nhost: a\r\n\r\n").unwrap(), "GET /a");
        assert_eq!((text(""), text("x-trailer: secret\r\n\r\n")), (None, None));
        let long = text(&format!("GET /{} HTTP/1.1\r\n", "a".repeat(500))).unwrap();
        assert!(long.ends_with("a…") && long.chars().count() == MAX_LINE_BYTES + 1, "{long}");
    }

    #[test]
    fn a_path_of_fifty_cyrillic_letters_stays_whole() {
        let line = format!("GET /{}/a%2Fb%", "%D0%BF".repeat(50));
        let kept = RequestLine::of(format!("{line} HTTP/1.1\r\n").as_bytes());
        assert_eq!(kept.text(), Some(line));
    }
}
