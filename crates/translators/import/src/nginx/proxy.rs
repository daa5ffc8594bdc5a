//! What `proxy_pass` does to a request and its response: the path, headers and redirects.

use super::locations::{canonical, parts};
use super::scope::Scope;
use super::syntax::url;
use super::upstream::{self, Destination};
use super::uri::NewUri;
use super::variables::{NEW_PATH, Variables, template};
use super::{accel, response_headers};
use crate::draft::DraftConfig;
use crate::pattern::Pattern;
use crate::statement::{Line, Status};
use crate::table::{HeaderChange, RuleResult, Side, Table};
use crate::values::{replacement, verbatim};

const DEFAULT_READ_TIMEOUT_MS: u64 = 60_000;
/// The default of `buffer.max_bytes`.
const MAX_BUFFERED_BYTES: u64 = 1 << 30;
/// The highest `buffers.max_bytes`.
const MAX_STORAGE_BYTES: u64 = 1 << 53;

/// Sets the path that the target gets. `keeps_prefix`: the location has not rewritten the URI.
pub(super) fn path(
    to: &Destination<'_>,
    location: &Line,
    keeps_prefix: bool,
    variables: &Variables<'_, '_>,
    route: &mut Table,
) -> RuleResult {
    let pass = to.line;
    let from = parts(location).1;
    if let Some(uri) = &variables.uri {
        uri.write_path(route);
        uri.write_query(route)?;
        if uri.drops_query {
            route.set(key!("rewrite.query.remove"), "*", &uri.line);
        }
    }

    match url(&to.url).2 {
        "" => {}
        path if to.has_variables() => return whole_path(path, pass, variables, route),
        path if !keeps_prefix || (path == from && variables.uri.is_some()) => {}
        path if let Some(uri) = &variables.uri => {
            let rest = uri.path.strip_prefix(from).filter(|_| !path.contains('?'));
            let rest = rest.ok_or_else(|| {
                Table::closed(pass, "after this rewrite, the prefix cannot be replaced")
            })?;
            NewUri { path: verbatim(path) + rest, ..uri.clone() }.write_path(route);
        }
        path if path.contains('?') => {
            return Err(Table::closed(pass, "a destination with a query is not translated"));
        }
        // nginx normalizes the path even if it replaces a prefix by itself.
        "/" if from == "/" => route.set(key!("rewrite.add_prefix"), "/", pass),
        path if from.ends_with('/') && path.ends_with('/') => {
            let keys = [(key!("rewrite.strip_prefix"), from), (key!("rewrite.add_prefix"), path)];
            for (key, prefix) in keys.into_iter().filter(|(_, prefix)| *prefix != "/") {
                route.set(key, canonical(prefix).trim_end_matches('/'), pass);
            }
        }
        path => route.set(
            key!("rewrite.regex"),
            replacement(&format!("^{}", regex_syntax::escape(from)), &verbatim(path)),
            pass,
        ),
    }
    Ok(())
}

/// With variables, the path of `proxy_pass` replaces the request's whole path and its query.
fn whole_path(
    path: &str,
    pass: &Line,
    variables: &Variables<'_, '_>,
    route: &mut Table,
) -> RuleResult {
    let closed = || Table::closed(pass, "this path cannot be expressed");
    if path == "${request_uri}" {
        route.unset(key!("rewrite"));
        return Ok(());
    }
    let to = template(&path.replace("?${args}", "${is_args}${args}"), variables.groups.is_some())
        .ok_or_else(closed)?;
    let plain = to.strip_suffix("{query}").unwrap_or(&to);
    if plain.contains('?')
        || plain.contains("{query}")
        || (variables.uri.is_some() && plain != NEW_PATH && plain.contains('{'))
    {
        return Err(closed());
    }
    if plain == to {
        route.unset(key!("rewrite.query"));
        route.set(key!("rewrite.query.remove"), "*", pass);
    }
    if plain == NEW_PATH {
        return Ok(());
    }
    let from = variables.groups.as_ref().map_or(".*".to_owned(), Pattern::with_groups);
    route.set(key!("rewrite.regex"), replacement(&format!("^{from}$"), plain), pass);
    Ok(())
}

