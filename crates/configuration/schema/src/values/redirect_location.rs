//! Where redirects lead: `redirect.to`, parsed once.

use std::fmt;
use std::sync::Arc;

use evenkeel_http_filters::{Template, TemplatePart, TemplateValues, Variable, without_prefix};
use evenkeel_route::UrlReplacement;
use evenkeel_types::Regex;
use evenkeel_types::percent::NOT_IN_URL;
use percent_encoding::{percent_encode, percent_encode_byte};

use crate::diagnostics::value_error::ValueError;

/// The `RedirectLocation` of a redirect: a URL or a path, which can contain parts of the request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RedirectLocation {
    template: Template,
    /// It leads to the same host.
    is_path: bool,
    /// What is removed from the beginning of `{path}`, and what is put there.
    prefixes: [Option<Box<str>>; 2],
    /// Computes the location from the request's URL, instead of the template.
    replacement: Option<Arc<UrlReplacement>>,
}

impl RedirectLocation {
    /// The same location, with `strip_prefix` and `add_prefix` for its `{path}`.
    pub fn with_prefixes(self, strip: Option<Box<str>>, add: Option<Box<str>>) -> Self {
        Self { prefixes: [strip, add], ..self }
    }

    /// Computes the location with a regular expression instead.
    pub fn set_replacement(&mut self, replacement: Option<Arc<UrlReplacement>>) {
        self.replacement = replacement;
    }

    /// Its `strip_prefix` and `add_prefix`.
    pub fn prefixes(&self) -> &[Option<Box<str>>; 2] {
        &self.prefixes
    }

    /// As written; for a fixed location, this is what the client gets.
    pub fn as_str(&self) -> &str {
        self.template.as_str()
    }

    /// Whether it is the same for all requests.
    pub fn is_fixed(&self) -> bool {
        self.template.parts().is_empty()
            || self.template.is_fixed() && !self.as_str().contains(['{', '}', '$'])
    }

    /// Whether the location depends on the request's host.
    pub fn needs_host(&self) -> bool {
        self.template.variables().any(|one| matches!(one, Variable::Host | Variable::Authority))
    }

    /// The template that it is made from.
    pub fn template(&self) -> &Template {
        &self.template
    }

    /// The location for a request.
    ///
    /// The path always contributes exactly one leading slash, and so does a location without a
    /// host, because browsers read `//evil.example` as a host. Client-controlled values can be part
    /// of the host, but cannot redirect to another one.
    pub fn of(&self, values: &impl TemplateValues) -> String {
        if let Some(replacement) = &self.replacement {
            return replaced_url(replacement, values);
        }

        let mut text = Vec::with_capacity(2 * self.as_str().len());
        let parts = self.template.parts();
        for (at, part) in parts.iter().enumerate() {
            let begin = text.len();
            match part {
                TemplatePart::Text(fixed) => text.extend_from_slice(fixed.as_bytes()),
                TemplatePart::Variable(variable) => {
                    // Nothing has ended the host as long as there are only the two slashes of the
                    // scheme.
                    let is_in_host =
                        !self.is_path && text.iter().filter(|byte| ends_host(**byte)).count() == 2;
                    let is_value = ends_in_parameter(&text);
                    UrlEncodedValues(values, self).write(variable, &mut text);
                    if is_value && matches!(variable, Variable::Path | Variable::Group(_)) {
                        keep_parameter(&mut text, begin);
                    }
                    if is_in_host && is_any_text(variable) {
                        keep_host(&mut text, begin, &parts[at + 1..]);
                    }
                }
            }
        }
        let text = String::from_utf8_lossy(&text);
        if self.is_path { format!("/{}", text.trim_start_matches('/')) } else { text.into_owned() }
    }
}

fn replaced_url(replacement: &UrlReplacement, values: &impl TemplateValues) -> String {
    let text = |variable| {
        let mut value = Vec::new();
        values.write(&variable, &mut value);
        String::from_utf8_lossy(&value).into_owned()
    };
    let port = UrlReplacement::port_of(text(Variable::Header("host".into())).as_bytes());
    let query = text(Variable::Query);
    let query = query.strip_prefix('?').unwrap_or_default();
    let url = replacement.url(&text(Variable::Host), port, &text(Variable::Path), query);

    let mut location = Vec::new();
    write_escaped(replacement.apply(&url).as_bytes(), &mut location);
    String::from_utf8_lossy(&location).into_owned()
}

fn ends_host(byte: u8) -> bool {
    matches!(byte, b'/' | b'?' | b'#')
}

fn is_any_text(variable: &Variable) -> bool {
    matches!(
        variable,
        Variable::Group(_)
            | Variable::Header(_)
            | Variable::Cookie(_)
            | Variable::AppendedQuery
            | Variable::Method
            | Variable::RequestId
    )
}

