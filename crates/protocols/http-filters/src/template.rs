//! Texts with parts of the request in them, such as `https://{host}{path}{query}`.

use std::fmt;
use std::sync::Arc;

use evenkeel_http1::Head;
use evenkeel_types::Regex;

/// A text with variables, parsed once.
#[derive(Clone, PartialEq, Eq)]
pub struct Template {
    written: Arc<str>,
    parts: Arc<[TemplatePart]>,
    source: Option<Arc<TemplateSource>>,
}

/// Where the text of a secret template is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TemplateSource {
    /// In this environment variable.
    Env(String),
    /// In this file.
    File(String),
}

/// A piece of a template.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TemplatePart {
    /// The same for all requests.
    Text(Box<str>),
    /// Differs from request to request.
    Variable(Variable),
}

/// A property of the request that a template can use.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Variable {
    /// `{client_ip}`
    ClientIp,
    /// `{client_port}`
    ClientPort,
    /// `{scheme}`: `http` or `https`.
    Scheme,
    /// `{method}`
    Method,
    /// `{host}`: without its port.
    Host,
    /// `{authority}`: the host with the port that the client has named, if any.
    Authority,
    /// `{url_port}`: the port of the URL that the client has requested.
    UrlPort,
    /// `{path}`: in canonical form.
    Path,
    /// `{query}`: with its `?`; nothing if there is none.
    Query,
    /// `{appended_query}`: with `&` in place of the `?`, to follow other parameters.
    AppendedQuery,
    /// `{encoded_url}`: the whole URL, percent-encoded as the value of a query parameter.
    EncodedUrl,
    /// `{encoded_uri}`: the same for the path with the query.
    EncodedUri,
    /// `{request_id}`
    RequestId,
    /// `{new_request_id}`: always generated, so that the client cannot choose it.
    NewRequestId,
    /// `{tls_version}`: `1.2` or `1.3`.
    TlsVersion,
    /// `{tls_server_name}`: the host that the client requested in the TLS handshake (SNI).
    TlsServerName,
    /// `{country}`: the code of the client's country.
    Country,
    /// `{asn}`: the number of the client's autonomous system.
    Asn,
    /// `{header:NAME}`: the first value of a request header, by its name in lower case. Of
    /// `X-Forwarded-For`, it has all values.
    Header(Box<str>),
    /// `{cookie:NAME}`: the first value of a cookie.
    Cookie(Box<str>),
    /// `$1` or `${name}`: a group of the regular expression that the request has matched.
    Group(usize),
}

/// The variables without an argument.
const VARIABLES: &[(&str, Variable)] = &[
    ("client_ip", Variable::ClientIp),
    ("client_port", Variable::ClientPort),
    ("scheme", Variable::Scheme),
    ("method", Variable::Method),
    ("host", Variable::Host),
    ("authority", Variable::Authority),
    ("url_port", Variable::UrlPort),
    ("path", Variable::Path),
    ("query", Variable::Query),
    ("appended_query", Variable::AppendedQuery),
    ("encoded_url", Variable::EncodedUrl),
    ("encoded_uri", Variable::EncodedUri),
    ("request_id", Variable::RequestId),
    ("new_request_id", Variable::NewRequestId),
    ("tls_version", Variable::TlsVersion),
    ("tls_server_name", Variable::TlsServerName),
    ("country", Variable::Country),
    ("asn", Variable::Asn),
];

/// A request as templates see it.
pub trait TemplateValues {
    /// Appends the variable's value; nothing if it has none.
    fn write(&self, variable: &Variable, out: &mut Vec<u8>);
}

/// Why a template was rejected. The message says what to do.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// There is no such variable.
    #[error("{{{0}}} is not a variable")]
    Unknown(String),
    /// A `{` without its `}`, or the reverse.
    #[error("a brace is unmatched")]
    Brace,
    /// A variable in the manner of another program, such as `$host`, or a group that no regular
    /// expression has.
    #[error(fmt = describe_dollar)]
    Dollar(String),
}

fn describe_dollar(name: &str, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    if name.starts_with(|c: char| c.is_ascii_digit()) {
        write!(f, "there is no group ${name}")
    } else {
        write!(f, "${name} is not a variable")
    }
}

