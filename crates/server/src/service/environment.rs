//! The syntax of `Environment=` and of the files in `EnvironmentFile=` (systemd.exec(5)).

/// The variables in one `Environment=`.
pub(super) fn of_setting(value: &str) -> Vec<(String, String)> {
    let variable =
        |word: &String| word.split_once('=').map(|(name, value)| (name.into(), value.into()));
    split_quoted(value).iter().filter_map(variable).collect()
}

/// The variables in a file, one per line.
pub(super) fn of_file(text: &str) -> Vec<(String, String)> {
    let variable = |line: &str| {
        let (name, value) = line.split_once('=')?;
        let value = value.trim();
        let is_quoted = value.starts_with(['"', '\'']);
        Some((
            name.trim().to_owned(),
            if is_quoted { split_quoted(value).concat() } else { value.to_owned() },
        ))
    };

    let text = text.replace("\\\n", "");
    let lines = text.lines().filter(|line| !line.trim_start().starts_with(['#', ';']));
    lines.filter_map(variable).collect()
}

/// Splits at white space outside of quotes, and removes the quotes.
pub(super) fn split_quoted(text: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        match (character, quote) {
            _ if quote == Some(character) => quote = None,
            ('"' | '\'', None) => quote = Some(character),
            ('\\', None | Some('"')) => word.extend(characters.next()),
            (' ' | '\t', None) => words.push(std::mem::take(&mut word)),
            _ => word.push(character),
        }
    }

    words.push(word);
    words.retain(|word| !word.is_empty());
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_and_comments_are_removed() {
        let expected =
            [("A", "x y"), ("B", "\"=")].map(|(name, value)| (name.into(), value.into()));
        assert_eq!(of_setting(r#"'A=x y'  B="\"=""#), expected);
        assert_eq!(of_file("# C=1\nA = x \\\ny\n\nB='\"='\n"), expected);
    }
}
