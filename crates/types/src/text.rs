//! Decodes the bytes of a file or a body into text, for every text input.
//!
//! Text is UTF-8, or UTF-16 as Windows PowerShell and Notepad write it. A byte order mark is
//! removed from the start of every line, because concatenated files have one each. If lines end
//! only in carriage returns, these become line feeds.

use std::borrow::Cow;
use std::fmt;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// The encoding of a text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextEncoding {
    /// UTF-8, which includes ASCII.
    Utf8,
    /// UTF-16, little-endian.
    Utf16Le,
    /// UTF-16, big-endian.
    Utf16Be,
    /// UTF-32, which is recognised but not decoded.
    Utf32,
}

/// Bytes that are not text, and the position of the first invalid one. It quotes no content, which
/// may be a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub struct TextError {
    /// The encoding that the first bytes indicate.
    pub encoding: TextEncoding,
    /// The line, counted from 1.
    pub line: usize,
    /// The column in characters, counted from 1.
    pub column: usize,
}

/// The text in these bytes, without byte order marks.
///
/// # Errors
/// If they are neither UTF-8 nor UTF-16.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let encoding = TextEncoding::detect(bytes);
    let text = match encoding {
        TextEncoding::Utf8 => Cow::Borrowed(str::from_utf8(bytes).map_err(|error| {
            TextError::after(&String::from_utf8_lossy(&bytes[..error.valid_up_to()]), encoding)
        })?),
        TextEncoding::Utf16Le | TextEncoding::Utf16Be => {
            let mut text = String::new();
            for decoded in utf16_chars(bytes, encoding) {
                text.push(decoded.ok_or_else(|| TextError::after(&text, encoding))?);
            }
            Cow::Owned(text)
        }
        TextEncoding::Utf32 => return Err(TextError::after("", encoding)),
    };
    Ok(normalized(text))
}

/// [`decode_text`] for formats whose content is ASCII and whose comments may have any encoding,
/// such as PEM. Invalid bytes become U+FFFD.
pub fn decode_text_lossy(bytes: &[u8]) -> Cow<'_, str> {
    normalized(match TextEncoding::detect(bytes) {
        TextEncoding::Utf8 | TextEncoding::Utf32 => String::from_utf8_lossy(bytes),
        encoding => utf16_chars(bytes, encoding)
            .map(|decoded| decoded.unwrap_or(char::REPLACEMENT_CHARACTER))
            .collect(),
    })
}

/// The bytes of a text in the encoding of `original`, with its byte order mark and, if its lines end in
/// carriage returns alone, with those.
pub fn encode_like(text: &str, original: &[u8]) -> Vec<u8> {
    const MARKS: [&[u8]; 3] = [b"\xef\xbb\xbf", b"\xff\xfe", b"\xfe\xff"];

    let has_bare_returns = original.contains(&b'\r') && !original.contains(&b'\n');
    let mut text = if has_bare_returns {
        text.lines().flat_map(|line| [line, "\r"]).collect()
    } else {
        text.to_owned()
    };
    if MARKS.iter().any(|mark| original.starts_with(mark)) {
        text.insert(0, BYTE_ORDER_MARK);
    }

    match TextEncoding::detect(original) {
        TextEncoding::Utf16Le => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        TextEncoding::Utf16Be => text.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        TextEncoding::Utf8 | TextEncoding::Utf32 => text.into_bytes(),
    }
}

impl TextEncoding {
    /// The encoding of a text that starts with these bytes. UTF-16 without a byte order mark is
    /// recognised if its first two characters are ASCII.
    pub fn detect(start: &[u8]) -> Self {
        match start {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Self::Utf32,
            [0xff, 0xfe, ..] | [1..0x80, 0, 1..0x80, 0, ..] => Self::Utf16Le,
            [0xfe, 0xff, ..] | [0, 1..0x80, 0, 1..0x80, ..] => Self::Utf16Be,
            _ => Self::Utf8,
        }
    }
}

