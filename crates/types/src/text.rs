//! Decodes the bytes of a file or a body into text, for every text input.
//!
//! Text is UTF-8, unless a byte order mark says that it is UTF-16, as Windows PowerShell and Notepad
//! write it. A mark is removed from the start of every line, because concatenated files have one
//! each. If lines end only in carriage returns, these become line feeds.

use std::borrow::Cow;

use encoding_rs::UTF_8;

const BYTE_ORDER_MARK: char = '\u{feff}';

/// Bytes that are not text, and the position of the first invalid one. It quotes no content, which
/// may be a secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it is not {encoding} text at line {line}, column {column}; save it as UTF-8")]
pub struct TextError {
    /// The name of the encoding in which the bytes were read.
    pub encoding: &'static str,
    /// The line, counted from 1.
    pub line: usize,
    /// The column in characters, counted from 1.
    pub column: usize,
}

/// The text in these bytes, without byte order marks.
///
/// # Errors
/// If they are neither UTF-8 nor UTF-16 with a byte order mark, or contain a NUL character.
pub fn decode_text(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    // UTF-32, and UTF-16 without a mark, decode without an error, but to a text full of NULs.
    let invalid =
        if is_malformed { text.find(char::REPLACEMENT_CHARACTER) } else { text.find('\0') };
    match invalid {
        Some(at) => Err(TextError::after(&text[..at], encoding.name())),
        None => Ok(normalized(text)),
    }
}

/// [`decode_text`] for formats whose content is ASCII and whose comments may have any encoding,
/// such as PEM. Invalid bytes become U+FFFD.
pub fn decode_text_lossy(bytes: &[u8]) -> Cow<'_, str> {
    normalized(UTF_8.decode(bytes).0)
}

impl TextError {
    fn after(valid: &str, encoding: &'static str) -> Self {
        let last_line = valid.rsplit('\n').next().unwrap_or_default();
        let column = last_line.trim_start_matches(BYTE_ORDER_MARK).chars().count() + 1;
        Self { encoding, line: valid.matches('\n').count() + 1, column }
    }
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
            (b"\xff\xfea\0\n\0\0\xd8a\0", "it is not UTF-16LE text at line 2, column 1"),
            (b"\xff\xfea\0\n", "it is not UTF-16LE text at line 1, column 2"),
            (b"\xff\xfe\0\0a\0\0\0", "it is not UTF-16LE text at line 1, column 1"),
            (b"a\0b\0", "it is not UTF-8 text at line 1, column 2"),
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
