//! `auth_request`.

use evenkeel_http_filters::HeaderRules;

use super::locations::parts;
use super::scope::Scope;
use super::syntax::{url, variable};
use super::upstream::{self, Destination};
use super::variables::Variables;
use crate::draft::DraftConfig;
use crate::statement::{Line, Status};
use crate::table::{HeaderChange, MAX_TIMEOUT_MS, RuleResult, Side, Table};
use crate::values::{duration, list};

/// The default of `forward_auth.credentials`.
const CREDENTIALS: [&str; 2] = ["authorization", "cookie"];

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
    let has_rules = !location.all("return, rewrite, if, try_files, limit_except").is_empty()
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
    route.set(key!("forward_auth.pool"), draft.pool(upstream::pool(&service, &to)), pass);
    route.set(key!("forward_auth.path"), path, line);
    if let Some((ms, line)) = service.time_ms("proxy_read_timeout") {
        route.set(key!("forward_auth.timeout"), duration(ms.min(MAX_TIMEOUT_MS)), &line);
    }
    line.note(
        Status::Changed,
        "the service also gets `X-Forwarded-*` headers, `$host` keeps its port and case, and clients get the service's rejections as they are",
    );

    let host = to.proxy_host();
    route.set(key!("forward_auth.host"), host, pass);
    let headers = service.all("proxy_set_header");
    keep_client_headers(&headers, line, route);
    let mut only_for_service = Vec::new();
    for header in headers {
        only_for_service.extend(service_header(header, host, variables, route)?);
    }
    route.limit_to_auth_service(&only_for_service, line);
    Ok(())
}

/// The service gets the client's value of each header that its own location does not set. A value
/// for the target, such as an API key, could satisfy it.
fn keep_client_headers(own: &[&Line], line: &Line, route: &mut Table) {
    let is_own = |name: &str| {
        own.iter().any(|header| header.word(1).eq_ignore_ascii_case(name) && !is_unchanged(header))
    };
    let for_target = route.set_request_headers().filter(|name| {
        !CREDENTIALS.contains(name) && *name != "x-real-ip" && !name.starts_with("x-forwarded-")
    });
    let names: Vec<_> =
        CREDENTIALS.into_iter().chain(for_target).filter(|name| !is_own(name)).collect();
    if names != CREDENTIALS {
        route.set(key!("forward_auth.credentials"), list(names), line);
    }
}

/// Whether a `proxy_set_header` sets the value that the client has sent.
fn is_unchanged(header: &Line) -> bool {
    header.word(2).eq_ignore_ascii_case(&format!("$http_{}", header.word(1).replace('-', "_")))
}

/// The decision may depend on any header, so one that the service would not get closes the route.
/// Returns the name of a header whose rule is only for the service.
fn service_header(
    line: &Line,
    proxy_host: &str,
    variables: &mut Variables<'_, '_>,
    route: &mut Table,
) -> RuleResult<Option<String>> {
    let closed = || Table::closed(line, "`forward_auth` cannot send this value to the service");
    let name = line.word(1).to_ascii_lowercase();
    let written = line.word(2).replace("$proxy_host", proxy_host);
    if matches!(&*name, "connection" | "upgrade" | "content-length")
        || (name == "x-forwarded-for" && written == "$proxy_add_x_forwarded_for")
        || (CREDENTIALS.contains(&&*name) && is_unchanged(line))
    {
        route.cite(line);
        return Ok(None);
    }

    let value = variables.template(&written, false).ok_or_else(closed)?;
    let scheme = if variables.connection.is_tls { "https" } else { "http" };
    let is_host = |c: char| c.is_ascii_alphanumeric() || "-._:[]".contains(c);
    let own = route.named(&name);
    let for_target = own.string(key!("headers.request.set.NAME"));
    match (&*name, &*value) {
        ("host", "{host}" | "{header:host}") => route.unset(key!("forward_auth.host")),
        ("host", host) if !host.is_empty() && host.chars().all(is_host) => {
            route.set(key!("forward_auth.host"), host, line);
        }
        // We write these ourselves, and only with these values.
        ("x-forwarded-for", "{client_ip}")
        | ("x-forwarded-host", "{host}" | "{header:host}")
        | ("x-forwarded-method", "{method}")
        | ("x-forwarded-uri", "{path}{query}")
        | ("forwarded", "") => {}
        ("x-forwarded-proto", _) if value == scheme => {}
        (
            "x-forwarded-for" | "x-forwarded-host" | "x-forwarded-method" | "x-forwarded-proto"
            | "x-forwarded-uri",
            _,
        ) => return Err(closed()),
        _ if for_target == Some(&value) => {}
        _ if for_target.is_some()
            || HeaderRules::name(&name).is_err()
            || (route.removes_request_header(&name) && !value.is_empty()) =>
        {
            return Err(closed());
        }
        (_, "") if route.removes_request_header(&name) => {}
        _ => {
            let change =
                if value.is_empty() { HeaderChange::Remove } else { HeaderChange::Set(value) };
            route.header(Side::Request, &name, change, line);
            return Ok(Some(name));
        }
    }
    route.cite(line);
    Ok(None)
}

/// nginx computes each `auth_request_set` for the subrequest, which has only some variables in common
/// with the client's request.
pub(super) fn assign_variables<'l>(scope: &Scope<'l>, variables: &mut Variables<'_, 'l>) {
    let is_common = |part| {
        variable(part).is_some_and(|(name, _)| {
            name.starts_with("http_")
                || matches!(name, "scheme" | "host" | "request_uri" | "remote_addr")
        })
    };

    for set in scope.all("auth_request_set") {
        if set.word(2).split('$').skip(1).all(is_common) {
            variables.assign(set, None);
        } else {
            variables.assign_unknown(set);
        }
    }
}
