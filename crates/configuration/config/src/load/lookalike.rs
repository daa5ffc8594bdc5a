//! Characters that look like TOML's own, as web pages and word processors supply them.

use std::ops::Range;

pub(crate) struct Lookalike {
    pub(crate) span: Range<usize>,
    pub(crate) message: String,
    pub(crate) advice: &'static str,
}

/// The first such character on the line that has the position `at`, outside of strings and comments.
pub(crate) fn find(text: &str, at: usize) -> Option<Lookalike> {
    let start = text[..text.floor_char_boundary(at)].rfind('\n').map_or(0, |found| found + 1);
    let mut characters = text[start..].lines().next()?.char_indices();

    let mut quote = None;
    while let Some((offset, character)) = characters.next() {
        match (quote, character) {
            (Some('"'), '\\') => _ = characters.next(),
            (Some(open), _) if open == character => quote = None,
            (Some(_), _) => {}
            (None, '"' | '\'') => quote = Some(character),
            (None, '#') => break,
            (None, _) => {
                let Some((name, advice)) = describe(character) else { continue };
                let span = start + offset..start + offset + character.len_utf8();
                let message = format!("this is {name} (U+{:04X})", u32::from(character));
                return Some(Lookalike { span, message, advice });
            }
        }
    }
    None
}

/// The name of a character, and what to do about it.
fn describe(character: char) -> Option<(&'static str, &'static str)> {
    const SPACE: &str = "replace it with an ordinary space";

    Some(match character {
        '\u{a0}' | '\u{202f}' => ("a no-break space", SPACE),
        '\u{2000}'..='\u{200a}' | '\u{3000}' => ("a typographic space", SPACE),
        '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
            ("an invisible character", "remove it")
        }
        '\u{2018}'..='\u{201f}' | '«' | '»' => {
            ("a typographic quotation mark", "replace it with \"")
        }
        '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "replace it with -"),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use crate::{EmptySource, load};

    #[test]
    fn pasted_characters_are_named_only_where_they_are_the_mistake() {
        for (line, expected) in [
            ("grace\u{a0}= '1s'", "x:2:6: this is a no-break space (U+00A0)"),
            ("grace =\u{a0}'1s'", "x:2:8: this is a no-break space"),
            ("\u{a0}", "x:2:1: this is a no-break space"),
            ("[pool.a]\u{200b}", "x:2:9: this is an invisible character"),
            ("grace = “1s”", "x:2:9: this is a typographic quotation mark"),
            ("grace = '\u{a0}' x # “", "this is not TOML"),
        ] {
            let lines = load(&format!("# a\n{line}\n"), "x", &EmptySource).unwrap_err().lines();
            assert!(lines[0].contains(expected), "{lines:?}");
        }
    }
}
