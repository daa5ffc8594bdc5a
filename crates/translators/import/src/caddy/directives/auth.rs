//! `basic_auth` and `forward_auth`.

use data_encoding::BASE64;

use super::{headers, upstreams};
use crate::caddy::matchers::conditions;
use crate::caddy::request::{Flow, Request, unsupported};
use crate::caddy::syntax::arguments;
use crate::request_set::Field;
use crate::statement::{Line, Status};
use crate::table::{HeaderChange, Key, Side, Table};
use crate::values::list;

const SECOND_GUARD_NOTE: &str = "a route has one guard of each kind";

pub(in crate::caddy) fn basic(arguments: &[&str], line: &Line, request: &mut Request<'_>) -> Flow {
    if request.changed_headers.contains("authorization") || line.children().is_empty() {
        return Err(unsupported(line).into());
    }

    let mut guard = Table::default();
    for user in line.children() {
        let [name, hash] = [0, 1].map(|at| request.constant(user.word(at), user));
        let Some((name, hash)) = name.zip(hash.and_then(decoded_hash)) else {
            return Err(Table::closed(
                line,
                "each hash must begin with `$`, or be such a hash in Base64",
            )
            .into());
        };
        drop(user.cite());
        guard.set(Key::named(key!("basic_auth.hashes.NAME"), &name), hash, line);
    }

    let earlier = request.guards.part(&[key!("basic_auth.hashes")]);
    if earlier.has_keys() && earlier != guard {
        return Err(Table::closed(line, SECOND_GUARD_NOTE).into());
    }

    request.guards.extend(&guard);
    if let [_, realm] = arguments {
        request.guards.set(key!("basic_auth.realm"), *realm, line);
    }
    Ok(())
}

/// Caddy wrote its hashes in Base64 until version 2.5, and still reads those.
fn decoded_hash(hash: String) -> Option<String> {
    let decoded = || String::from_utf8(BASE64.decode(hash.as_bytes()).ok()?).ok();
    if hash.starts_with('$') { Some(hash) } else { decoded().filter(|own| own.starts_with('$')) }
}

pub(in crate::caddy) fn forward(
    addresses: &[&str],
    line: &Line,
    request: &mut Request<'_>,
) -> Flow {
    if request.guards.has(key!("forward_auth")) {
        return Err(Table::closed(line, SECOND_GUARD_NOTE).into());
    }
    if !request.uri.has_original_path()
        || !request.uri.has_original_query()
        || request.changed_headers.contains("host")
    {
        return Err(Table::closed(
            line,
            "the service would be asked about the URL before the rewrite",
        )
        .into());
    }

    let upstreams = upstreams::read(addresses, line, request)?;
    let mut guard = Table::default();
    guard.set(key!("forward_auth.pool"), &upstreams.pool, line);
    upstreams.tls_host.iter().for_each(|host| guard.set(key!("forward_auth.host"), host, line));

    let mut copied = Vec::new();
    let mut only_for_service = Vec::new();
    for option in upstreams.other_options {
        guard.cite(option);
        match option.words()[..] {
            ["uri", path] if let Some(path) = request.constant(path, option) => {
                guard.set(key!("forward_auth.path"), path, option);
            }
            ["copy_headers", ref names @ ..] => {
                let names = names
                    .iter()
                    .copied()
                    .chain(option.children().iter().flat_map(|inner| inner.words()));
                for name in names.map(str::to_ascii_lowercase) {
                    let (of_service, name) = name.split_once('>').unwrap_or((&name, &name));
                    guard.copy_auth_header(of_service, name, option);
                    copied.push(name.to_owned());
                }
                option.children().iter().for_each(|inner| drop(inner.cite()));
            }
            ["header_up", ..] => {
                only_for_service.extend(service_header(option, request, &mut guard)?);
            }
            ["handle_response", name] if let Some(to) = login(name, option, line, request) => {
                guard.set(key!("forward_auth.login"), to, option);
                option.note(
                    Status::Changed,
                    "browsers are redirected with 302, and API clients get the 401",
                );
            }
            _ if option.is("@*") => {}
            _ => return Err(unsupported(option).into()),
        }
    }

    guard.limit_to_auth_service(&only_for_service, line);

    let changed = request.forwarding.changed_request_headers().map(str::to_owned);
    request.headers_for_auth = changed.chain(copied.iter().cloned()).collect();
    let credentials = ["authorization", "cookie"].into_iter();
    let credentials: Vec<_> = credentials
        .filter(|own| request.forwarding.changed_request_headers().all(|name| name != *own))
        .collect();
    if credentials.len() < 2 {
        guard.set(key!("forward_auth.credentials"), list(credentials), line);
    }

    line.note(Status::Changed, "the service gets the client's query only in X-Forwarded-Uri, and its cookies reach the client");
    request.changed_headers.extend(copied);
    request.guards.extend(&guard);
    Ok(())
}

/// The decision may depend on any header, so one that the service would not get closes the route.
/// Returns the name of a header whose rule is only for the service.
fn service_header(
    line: &Line,
    request: &mut Request<'_>,
    guard: &mut Table,
) -> Flow<Option<String>> {
    let closed = || Table::closed(line, "`forward_auth` cannot send this value to the service");
    let name = line.word(1).to_ascii_lowercase();
    let value = request
        .template(line.word(2), line)
        .filter(|_| line.words().len() <= 3)
        .ok_or_else(closed)?;

    match (&*name, &*value) {
        ("host", "{host}" | "{header:host}") => guard.unset(key!("forward_auth.host")),
        ("host", host) if !host.contains('{') => guard.set(key!("forward_auth.host"), host, line),
        ("x-forwarded-for", "{client_ip}")
        | ("x-forwarded-host", "{host}" | "{header:host}")
        | ("x-forwarded-method", "{method}")
        | ("x-forwarded-uri", "{path}{query}")
        | ("-connection" | "-upgrade", _) => {}
        ("x-forwarded-proto", scheme) if scheme == request.site.address.scheme() => {}
        _ if name == "host"
            || name.contains("x-forwarded-")
            || name.starts_with(['-', '+'])
            || value.is_empty()
            || !request.is_original(&Field::Header(name.clone())) =>
        {
            return Err(closed().into());
        }
        // A later rule often sets the same value for the target.
        ("x-real-ip", _) if value.contains('{') => {
            line.note(Status::Changed, "this applies to the target, too");
            headers::request(&line.rest(1), line, request)?;
        }
        ("x-real-ip", _) => return Err(closed().into()),
        _ => {
            request.forwarding.header(Side::Request, &name, HeaderChange::Set(value), line);
            return Ok(Some(name));
        }
    }
    Ok(None)
}

/// Where a `handle_response` for status 401 redirects to.
fn login(matcher: &str, handler: &Line, block: &Line, request: &mut Request<'_>) -> Option<String> {
    let definition = block.all(matcher).pop()?;
    let is_for_401 = matches!(&conditions(definition.rest(1), definition)[..], [(words, _)] if words[..] == ["status", "401"]);
    let [redirect] = handler.children() else { return None };

    let (None, words) = arguments(redirect) else { return None };
    drop(redirect.cite());
    request.template(words.first()?, redirect).filter(|_| is_for_401 && redirect.is("redir"))
}
