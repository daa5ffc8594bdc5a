//! Recognises several values that were written in one string.

/// The values of a text such as `a:80,b:80`; `None` if it does not look like a list. Spaces and
/// semicolons separate only addresses, because they also occur in single values.
pub fn split(text: &str) -> Option<Vec<&str>> {
    let is_plain = |part: &&str| {
        part.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".:/-_*[]".contains(&byte))
    };
    let is_address =
        |part: &&str| part.contains(':') || part.starts_with(|c: char| c.is_ascii_digit());
    let parts: Vec<&str> = text.split([',', ';', ' ']).filter(|part| !part.is_empty()).collect();
    let is_list = parts.len() > 1
        && parts.iter().all(is_plain)
        && !text.contains(": ")
        && (text.contains(',') || parts.iter().all(is_address));
    is_list.then_some(parts)
}

/// How to write the values of such a text as a list.
pub fn advice(text: &str) -> Option<String> {
    split(text).map(|parts| format!("write one entry for each: {parts:?}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_lists_are_split() {
        for text in ["a:80,b:80", "a:80, b:80,", "a:80 b:80", "a:80;b:80"] {
            assert_eq!(split(text), Some(vec!["a:80", "b:80"]), "{text}");
        }
        for text in
            ["", "a:80,", "a b:1", "a: 80", "/a b", "^a{1,2}$", "me:a,b@web:80", "a:80 weight=2"]
        {
            assert_eq!(split(text), None, "{text}");
        }
    }
}
