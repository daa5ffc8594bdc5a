//! What a route does besides its action: `rewrite`, `headers`, `cors`.

use std::sync::Arc;

use evenkeel_http_filters::{Cors, HeaderRules, QueryRules, Rewrite, Template, field_name};
use evenkeel_types::{Regex, RegexError};

use crate::check::pool::pool_references::PoolReference;
use crate::check::{extension, route::access_control, route::compress, route::subrequests};
use crate::checked::{Jwt, Policies, RouteTimeouts};
use crate::keys::{
    self, CORS, HEADERS, Key, LISTENER, List, Map, REQUEST_HEADERS, RESPONSE_HEADERS, REWRITE,
    REWRITE_QUERY, REWRITE_REGEX, ROUTE, ROUTE_TIMEOUTS, Table, Text,
};
use crate::limits::MAX_ENTRIES;
use crate::read::{Item, Reader};
use crate::tree::Data;

/// Reads a route's policies. `regex` is the route's path regex, and `jwt` the listener's JWT
/// configuration.
pub(crate) fn read(
    route: &Reader<'_, keys::Route>,
    regex: Option<&Regex>,
    uses: &mut Vec<PoolReference>,
    jwt: Option<&Arc<Jwt>>,
) -> Policies {
    let (request, response) = headers(&route.table_or_defaults(ROUTE.headers), regex);
    Policies {
        access_control: access_control::read(route, jwt),
        filters: extension::filters(route, ROUTE.filters),
        timeouts: timeouts(&route.table_or_defaults(ROUTE.timeouts)),
        subrequests: subrequests::read(route, uses),
        rewrite: rewrite(&route.table_or_defaults(ROUTE.rewrite), regex),
        request,
        response,
        cors: compress::setting(route, ROUTE.cors, read_cors),
        security_headers: route
            .has(ROUTE.security_headers)
            .then(|| route.flag(ROUTE.security_headers)),
        compress: compress::setting(route, ROUTE.compress, compress::read),
    }
}

/// The policies for a whole listener.
pub(crate) fn of_listener(listener: &Reader<'_, keys::Listener>) -> Policies {
    let (request, response) = headers(&listener.table_or_defaults(LISTENER.headers), None);
    Policies {
        request,
        response,
        cors: compress::setting(listener, LISTENER.cors, read_cors),
        security_headers: listener.flag(LISTENER.security_headers).then_some(true),
        compress: compress::setting(listener, LISTENER.compress, compress::read),
        filters: extension::filters(listener, LISTENER.filters),
        ..Policies::default()
    }
}