/// Sanitises the value from `begin` on, which is in or right after the host. `later` is the rest of
/// the template.
fn keep_host(text: &mut Vec<u8>, begin: usize, later: &[TemplatePart]) {
    let host_continues = later.iter().find_map(|part| match part {
        TemplatePart::Text(fixed) => Some(!fixed.bytes().next().is_some_and(ends_host)),
        TemplatePart::Variable(Variable::Path | Variable::Query) => Some(false),
        TemplatePart::Variable(Variable::Host | Variable::Authority) => Some(true),
        TemplatePart::Variable(_) => None,
    });
    let host_continues = host_continues == Some(true);
    let follows_name =
        text[..begin].last().is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b']');
    let Some(&first) = text.get(begin) else { return };
    if follows_name && ends_host(first) {
        return;
    }
    if follows_name && !host_continues {
        // `https://example.com$1`: the host is complete, so this is the path.
        return text.insert(begin, b'/');
    }
    // `https://$1.example.com`: the host must not end early, nor become the name of a user.
    let mut is_in_host = true;
    for byte in text.split_off(begin) {
        if is_in_host && (byte == b'@' || (host_continues && ends_host(byte))) {
            text.extend(percent_encode_byte(byte).bytes());
        } else {
            is_in_host &= !ends_host(byte);
            text.push(byte);
        }
    }
}

/// Whether what follows this beginning of a URL is the value of a parameter in its query.
fn ends_in_parameter(url: &[u8]) -> bool {
    let parameter = url.rsplit(|byte| matches!(byte, b'?' | b'&')).next().unwrap_or_default();
    url.contains(&b'?') && !url.contains(&b'#') && parameter.contains(&b'=')
}

/// Escapes what a path has as text from `begin` on, but a query reads as a separator or a space.
fn keep_parameter(text: &mut Vec<u8>, begin: usize) {
    for byte in text.split_off(begin) {
        match byte {
            b'&' | b'+' => text.extend(percent_encode_byte(byte).bytes()),
            _ => text.push(byte),
        }
    }
}

/// Percent-encodes a request's values for use in a URL.
struct UrlEncodedValues<'v, V>(&'v V, &'v RedirectLocation);

impl<V: TemplateValues> TemplateValues for UrlEncodedValues<'_, V> {
    fn write(&self, variable: &Variable, out: &mut Vec<u8>) {
        let mut value = Vec::new();
        self.0.write(variable, &mut value);
        if *variable == Variable::Path && self.1.prefixes != [None, None] {
            let [strip, add] =
                self.1.prefixes.each_ref().map(|prefix| prefix.as_deref().unwrap_or_default());
            let path = String::from_utf8_lossy(&value);
            let rest = match without_prefix(&path, strip) {
                "/" if !path.ends_with('/') => "",
                rest => rest,
            };
            value = [add.trim_end_matches('/'), rest].concat().into_bytes();
        }
        let mut value = &value[..];
        if *variable == Variable::Path {
            out.push(b'/');
            value = &value[value.iter().take_while(|byte| **byte == b'/').count()..];
        }
        write_escaped(value, out);
    }
}

fn write_escaped(value: &[u8], out: &mut Vec<u8>) {
    // Values come from the client; these characters are in no URL.
    out.extend(percent_encode(value, NOT_IN_URL).flat_map(str::bytes));
}

impl fmt::Display for RedirectLocation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.replacement {
            Some(replacement) => write!(f, "the URL after {replacement}"),
            None => self.template.fmt(f),
        }
    }
}

