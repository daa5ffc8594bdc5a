//! Characters that can be used to spoof displayed text.

/// Whether a character could spoof the contents of a log, web page or terminal: control characters,
/// line breaks, bidirectional overrides (CVE-2021-42574) and invisible characters. Joiners are
/// allowed, since some scripts need them.
pub fn is_unsafe_char(character: char) -> bool {
    let is_invisible = matches!(
        character,
        '\u{61c}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{feff}'
    );
    character.is_control() || is_invisible || ('\u{e0000}'..='\u{e007f}').contains(&character)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn distinguishes_unsafe_chars_from_ordinary_text() {
        for character in
            ['\n', '\u{1b}', '\u{7f}', '\u{85}', '\u{202e}', '\u{2066}', '\u{2028}', '\u{feff}']
        {
            assert!(is_unsafe_char(character), "{character:?}");
        }
        assert!(!"a é 网 می\u{200c}خ 👩\u{200d}💻 \\ \"".chars().any(is_unsafe_char));
    }
}
