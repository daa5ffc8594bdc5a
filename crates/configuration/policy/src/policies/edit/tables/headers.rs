//! `headers`: rules for the header fields of requests and responses.

use evenkeel_http_filters::{
    HeaderReplacement, HeaderRules, StatusRules, Template, TemplateSource,
};
use evenkeel_types::Regex;

use evenkeel_schema::prelude::*;
use evenkeel_schema::values::credentials::is_credential_name;
use evenkeel_schema::values::secret::{self, SECRET, SecretSource};
use evenkeel_schema::values::units::{statuses, statuses_text};

/// The values of all of them are computed for each request.
const MAX_STATUS_RULES: usize = 16;
/// An error that is cached for less than this is not worth a hint.
const LONG_LIFETIME_SECONDS: u64 = 3_600;

pub(crate) const HEADER: ValueKind =
    ValueKind::CustomSyntax { what: "a header name such as \"server\"" };

table! {
    /// Changes header fields. Values may contain `{client_ip}`, `{client_port}`, `{scheme}`,
    /// `{method}`, `{host}` (without its port), `{path}` (in canonical form), `{query}` (with its
    /// `?`), `{request_id}`, `{new_request_id}`, `{tls_version}`, `{tls_server_name}`, `{country}`, `{asn}` and `{header:NAME}`, all of them
    /// of the client's request, in which only verified identity headers count; write `{{`, `}}` and `$$` for the characters themselves. A field
    /// whose value comes out empty is left out. In a configuration file, `{ file = "PATH" }` or `{ env = "NAME" }`
    /// takes the whole value from a [secret](routing.md#secrets-in-headers).
    HEADERS: HeadersKeys = "listener.NAME.route.headers";

    /// Rules for requests sent to targets.
    request: SubTable<RequestHeadersKeys> = one();
    /// Rules for responses sent to clients, including local responses.
    response: SubTable<ResponseHeadersKeys> = one();
}

table! {
    /// Changes the request before a target gets it.
    REQUEST_HEADERS: RequestHeadersKeys = "listener.NAME.route.headers.request";

    /// These fields get this value, whatever the client has sent.
    set: Map = secret_map();
    /// These fields are added, even if the client has sent others of the same name.
    add: Map = secret_map();
    /// These fields are removed; `x-debug-*` stands for all that begin like this.
    remove: List = one_or_list(&HEADER, MAX_ENTRIES);
}

table! {
    /// Changes the response before the client gets it.
    RESPONSE_HEADERS: ResponseHeadersKeys = "listener.NAME.route.headers.response";

    /// These fields get this value, whatever the target has sent.
    set: Map = secret_map();
    /// These fields are added, even if the target has sent others of the same name.
    add: Map = secret_map();
    /// These fields are removed; `x-debug-*` stands for all that begin like this.
    remove: List = one_or_list(&HEADER, MAX_ENTRIES);
    by_status: TableArray<StatusHeadersKeys> = many();
    replace: TableArray<ReplaceHeaderKeys> = many();
}

table! {
    /// Replaces the first match of a regular expression in each value of a field from a target. The
    /// entries apply in their order, and before the other response rules. There may be 16.
    REPLACE_HEADER: ReplaceHeaderKeys = "listener.NAME.route.headers.response.replace";

    /// The field.
    name: Text = form("a header name such as \"location\"").required();
    /// The regular expression.
    r#match: Text = form("a regular expression such as \"^http://app:8080/\"").required();
    /// What replaces the match. It may contain its groups, and the variables of `headers`.
    to: Text = form("a string such as \"/app/\"").required();
}

table! {
    /// Changes only the responses with certain statuses. All entries that match apply, in their order
    /// and after the other response rules. There may be 16.
    STATUS_HEADERS: StatusHeadersKeys = "listener.NAME.route.headers.response.by_status";

    /// The statuses that the client gets, from a target or from Evenkeel.
    status: Text = form("statuses such as \"404\" or \"200-299,304\"").required();
    /// `true`: only the responses of targets. `false`: only files and Evenkeel's other responses.
    from_target: Option<bool> = inherited_flag();
    /// These fields get this value, whatever the target or an earlier rule has given them.
    set: Map = secret_map();
    /// These fields are added, even if there are others of the same name.
    add: Map = secret_map();
    /// These fields are removed; `x-debug-*` stands for all that begin like this.
    remove: List = one_or_list(&HEADER, MAX_ENTRIES);
}

