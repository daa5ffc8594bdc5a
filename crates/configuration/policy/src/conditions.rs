//! `when`: the conditions of a route, and the label that is made of them.

use std::str::FromStr;
use std::sync::Arc;

use evenkeel_balance::hash_bytes;
use evenkeel_http1::is_token;
use evenkeel_route::{
    Constraint, HostPattern, PathPattern, PatternError, Predicate, RANDOM_RANGE, RouteConditions,
    ValueMatcher, WHOLE_QUERY,
};
use evenkeel_types::{RegexError, RouteName};

use evenkeel_schema::entries::value_text;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::networks::{NETWORK, networks};
use evenkeel_schema::values::tls_client::alpn_name;
use evenkeel_schema::values::unsafe_chars::find_unsafe_char;

table! {
    /// All of these conditions must hold. Without any, every request matches.
    WHEN: WhenKeys = "listener.NAME.route.when";

    /// The host, regardless of case and port. `*.example.com` matches every name below
    /// `example.com`, at any depth, but not `example.com` itself. After a `~`, a regular expression
    /// that must match the whole host. In a list, one entry must match.
    host: List = one_or_list(&ValueKind::CustomSyntax { what: "a host such as \"api.example.com\" or \"*.example.com\"" }, MAX_ENTRIES);
    /// The path in canonical form: `/a` matches exactly, `/a/**` matches `/a` and everything below
    /// it, and `*` matches one segment. After a `~`, a regular expression that must match the whole
    /// path, such as `~/users/(\\d+)`; `redirect`, `rewrite` and `headers` can use its groups as
    /// `$1` or `${name}`. In a list, one entry must match; groups can be used if all entries have
    /// the same.
    path: List = one_or_list(&ValueKind::CustomSyntax { what: "a path such as \"/v1/**\" or \"/login\"" }, MAX_ENTRIES);
    /// One of these methods. `GET` does not include `HEAD`.
    method: List = one_or_list(&ValueKind::CustomSyntax { what: "a method such as \"GET\"" }, MAX_ENTRIES);
    /// Header fields with exactly these values, such as `{ x-canary = "1" }`. After a `~`, a
    /// regular expression that must match the whole value; `"~.*"` is any value. If a field is
    /// repeated, one of its values must match.
    header: Map = map();
    /// Query parameters, matched like `header`.
    query: Map = map();
    /// The whole query without its `?`, exactly as the client has sent it, or a regular expression after
    /// a `~`. Nothing is decoded. `""` matches a request without a query.
    query_string: Option<String> = text("a query such as \"a=1&b=2\"", MAX_URL_BYTES);
    /// Cookies, matched like `header`.
    cookie: Map = map();
    /// Networks that include the client's address.
    from: List = one_or_list(&NETWORK, MAX_NETWORKS);
    /// TCP: protocols, one of which the client must offer in its TLS handshake (ALPN).
    alpn: List = one_or_list(&ValueKind::CustomSyntax { what: "a protocol such as \"h2\"" }, MAX_ENTRIES);
    /// Each request or TCP connection draws one random number below 1,000,000, which must be below
    /// this. Unlike `split`, it lets a share of the traffic have its own rules.
    random_below: Option<u32> = count(1, RANDOM_RANGE as u64);
    /// The route gets only the requests that a [`next_route`](routing.md#next-routes) hands over to it,
    /// like a named location of nginx.
    /// Why this default: Most routes are for clients.
    handed_over: bool = flag(false).privileged();
}

pub(crate) type WhenReader<'a> = Reader<'a, WhenKeys>;

pub(crate) fn read(reader: &WhenReader<'_>) -> RouteConditions {
    RouteConditions {
        host: HostPattern::any_of(&patterns(reader, WHEN.host)),
        path: PathPattern::any_of(&patterns(reader, WHEN.path)),
        methods: methods(reader),
        headers: pairs(reader, WHEN.header, field_name, is_field_value),
        query: pairs(
            reader,
            WHEN.query,
            |name| (!name.is_empty()).then(|| name.to_owned()),
            |_| true,
        )
        .into_iter()
        .chain(
            reader
                .item(WHEN.query_string)
                .and_then(|item| Some((WHOLE_QUERY.to_owned(), item.parse()?))),
        )
        .collect(),
        cookies: pairs(
            reader,
            WHEN.cookie,
            |name| (!name.is_empty()).then(|| name.to_owned()),
            is_field_value,
        ),
        order: None,
        rank: None,
        overrides_default: false,
        is_handed_over: reader.get(WHEN.handed_over),
        constraints: Vec::new(),
        random_below: reader.get(WHEN.random_below),
        from: networks(reader, WHEN.from)
            .iter()
            .map(|net| (net.addr(), net.prefix_len()))
            .collect(),
        alpn: reader.entries(WHEN.alpn).iter().filter_map(alpn_name).collect(),
    }
}

/// The conditions as a table.
pub fn to_value(when: &RouteConditions) -> Value {
    Value::inline(|out| {
        print_patterns(out, WHEN.host, when.host.as_ref().map_or(&[], HostPattern::entries));
        print_patterns(out, WHEN.path, when.path.as_ref().map_or(&[], PathPattern::entries));
        out.texts(WHEN.method, &when.methods);
        out.pairs(WHEN.header, &when.headers);
        let (whole, parameters): (Vec<_>, Vec<_>) =
            when.query.iter().cloned().partition(|(name, _)| name == WHOLE_QUERY);
        out.pairs(WHEN.query, &parameters);
        out.maybe_text(WHEN.query_string, whole.first().map(|(_, wanted)| wanted));
        out.pairs(WHEN.cookie, &when.cookies);
        out.texts(WHEN.from, when.from.iter().map(|(ip, prefix)| format!("{ip}/{prefix}")));
        out.texts(WHEN.alpn, &when.alpn);
        if when.random_below.is_some() {
            out.put(WHEN.random_below, &when.random_below);
        }
        if when.is_handed_over {
            out.put(WHEN.handed_over, &true);
        }
    })
}