impl TemplateError {
    /// What to write instead.
    pub fn advice(&self) -> String {
        match self {
            Self::Unknown(_) => {
                let names: Vec<_> = VARIABLES.iter().map(|(name, _)| format!("{{{name}}}")).collect();
                format!("the variables are {}, {{header:NAME}} and {{cookie:NAME}}", names.join(", "))
            }
            Self::Brace => "write {{ or }} for the character itself".into(),
            Self::Dollar(name) if name.starts_with(|c: char| c.is_ascii_digit()) => {
                "$1 is the first group of the regular expression that the path matches; write $$ for the character $".into()
            }
            Self::Dollar(_) => "write a variable such as {host}, or $$ for the character $".into(),
        }
    }
}

impl Template {
    /// One variable by itself.
    pub fn of(variable: Variable) -> Self {
        let name =
            VARIABLES.iter().find(|(_, known)| *known == variable).map_or("", |(name, _)| name);
        Self {
            written: format!("{{{name}}}").into(),
            parts: Arc::new([TemplatePart::Variable(variable)]),
            source: None,
        }
    }

    /// A text in which no character has a special meaning.
    pub(crate) fn fixed(text: &str) -> Self {
        Self {
            written: text.into(),
            parts: Arc::new([TemplatePart::Text(text.into())]),
            source: None,
        }
    }

    /// A secret, in which no character has a special meaning. `Debug` and `Display` leave it out.
    pub fn secret(text: &str, source: TemplateSource) -> Self {
        Self { source: Some(Arc::new(source)), ..Self::fixed(text) }
    }

    /// Reads a template: `{name}` is a variable, `$1` and `${name}` are groups of `regex`, and
    /// `{{`, `}}` and `$$` are the characters themselves.
    ///
    /// # Errors
    /// If it has an unknown variable, or a brace alone.
    pub fn parse(text: &str, regex: Option<&Regex>) -> Result<Self, TemplateError> {
        let mut parts = Vec::new();
        let mut fixed = String::new();
        let mut rest = text;
        while let Some(begin) = rest.find(['{', '}', '$']) {
            fixed.push_str(&rest[..begin]);
            let tail = &rest[begin..];
            let twice = ["{{", "}}", "$$"].into_iter().find(|twice| tail.starts_with(twice));
            if let Some(twice) = twice {
                fixed.push_str(&twice[1..]);
                rest = &tail[2..];
                continue;
            }
            let (variable, after) = match tail.strip_prefix('$').map(group_name) {
                Some(("", after)) => {
                    fixed.push('$');
                    rest = after;
                    continue;
                }
                Some((name, after)) => {
                    let group =
                        regex.and_then(|regex| regex.group_index(name)).map(Variable::Group);
                    (group.ok_or_else(|| TemplateError::Dollar(name.to_owned()))?, after)
                }
                None => {
                    let inner = tail.strip_prefix('{').and_then(|tail| tail.split_once('}'));
                    let (name, after) = inner.ok_or(TemplateError::Brace)?;
                    (variable(name).ok_or_else(|| TemplateError::Unknown(name.to_owned()))?, after)
                }
            };
            if !fixed.is_empty() {
                parts.push(TemplatePart::Text(std::mem::take(&mut fixed).into()));
            }
            parts.push(TemplatePart::Variable(variable));
            rest = after;
        }
        fixed.push_str(rest);
        if !fixed.is_empty() {
            parts.push(TemplatePart::Text(fixed.into()));
        }
        Ok(Self { written: text.into(), parts: parts.into(), source: None })
    }

    /// Where it is stored, if it is a secret.
    pub fn source(&self) -> Option<&TemplateSource> {
        self.source.as_deref()
    }

    /// As written, in the configuration or in its [source](Self::source).
    pub fn as_str(&self) -> &str {
        &self.written
    }

    /// Its pieces.
    pub fn parts(&self) -> &[TemplatePart] {
        &self.parts
    }

    /// Adds a `Vary` field for each request header that the value depends on.
    pub fn add_vary(&self, head: &mut Head) {
        for part in self.parts() {
            match part {
                TemplatePart::Variable(Variable::Header(name)) => head.add("vary", name.as_bytes()),
                TemplatePart::Variable(Variable::Cookie(_)) => head.add("vary", b"cookie"),
                _ => {}
            }
        }
    }

