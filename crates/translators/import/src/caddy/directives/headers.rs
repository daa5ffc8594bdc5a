//! `header`, `request_header`, `header_up` and `header_down`.

use evenkeel_http_filters::HeaderRules;
use evenkeel_types::Regex;

use crate::caddy::matchers::conditions;
use crate::caddy::request::{Flow, Request, ResponseRule, unsupported};
use crate::statement::{Line, Status};
use crate::table::{HeaderChange, Side, Table};
use crate::values::list;

pub(in crate::caddy) fn response(
    arguments: &[&str],
    line: &Line,
    request: &mut Request<'_>,
) -> Flow {
    if let Some(matcher) = line.all("match").pop() {
        matcher
            .note(Status::Required, "these headers are not sent; see `headers.response.by_status`");
        return Ok(());
    }

    let mut operations = conditions(arguments.to_vec(), line);
    if operations.iter().any(|(words, _)| words.is_empty()) {
        return Err(unsupported(line).into());
    }
    let is_deferred =
        operations.iter().any(|(words, _)| words[0] == "defer" || words[0].starts_with(['-', '>']));
    operations
        .extract_if(.., |(words, _)| words[0] == "defer")
        .for_each(|(_, line)| drop(line.cite()));

    response_operations(operations, is_deferred, request);
    Ok(())
}

/// Adds the operations of one directive.
pub(super) fn response_operations(
    mut operations: Vec<(Vec<&str>, &Line)>,
    is_deferred: bool,
    request: &mut Request<'_>,
) {
    operations.sort_by_key(|(words, _)| phase(words));
    let mut rules = Vec::new();

    for (words, line) in operations {
        let (sign, name) = field(&words);
        let change = match (sign, &words[..]) {
            ("-", _) if HeaderRules::pattern(&name).is_ok() => Some(HeaderChange::Remove),
            // A name alone gets an empty value, which we never send.
            ("" | ">", [_] | [_, ""]) if is_deferred => Some(HeaderChange::Remove),
            ("", [_] | [_, ""]) => continue,
            ("" | ">", [_, value]) => request.header_template(value, line).map(HeaderChange::Set),
            ("+", [_, value]) => request.header_template(value, line).map(HeaderChange::Add),
            ("?", [_, value]) => {
                line.note(Status::Changed, "the value is added even if a target sends this header");
                let default = request.header_template(value, line).map(HeaderChange::Set);
                if let Some(change) = default {
                    request.response_rules.insert(
                        0,
                        ResponseRule { name, change, is_deferred: false, line: line.clone() },
                    );
                    continue;
                }
                None
            }
            ("" | ">", [_, from, to])
                if is_deferred && replace(&name, from, to, line, request).is_some() =>
            {
                continue;
            }
            // It runs before there is a response, whose headers it therefore cannot change.
            ("", [_, _, _]) if !is_deferred && !may_be_set(&name, &rules, request) => {
                line.note(Status::Unneeded, "it replaces text in a header that is not set yet");
                continue;
            }
            _ => None,
        };

        match change {
            Some(change) => rules.push(ResponseRule {
                name,
                change: on_one_line(change),
                is_deferred,
                line: line.clone(),
            }),
            None => line.note(Status::Required, "this cannot be expressed"),
        }
    }

    // Deferred rules run on the way back, so the later ones come first.
    let at = if is_deferred { 0 } else { request.response_rules.len() };
    request.response_rules.splice(at..at, rules);
}

/// Whether Caddy has this header for the response, before a handler responds.
fn may_be_set(name: &str, own: &[ResponseRule], request: &Request<'_>) -> bool {
    matches!(name, "*" | "server" | "alt-svc")
        || own.iter().chain(&request.response_rules).any(|rule| rule.name == name)
}

fn replace(name: &str, from: &str, to: &str, line: &Line, request: &mut Request<'_>) -> Option<()> {
    HeaderRules::single_name(name).ok()?;
    Regex::anywhere(from).ok()?;

    let to =
        with_groups(to, |part| request.template(part, line).filter(|part| !part.contains('$')))?;
    request.forwarding.replace_in_response(name, from, &to, line);
    if !from.starts_with('^') {
        line.note(Status::Changed, "only the first match is replaced");
    }
    Some(())
}

/// Converts a replacement with `$1` or `${1}`. `convert` gets the text between the groups.
pub(super) fn with_groups(
    to: &str,
    mut convert: impl FnMut(&str) -> Option<String>,
) -> Option<String> {
    let mut parts = to.split('$');
    let mut template = convert(parts.next()?)?;

    for part in parts {
        let (group, rest) = match part.strip_prefix('{') {
            Some(inner) => inner.split_once('}')?,
            None => part.split_at(
                part.find(|c: char| !c.is_ascii_alphanumeric() && c != '_').unwrap_or(part.len()),
            ),
        };
        template += &format!("${{{}}}{}", group.parse::<u8>().ok()?, convert(rest)?);
    }
    Some(template)
}