/// The header rules for requests and for responses.
pub fn read(reader: &Reader<'_, HeadersKeys>, regex: Option<&Regex>) -> (HeaderRules, HeaderRules) {
    let request = reader.table_or_defaults(HEADERS.request);
    let response = reader.table_or_defaults(HEADERS.response);
    (
        rules(&request, [REQUEST_HEADERS.set, REQUEST_HEADERS.add], REQUEST_HEADERS.remove, regex),
        response_rules(&response, regex),
    )
}

/// Adds the rules for requests and for responses as `key`.
pub fn print<T, V>(
    key: Key<T, V>,
    request: &HeaderRules,
    response: &HeaderRules,
    out: &mut TableEntries,
) {
    out.put_table(key.definition, false, |out| {
        for (key, rules) in
            [(HEADERS.request.definition, request), (HEADERS.response.definition, response)]
        {
            out.put_table(key, false, |out| print_rules(rules, out));
        }
    });
}

fn print_rules(rules: &HeaderRules, out: &mut TableEntries) {
    for (key, values) in [(REQUEST_HEADERS.set, &rules.set), (REQUEST_HEADERS.add, &rules.add)] {
        let printed = values.iter().map(|(name, value)| (name.to_string(), printed_value(value)));
        out.push(key, Value::Table(printed.collect()), values.is_empty());
    }
    out.texts(REQUEST_HEADERS.remove, &rules.remove);

    if !rules.replace.is_empty() {
        let entries = Value::tables(&rules.replace, |entry, out| {
            out.text(REPLACE_HEADER.name, &entry.name);
            out.text(REPLACE_HEADER.r#match, &entry.regex);
            out.text(REPLACE_HEADER.to, &entry.to);
        });
        out.push(RESPONSE_HEADERS.replace, entries, false);
    }

    if !rules.by_status.is_empty() {
        let entries = Value::tables(&rules.by_status, |entry, out| {
            out.text(STATUS_HEADERS.status, &statuses_text(&entry.statuses));
            if let Some(from_target) = entry.from_target {
                out.push(STATUS_HEADERS.from_target, Value::Plain(from_target.to_string()), false);
            }
            print_rules(&entry.rules, out);
        });
        out.push(RESPONSE_HEADERS.by_status, entries, false);
    }
}

fn printed_value(value: &Template) -> Value {
    match value.source() {
        Some(TemplateSource::Env(name)) => Value::inline(|out| out.text(SECRET.env, name)),
        Some(TemplateSource::File(path)) => Value::inline(|out| out.text(SECRET.file, path)),
        None => Value::Text(value.to_string()),
    }
}

fn response_rules(reader: &Reader<'_, ResponseHeadersKeys>, regex: Option<&Regex>) -> HeaderRules {
    let keys = [RESPONSE_HEADERS.set, RESPONSE_HEADERS.add];
    let mut all = rules(reader, keys, RESPONSE_HEADERS.remove, regex);

    let entries = reader.tables(RESPONSE_HEADERS.by_status);
    let replacements = reader.tables(RESPONSE_HEADERS.replace);
    for (key, count) in [
        (RESPONSE_HEADERS.by_status.untyped(), entries.len()),
        (RESPONSE_HEADERS.replace.untyped(), replacements.len()),
    ] {
        if count > MAX_STATUS_RULES {
            let message = format!("`{}` has {count} entries", key.name());
            reader.conflict(key, message, format!("it can have at most {MAX_STATUS_RULES}"));
        }
    }
    all.replace = replacements.iter().filter_map(replacement).collect();
    all.by_status = entries.iter().filter_map(|entry| status_rules(entry, regex)).collect();

    hint_at_cached_errors(reader, &all);
    all
}

fn status_rules(
    reader: &Reader<'_, StatusHeadersKeys>,
    regex: Option<&Regex>,
) -> Option<StatusRules> {
    let rules =
        rules(reader, [STATUS_HEADERS.set, STATUS_HEADERS.add], STATUS_HEADERS.remove, regex);
    let statuses = reader.required(STATUS_HEADERS.status)?.read(statuses)?;
    Some(StatusRules { statuses, from_target: reader.get(STATUS_HEADERS.from_target), rules })
}

fn replacement(reader: &Reader<'_, ReplaceHeaderKeys>) -> Option<HeaderReplacement> {
    let keys = [REPLACE_HEADER.name, REPLACE_HEADER.r#match, REPLACE_HEADER.to];
    let [Some(name), Some(from), Some(to)] = keys.map(|key| reader.required(key)) else {
        return None;
    };

    let name = HeaderRules::single_name(name.text()?)
        .map_err(|error| name.problem(error.to_string(), None));
    let regex = Regex::anywhere(from.text()?)
        .map_err(|error| from.problem(error.to_string(), None))
        .ok()?;
    Some(HeaderReplacement { to: template(&to, Some(&regex))?, name: name.ok()?, regex })
}

/// With an explicit lifetime, caches keep a response of any status (RFC 9111 §3).
fn hint_at_cached_errors(reader: &Reader<'_, ResponseHeadersKeys>, all: &HeaderRules) {
    for (key, values) in [(RESPONSE_HEADERS.set, &all.set), (RESPONSE_HEADERS.add, &all.add)] {
        for (name, _) in values.iter().filter(|(name, value)| has_long_lifetime(name, value)) {
            let is_replaced = |status| {
                let mut entries = all.by_status.iter().filter(|entry| entry.covers(status));
                entries.any(|entry| entry.rules.drops_from_response(name))
            };

            if let Some(status) = [404, 429, 503].into_iter().find(|status| !is_replaced(*status)) {
                reader.cx.hint(
                    &reader.key_position(key),
                    format!("errors such as {status} get this `{name}` too, so caches keep them"),
                    format!(
                        "move it to by_status = [{{ status = \"200-299,304\", set.{name} = … }}]"
                    ),
                );
            }
        }
    }
}

fn has_long_lifetime(name: &str, value: &Template) -> bool {
    // CDNs read fields of their own, such as `CDN-Cache-Control` (RFC 9213).
    if !name.ends_with("cache-control") && name != "surrogate-control" {
        return false;
    }

    let value = value.as_str().to_ascii_lowercase();
    value.split(',').filter_map(|part| part.trim().split_once('=')).any(|(directive, seconds)| {
        matches!(directive, "max-age" | "s-maxage")
            && seconds.parse().is_ok_and(|seconds: u64| seconds >= LONG_LIFETIME_SECONDS)
    })
}

fn rules<T: Table>(
    reader: &Reader<'_, T>,
    [set, add]: [Key<T, Map>; 2],
    remove: Key<T, List>,
    regex: Option<&Regex>,
) -> HeaderRules {
    let names = reader.entries(remove).into_iter().filter_map(|item| match item.text()? {
        // It cannot be given a value, but some applications must not get it.
        written if written.eq_ignore_ascii_case("forwarded") => Some("forwarded".into()),
        written => name(&item, written),
    });
    HeaderRules {
        set: header_values(reader, set, regex),
        add: header_values(reader, add, regex),
        remove: names.collect(),
        ..HeaderRules::default()
    }
}

fn header_values<T: Table>(
    reader: &Reader<'_, T>,
    key: Key<T, Map>,
    regex: Option<&Regex>,
) -> Vec<(Box<str>, Template)> {
    let entries = reader.limited_map(key).into_iter();
    entries
        .filter_map(|(written, item)| name(&item, written).zip(header_value(written, &item, regex)))
        .collect()
}

fn header_value(name: &str, item: &Item<'_>, regex: Option<&Regex>) -> Option<Template> {
    if secret::is_reference(item) {
        let (value, source) = secret::header_value(name, item)?;
        let source = match source {
            SecretSource::Env(name) => TemplateSource::Env(name),
            SecretSource::File(path) => TemplateSource::File(path.display().to_string()),
        };
        return Some(Template::secret(&value.0, source));
    }

    // The usual message quotes the text after the `$` or `{`.
    let text = item.text_of_entry(name)?;
    if is_credential_name(name)
        && let Err(error) = Template::parse(text, regex)
    {
        let message = format!("the value of {name:?} has a `$` or a brace that is no variable");
        item.problem(message, Some(error.advice()));
        return None;
    }
    template(item, regex)
}

/// Names with their templates.
pub fn values<T: Table>(
    reader: &Reader<'_, T>,
    key: Key<T, Map>,
    regex: Option<&Regex>,
    name: fn(&Item<'_>, &str) -> Option<Box<str>>,
) -> Vec<(Box<str>, Template)> {
    reader.texts(key, |written, item, _| name(item, written).zip(template(item, regex)))
}

pub(crate) fn template(item: &Item<'_>, regex: Option<&Regex>) -> Option<Template> {
    let text = item.text()?;
    if text.chars().any(char::is_control) {
        item.problem("this value cannot have control characters", None);
        return None;
    }
    Template::parse(text, regex)
        .map_err(|error| item.problem(error.to_string(), Some(error.advice())))
        .ok()
}

fn name(item: &Item<'_>, written: &str) -> Option<Box<str>> {
    let name = HeaderRules::pattern(written);
    let rejected = |error: &evenkeel_http_filters::FieldNameError| {
        item.problem(format!("{written:?} cannot be changed here"), Some(error.to_string()));
    };
    name.inspect_err(rejected).ok()
}