/// The header rules for requests and for responses.
fn headers(
    reader: &Reader<'_, keys::Headers>,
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

fn timeouts(reader: &Reader<'_, keys::RouteTimeouts>) -> RouteTimeouts {
    RouteTimeouts {
        body: reader.maybe_duration(ROUTE_TIMEOUTS.body),
        response: reader.maybe_duration(ROUTE_TIMEOUTS.response),
        stream_idle: reader.maybe_duration(ROUTE_TIMEOUTS.stream_idle),
        total: reader.maybe_duration(ROUTE_TIMEOUTS.total),
        max_grpc: reader.maybe_duration(ROUTE_TIMEOUTS.max_grpc),
        write: reader.maybe_duration(ROUTE_TIMEOUTS.write),
    }
}

fn rewrite(reader: &Reader<'_, keys::Rewrite>, regex: Option<&Regex>) -> Rewrite {
    let query = reader.table_or_defaults(REWRITE.query);
    let names = query
        .entries(REWRITE_QUERY.remove)
        .into_iter()
        .filter_map(|item| item.text().map(Into::into));
    Rewrite {
        strip_prefix: prefix(reader, REWRITE.strip_prefix),
        regex: reader.table(REWRITE.regex).and_then(|regex| replacement(&regex)),
        add_prefix: prefix(reader, REWRITE.add_prefix),
        host: reader.text(REWRITE.host).and_then(|_| template(&reader.item(REWRITE.host)?, regex)),
        query: QueryRules {
            set: values(&query, REWRITE_QUERY.set, regex, |_, name| Some(name.into())),
            remove: names.collect(),
        },
    }
}

/// A path without variables, which must be canonical as it is.
fn prefix(reader: &Reader<'_, keys::Rewrite>, key: Key<keys::Rewrite, Text>) -> Option<Box<str>> {
    let text = reader.plain(key)?;
    let is_canonical = text.starts_with('/')
        && evenkeel_route::canonical_path(text).is_ok_and(|path| path == text);
    if !is_canonical {
        let advice =
            "write it as targets should see it, such as \"/v1\", with special characters as %XX";
        reader.conflict(key, format!("{text:?} is not a path"), advice);
    }
    is_canonical.then(|| text.into())
}

fn replacement(reader: &Reader<'_, keys::RewriteRegex>) -> Option<(Regex, Template)> {
    let from = reader.required(REWRITE_REGEX.r#match);
    let to = reader.required(REWRITE_REGEX.to);
    // Check both keys, even if one is missing.
    let (Some(text), Some(_)) = (reader.text(REWRITE_REGEX.r#match), reader.text(REWRITE_REGEX.to))
    else {
        return None;
    };
    let rejected =
        |error: RegexError| from.as_ref().map(|item| item.problem(error.to_string(), None));
    let regex = Regex::anywhere(text).map_err(rejected).ok()?;
    let to = template(&to?, Some(&regex))?;
    Some((regex, to))
}

fn read_cors(reader: &Reader<'_, keys::Cors>) -> Arc<Cors> {
    let names = |key| -> Vec<Box<str>> {
        let name = |item: Item<'_>| {
            let rejected = |error: evenkeel_http_filters::FieldNameError| {
                item.problem(error.to_string(), None);
            };
            field_name(item.text()?).map_err(rejected).ok()
        };
        reader.entries(key).into_iter().filter_map(name).collect()
    };
    let credentials = reader.flag(CORS.credentials);
    if credentials && !reader.has(CORS.origins) {
        let advice = "add `origins` with the sites that you trust";
        reader.conflict(
            CORS.credentials,
            "any site could send requests with its visitors' credentials",
            advice,
        );
    }
    Arc::new(Cors {
        origins: reader.entries(CORS.origins).iter().filter_map(Item::parse).collect(),
        methods: names(CORS.methods)
            .iter()
            .map(|method| method.to_ascii_uppercase().into())
            .collect(),
        headers: names(CORS.headers),
        expose: names(CORS.expose),
        credentials,
        max_age_s: reader.duration(CORS.max_age).as_secs(),
    })
}

fn rules<T: Table>(
    reader: &Reader<'_, T>,
    [set, add]: [Key<T, Map>; 2],
    remove: Key<T, List>,
    regex: Option<&Regex>,
) -> HeaderRules {
    let names = reader.entries(remove).into_iter().filter_map(|item| name(&item, item.text()?));
    HeaderRules {
        set: values(reader, set, regex, name),
        add: values(reader, add, regex, name),
        remove: names.collect(),
    }
}

/// Names with their templates.
fn values<T: Table>(
    reader: &Reader<'_, T>,
    key: Key<T, Map>,
    regex: Option<&Regex>,
    name: fn(&Item<'_>, &str) -> Option<Box<str>>,
) -> Vec<(Box<str>, Template)> {
    let written = reader.map(key);
    if written.len() > MAX_ENTRIES {
        let message = format!("`{}` has {} entries", key.name(), written.len());
        reader.conflict(key, message, format!("it can have at most {MAX_ENTRIES}"));
    }
    let value = |(written, item): (&str, Item<'_>)| {
        let name = name(&item, written);
        if !matches!(item.value, Data::String(_)) {
            let advice = Some("write it in quotes".to_owned());
            item.problem(format!("the value of {written:?} must be a string"), advice);
            return None;
        }
        let template = template(&item, regex)?;
        Some((name?, template))
    };
    written.into_iter().filter_map(value).collect()
}

fn template(item: &Item<'_>, regex: Option<&Regex>) -> Option<Template> {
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
    let name = HeaderRules::name(written);
    let rejected = |error: &evenkeel_http_filters::FieldNameError| {
        item.problem(format!("{written:?} cannot be changed here"), Some(error.to_string()));
    };
    name.inspect_err(rejected).ok()
}
