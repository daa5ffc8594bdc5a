//! `headers`: rules for the header fields of requests and responses.

use evenkeel_http_filters::{HeaderRules, Template};
use evenkeel_types::Regex;

use crate::schema::prelude::*;

pub(super) const HEADER: ValueKind =
    ValueKind::CustomSyntax { what: "a header name such as \"server\"" };

table! {
    /// Changes header fields. Values may contain `{client_ip}`, `{client_port}`, `{scheme}`,
    /// `{method}`, `{host}` (without its port), `{path}` (in canonical form), `{query}` (with its
    /// `?`), `{request_id}`, `{new_request_id}`, `{tls_version}`, `{tls_server_name}` and `{header:NAME}`, all of them
    /// of the client's request, in which only verified identity headers count; write `{{`, `}}` and `$$` for the characters themselves. A field
    /// whose value comes out empty is left out.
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
    set: Map = map();
    /// These fields are added, even if the client has sent others of the same name.
    add: Map = map();
    /// These fields are removed; `x-debug-*` stands for all that begin like this.
    remove: List = one_or_list(&HEADER, MAX_ENTRIES);
}

table! {
    /// Changes the response before the client gets it.
    RESPONSE_HEADERS: ResponseHeadersKeys = "listener.NAME.route.headers.response";

    /// These fields get this value, whatever the target has sent.
    set: Map = map();
    /// These fields are added, even if the target has sent others of the same name.
    add: Map = map();
    /// These fields are removed; `x-debug-*` stands for all that begin like this.
    remove: List = one_or_list(&HEADER, MAX_ENTRIES);
}

/// The header rules for requests and for responses.
pub(crate) fn read(
    reader: &Reader<'_, HeadersKeys>,
    regex: Option<&Regex>,
) -> (HeaderRules, HeaderRules) {
    let request = reader.table_or_defaults(HEADERS.request);
    let response = reader.table_or_defaults(HEADERS.response);
    (
        rules(&request, [REQUEST_HEADERS.set, REQUEST_HEADERS.add], REQUEST_HEADERS.remove, regex),
        rules(
            &response,
            [RESPONSE_HEADERS.set, RESPONSE_HEADERS.add],
            RESPONSE_HEADERS.remove,
            regex,
        ),
    )
}

/// Adds the rules for requests and for responses as `key`.
pub(crate) fn print<T, V>(
    key: Key<T, V>,
    request: &HeaderRules,
    response: &HeaderRules,
    out: &mut TableEntries,
) {
    out.put_table(key.definition, false, |out| {
        for (key, rules) in
            [(HEADERS.request.definition, request), (HEADERS.response.definition, response)]
        {
            out.put_table(key, false, |out| {
                out.pairs(REQUEST_HEADERS.set, &rules.set);
                out.pairs(REQUEST_HEADERS.add, &rules.add);
                out.texts(REQUEST_HEADERS.remove, &rules.remove);
            });
        }
    });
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
        set: values(reader, set, regex, name),
        add: values(reader, add, regex, name),
        remove: names.collect(),
    }
}

/// Names with their templates.
pub(super) fn values<T: Table>(
    reader: &Reader<'_, T>,
    key: Key<T, Map>,
    regex: Option<&Regex>,
    name: fn(&Item<'_>, &str) -> Option<Box<str>>,
) -> Vec<(Box<str>, Template)> {
    reader.texts(key, |written, item, _| name(item, written).zip(template(item, regex)))
}

pub(super) fn template(item: &Item<'_>, regex: Option<&Regex>) -> Option<Template> {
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
