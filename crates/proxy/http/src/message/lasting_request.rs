//! Keeps the request of a WebSocket or an event stream, so that its route can be found again after a change.

use std::net::IpAddr;
use std::rc::Rc;

use evenkeel_http1::{
    FieldKind, HeadLimits, HeaderScratch, ParseProgress, ParseStatus, RequestHead,
    forwarded_client, parse_request,
};
use evenkeel_state::ListenerView;

use super::event_stream::is_stream_type;
use super::request_context::RouteMatch;
use super::route_input::RouteInput;
use super::route_lookup::find_route;
use super::target::RequestTarget;

/// The head of such a request, with the fields that routes can see.
#[derive(Debug, Clone)]
pub(crate) struct LastingRequest(pub(crate) Rc<[u8]>);

impl LastingRequest {
    /// Whether the request asks for an upgrade or an event stream.
    #[inline]
    pub(crate) fn applies(request: &RequestHead<'_>) -> bool {
        let wants_stream = request.fields.get(FieldKind::Accept).is_some_and(is_stream_type);
        wants_stream || request.upgrade.is_some()
    }

    #[cold]
    pub(crate) fn copy(request: &RequestHead<'_>) -> Self {
        let RequestHead { method_text, target, host, .. } = request;
        let mut head = format!("{method_text} {target} HTTP/1.1\r\nhost: {host}\r\n").into_bytes();
        for field in request.fields.iter().filter(|field| field.kind != FieldKind::Host) {
            head.extend([field.name, b": ", field.value, b"\r\n"].concat());
        }
        head.extend_from_slice(b"\r\n");
        Self(head.into())
    }

    /// The route that `view` has for it. `None` if the listener cannot read its URL.
    pub(crate) fn route(&self, view: &ListenerView, client: Option<IpAddr>) -> Option<RouteMatch> {
        self.read(|request| {
            let target = &RequestTarget::of(request, view.http.settings.path).ok()?;
            Some(find_route(&RouteInput { view, request, target, client, random: 0 }))
        })
    }

    /// The client's address according to the proxies that `view` trusts, if its peer is one of them.
    pub(crate) fn forwarded_ip(&self, view: &ListenerView) -> Option<IpAddr> {
        let trust = &view.http.settings.trust_forwarded;
        self.read(|request| forwarded_client(&request.fields, |ip| trust.is_proxy(ip)).ip)
    }

    fn read<T>(&self, read: impl FnOnce(&RequestHead<'_>) -> Option<T>) -> Option<T> {
        let length = self.0.len();
        let headers = self.0.split(|byte| *byte == b'\n').count();
        let limits = HeadLimits { head_bytes: length, headers, target_bytes: length };
        let (mut progress, mut scratch) = (ParseProgress::default(), HeaderScratch::new());
        let parsed = parse_request(&self.0, &limits, &mut progress, &mut scratch).ok()?;
        let ParseStatus::Complete(request) = &parsed else { return None };
        read(request)
    }
}
