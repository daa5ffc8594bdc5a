//! `redir`, `respond`, `error` and `abort`.

use crate::caddy::request::{Flow, Request, ResponseRule, unsupported};
use crate::statement::{Line, Status};
use crate::table::{HeaderChange, Side, Table};
use crate::values::number;

pub(in crate::caddy) fn redirect(
    arguments: &[&str],
    line: &Line,
    request: &mut Request<'_>,
) -> Flow {
    let status = match *arguments {
        [_] | [_, "temporary"] => 302,
        [_, "permanent"] => 301,
        [_, status @ ("301" | "302" | "303" | "307" | "308")]
            if let Some(status) = number(status) =>
        {
            status
        }
        _ => return Err(unsupported(line).into()),
    };
    let to = request.template(arguments[0], line).ok_or_else(|| unsupported(line))?;

    if to.starts_with(['/', '{', '$']) || to.contains("://") {
        return Err(Table::redirect(&to, status, line).into());
    }

    // `redirect` takes no relative reference.
    let mut route = Table::response(status, line);
    route.header(Side::Response, "location", HeaderChange::Set(to), line);
    Err(route.into())
}

pub(in crate::caddy) fn respond(
    arguments: &[&str],
    line: &Line,
    request: &mut Request<'_>,
) -> Flow {
    if line.is("abort") {
        line.note(Status::Changed, "the request gets 403, and the connection stays open");
        return Err(Table::response(403, line).into());
    }

    let default = if line.is("error") { "500" } else { "200" };
    let (mut body, status) = match *arguments {
        [] => ("", default),
        [status] if status.len() == 3 && number(status).is_some() => ("", status),
        [body] => (body, default),
        [body, status, ..] => (body, status),
    };
    let status = number(status).filter(|status| (200..600).contains(status));
    let mut route = Table::response(status.ok_or_else(|| unsupported(line))?, line);

    for option in line.children() {
        match option.words()[..] {
            ["body" | "message", own] => body = own,
            ["close"] => option.note(Status::Changed, "the connection stays open"),
            _ => return Err(unsupported(option).into()),
        }
        route.cite(option);
    }

    // The message of an error is only logged.
    if line.is("respond") && !body.is_empty() && !matches!(status, Some(204 | 304)) {
        let body = request
            .constant(body, line)
            .ok_or_else(|| Table::closed(line, "a body cannot depend on the request"))?;
        let trimmed = body.trim();
        if (trimmed.starts_with('{') && trimmed.ends_with('}'))
            || (trimmed.starts_with('[') && trimmed.ends_with(']'))
        {
            let change = HeaderChange::Set("application/json".to_owned());
            request.response_rules.insert(
                0,
                ResponseRule {
                    name: "content-type".to_owned(),
                    change,
                    is_deferred: false,
                    line: line.clone(),
                },
            );
        }
        route.set(key!("respond.body"), body, line);
    }
    Err(route.into())
}
