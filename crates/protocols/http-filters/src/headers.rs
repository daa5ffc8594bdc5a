//! Rules that set, add and remove header fields.

use evenkeel_http1::{FieldName, Head};
use evenkeel_types::Regex;

use crate::{FieldNameError, Template, TemplateValues, field_name};

/// What happens to the header fields of a head. Names are in lower case.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct HeaderRules {
    /// These fields get exactly this value.
    pub set: Vec<(Box<str>, Template)>,
    /// These are added to those that are there.
    pub add: Vec<(Box<str>, Template)>,
    /// These are removed.
    pub remove: Vec<Box<str>>,
    /// For responses: further rules, which apply after those above and in this order.
    pub by_status: Vec<StatusRules>,
    /// For the responses of targets: these apply before all others, and in this order.
    pub replace: Vec<HeaderReplacement>,
}

/// Replaces the first match in each value of a field.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeaderReplacement {
    /// In lower case.
    pub name: Box<str>,
    /// What is replaced.
    pub regex: Regex,
    /// It can use the groups of `regex`.
    pub to: Template,
}

/// Rules for the responses with certain statuses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StatusRules {
    /// The first and the last status of each range.
    pub statuses: Vec<(u16, u16)>,
    /// Whether they are only for the responses of targets, or only for our own.
    pub from_target: Option<bool>,
    /// These have no `by_status` of their own.
    pub rules: HeaderRules,
}

impl StatusRules {
    /// Whether they apply to a response.
    pub fn covers(&self, status: u16) -> bool {
        self.statuses.iter().any(|&(first, last)| (first..=last).contains(&status))
    }

    /// Rules that run after the unconditional ones of `inner`, with the result of running before them.
    fn overridden_by(&self, inner: &HeaderRules) -> Self {
        let mut rules = self.rules.clone();
        rules.set.retain(|(name, _)| !inner.drops_from_response(name));
        rules.add.retain(|(name, _)| !inner.drops_from_response(name));

        let values = inner.set.iter().chain(&inner.add);
        let lost: Vec<_> =
            values.filter(|(name, _)| rules.drops_from_response(name)).cloned().collect();
        rules.add.extend(lost);

        Self { statuses: self.statuses.clone(), from_target: self.from_target, rules }
    }
}

impl HeaderRules {
    /// Whether nothing changes.
    pub fn is_empty(&self) -> bool {
        self.set.is_empty()
            && self.add.is_empty()
            && self.remove.is_empty()
            && self.by_status.is_empty()
            && self.replace.is_empty()
    }

    /// These rules after those of `outer`, which give no value to a field that these set or remove.
    #[must_use]
    pub fn within(&self, outer: &Self) -> Self {
        let joined = |outer: &[(Box<str>, Template)], own: &[(Box<str>, Template)]| {
            outer
                .iter()
                .filter(|(name, _)| !self.drops(|dropped| dropped == &**name))
                .chain(own)
                .cloned()
                .collect()
        };
        let inherited = outer.by_status.iter().map(|rules| rules.overridden_by(self));

        Self {
            set: joined(&outer.set, &self.set),
            add: joined(&outer.add, &self.add),
            remove: [&outer.remove[..], &self.remove].concat(),
            replace: [&outer.replace[..], &self.replace].concat(),
            by_status: inherited.chain(self.by_status.iter().cloned()).collect(),
        }
    }

    /// Moves the unconditional rules that let caches keep a response to the statuses below 400. No
    /// purge reaches a browser that has stored an error. Errors keep a rule's `private`.
    pub fn keep_lifetimes_from_errors(&mut self) {
        let take = |rules: &mut Vec<(Box<str>, Template)>| {
            rules.extract_if(.., |(name, value)| gives_lifetime(name, value)).collect()
        };
        let rules = Self { set: take(&mut self.set), add: take(&mut self.add), ..Self::default() };
        let for_errors = Self {
            set: only_private(&rules.set),
            add: only_private(&rules.add),
            ..Self::default()
        };

        for (statuses, rules) in [((400, u16::MAX), for_errors), ((0, 399), rules)] {
            if !rules.is_empty() {
                let entry = StatusRules { statuses: vec![statuses], from_target: None, rules };
                self.by_status.insert(0, entry);
            }
        }
    }

    /// Whether `is_it` matches the name of any field that these rules remove or replace.
    #[inline]
    pub fn drops(&self, is_it: impl Fn(&str) -> bool) -> bool {
        self.remove.iter().any(|name| is_it(name)) || self.set.iter().any(|(name, _)| is_it(name))
    }

    /// Whether the unconditional rules remove or replace this field of a response.
    pub fn drops_from_response(&self, name: &str) -> bool {
        self.drops(|pattern| Self::matches(pattern, FieldName::new(name.as_bytes())))
    }