/// Reads the value of `redirect.to`. `regex`: the one that the route's paths match.
pub fn location(text: &str, regex: Option<&Regex>) -> Result<RedirectLocation, ValueError> {
    let template = Template::parse(text, regex)
        .map_err(|error| ValueError::new(error.to_string(), error.advice()))?;
    let parts = template.parts();
    let is_host = |variable: &Variable| !matches!(variable, Variable::Path | Variable::Query);
    let (schemes, rest) = match parts {
        [TemplatePart::Variable(Variable::Scheme), rest @ ..] => (&["://"][..], rest),
        _ => (&["http://", "https://"][..], parts),
    };
    let is_absolute = schemes.iter().copied().any(|scheme| match rest {
        [TemplatePart::Text(first), TemplatePart::Variable(next), ..] if **first == *scheme => {
            is_host(next)
        }
        [TemplatePart::Text(first), ..] => first.starts_with(scheme) && first.len() > scheme.len(),
        _ => false,
    });
    let is_path = text.starts_with('/') && !text.starts_with("//")
        || parts.first() == Some(&TemplatePart::Variable(Variable::Path));
    if text.contains("/{path}") {
        return Err(ValueError::new(
            "{path} already begins with a slash",
            "remove the slash before {path}",
        ));
    }
    if !(is_absolute || is_path) || !text.bytes().all(|b| b.is_ascii_graphic()) {
        let advice = "write \"https://host/path\" or \"/path\", with special characters as %XX";
        return Err(ValueError::new(format!("{text:?} is neither a URL nor a path"), advice));
    }
    Ok(RedirectLocation { template, is_path, prefixes: [None, None], replacement: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    struct TestRequest(&'static str, Option<&'static str>);

    impl TemplateValues for TestRequest {
        fn write(&self, variable: &Variable, out: &mut Vec<u8>) {
            let value = match variable {
                Variable::Scheme => "https".to_owned(),
                Variable::Host => "www.test".to_owned(),
                Variable::Path => self.0.to_owned(),
                Variable::Query => self.1.map_or(String::new(), |query| format!("?{query}")),
                _ => "/evil \u{e9}".to_owned(),
            };
            out.extend_from_slice(value.as_bytes());
        }
    }

    #[test]
    fn a_location_has_the_parts_of_the_request() {
        for (to, path, query, expected) in [
            ("https://{host}{path}{query}", "/a/b", Some("c=d"), "https://www.test/a/b?c=d"),
            ("https://{host}{path}{query}", "/", None, "https://www.test/"),
            ("https://{host}:8443{path}", "/a", Some("c"), "https://www.test:8443/a"),
            ("{scheme}://{host}{path}", "//a", None, "https://www.test/a"),
            ("https://www.{host}/", "/a", None, "https://www.www.test/"),
            ("https://new.test/old{path}", "/a", None, "https://new.test/old/a"),
            ("/new{path}{query}", "/a", Some(""), "/new/a?"),
            // Paths that look like a host.
            ("{path}", "//evil.example/a", None, "/evil.example/a"),
            ("{path}{query}", "///evil.example", Some("//a"), "/evil.example?//a"),
            ("https://new.test{path}", "*", None, "https://new.test/*"),
            ("/{method}", "/a", None, "/evil%20%C3%A9"),
            ("/$1", "/a", None, "/evil%20%C3%A9"),
            ("/{{a}}", "/a", None, "/{a}"),
        ] {
            let regex = Regex::whole("(.*)").unwrap();
            let parsed = location(to, Some(&regex)).unwrap();
            assert!(!parsed.is_fixed());
            assert_eq!(parsed.of(&TestRequest(path, query)), expected, "{to}");
        }
        assert!(location("https://www.test/", None).unwrap().is_fixed());
    }

    #[test]
    fn invalid_or_unsafe_locations_are_rejected() {
        for to in [
            "https://$host$request_uri",
            "https://${host}/",
            "https://{host}{uri}",
            "https://{host",
            "https://host}",
            "https://{}/",
            "$",
            "{ä}",
            "https://{path}",
            "https://{query}",
            "https://",
            "/{path}",
            "//{host}",
            "{host}{path}",
            "{query}",
            "ftp://{host}",
            "/a b{path}",
            "",
        ] {
            assert!(location(to, None).is_err(), "{to}");
        }
    }

    struct Group(&'static str);

    impl TemplateValues for Group {
        fn write(&self, variable: &Variable, out: &mut Vec<u8>) {
            out.extend_from_slice(
                if *variable == Variable::Host { "www.test" } else { self.0 }.as_bytes(),
            );
        }
    }

    #[test]
    fn a_group_does_not_lead_to_another_host() {
        for (to, group, expected) in [
            ("https://a.test$1", ".evil.test", "https://a.test/.evil.test"),
            ("https://a.test$1", "@evil.test", "https://a.test/@evil.test"),
            ("https://{host}$1?a", ".evil.test", "https://www.test/.evil.test?a"),
            ("https://a.test:$1", "@evil.test/@", "https://a.test:%40evil.test/@"),
            ("https://$1.a.test/", "evil.test/", "https://evil.test%2F.a.test/"),
            ("https://a.test$1", "/b@c", "https://a.test/b@c"),
            ("https://a.test$1", "", "https://a.test"),
            ("https://a.test$1.html", "/b", "https://a.test/b.html"),
            ("https://a.test/b$1", ".c", "https://a.test/b.c"),
            ("https://node$1.a.test/", "7", "https://node7.a.test/"),
            ("https://$1", "b.test/c", "https://b.test/c"),
        ] {
            let regex = Regex::whole("(.*)").unwrap();
            assert_eq!(location(to, Some(&regex)).unwrap().of(&Group(group)), expected, "{to}");
        }
    }
}
