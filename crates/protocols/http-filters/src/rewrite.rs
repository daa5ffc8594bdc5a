//! Changes the path and the query that a target gets.

use evenkeel_types::{CaptureGroups, Regex};
use percent_encoding::percent_encode_byte;

use crate::{Template, TemplatePart, TemplateValues, Variable};

/// How a request's target is rewritten: the steps are taken in this order.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Rewrite {
    /// Removes these segments from the beginning of the path, if it begins with them.
    pub strip_prefix: Option<Box<str>>,
    /// Replaces the first match in the path.
    pub regex: Option<(Regex, Template)>,
    /// Puts this before the path.
    pub add_prefix: Option<Box<str>>,
    /// Replaces the host.
    pub host: Option<Template>,
    /// Changes the query.
    pub query: QueryRules,
}

/// What happens to the parameters of a query.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct QueryRules {
    /// These parameters get exactly this value.
    pub set: Vec<(Box<str>, Template)>,
    /// These are removed. `*` stands for all.
    pub remove: Vec<Box<str>>,
}

impl Rewrite {
    /// Whether nothing changes.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.keeps_path() && self.host.is_none() && self.query.is_empty()
    }

    /// Whether the path stays as it is.
    #[inline]
    pub fn keeps_path(&self) -> bool {
        self.strip_prefix.is_none() && self.regex.is_none() && self.add_prefix.is_none()
    }

    /// Appends the new path. It may still contain what is not canonical: the caller must check it
    /// as if a client had sent it.
    pub fn write_path(&self, path: &str, values: &impl TemplateValues, out: &mut Vec<u8>) {
        let path = self
            .strip_prefix
            .as_ref()
            .map_or(path, |prefix| without_prefix(path, prefix))
            .as_bytes();
        if let Some(prefix) = &self.add_prefix {
            out.extend_from_slice(prefix.trim_end_matches('/').as_bytes());
        }
        let begin = out.len();
        if let Some((regex, to)) = &self.regex
            && let Some(groups) = regex.groups(path)
        {
            let whole = groups.get(0);
            out.extend_from_slice(&path[..whole.start]);
            to.write(&ValuesWithGroups { values, text: path, groups }, out);
            out.extend_from_slice(&path[whole.end..]);
            // Existing escapes stay.
            escape(out, begin, |byte| IS_PATH_BYTE[usize::from(byte)]);
        } else {
            out.extend_from_slice(path);
        }
        match out[begin..].iter().take_while(|byte| **byte == b'/').count() {
            0 => out.insert(begin, b'/'),
            slashes if self.add_prefix.is_some() => drop(out.drain(begin + 1..begin + slashes)),
            _ => {}
        }
    }
}

/// The bytes that a path may have unescaped.
const IS_PATH_BYTE: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = b'!';
    while byte <= b'~' {
        table[byte as usize] =
            !matches!(byte, b'"' | b'#' | b'<' | b'>' | b'?' | b'\\' | b'^' | b'`' | b'{'..=b'}');
        byte += 1;
    }
    table
};

/// A request with the groups of another regular expression.
struct ValuesWithGroups<'v, V> {
    values: &'v V,
    text: &'v [u8],
    groups: CaptureGroups,
}

impl<V: TemplateValues> TemplateValues for ValuesWithGroups<'_, V> {
    fn write(&self, variable: &Variable, out: &mut Vec<u8>) {
        match variable {
            Variable::Group(number) => out.extend_from_slice(&self.text[self.groups.get(*number)]),
            other => self.values.write(other, out),
        }
    }
}

/// The path without these segments at its beginning, whole ones only; repeated slashes count as
/// one.
pub fn without_prefix<'p>(path: &'p str, prefix: &str) -> &'p str {
    let mut rest = path;
    for wanted in prefix.split('/').filter(|segment| !segment.is_empty()) {
        let inner = rest.trim_start_matches('/');
        match inner.strip_prefix(wanted) {
            Some(after) if after.is_empty() || after.starts_with('/') => rest = after,
            _ => return path,
        }
    }
    if rest.is_empty() { "/" } else { rest }
}

impl QueryRules {
    /// Whether nothing changes.
    pub fn is_empty(&self) -> bool {
        self.set.is_empty() && self.remove.is_empty()
    }

    /// Appends the new query with its `?`, if anything is left of it.
    pub fn write(&self, query: Option<&str>, values: &impl TemplateValues, out: &mut Vec<u8>) {
        let is_dropped = |pair: &&str| {
            let is_it = |known: &str| {
                form_urlencoded::parse(pair.as_bytes())
                    .next()
                    .is_some_and(|(name, _)| name == known)
            };
            self.remove.iter().any(|known| &**known == "*" || is_it(known))
                || self.set.iter().any(|(known, _)| is_it(known))
        };
        let mut separator = b'?';
        for pair in
            query.into_iter().flat_map(|query| query.split('&')).filter(|pair| !is_dropped(pair))
        {
            out.push(std::mem::replace(&mut separator, b'&'));
            out.extend_from_slice(pair.as_bytes());
        }
        let is_unreserved =
            |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.' | b'_' | b'~');
        for (name, value) in &self.set {
            out.push(std::mem::replace(&mut separator, b'&'));
            let begin = out.len();
            out.extend_from_slice(name.as_bytes());
            escape(out, begin, is_unreserved);
            out.push(b'=');
            for part in value.parts() {
                let begin = out.len();
                let is_encoded = match part {
                    TemplatePart::Text(text) => {
                        out.extend_from_slice(text.as_bytes());
                        false
                    }
                    TemplatePart::Variable(variable) => {
                        values.write(variable, out);
                        is_percent_encoded(variable)
                    }
                };
                escape(out, begin, |byte| is_unreserved(byte) || (is_encoded && byte == b'%'));
            }
        }
    }
}