    /// Adds the fields that are set and added. A field whose value comes out empty is left out.
    #[inline]
    pub fn add_to(&self, head: &mut Head, values: &impl TemplateValues) {
        for rules in [&self.set, &self.add] {
            rules
                .iter()
                .for_each(|(name, value)| head.add_with(name, |out| value.write(values, out)));
        }
    }

    /// Adds `Vary` for response rules that implement CORS by repeating a request header. Other
    /// repeated headers, such as correlation ids, must not keep caches from reusing a response.
    #[inline]
    pub fn add_vary(&self, head: &mut Head) {
        let rules = self.set.iter().chain(&self.add);
        rules
            .filter(|(name, _)| name.starts_with("access-control-"))
            .for_each(|(_, value)| value.add_vary(head));
    }
}

/// Whether this field of a response may let a cache reuse it without validation.
fn gives_lifetime(name: &str, value: &Template) -> bool {
    let text = value.as_str().to_ascii_lowercase();
    let is_lifetime = |directive: &str| {
        directive.split_once('=').is_some_and(|(name, seconds)| {
            matches!(name.trim(), "max-age" | "s-maxage") && seconds.trim() != "0"
        })
    };

    match name {
        "expires" => !matches!(&*text, "0" | "-1") && !text.contains("1970"),
        "cache-control" | "cdn-cache-control" | "surrogate-control" => {
            !text.contains("no-store") && (!value.is_fixed() || text.split(',').any(is_lifetime))
        }
        _ => false,
    }
}

/// The rules that have the directive `private`, without their other directives.
fn only_private(rules: &[(Box<str>, Template)]) -> Vec<(Box<str>, Template)> {
    let is_private = |directive: &str| directive.trim().eq_ignore_ascii_case("private");
    let private = rules.iter().filter(|(_, value)| value.as_str().split(',').any(is_private));
    private.map(|(name, _)| (name.clone(), Template::fixed("private"))).collect()
}

/// Adds the headers with which browsers protect their users, unless they are there. `is_secure`:
/// the client uses TLS.
pub fn add_security_headers(head: &mut Head, is_secure: bool) {
    let mut add = |name: &str, value: &str| {
        if head.get(name).is_none() {
            head.add(name, value);
        }
    };
    add("x-content-type-options", "nosniff");
    add("x-frame-options", "SAMEORIGIN");
    add("referrer-policy", "strict-origin-when-cross-origin");
    // Browsers ignore it without TLS, as they must.
    if is_secure {
        add("strict-transport-security", "max-age=31536000");
    }
}

impl HeaderRules {
    /// Whether a rule for `name` removes this field of a request. The client controls the spelling,
    /// so every variant matches, except one that no rule may change: a rule for `content_length`
    /// leaves `Content-Length`. A `*` at the end of `name` stands for any text.
    #[inline]
    pub fn removes(name: &str, field: FieldName<'_>) -> bool {
        let may_change =
            || str::from_utf8(field.as_bytes()).is_ok_and(|own| Self::name(own).is_ok());
        match name.strip_suffix('*') {
            Some(prefix) => field.truncated(prefix.len()).is_read_as(prefix) && may_change(),
            None => field.is_read_as(name) && (field.is(name) || may_change()),
        }
    }

    /// Whether a name or a [pattern](Self::pattern) matches this field of a response, whose
    /// spelling a client cannot choose.
    #[inline]
    pub fn matches(pattern: &str, field: FieldName<'_>) -> bool {
        match pattern.strip_suffix('*') {
            Some(prefix) => field.begins_with(prefix) && Self::removes(pattern, field),
            None => field.is(pattern),
        }
    }

    /// Like [`name`](Self::name), where a prefix followed by `*` may stand for several fields.
    ///
    /// # Errors
    /// Also for any other `*`.
    pub fn pattern(pattern: &str) -> Result<Box<str>, FieldNameError> {
        let prefix = pattern.strip_suffix('*').unwrap_or(pattern);
        if pattern == "*" || prefix.contains('*') {
            return Err(FieldNameError::Invalid);
        }
        Self::name(pattern)
    }

    /// Like [`name`](Self::name), where a `*` would be mistaken for a pattern.
    ///
    /// # Errors
    /// Also for a `*`.
    pub fn single_name(name: &str) -> Result<Box<str>, FieldNameError> {
        if name.contains('*') { Err(FieldNameError::Invalid) } else { Self::name(name) }
    }

    /// The name of a field that a rule may change, in lower case.
    ///
    /// # Errors
    /// If it is not a token, or if rules may not change this field.
    pub fn name(name: &str) -> Result<Box<str>, FieldNameError> {
        let name = field_name(name)?;
        Self::restriction(&name).map_or(Ok(name), Err)
    }

