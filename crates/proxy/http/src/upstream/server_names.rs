//! Takes the name to request from a target (SNI) from a request's `Host`.

use std::cell::RefCell;
use std::collections::HashMap;
use std::net::Ipv4Addr;

use evenkeel_http1::Head;
use evenkeel_state::{Lease, ServerName};

/// How many names a worker caches, and for how many it keeps idle HTTP/2 connections.
pub(crate) const MAX_SERVER_NAMES: usize = 1_024;
/// The longest DNS name, with a final dot and a port.
const MAX_HOST_BYTES: usize = 260;

/// The names of recent `Host` values, so that a request allocates nothing.
#[derive(Debug, Default)]
pub(crate) struct ServerNames(RefCell<HashMap<Box<[u8]>, Option<ServerName>>>);

impl ServerNames {
    /// Sets the lease's server name, if its pool takes it from the request.
    #[inline]
    pub(crate) fn assign(&self, lease: &Lease, request: &Head) {
        if lease.pool().config.tls.as_ref().is_some_and(|tls| tls.server_name_from_host)
            && let Some(name) = self.of_request(request)
        {
            lease.set_server_name(name);
        }
    }

    fn of_request(&self, request: &Head) -> Option<ServerName> {
        let host = request.get("host").filter(|host| host.len() <= MAX_HOST_BYTES)?;
        let mut names = self.0.borrow_mut();
        if let Some(known) = names.get(host) {
            return known.clone();
        }
        if names.len() >= MAX_SERVER_NAMES {
            names.clear();
        }
        names.entry(host.into()).or_insert(parse(host)).clone()
    }
}

/// SNI has no port, no final dot and no addresses (RFC 6066 §3).
fn parse(host: &[u8]) -> Option<ServerName> {
    let name = std::str::from_utf8(host).ok()?.split(':').next()?.trim_end_matches('.');
    let is_name = !name.is_empty() && !name.starts_with('[') && name.parse::<Ipv4Addr>().is_err();
    is_name.then(|| ServerName::new(name.to_ascii_lowercase().into()))
}
