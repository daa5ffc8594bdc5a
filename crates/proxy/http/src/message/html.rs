//! Text in the pages that we write.

/// Escapes all that could end a text, an attribute with or without quotes, or a script's string.
pub(crate) fn push_escaped(out: &mut String, value: &str) {
    for character in value.chars() {
        if "&<>\"'`\\={}".contains(character) {
            out.extend(["&#", &u32::from(character).to_string(), ";"]);
        } else {
            out.push(character);
        }
    }
}
