//! Characters that make a text look different, or like several lines.

use evenkeel_types::is_unsafe_char;

/// The first such character, escaped.
pub fn find_unsafe_char(text: &str) -> Option<String> {
    if text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return None;
    }

    text.chars().find(|c| is_unsafe_char(*c)).map(|c| c.escape_default().to_string())
}

/// The text on one line, with such characters escaped.
pub fn escape_unsafe_chars(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for character in text.chars() {
        if is_unsafe_char(character) {
            out.extend(character.escape_default());
        } else {
            out.push(character);
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unsafe_chars_are_found_and_escaped() {
        for (text, escaped) in [
            ("a\nb", "a\\nb"),
            ("\u{1b}[2J", "\\u{1b}[2J"),
            ("\u{85}", "\\u{85}"),
            ("a\u{202e}b", "a\\u{202e}b"),
            ("\u{2066}", "\\u{2066}"),
            ("\u{2069}", "\\u{2069}"),
            ("\u{2028}", "\\u{2028}"),
            ("\u{feff}", "\\u{feff}"),
        ] {
            assert!(find_unsafe_char(text).is_some(), "{text:?}");
            assert_eq!(escape_unsafe_chars(text), escaped);
        }
    }

    #[test]
    fn the_texts_of_all_scripts_stay_as_they_are() {
        for text in
            ["/run/wéb.sock", "/srv/网站", "می\u{200c}خواهم", "e\u{301}", "👩\u{200d}💻", "a b"]
        {
            assert_eq!(
                (find_unsafe_char(text), escape_unsafe_chars(text)),
                (None, text.to_owned())
            );
        }
    }
}
