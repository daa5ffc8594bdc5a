//! `auth_request`.

use super::locations::parts;
use super::scope::Scope;
use super::syntax::url;
use super::upstream::{self, Destination};
use super::variables::Variables;
use crate::draft::DraftConfig;
use crate::statement::{Line, LineStatus};
use crate::table::{HeaderChange, MAX_TIMEOUT_MS, RuleResult, Table};
use crate::values::{duration, list, text};

/// The headers of a subrequest that we write ourselves, or that it does not need.
const OWN_HEADERS: &str = "host connection upgrade content-length x-forwarded-for x-forwarded-host \
    x-forwarded-method x-forwarded-proto x-forwarded-uri";

/// Adds `forward_auth` to a route that has its request headers.
pub(super) fn forward_auth<'l>(
    scope: &Scope<'l>,
    variables: &mut Variables<'_, 'l>,
    draft: &mut DraftConfig,
    route: &mut Table,
) -> RuleResult {
    let Some(line) = scope.on("auth_request") else { return Ok(()) };
    let closed = || {
        Table::closed(
            line,
            "its location must have `proxy_pass` with a fixed path, and no further rules",
        )
    };
    let uri = line.word(1);
    let service = scope.of_path(uri).filter(|_| !uri.contains(['$', '?'])).ok_or_else(closed)?;
    service.check_known()?;
    let location = service.innermost();
    // The rules of the server run for a subrequest, too.
    let has_rules = !location.all("return, rewrite, if, try_files").is_empty()
        || !scope.server().all("rewrite").is_empty();
    let pass = location.all("proxy_pass").pop().filter(|_| !has_rules).ok_or_else(closed)?;
    location.all("set").into_iter().for_each(|set| variables.assign(set, None));
    let to = Destination::new(pass, variables)?;
    let path = match url(&to.url).2 {
        "" => uri.to_owned(),
        path if path.contains('$') => return Err(closed()),
        path if to.has_variables() => path.to_owned(),
        path => format!("{path}{}", uri.strip_prefix(parts(location).1).ok_or_else(closed)?),
    };
    route.cite(location);
    route.set("forward_auth.pool", draft.pool(upstream::pool(&service, &to)), pass);
    route.set("forward_auth.path", text(path), line);
    if let Some((ms, line)) = service.time_ms("proxy_read_timeout") {
        route.set("forward_auth.timeout", duration(ms.min(MAX_TIMEOUT_MS)), &line);
    }
    line.note(
        LineStatus::Changed,
        "the service gets the client's `Host` and the target's headers, and clients get its rejections as they are",
    );
    for header in service.all("proxy_set_header") {
        service_header(header, variables, route);
    }
    copy_headers(scope, route);
    Ok(())
}

fn service_header(line: &Line, variables: &mut Variables<'_, '_>, route: &mut Table) {
    let name = line.word(1).to_ascii_lowercase();
    if OWN_HEADERS.split_whitespace().any(|own| own == name) {
        return route.cite(line);
    }
    let known = route.value(&format!("headers.request.set.{name}")).map(str::to_owned);
    match (variables.template(line.word(2), false), known) {
        (Some(value), Some(known)) if text(&value) == known => route.cite(line),
        (Some(value), None) => {
            let change =
                if value.is_empty() { HeaderChange::Remove } else { HeaderChange::Set(value) };
            route.header("request", &name, change, line);
            line.note(LineStatus::Changed, "this applies to the target, too");
        }
        _ => line.note(LineStatus::Required, "the service gets the same headers as the target"),
    }
}

/// Translates the pairs of `auth_request_set` and `proxy_set_header`.
fn copy_headers(scope: &Scope<'_>, route: &mut Table) {
    let mut copied = Vec::new();
    for set in scope.all("auth_request_set") {
        let from = set.word(2).strip_prefix("$upstream_http_").map(|name| name.replace('_', "-"));
        let users = scope.all("proxy_set_header").into_iter();
        for header in users.filter(|header| header.word(2) == set.word(1)) {
            match &from {
                Some(name) if header.word(1).eq_ignore_ascii_case(name) => {
                    route.cite(header);
                    copied.push(name.to_ascii_lowercase());
                    route.set("forward_auth.copy_headers", list(&copied), set);
                    route.cite(set);
                }
                _ => {
                    header.note(
                    LineStatus::Required,
                    "`forward_auth.copy_headers` passes the service's headers only under their own names",
                );
                    route.header("request", header.word(1), HeaderChange::Remove, header);
                }
            }
        }
    }
}
