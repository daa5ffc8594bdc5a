//! What `proxy_pass` does to a request and its response: the path, headers and redirects.

use super::locations::{canonical, parts};
use super::scope::Scope;
use super::syntax::url;
use super::upstream::Destination;
use super::variables::{Variables, template};
use crate::pattern::Pattern;
use crate::statement::{Line, LineStatus};
use crate::table::{HeaderChange, RuleResult, Table};
use crate::values::{replacement, text, verbatim};

/// Sets the path that the target gets.
pub(super) fn path(
    to: &Destination<'_>,
    location: &Line,
    variables: &Variables<'_, '_>,
    route: &mut Table,
) -> RuleResult {
    let pass = to.line;
    let from = parts(location).1;
    match url(&to.url).2 {
        "" => {}
        path if to.has_variables() => return whole_path(path, pass, variables, route),
        _ if route.has("rewrite") => {}
        path if path.contains('?') => {
            return Err(Table::closed(pass, "a destination with a query is not translated"));
        }
        // nginx normalizes the path even if it replaces a prefix by itself.
        "/" if from == "/" => route.set("rewrite.add_prefix", text("/"), pass),
        path if from.ends_with('/') && path.ends_with('/') => {
            let keys = [("rewrite.strip_prefix", from), ("rewrite.add_prefix", path)];
            for (key, prefix) in keys.into_iter().filter(|(_, prefix)| *prefix != "/") {
                route.set(key, text(canonical(prefix).trim_end_matches('/')), pass);
            }
        }
        path => route.set(
            "rewrite.regex",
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
        route.unset("rewrite");
        return Ok(());
    }
    let to = template(path, variables.groups.is_some()).ok_or_else(closed)?;
    let plain = to.strip_suffix("{query}").unwrap_or(&to);
    if plain.contains('?')
        || plain.contains("{query}")
        || (route.has("rewrite") && plain.contains('{'))
    {
        return Err(closed());
    }
    if plain == to {
        pass.note(
            LineStatus::Changed,
            "because of its variables, nginx replaces the whole path and drops the query; Evenkeel keeps the query",
        );
    }
    let from = variables.groups.as_ref().map_or(".*".to_owned(), Pattern::regex);
    route.set("rewrite.regex", replacement(&format!("^{from}$"), plain), pass);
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
    if pass.is("proxy_pass") {
        route.set("rewrite.host", text(host), pass);
    }
    for line in scope.all(&format!("{module}set_header")) {
        let name = line.word(1).to_ascii_lowercase();
        let value = line.word(2).replace("$proxy_host", host);
        match (&*name, &*value) {
            // `forward_auth` copies it.
            _ if scope.on("auth_request").is_some()
                && scope.all("auth_request_set").iter().any(|set| set.word(1) == value) => {}
            ("upgrade", "") => line.note(LineStatus::Required, "upgrades reach the target; reject them with a route that has `when.header.upgrade`"),
            ("connection" | "upgrade", _) | ("content-length", "") => {
                line.note(LineStatus::Unneeded, "Evenkeel does this automatically");
            }
            // From a trusted proxy, we would keep what its client has written.
            ("x-forwarded-for", "$remote_addr") | ("x-forwarded-proto", "$scheme") if scope.trusted_by_listener.is_none() => {
                line.note(LineStatus::Unneeded, "Evenkeel does this automatically");
            }
            ("x-forwarded-for", "$proxy_add_x_forwarded_for") => line.note(
                LineStatus::Changed,
                "only the value of a trusted proxy is kept; see `http.trust_forwarded`",
            ),
            _ => match variables.template(&value, false) {
                Some(value) if name == "host" && value == "{header:host}" => {
                    route.unset("rewrite.host");
                    route.cite(line);
                }
                Some(value) if value.is_empty() => {
                    route.header("request", &name, HeaderChange::Remove, line);
                }
                Some(value) => route.header("request", &name, HeaderChange::Set(value), line),
                None => route.withhold(&name, line),
            },
        }
    }
    if pass.is("proxy_pass") {
        redirects(to, scope, variables, route);
    }
    for line in scope.all(&format!("{module}hide_header")) {
        route.header("response", line.word(1), HeaderChange::Remove, line);
    }
}

/// By default, nginx maps the redirects that name the destination of `proxy_pass`.
fn redirects(
    to: &Destination<'_>,
    scope: &Scope<'_>,
    variables: &mut Variables<'_, '_>,
    route: &mut Table,
) {
    let lines = scope.all("proxy_redirect");
    let is_default = lines.is_empty() || lines.iter().any(|line| line.is("* default"));
    let sends_own_host = route.value("rewrite.host") == Some(&text(url(&to.url).1));
    if is_default && sends_own_host && !to.has_variables() && !map(route, to.line) {
        to.line.note(
            LineStatus::Changed,
            "redirects of targets are not mapped back; see `rewrite_response`",
        );
    }
    for line in lines.into_iter().filter(|line| !line.is("* off, * default")) {
        let from = variables.expand(line.word(1)).unwrap_or_default();
        let public = variables.expand(line.word(2)).unwrap_or_default();
        let scheme = if variables.connection.is_tls { "https" } else { "http" };
        let (public_scheme, public_host, public_path) = url(&public);
        let names = scope.server().all("server_name");
        let is_own_origin = public_scheme == scheme
            && (matches!(public_host, "${host}" | "${http_host}")
                || names.iter().any(|line| line.rest(1).contains(&public_host)));
        let (_, from_host, from_path) = url(&from);
        let maps_scheme = from == "http://" && public == format!("{scheme}://");
        let maps_origin = from_host == url(&to.url).1
            && from_path == public_path
            && (is_own_origin || public.starts_with('/'));
        if from == public && !from.is_empty() {
            continue;
        } else if (maps_scheme || maps_origin) && map(route, line) {
            line.note(
                LineStatus::Changed,
                "redirects to the target's or the client's host are mapped, and no others",
            );
        } else {
            line.note(
                LineStatus::Required,
                "only the scheme and the target's own host can be mapped; see `rewrite_response`",
            );
        }
    }
}

/// Maps redirects if the path stays. With another path, we would also map relative redirects, which
/// nginx does not.
fn map(route: &mut Table, line: &Line) -> bool {
    let prefix = |key| route.value(key).filter(|prefix| *prefix != text("/"));
    if route.has("rewrite.regex") || prefix("rewrite.strip_prefix") != prefix("rewrite.add_prefix")
    {
        return false;
    }
    let has_prefix = route.has("rewrite.strip_prefix");
    if !route.has("rewrite.") {
        route.set("rewrite.host", text("{header:host}"), line);
    }
    let options = if has_prefix { ", forwarded_prefix = false, add_slash = false" } else { "" };
    route.set("rewrite_response", format!("{{ cookies = false{options} }}"), line);
    true
}
