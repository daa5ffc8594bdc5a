//! `reverse_proxy`.

use super::upstreams::{self, Upstreams};
use super::{headers, rewrites};
use crate::caddy::options::time;
use crate::caddy::request::{Action, Flow, Request, unsupported};
use crate::statement::{Line, Status};
use crate::table::Table;

pub(in crate::caddy) fn reverse_proxy(
    addresses: &[&str],
    line: &Line,
    request: &mut Request<'_>,
) -> Flow {
    let upstreams = upstreams::read(addresses, line, request)?;
    Err(Action::Proxy(route(&upstreams, line, request)?))
}

/// The keys for passing a request to the pool.
pub(super) fn route(
    upstreams: &Upstreams<'_>,
    line: &Line,
    request: &mut Request<'_>,
) -> Flow<Table> {
    let mut route = Table::default();
    route.set(key!("pool"), &upstreams.pool, line);
    upstreams
        .tls_host
        .iter()
        .for_each(|host| request.forwarding.set(key!("rewrite.host"), host, line));

    let mut for_request = line.all("header_up");
    for_request.sort_by_key(|header| headers::phase(&header.rest(1)));
    for header in for_request {
        headers::request(&header.rest(1), header, request)?;
    }
    let for_response = line.all("header_down").into_iter().map(|header| (header.rest(1), header));
    headers::response_operations(for_response.collect(), true, request);

    for option in &upstreams.other_options {
        match option.words()[..] {
            ["rewrite", to] => rewrites::rewrite(&[to], option, request)?,
            ["read_timeout" | "response_header_timeout", value]
                if let Some(value) = time(value) =>
            {
                route.set(key!("timeouts.response"), value, option);
            }
            ["write_timeout", value] if let Some(value) = time(value) => {
                route.set(key!("timeouts.send"), value, option);
            }
            _ if option.is("request_buffers, response_buffers, buffer_*, max_buffer_size") => {
                option.note(
                    Status::Changed,
                    "whole bodies are buffered; see docs/guides/buffering.md",
                );
                let buffers = !line.all("request_buffers, buffer_requests").is_empty();
                route.set(key!("buffer.request"), buffers, option);
            }
            _ if option.is("header_up, header_down, @*") || option.remark_timeout() => {}
            // This includes `handle_response`, which can hide a response or ask a further service.
            _ => return Err(unsupported(option).into()),
        }
    }
    Ok(route)
}