impl TextError {
    fn after(valid: &str, encoding: TextEncoding) -> Self {
        let last_line = valid.rsplit('\n').next().unwrap_or_default();
        let column = last_line.trim_start_matches(BYTE_ORDER_MARK).chars().count() + 1;
        Self { encoding, line: valid.matches('\n').count() + 1, column }
    }
}

impl fmt::Display for TextError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { encoding, line, column } = self;
        let what = match encoding {
            TextEncoding::Utf8 => "not UTF-8",
            TextEncoding::Utf16Le | TextEncoding::Utf16Be => "damaged UTF-16",
            TextEncoding::Utf32 => return f.write_str("it is UTF-32 text; save it as UTF-8"),
        };
        write!(f, "it is {what} text at line {line}, column {column}; save it as UTF-8")
    }
}

/// Yields `None` for an unpaired surrogate, and for a final odd byte.
fn utf16_chars(bytes: &[u8], encoding: TextEncoding) -> impl Iterator<Item = Option<char>> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let units = pairs.iter().map(move |pair| match encoding {
        TextEncoding::Utf16Be => u16::from_be_bytes(*pair),
        _ => u16::from_le_bytes(*pair),
    });
    char::decode_utf16(units).map(Result::ok).chain(rest.iter().map(|_| None))
}

fn normalized(text: Cow<'_, str>) -> Cow<'_, str> {
    if !text.contains('\n') && text.trim_end().contains('\r') {
        return normalized(text.replace('\r', "\n").into());
    }
    if !text.contains(BYTE_ORDER_MARK) {
        return text;
    }
    text.split_inclusive('\n').map(|line| line.trim_start_matches(BYTE_ORDER_MARK)).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn utf16(text: &str, to_bytes: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(to_bytes).collect()
    }

    #[test]
    fn every_encoding_gives_the_same_text() {
        let text = "an\u{e4}:\u{1f600}\r\nb\u{feff}\n";
        let marked = format!("\u{feff}{text}");
        for bytes in [
            text.as_bytes().to_vec(),
            marked.as_bytes().to_vec(),
            format!("\u{feff}{marked}").into_bytes(),
            marked.replace("\nb", "\n\u{feff}b").into_bytes(),
            utf16(&marked, u16::to_le_bytes),
            utf16(&marked, u16::to_be_bytes),
            utf16(text, u16::to_le_bytes),
            utf16(text, u16::to_be_bytes),
        ] {
            assert_eq!(decode_text(&bytes).unwrap(), text, "{bytes:?}");
            assert_eq!(decode_text_lossy(&bytes), text, "{bytes:?}");
        }
        assert_eq!(decode_text(b"\xff\xfe").unwrap(), "");
        assert_eq!(decode_text(b"# a\rb\r").unwrap(), "# a\nb\n");
        assert_eq!(decode_text(b"secret\r").unwrap(), "secret\r");
    }

    #[test]
    fn invalid_bytes_are_located() {
        for (bytes, expected) in [
            (&b"a\n\xc3\xa4 \xe4\n"[..], "it is not UTF-8 text at line 2, column 3"),
            (b"\xef\xbb\xbfa\xff", "it is not UTF-8 text at line 1, column 2"),
            (b"\xff\xfea\0\n\0\0\xd8a\0", "it is damaged UTF-16 text at line 2, column 1"),
            (b"\xff\xfea\0\n", "it is damaged UTF-16 text at line 1, column 2"),
            (b"\xff\xfe\0\0a\0\0\0", "it is UTF-32 text"),
        ] {
            let message = decode_text(bytes).unwrap_err().to_string();
            assert_eq!(message, format!("{expected}; save it as UTF-8"));
        }
        assert_eq!(decode_text_lossy(b"# \xe4\na"), "# \u{fffd}\na");
    }

    proptest! {
        #[test]
        fn both_decoders_agree_on_valid_text(bytes in prop::collection::vec(
            prop::sample::select(vec![0_u8, b'a', b'\n', 0xbb, 0xbf, 0xd8, 0xef, 0xfe, 0xff]), 0..10)
        ) {
            let lossy = decode_text_lossy(&bytes);
            if let Ok(text) = decode_text(&bytes) {
                prop_assert_eq!(text, lossy);
            }
        }
    }
}