pub(in crate::caddy) fn request(words: &[&str], line: &Line, request: &mut Request<'_>) -> Flow {
    let (sign, name) = field(words);
    // It passes on what `forward_auth` has set, which happens anyway.
    let own_values = ["{header.", "{http.request.header."].map(|start| format!("{start}{name}}}"));
    if let ("", [_, value]) = (sign, words)
        && own_values.contains(&value.to_ascii_lowercase())
        && request
            .guards
            .value(key!("forward_auth.copy_headers"))
            .is_some_and(|all| all.data.strings().any(|copied| copied == name))
    {
        request.forwarding.cite(line);
        return Ok(());
    }

    let change = match (sign, words) {
        ("-", _) if name.trim_end_matches('*').contains('*') || name == "*" => {
            return Err(unsupported(line).into());
        }
        ("-", _) | ("", [_] | [_, ""]) => Some(HeaderChange::Remove),
        ("", [_, "{http.auth.user.id}"])
            if request.guards.has(key!("basic_auth"))
                && !request.guards.has(key!("basic_auth.user_header")) =>
        {
            request.guards.set(key!("basic_auth.user_header"), &name, line);
            request.changed_headers.insert(name);
            return Ok(());
        }
        ("", [_, "{http.auth.user.id}"]) if !request.guards.has(key!("basic_auth")) => {
            line.note(Status::Changed, "where no password is required, the header is removed");
            Some(HeaderChange::Remove)
        }
        ("", [_, value]) => request.header_template(value, line).map(HeaderChange::Set),
        ("+", [_, value]) => request.header_template(value, line).map(HeaderChange::Add),
        _ => None,
    };

    let own_value = format!("{{header:{name}}}");
    match (&*name, change) {
        ("connection" | "upgrade", Some(HeaderChange::Remove)) => {
            line.note(Status::Required, "upgrades reach the target");
        }
        ("connection" | "upgrade", _) => {
            line.note(Status::Changed, "upgrades are passed on if the client asks for one");
        }
        ("host", Some(HeaderChange::Set(value))) if value == own_value => {
            request.forwarding.unset(key!("rewrite.host"));
            request.forwarding.cite(line);
            return Ok(());
        }
        (_, Some(change)) => {
            request.forwarding.header(Side::Request, &name, on_one_line(change), line);
        }
        (_, None) => request.forwarding.withhold(&name, line),
    }

    hide_from_auth_service(&name, line, request)?;
    // All values of a `reverse_proxy` are computed from the request that it got.
    if !line.is("header_up") {
        request.changed_headers.insert(name);
    }
    Ok(())
}

/// The service of `forward_auth` must not see later changes: an API key for the target could satisfy it.
fn hide_from_auth_service(name: &str, line: &Line, request: &mut Request<'_>) -> Flow {
    let is_from_proxy =
        |name: &str| name == "host" || name == "x-real-ip" || name.starts_with("x-forwarded-");
    if !request.guards.has(key!("forward_auth")) || is_from_proxy(name) {
        return Ok(());
    }
    if request.headers_for_auth.contains(name) || name.contains('*') {
        return Err(Table::closed(
            line,
            "a header cannot be changed both for `forward_auth` and after it",
        )
        .into());
    }

    let changed = request.forwarding.changed_request_headers().filter(|name| !is_from_proxy(name));
    let names = ["authorization", "cookie"].into_iter().chain(changed);
    let names: std::collections::BTreeSet<_> =
        names.filter(|name| !request.headers_for_auth.contains(*name)).collect();
    request.guards.set(key!("forward_auth.credentials"), list(names), line);
    Ok(())
}

/// Within a directive, Caddy adds, sets, removes and replaces in this order.
pub(super) fn phase(words: &[&str]) -> u8 {
    match field(words).0 {
        "+" => 0,
        "-" => 2,
        _ if words.len() > 2 => 3,
        _ => 1,
    }
}

/// The sign of an operation, and the name of its field in lower case.
fn field<'w>(words: &[&'w str]) -> (&'w str, String) {
    let word = words.first().copied().unwrap_or_default();
    let (sign, name) = word.split_at(usize::from(word.starts_with(['+', '-', '?', '>'])));
    (sign, name.trim_end_matches(':').to_ascii_lowercase())
}

/// Caddy sends a line break in a value as a space.
fn on_one_line(change: HeaderChange) -> HeaderChange {
    let joined = |value: String| value.replace(['\n', '\t'], " ").trim().to_owned();
    match change {
        HeaderChange::Set(value) => HeaderChange::Set(joined(value)),
        HeaderChange::Add(value) => HeaderChange::Add(joined(value)),
        HeaderChange::Remove => HeaderChange::Remove,
    }
}