    /// Why rules may not change the field with this name, in any case.
    #[inline]
    pub fn restriction(name: &str) -> Option<FieldNameError> {
        const FRAMING: [&str; 12] = [
            "connection",
            "content-length",
            "expect",
            "keep-alive",
            "max-forwards",
            "proxy-connection",
            "te",
            "trailer",
            "transfer-encoding",
            "upgrade",
            "sec-websocket-accept",
            "sec-websocket-key",
        ];

        let is = |other: &str| name.eq_ignore_ascii_case(other);
        if is("host") {
            Some(FieldNameError::Host)
        } else if is("forwarded") {
            Some(FieldNameError::Forwarded)
        } else {
            FRAMING.into_iter().any(is).then_some(FieldNameError::Framing)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::template::tests::VariableNames;

    fn rules(set: &[(&str, &str)], add: &[(&str, &str)], remove: &[&str]) -> HeaderRules {
        let pairs = |pairs: &[(&str, &str)]| {
            let pair = |(name, value): &(&str, &str)| {
                ((*name).into(), Template::parse(value, None).unwrap())
            };
            pairs.iter().map(pair).collect()
        };
        HeaderRules {
            set: pairs(set),
            add: pairs(add),
            remove: remove.iter().map(|name| (*name).into()).collect(),
            ..HeaderRules::default()
        }
    }

    #[test]
    fn fields_are_set_added_and_removed_and_the_rest_stays() {
        let head = "GET / HTTP/1.1\r\nHost: a\r\nX-A: 1\r\nx-b: 2\r\nX-a: 3\r\n";
        for (rules, expected) in [
            (rules(&[], &[], &[]), "Host: a\r\nX-A: 1\r\nx-b: 2\r\nX-a: 3\r\n"),
            (rules(&[], &[], &["x-a"]), "Host: a\r\nx-b: 2\r\n"),
            (rules(&[("x-a", "{host}")], &[], &[]), "Host: a\r\nx-b: 2\r\nx-a: <host>\r\n"),
            (
                rules(&[], &[("x-a", "4")], &[]),
                "Host: a\r\nX-A: 1\r\nx-b: 2\r\nX-a: 3\r\nx-a: 4\r\n",
            ),
            (
                rules(&[("x-c", "5")], &[("x-c", "6")], &["x-b", "x-a", "host"]),
                "x-c: 5\r\nx-c: 6\r\n",
            ),
            (
                rules(&[("x-a", "{tls_version}")], &[("x-c", " a\tb\r\nevil: 1 ")], &[]),
                "Host: a\r\nx-b: 2\r\nx-c: a b  evil: 1\r\n",
            ),
            (
                rules(&[("x-a", " a b"), ("x-b", "c "), ("host", " ")], &[], &[]),
                "x-a: a b\r\nx-b: c\r\n",
            ),
        ] {
            let mut out = Head::from_text(head);
            out.remove_if(|own| rules.drops(|name| own.is(name)));
            rules.add_to(&mut out, &VariableNames);
            assert_eq!(out.to_string(), format!("GET / HTTP/1.1\r\n{expected}\r\n"), "{rules:?}");
        }
    }

    #[test]
    fn security_headers_are_added_unless_present() {
        let mut head = Head::from_text("HTTP/1.1 200 OK\r\nX-Frame-Options: DENY\r\n");
        add_security_headers(&mut head, true);
        let text = head.to_string();
        assert!(
            text.starts_with(
                "HTTP/1.1 200 OK\r\nX-Frame-Options: DENY\r\nx-content-type-options: nosniff\r\n"
            ),
            "{text}"
        );
        assert!(
            text.contains("\r\nreferrer-policy: strict") && !text.contains("SAMEORIGIN"),
            "{text}"
        );
        assert!(text.ends_with("\r\nstrict-transport-security: max-age=31536000\r\n\r\n"));
        let mut head = Head::from_text("HTTP/1.1 200 OK\r\n");
        add_security_headers(&mut head, false);
        assert!(!head.to_string().contains("transport"));
    }

    #[test]
    fn protected_fields_cannot_be_changed() {
        use FieldNameError::{Forwarded, Framing, Host, Invalid};
        assert_eq!(HeaderRules::name("X-Frame-Options").as_deref(), Ok("x-frame-options"));
        for (name, error) in [
            ("", Invalid),
            ("x a", Invalid),
            ("x:", Invalid),
            ("é", Invalid),
            ("Content-Length", Framing),
            ("Transfer-Encoding", Framing),
            ("CONNECTION", Framing),
            ("host", Host),
            ("Forwarded", Forwarded),
        ] {
            assert_eq!(HeaderRules::name(name), Err(error), "{name}");
        }
    }
}