/// Appends a template such as `{path}?id=$1`. Its values are escaped, so that none begins the query or
/// a further parameter, and a server decodes each to what it was.
pub fn write_path_and_query(template: &Template, values: &impl TemplateValues, out: &mut Vec<u8>) {
    let mut is_in_query = false;
    for part in template.parts() {
        let begin = out.len();
        match part {
            TemplatePart::Text(text) => out.extend_from_slice(text.as_bytes()),
            TemplatePart::Variable(Variable::Query) => values.write(&Variable::Query, out),
            TemplatePart::Variable(variable @ Variable::AppendedQuery) if is_in_query => {
                values.write(variable, out);
            }
            TemplatePart::Variable(variable) => {
                values.write(variable, out);
                escape(out, begin, |byte| match byte {
                    b'%' => is_percent_encoded(variable),
                    b'&' | b'+' => !is_in_query,
                    _ => IS_PATH_BYTE[usize::from(byte)],
                });
            }
        }
        is_in_query |= out[begin..].contains(&b'?');
    }
}

/// Whether the variable's value already has escapes, which must not be escaped again.
fn is_percent_encoded(variable: &Variable) -> bool {
    matches!(variable, Variable::Path | Variable::Group(_) | Variable::EncodedUrl)
}

/// Percent-encodes every byte from `begin` on that `is_fine` does not accept.
fn escape(text: &mut Vec<u8>, begin: usize, is_fine: impl Fn(u8) -> bool) {
    let Some(first) = text[begin..].iter().position(|byte| !is_fine(*byte)).map(|at| begin + at)
    else {
        return;
    };
    let end = text.len();
    for at in first..end {
        match text[at] {
            byte if is_fine(byte) => text.push(byte),
            byte => text.extend(percent_encode_byte(byte).bytes()),
        }
    }
    text.drain(first..end);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::tests::VariableNames;

    fn written(write: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut out = Vec::new();
        write(&mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn paths_are_rewritten_step_by_step() {
        let strip =
            |prefix: &str| Rewrite { strip_prefix: Some(prefix.into()), ..Rewrite::default() };
        let add = |prefix: &str| Rewrite { add_prefix: Some(prefix.into()), ..Rewrite::default() };
        let regex = |regex: &str, to: &str| {
            let regex = Regex::anywhere(regex).unwrap();
            let to = Template::parse(to, Some(&regex)).unwrap();
            Rewrite { regex: Some((regex, to)), ..Rewrite::default() }
        };
        let all = Rewrite {
            strip_prefix: Some("/v1".into()),
            add_prefix: Some("/app/".into()),
            ..regex("^/u/(\\d+)", "/users/$1")
        };
        for (rewrite, path, expected) in [
            (strip("/v1"), "/v1/a/b", "/a/b"),
            (strip("/v1/"), "/v1", "/"),
            (strip("/v1"), "/v1/", "/"),
            (strip("/v1"), "//v1//a", "//a"),
            (strip("/v1/x"), "/v1//x/a", "/a"),
            (strip("/v1"), "/v11/a", "/v11/a"),
            (strip("/v1"), "/a/v1", "/a/v1"),
            (add("/app"), "/a", "/app/a"),
            (add("/app"), "///a", "/app/a"),
            (add("/app/"), "/", "/app/"),
            (regex("^/u/(\\d+)", "/users/$1"), "/u/7/x", "/users/7/x"),
            (regex("^/u/(\\d+)", "/users/$1"), "/v/7/x", "/v/7/x"),
            (regex("b(?<it>.)", "${it}{host}"), "/abc", "/ac%3Chost%3E"),
            (regex("^.*$", ""), "/abc", "/"),
            (regex("$", "?x#y z"), "/a", "/a%3Fx%23y%20z"),
            (all, "/v1/u/7", "/app/users/7"),
        ] {
            assert_eq!(
                written(|out| rewrite.write_path(path, &VariableNames, out)),
                expected,
                "{rewrite:?} {path}"
            );
        }
    }

    #[test]
    fn queries_are_changed_by_parameter() {
        let rules = QueryRules {
            set: vec![("who am i".into(), Template::parse("{method}&", None).unwrap())],
            remove: vec!["utm".into()],
        };
        for (query, expected) in [
            (None, "who%20am%20i=%3Cmethod%3E%26"),
            (Some("a=1&utm=2&%75tm&b"), "a=1&b&who%20am%20i=%3Cmethod%3E%26"),
            (Some("who+am+i=forged&who%20am%20i"), "who%20am%20i=%3Cmethod%3E%26"),
        ] {
            assert_eq!(
                written(|out| rules.write(query, &VariableNames, out)),
                format!("?{expected}"),
                "{query:?}"
            );
        }
        let all = QueryRules { remove: vec!["*".into()], ..rules };
        assert_eq!(
            written(|out| all.write(Some("a=1&b"), &VariableNames, out)),
            "?who%20am%20i=%3Cmethod%3E%26"
        );

        let rules = QueryRules { remove: vec!["a".into()], ..QueryRules::default() };
        assert_eq!(
            [Some("a=1"), None].map(|query| written(|out| rules.write(query, &VariableNames, out))),
            ["", ""]
        );
    }
}
