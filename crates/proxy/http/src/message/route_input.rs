//! A request as the route table sees it.

use std::net::IpAddr;

use evenkeel_http1::{FieldKind, FieldKinds, Head, RequestHead, without_port};
use evenkeel_net::{BufferPool, Pooled};
use evenkeel_state::ListenerView;

use super::target::RequestTarget;

/// Adapts a request to the interface of the route table.
pub(crate) struct RouteInput<'r> {
    pub(crate) view: &'r ListenerView,
    pub(crate) request: &'r RequestHead<'r>,
    pub(crate) target: &'r RequestTarget<'r>,
    pub(crate) client: Option<IpAddr>,
    pub(crate) random: u32,
}

impl evenkeel_route::Request for RouteInput<'_> {
    fn random(&self) -> u32 {
        self.random
    }

    fn host(&self) -> &str {
        self.request.host_name()
    }

    fn path(&self) -> &str {
        &self.target.path
    }

    fn query(&self) -> &str {
        self.target.query.unwrap_or("")
    }

    fn method(&self) -> &str {
        self.request.method_text
    }

    fn has_header(&self, name: &str, fits: &dyn Fn(&[u8]) -> bool) -> bool {
        self.request.fields.find_all(name).any(fits) && !self.view.identity_headers.all.has(name)
    }

    fn client(&self) -> Option<IpAddr> {
        self.client
    }
}

/// A copy of a [`RouteInput`], for checks that run after the client's own head is gone.
#[derive(Debug)]
pub(crate) struct ReceivedRequest {
    /// Its target is the path as it would be forwarded, without the query.
    pub(crate) head: Pooled<Head>,
    pub(crate) query: Pooled<Vec<u8>>,
    client: Option<IpAddr>,
    random: u32,
}

/// A [`ReceivedRequest`] as the route table sees it.
pub(crate) struct ReceivedInput<'r> {
    pub(crate) view: &'r ListenerView,
    pub(crate) request: &'r ReceivedRequest,
}

impl ReceivedRequest {
    pub(crate) fn new(input: &RouteInput<'_>, buffers: &BufferPool) -> Self {
        let mut head = buffers.head();
        head.start_request(input.request.method_text, input.target.path.forwarded());
        head.add("host", input.request.host);
        head.add_received(&input.request.fields, FieldKinds::NONE.with(FieldKind::Host));

        let mut query = buffers.byte_vec();
        query.extend_from_slice(input.target.query.unwrap_or_default().as_bytes());
        Self { head, query, client: input.client, random: input.random }
    }
}

impl evenkeel_route::Request for ReceivedInput<'_> {
    fn random(&self) -> u32 {
        self.request.random
    }

    fn host(&self) -> &str {
        host_of(&self.request.head)
    }

    fn path(&self) -> &str {
        self.request.head.target()
    }

    fn query(&self) -> &str {
        str::from_utf8(&self.request.query).unwrap_or_default()
    }

    fn method(&self) -> &str {
        self.request.head.method()
    }

    fn has_header(&self, name: &str, fits: &dyn Fn(&[u8]) -> bool) -> bool {
        self.request.head.get_all(name).any(fits) && !self.view.identity_headers.all.has(name)
    }

    fn client(&self) -> Option<IpAddr> {
        self.request.client
    }
}

/// The host of a request, without its port.
pub(crate) fn host_of(head: &Head) -> &str {
    let host = head.get("host").and_then(|host| str::from_utf8(host).ok());
    without_port(host.unwrap_or_default())
}
