//! What a route does with a request: `pool`, `split`, `respond` or `redirect`.

use evenkeel_types::{PoolName, Regex};

use crate::check::pool::pool_references::{PoolReference, pool_name};
use crate::checked::{Action, ClientKey};
use crate::diagnostics::value_error::ValueError;
use crate::keys::{self, REDIRECT, RESPOND, ROUTE};
use crate::read::Reader;
use crate::tree::Data;
use crate::values::redirect_location::location;

type RouteReader<'a> = Reader<'a, keys::Route>;

/// Reads a route's action. `regex` is the route's path regex, if any.
pub(crate) fn read(
    reader: &RouteReader<'_>,
    regex: Option<&Regex>,
    uses: &mut Vec<PoolReference>,
) -> Option<Action> {
    let actions = [
        ROUTE.pool.untyped(),
        ROUTE.split.untyped(),
        ROUTE.respond.untyped(),
        ROUTE.redirect.untyped(),
    ];
    let written: Vec<_> = actions.into_iter().filter(|key| reader.has(*key)).collect();
    if let [_, .., last] = written[..] {
        let names: Vec<_> = written.iter().map(|key| key.name()).collect();
        let message = format!("a route can only have one action, not {}", names.join(" and "));
        reader.conflict(last, message, "keep one of them");
        return None;
    }
    if reader.has(ROUTE.split_by) && !reader.has(ROUTE.split) {
        let advice = "add `split`, or remove it";
        reader.conflict(ROUTE.split_by, "`split_by` has no effect without `split`", advice);
    }
    if let Some(endpoint) = reader.item(ROUTE.endpoint) {
        if !reader.has(ROUTE.pool) {
            let advice =
                "add a `pool` that has discover = { agents = \"*\" }, whose settings apply";
            reader.conflict(ROUTE.endpoint, "`endpoint` needs `pool`", advice);
        }
        let name = |text: &str| {
            PoolName::endpoint(text).map_err(|error| ValueError::without_advice(error.to_string()))
        };
        let (pool, endpoint) = pool_name(reader, ROUTE.pool, uses).zip(endpoint.read(name))?;
        return Some(Action::Endpoint { pool, endpoint });
    }
    if reader.has(ROUTE.pool) {
        return pool_name(reader, ROUTE.pool, uses).map(Action::Pool);
    }
    if reader.has(ROUTE.split) {
        return split(reader, uses);
    }
    if reader.has(ROUTE.respond) {
        return respond(&reader.table(ROUTE.respond)?);
    }
    if reader.has(ROUTE.redirect) {
        return redirect(&reader.table(ROUTE.redirect)?, regex);
    }
    let advice = "add one of `pool`, `split`, `respond` or `redirect`";
    reader.cx.problem(&reader.position, "this route has no action", Some(advice.into()));
    None
}

fn split(reader: &RouteReader<'_>, uses: &mut Vec<PoolReference>) -> Option<Action> {
    let mut shares = Vec::new();
    let problems = reader.cx.count();
    for (name, item) in reader.map(ROUTE.split) {
        uses.push(PoolReference { name: name.to_owned(), position: item.position.clone() });
        let share = item.number().and_then(|share| u32::try_from(share).ok());
        shares.extend(PoolName::new(name).ok().zip(share));
    }
    if reader.cx.count() == problems && shares.iter().all(|(_, share)| *share == 0) {
        let advice = "write the pools with their shares: { api = 95, canary = 5 }";
        reader.conflict(ROUTE.split, "no pool of this `split` has a share", advice);
        return None;
    }
    let by = reader.parse(ROUTE.split_by);
    if matches!(by, Some(ClientKey::Claim(_))) {
        let advice = "write \"client-ip\", \"header:NAME\" or \"cookie:NAME\"";
        reader.conflict(
            ROUTE.split_by,
            "`split_by` cannot use a claim: requests are split before their tokens are verified",
            advice,
        );
    }
    Some(Action::Split { shares, by })
}

fn respond(reader: &Reader<'_, keys::Respond>) -> Option<Action> {
    reader.required(RESPOND.status)?;
    let status = reader.maybe(RESPOND.status);
    let body = reader.text(RESPOND.body).unwrap_or_default();
    if let Some(status @ (204 | 205 | 304)) = status
        && !body.is_empty()
    {
        let message = format!("a response with status {status} cannot have a body");
        reader.conflict(RESPOND.body, message, "remove `body`");
    }
    Some(Action::Respond { status: status?, body: body.into() })
}

fn redirect(reader: &Reader<'_, keys::Redirect>, regex: Option<&Regex>) -> Option<Action> {
    let item = reader.required(REDIRECT.to)?;
    let to = reader
        .text(REDIRECT.to)
        .and_then(|to| location(to, regex).map_err(|value_error| item.report(value_error)).ok());
    if let Some(Data::Integer(status)) = reader.item(REDIRECT.status).map(|item| item.value)
        && ![301, 302, 303, 307, 308].contains(status)
    {
        let advice = "use 301 or 308 (permanent), or 302, 303 or 307 (temporary)";
        reader.conflict(REDIRECT.status, format!("{status} is not a redirect status"), advice);
        return None;
    }
    Some(Action::Redirect { to: to?, status: reader.number(REDIRECT.status) })
}