    /// The variables in it.
    pub fn variables(&self) -> impl Iterator<Item = &Variable> {
        self.parts.iter().filter_map(|part| match part {
            TemplatePart::Variable(variable) => Some(variable),
            TemplatePart::Text(_) => None,
        })
    }

    /// Whether it is the same for all requests.
    pub fn is_fixed(&self) -> bool {
        self.parts.iter().all(|part| matches!(part, TemplatePart::Text(_)))
    }

    /// Appends the text for a request.
    pub fn write(&self, values: &impl TemplateValues, out: &mut Vec<u8>) {
        for part in &*self.parts {
            match part {
                TemplatePart::Text(text) => out.extend_from_slice(text.as_bytes()),
                TemplatePart::Variable(variable) => values.write(variable, out),
            }
        }
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.source.is_some() { "…" } else { &self.written })
    }
}

impl fmt::Debug for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Template");
        match &self.source {
            Some(source) => fields.field("source", source).finish_non_exhaustive(),
            None => fields.field("written", &self.written).field("parts", &self.parts).finish(),
        }
    }
}

/// The name of a group after its `$`, and what follows: a number ends before the first letter.
/// Empty if there is none.
fn group_name(tail: &str) -> (&str, &str) {
    if let Some((name, after)) = tail.strip_prefix('{').and_then(|tail| tail.split_once('}')) {
        return (name, after);
    }
    let is_number = tail.starts_with(|c: char| c.is_ascii_digit());
    let is_name =
        |c: char| c.is_ascii_digit() || !is_number && (c.is_ascii_alphabetic() || c == '_');
    tail.split_at(tail.find(|c| !is_name(c)).unwrap_or(tail.len()))
}

fn variable(name: &str) -> Option<Variable> {
    if let Some(header) = name.strip_prefix("header:") {
        return crate::field_name(header).map(Variable::Header).ok();
    }
    if let Some(cookie) = name.strip_prefix("cookie:") {
        // It has the syntax of a field name, but its case counts.
        return crate::field_name(cookie).is_ok().then(|| Variable::Cookie(cookie.into()));
    }
    VARIABLES.iter().find(|(known, _)| *known == name).map(|(_, variable)| variable.clone())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// A request in which each variable's value is its own name.
    pub(crate) struct VariableNames;

    impl TemplateValues for VariableNames {
        fn write(&self, variable: &Variable, out: &mut Vec<u8>) {
            match variable {
                Variable::TlsVersion => {}
                Variable::Group(number) => out.extend_from_slice(format!("<{number}>").as_bytes()),
                Variable::Header(name) | Variable::Cookie(name) => {
                    out.extend_from_slice(format!("<{name}>").as_bytes());
                }
                known => {
                    let (name, _) =
                        VARIABLES.iter().find(|(_, variable)| variable == known).unwrap();
                    out.extend_from_slice(format!("<{name}>").as_bytes());
                }
            }
        }
    }

    #[test]
    fn a_template_has_the_parts_of_the_request() {
        let regex = Regex::whole("/(a)/(?<id>b)").unwrap();
        for (text, expected) in [
            ("", ""),
            ("plain", "plain"),
            ("{host}", "<host>"),
            ("https://{host}{path}{query}", "https://<host><path><query>"),
            ("a {header:X-Who} b", "a <x-who> b"),
            ("{tls_version}", ""),
            ("{{host}} }}{{ $$5 5$", "{host} }{ $5 5$"),
            ("é{method}é", "é<method>é"),
            ("$1a$2/${id}$0", "<1>a<2>/<2><0>"),
        ] {
            let mut out = Vec::new();
            let template = Template::parse(text, Some(&regex)).unwrap();
            template.write(&VariableNames, &mut out);
            assert_eq!(String::from_utf8(out).unwrap(), expected, "{text}");
            assert_eq!(template.as_str(), text);
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (text, expected) in [
            ("{hosts}", "{hosts} is not a variable"),
            ("{}", "{} is not a variable"),
            ("{header:}", "{header:} is not a variable"),
            ("{host", "is unmatched"),
            ("a}b", "is unmatched"),
            ("$host", "$host is not a variable"),
            ("${host}", "$host is not a variable"),
            ("$1", "there is no group $1"),
        ] {
            let error = Template::parse(text, None).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