/// Sets the headers of the request and of the response.
pub(super) fn headers(
    to: &Destination<'_>,
    scope: &Scope<'_>,
    variables: &mut Variables<'_, '_>,
    route: &mut Table,
) {
    let pass = to.line;
    let module = pass.word(0).trim_end_matches("pass");
    let host = to.proxy_host();
    if let Some(line) = scope.last("proxy_pass_request_body").filter(|line| line.is("* off")) {
        line.note(Status::Changed, "the body is forwarded, except by `forward_auth`");
    }
    if pass.is("proxy_pass") {
        route.set(key!("rewrite.host"), host, pass);
    }
    for line in scope.all(&format!("{module}set_header")) {
        let name = line.word(1).to_ascii_lowercase();
        let value = line.word(2).replace("$proxy_host", host);
        match (&*name, &*value) {
            _ if let Some((of_service, set)) = variables.service_header(&value) => {
                route.cite(line);
                route.copy_auth_header(&of_service, &name, set);
            }
            (_, "$remote_user") if route.has(key!("basic_auth")) && !route.has(key!("basic_auth.user_header")) => {
                route.set(key!("basic_auth.user_header"), &name, line);
            }
            (_, "$remote_user") if !route.has(key!("basic_auth")) => {
                line.note(Status::Changed, "where no password is checked, the header is removed");
                route.header(Side::Request, &name, HeaderChange::Remove, line);
            }
            ("upgrade", "") => line.note(Status::Required, "upgrades reach the target; reject them with a route that has `when.header.upgrade`"),
            ("connection" | "upgrade", _) | ("content-length", "") => {
                line.note(Status::Unneeded, "Evenkeel does this automatically");
            }
            // From a trusted proxy, we would keep what its client has written.
            ("x-forwarded-for", "$remote_addr") | ("x-forwarded-proto", "$scheme") if scope.trusted_by_listener.is_none() => {
                line.note(Status::Unneeded, "Evenkeel does this automatically");
            }
            ("x-forwarded-for", "$proxy_add_x_forwarded_for") => line.note(
                Status::Changed,
                "only the value of a trusted proxy is kept; see `http.trust_forwarded`",
            ),
            _ => match variables.route_template(&value) {
                Some(value) if name == "host" && value == "{header:host}" => {
                    route.unset(key!("rewrite.host"));
                    route.cite(line);
                }
                Some(value) if name == "range" && value == "{header:range}" => route.cite(line),
                Some(value) if value.is_empty() => {
                    route.header(Side::Request, &name, HeaderChange::Remove, line);
                }
                Some(value) => route.header(Side::Request, &name, HeaderChange::Set(value), line),
                None => route.withhold(&name, line),
            },
        }
    }
    if pass.is("proxy_pass") {
        response_headers::map_redirects(to, scope, variables, route);
        response_headers::map_cookies(scope, variables, route);
    }
}

/// nginx passes on each header that no directive sets.
fn keep_proxy_headers(pass: &Line, scope: &Scope<'_>, route: &mut Table) {
    let lines = match pass.word(0) {
        "fastcgi_pass" => return,
        "grpc_pass" => scope.all("grpc_set_header"),
        _ => scope.all("proxy_set_header"),
    };
    let is_set = |name: &str| lines.iter().any(|line| line.word(1).eq_ignore_ascii_case(name));
    route.keep_proxy_headers(is_set, pass);
}

/// Sets what `proxy_pass`, `grpc_pass` and `fastcgi_pass` have in common.
pub(super) fn connect(
    to: &Destination<'_>,
    scope: &Scope<'_>,
    draft: &mut DraftConfig,
    route: &mut Table,
) {
    let pass = to.line;
    let directive = |name: &str| format!("{}{name}", pass.word(0).trim_end_matches("pass"));
    route.set(key!("pool"), draft.pool(upstream::pool(scope, to)), pass);
    keep_proxy_headers(pass, scope, route);

    let default = (DEFAULT_READ_TIMEOUT_MS, scope.site.top.clone());
    route.set_response_timeout(scope.time_ms(&directive("read_timeout")).or(Some(default)));
    route.set_longest(key!("timeouts.send"), scope.time_ms(&directive("send_timeout")).as_slice());
    for line in scope.all(&directive("hide_header")) {
        route.header(Side::Response, line.word(1), HeaderChange::Remove, line);
    }
    if pass.is("grpc_pass") {
        return;
    }

    let mut ignored =
        scope.all(&directive("ignore_headers")).into_iter().flat_map(|line| line.rest(1));
    if !ignored.any(|name| name.eq_ignore_ascii_case("x-accel-redirect")) {
        accel::note_public_locations(pass, scope);
        if !scope.accel_locations().is_empty() {
            route.set(key!("accel_redirect"), true, pass);
        }
    }

    let [request, response, file] = ["request_buffering", "buffering", "max_temp_file_size"]
        .map(|name| scope.last(&directive(name)));
    [request, response, file].into_iter().flatten().for_each(|line| route.cite(line));
    let is_on = |line: Option<&Line>| line.is_none_or(|line| !line.is("* off, * 0"));

    // nginx buffers every body that it accepts, and only the disk limits their sum.
    if is_on(request)
        && let Some(limit) = route.number(key!("max_body_bytes"))
        && limit > MAX_BUFFERED_BYTES
        && let Some(line) = route.line(key!("max_body_bytes")).cloned()
    {
        route.set(key!("buffer.max_bytes"), limit, &line);
        draft.top.set(key!("buffers.max_bytes"), MAX_STORAGE_BYTES, &line);
        line.note(Status::Changed, "uploads wait in `buffers.folder`, which needs room for them; see docs/guides/buffering.md");
    }
    match (is_on(request), is_on(response) && is_on(file)) {
        (true, true) if route.has(key!("buffer.max_bytes")) => {}
        (true, true) => route.set(key!("buffer"), true, pass),
        (true, false) => route.set(key!("buffer.response"), false, pass),
        (false, true) => route.set(key!("buffer.request"), false, pass),
        (false, false) => {}
    }
}
