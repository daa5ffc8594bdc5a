//! A route's subrequests: `forward_auth`, `external`, `mirror`.

use std::collections::HashSet;

use evenkeel_http_filters::HeaderRules;
use evenkeel_types::PoolName;

use crate::check::NamedSection;
use crate::check::pool::pool_references::{PoolReference, pool_name};
use crate::checked::{AuthCache, ExternalFilter, ForwardAuth, Listener, Mirror, Pool, Subrequests};
use crate::diagnostics::problem::Position;
use crate::keys::{
    self, AUTH_CACHE, DefaultValue, EXTERNAL, FORWARD_AUTH, Key, List, MIRROR, ROUTE, Table, Text,
};
use crate::read::{Item, ReadContext, Reader};

/// Reads the subrequests of a route.
pub(crate) fn read(route: &Reader<'_, keys::Route>, uses: &mut Vec<PoolReference>) -> Subrequests {
    Subrequests {
        forward_auth: route
            .table(ROUTE.forward_auth)
            .and_then(|reader| forward_auth(&reader, uses)),
        external: route.table(ROUTE.external).and_then(|reader| external(&reader, uses)),
        mirror: route.table(ROUTE.mirror).and_then(|reader| mirror(&reader, uses)),
    }
}

fn external(
    reader: &Reader<'_, keys::External>,
    uses: &mut Vec<PoolReference>,
) -> Option<ExternalFilter> {
    let path = path(reader, EXTERNAL.path);
    let on_error = reader.word(EXTERNAL.on_error);
    let timeout = reader.duration(EXTERNAL.timeout);
    let body_bytes = reader.number(EXTERNAL.body_bytes);
    reader.required(EXTERNAL.pool)?;
    let pool = pool_name(reader, EXTERNAL.pool, uses)?;
    Some(ExternalFilter { pool, path, timeout, body_bytes, on_error: on_error? })
}

fn mirror(reader: &Reader<'_, keys::Mirror>, uses: &mut Vec<PoolReference>) -> Option<Mirror> {
    let percent = reader.number(MIRROR.percent);
    reader.required(MIRROR.pool)?;
    Some(Mirror { pool: pool_name(reader, MIRROR.pool, uses)?, percent })
}

fn forward_auth(
    reader: &Reader<'_, keys::ForwardAuth>,
    uses: &mut Vec<PoolReference>,
) -> Option<ForwardAuth> {
    let path = path(reader, FORWARD_AUTH.path);
    let cache = reader.switched(FORWARD_AUTH.cache).map(|cache| AuthCache {
        ttl: cache.duration(AUTH_CACHE.ttl),
        by: names(&cache, AUTH_CACHE.by),
    });
    let copy_headers = names(reader, FORWARD_AUTH.copy_headers);
    reader.required(FORWARD_AUTH.pool)?;
    Some(ForwardAuth {
        pool: pool_name(reader, FORWARD_AUTH.pool, uses)?,
        path,
        timeout: reader.duration(FORWARD_AUTH.timeout),
        copy_headers,
        cache,
    })
}

/// Names of headers, in lower case.
fn names<T: Table>(reader: &Reader<'_, T>, key: Key<T, List>) -> Vec<Box<str>> {
    let name = |item: Item<'_>| {
        let written = item.text()?;
        let rejected = |error: &evenkeel_http_filters::FieldNameError| {
            item.problem(format!("{written:?} cannot be used here"), Some(error.to_string()));
        };
        HeaderRules::name(written).inspect_err(rejected).ok()
    };
    match key.definition.default_value {
        DefaultValue::Texts(names) if !reader.has(key) => {
            names.iter().map(|name| (*name).into()).collect()
        }
        _ => reader.entries(key).into_iter().filter_map(name).collect(),
    }
}

/// Reads the path that a subrequest is sent to.
fn path<T: Table>(reader: &Reader<'_, T>, key: Key<T, Text>) -> Box<str> {
    let path = reader.text(key).unwrap_or_default();
    if !path.starts_with('/')
        || path.contains('#')
        || !path.bytes().all(|byte| byte.is_ascii_graphic())
    {
        let advice =
            "write it as in a request, such as \"/verify\", with special characters as %XX";
        reader.conflict(key, format!("{path:?} is not a path to request"), advice);
    }
    path.into()
}

/// Rejects subrequest pools that expose the client's address per connection, because subrequests do
/// not belong to a client connection.
pub(crate) fn check(
    cx: &ReadContext<'_>,
    pools: &[NamedSection<'_, Pool>],
    listeners: &[NamedSection<'_, Listener>],
) {
    let listeners = listeners.iter().filter_map(|listener| listener.value.as_ref());
    let subrequest_pools: HashSet<&PoolName> = listeners
        .flat_map(Listener::routes)
        .flat_map(|route| route.policies.subrequests.pools())
        .collect();
    for named in pools {
        if let Some(pool) = &named.value
            && subrequest_pools.contains(&pool.name)
        {
            check_pool(cx, &named.position, pool);
        }
    }
}

/// Checks a pool that receives subrequests.
pub(crate) fn check_pool(cx: &ReadContext<'_>, position: &Position, pool: &Pool) {
    if pool.exposes_client_addr() {
        let message = format!(
            "the pool {:?} passes the client address per connection, so it cannot receive subrequests",
            pool.name.as_str()
        );
        let advice = "subrequests carry the client address in X-Forwarded-For: use a pool without \
             `send_proxy_protocol` and `source = \"client\"`";
        cx.problem(position, message, Some(advice.into()));
    }
}