fn print_patterns(
    out: &mut TableEntries,
    key: Key<WhenKeys, List>,
    patterns: &[impl std::fmt::Display],
) {
    if patterns.len() > 1 {
        out.texts(key, patterns);
    } else {
        out.maybe_text(key, patterns.first());
    }
}

/// The different patterns of a list.
fn patterns<P: FromStr<Err = PatternError> + PartialEq>(
    reader: &WhenReader<'_>,
    key: Key<WhenKeys, List>,
) -> Vec<P> {
    if reader.has(key) && !reader.has_entries(key) {
        let advice = "add an entry, or remove the key to match everything";
        reader.conflict(key, format!("`{}` is an empty list", key.name()), advice);
    }
    let mut patterns = Vec::new();
    for pattern in reader.entries(key).iter().filter_map(Item::parse) {
        if !patterns.contains(&pattern) {
            patterns.push(pattern);
        }
    }
    patterns
}

fn methods(reader: &WhenReader<'_>) -> Vec<String> {
    let mut methods: Vec<String> = Vec::new();
    for item in reader.entries(WHEN.method) {
        let Some(text) = item.text() else { continue };
        if text.len() > 32 || !is_token(text.as_bytes()) {
            let advice = "write one such as \"GET\" or \"POST\"";
            item.problem(format!("{text:?} is not a method"), Some(advice.into()));
        } else if text.bytes().any(|b| b.is_ascii_lowercase()) {
            let advice =
                format!("methods are case-sensitive: write {:?}", text.to_ascii_uppercase());
            item.problem(format!("{text:?} is not a standard method"), Some(advice));
        } else if !methods.iter().any(|known| known == text) {
            methods.push(text.to_owned());
        }
    }
    methods
}

/// The pairs of a map. `name_of` normalises a name for comparison, or rejects it.
fn pairs(
    reader: &WhenReader<'_>,
    key: Key<WhenKeys, Map>,
    name_of: fn(&str) -> Option<String>,
    is_value: fn(&str) -> bool,
) -> Vec<(String, ValueMatcher)> {
    let kind = key.name();
    reader.texts(key, |name, item, value| {
        let Some(name) = name_of(name) else {
            item.problem(format!("{name:?} cannot be the name of a {kind}"), None);
            return None;
        };
        if value.len() > MAX_VALUE_BYTES || !is_value(value) {
            let advice = format!(
                "a value can have at most {MAX_VALUE_BYTES} bytes; a header value must not have \
                 control characters or surrounding spaces"
            );
            item.problem(format!("a {kind} cannot have this value"), Some(advice));
            return None;
        }
        let wanted =
            value.parse().map_err(|error: RegexError| item.problem(error.to_string(), None));
        Some((name, wanted.ok()?))
    })
}

/// A longer value would be compared with every request, and match none.
const MAX_VALUE_BYTES: usize = 4_096;

/// Names of headers are compared in lower case.
fn field_name(name: &str) -> Option<String> {
    is_token(name.as_bytes()).then(|| name.to_ascii_lowercase())
}

fn is_field_value(value: &str) -> bool {
    value.trim() == value && find_unsafe_char(value).is_none()
}

/// Longer labels are truncated, because metrics, tables and every log line contain them.
const MAX_LABEL_BYTES: usize = 100;

/// The name of a route, or its conditions: `host=a.example path=/v1/** header.x-canary=1`, which
/// cannot be mistaken for a name. Different conditions give different labels.
pub fn label(name: Option<&RouteName>, when: &RouteConditions) -> Arc<str> {
    if let Some(name) = name {
        return name.as_str().into();
    }
    let text = conditions_text(when);
    if text.len() <= MAX_LABEL_BYTES {
        return text.into();
    }
    let shown = &text[..text.floor_char_boundary(MAX_LABEL_BYTES)];
    format!("{shown}…{:016x}", hash_bytes(text.as_bytes())).into()
}

/// A route's conditions as shown in logs and messages; `*` if there are none.
pub fn conditions_text(when: &RouteConditions) -> String {
    let Value::Table(pairs) = to_value(when) else { return "*".into() };
    let mut words = Vec::new();
    for (key, value) in pairs {
        match value {
            Value::Table(inner) => {
                words.extend(
                    inner.iter().map(|(name, value)| format!("{key}.{name}={}", word(value))),
                );
            }
            value => words.push(format!("{key}={}", word(&value))),
        }
    }
    words.extend(when.constraints.iter().map(constraint_text));
    if words.is_empty() { "*".to_owned() } else { words.join(" ") }
}

fn constraint_text(constraint: &Constraint) -> String {
    let operator = if constraint.is_negated { "unless" } else { "if" };
    match &constraint.predicate {
        Predicate::Matches(when) => format!("{operator}({})", conditions_text(when)),
        Predicate::ChangesUrl(replacement) => format!("{operator}({replacement} changes the URL)"),
    }
}

fn word(value: &Value) -> String {
    match value {
        Value::Text(text) if text.contains([' ', ',', '"']) || text.is_empty() => {
            format!("{text:?}")
        }
        Value::Text(text) | Value::Plain(text) => text.clone(),
        Value::List(list) => list.iter().map(word).collect::<Vec<_>>().join(","),
        Value::Table(_) => value_text(value),
    }
}
