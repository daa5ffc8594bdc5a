//! The syntax of `${NAME}` and `${NAME:-default}`.

use std::ops::Range;

use crate::diagnostics::value_error::ValueError;

/// The most bytes that the variables of one value can add up to.
const MAX_EXPANDED_BYTES: usize = 1 << 20;

/// A reference to an environment variable.
pub struct Reference<'t> {
    /// The name of the variable.
    pub name: &'t str,
    /// What follows the name within the braces.
    modifier: &'t str,
    span: Range<usize>,
}

/// The references in a text, including escaped ones. Names are in upper case, unlike those of
/// template variables.
pub fn references(text: &str) -> impl Iterator<Item = Reference<'_>> {
    let mut from = 0;
    std::iter::from_fn(move || {
        loop {
            let start = from + text[from..].find("${")?;
            from = start + 2;
            let rest = &text[from..];
            let (name, rest) =
                rest.split_at(rest.find(|c| !matches!(c, 'A'..='Z' | '0'..='9' | '_'))?);
            if name.starts_with(|c: char| !c.is_ascii_digit())
                && rest.starts_with(['}', ':', '-', '?'])
            {
                let modifier = &rest[..rest.find('}')?];
                from += name.len() + modifier.len() + 1;
                return Some(Reference { name, modifier, span: start..from });
            }
        }
    })
}

/// The names of the groups in what may be a regular expression.
pub fn group_names(text: &str) -> impl Iterator<Item = String> {
    text.split("(?").skip(1).filter_map(|group| {
        Some(group.trim_start_matches('P').strip_prefix('<')?.split_once('>')?.0.to_owned())
    })
}

/// Replaces the references, except those to `groups`. Inserted text is not expanded again.
pub fn expand(
    text: &str,
    groups: &[String],
    env: impl Fn(&str) -> Option<String>,
) -> Result<String, ValueError> {
    let mut out = String::new();
    let mut from = 0;
    for reference in references(text).filter(|found| !found.is_among(groups)) {
        let Range { start, end } = reference.span;
        out.push_str(&text[from..start]);
        if text[..start].ends_with('$') {
            out.push_str(&text[start + 1..end]);
        } else {
            out.push_str(&reference.value(env(reference.name))?);
        }
        if out.len() > MAX_EXPANDED_BYTES {
            return Err(ValueError::without_advice("this value is too long with its variables"));
        }
        from = end;
    }
    Ok(out + &text[from..])
}

/// The text that [`expand`] turns into this one.
pub fn escape(text: &str, groups: &[String]) -> String {
    let mut out = String::new();
    let mut from = 0;
    for reference in references(text).filter(|found| !found.is_among(groups)) {
        out.extend([&text[from..reference.span.start], "$"]);
        from = reference.span.start;
    }
    out + &text[from..]
}

impl Reference<'_> {
    /// Whether it names one of these groups of a regular expression.
    pub fn is_among(&self, groups: &[String]) -> bool {
        groups.iter().any(|group| group == self.name)
    }

    fn value(&self, set: Option<String>) -> Result<String, ValueError> {
        let Self { name, modifier, .. } = self;
        match modifier.strip_prefix(":-") {
            Some(default) if !default.contains('{') => {
                Ok(set.filter(|value| !value.is_empty()).unwrap_or_else(|| default.to_owned()))
            }
            None if modifier.is_empty() => set.ok_or_else(|| {
                ValueError::new(
                    format!("the environment variable {name} is not set"),
                    format!("set it for the process, or write ${{{name}:-default}}"),
                )
            }),
            _ => Err(ValueError::new(
                format!("this form of ${{{name}}} is not supported"),
                format!("write ${{{name}}} or ${{{name}:-default}}, without inner braces"),
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn references_are_replaced_once() {
        let env = |name: &str| match name {
            "A" => Some("${B}".to_owned()),
            "EMPTY" => Some(String::new()),
            _ => None,
        };
        for (text, expected) in [
            ("é${A}${A:-x}", Some("é${B}${B}")),
            ("${EMPTY}|${EMPTY:-a:-b}|${B:-}", Some("|a:-b|")),
            ("$${A} $A ${1} ${Ab} ${ID} ${} ${A", Some("${A} $A ${1} ${Ab} ${ID} ${} ${A")),
            ("${B}", None),
            ("${A-x}", None),
            ("${A:?x}", None),
            ("${B:-${A}}", None),
        ] {
            assert_eq!(expand(text, &["ID".into()], env).ok().as_deref(), expected, "{text}");
        }
    }

    proptest! {
        #[test]
        fn escaped_text_expands_to_itself(text in r"(\$\{A|:-|[${}Aé]){0,12}") {
            prop_assert_eq!(expand(&escape(&text, &[]), &[], |_| None).ok(), Some(text));
        }
    }
}
