//! Measures a document before it is parsed. A parser needs up to a hundred times the size of a tiny
//! value, so a limit on bytes alone would let one document take gigabytes.

use toml_parser::Source;
use toml_parser::lexer::TokenKind;

/// A document has too many keys and values.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("it has more than {max} keys and values")]
pub struct TooManyValues {
    max: usize,
}

/// How many tokens of any kind, such as commas, blanks and line breaks, a TOML document may have
/// for each key or value. The parser stores those, too.
const TOKENS_PER_VALUE: usize = 4;

/// Counts the keys and values of a TOML document without building it.
///
/// # Errors
/// There are more than `max`.
pub fn count_toml_values(text: &str, max: usize) -> Result<usize, TooManyValues> {
    let mut values = 0;
    for (index, token) in Source::new(text).lex().enumerate() {
        values += usize::from(!is_separator(token.kind()));
        if values > max || index / TOKENS_PER_VALUE > max {
            return Err(TooManyValues { max });
        }
    }
    Ok(values)
}

fn is_separator(kind: TokenKind) -> bool {
    matches!(
        kind,
        TokenKind::Dot
            | TokenKind::Equals
            | TokenKind::Comma
            | TokenKind::RightSquareBracket
            | TokenKind::RightCurlyBracket
            | TokenKind::Whitespace
            | TokenKind::Comment
            | TokenKind::Newline
            | TokenKind::Eof
    )
}

/// Checks the number of keys and values of a JSON document without building it.
///
/// # Errors
/// There are more than `max`.
pub fn check_json_values(text: &str, max: usize) -> Result<(), TooManyValues> {
    let mut values = 0;
    let mut is_in_string = false;

    // Each key and value but the outermost follows one of four characters.
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => drop(bytes.next()),
            b',' | b':' | b'[' | b'{' if !is_in_string => values += 1,
            _ => {}
        }
    }

    if values > max { Err(TooManyValues { max }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn toml_is_measured_by_its_keys_and_values_and_not_by_its_text() {
        let text = "# a, b\n[pool.a]\ntargets = ['1,2', \"3\\\",4\", { x = '''\n5,6''' }]\n";
        assert_eq!(count_toml_values(text, 10), Ok(10));
        assert_eq!(count_toml_values(text, 9), Err(TooManyValues { max: 9 }));
    }

    #[test]
    fn every_kind_of_tiny_toml_token_counts() {
        for piece in ["1,", "{},", "[],", "a.", "\n", "#\n", ",", "1 ", "a\",", "'',", "]"] {
            assert!(count_toml_values(&piece.repeat(1000), 200).is_err(), "{piece:?}");
        }
    }

    #[test]
    fn json_is_measured_by_its_keys_and_values_and_not_by_its_text() {
        let text = r#"{"a:,": ["[{\",", "\\", 1]}"#;
        assert_eq!(check_json_values(text, 5), Ok(()));
        assert!(check_json_values(text, 4).is_err());
    }
}
