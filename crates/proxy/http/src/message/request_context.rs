//! The context for parsing a request, its request target, and the result of routing it.

use std::cell::{Cell, RefCell};
use std::net::IpAddr;
use std::pin::Pin;

use evenkeel_config::{LogFields, Route};
use evenkeel_http1::{FieldKind, ForwardedClient, RequestHead, forwarded_client};
use evenkeel_net::BufferPool;
use evenkeel_state::{ListenerView, Pool, RouteFilters, RoutePlan, TlsInfo, Worker};
use evenkeel_types::{ClientAddr, Reason};

use super::hand_over::HandOver;
pub(crate) use super::target::RequestTarget;
use crate::type_map::WorkerState;

/// The context that is needed to parse a request head.
pub(crate) struct ParseContext<'r> {
    pub(crate) worker: &'r Worker,
    pub(crate) view: &'r ListenerView,
    pub(crate) client: ClientAddr,
    pub(crate) tls: Option<&'r TlsInfo>,
    pub(crate) buffers: &'r BufferPool,
    pub(crate) worker_state: &'r WorkerState,
    /// The request is a stream of HTTP/2 or HTTP/3.
    pub(crate) is_stream: bool,
    pub(crate) is_http3: bool,
    /// The request is only being explained: it consumes no limits and starts no checks.
    pub(crate) is_dry_run: bool,
    /// The request follows an `X-Accel-Redirect`.
    pub(crate) is_internal: bool,
    /// Set if a `next_route` has chosen the route.
    pub(crate) hand_over: Option<&'r HandOver>,
    /// Which headers [`Request::logged`] keeps besides the request line; `None`: no text at all.
    pub(crate) log_fields: Option<LogFields>,
    pub(crate) reread: Reread,
}

/// Lets a filter keep a request in the buffer while it waits for something, such as newer keys. The
/// request is then read and filtered again, once.
#[derive(Default)]
pub(crate) struct Reread {
    wait: RefCell<Option<Pin<Box<dyn Future<Output = ()>>>>>,
    is_over: Cell<bool>,
}

impl Reread {
    /// `wait` must have a timeout.
    pub(crate) fn after(&self, wait: impl Future<Output = ()> + 'static) {
        self.wait.replace(Some(Box::pin(wait)));
    }

    /// Whether the request must wait.
    pub(crate) fn is_pending(&self) -> bool {
        self.wait.borrow().is_some()
    }

    /// Whether the request is being read for the second time.
    pub(crate) fn is_over(&self) -> bool {
        self.is_over.get()
    }

    pub(crate) async fn wait(&self) {
        self.is_over.set(true);
        if let Some(wait) = self.wait.take() {
            wait.await;
        }
    }
}

impl ParseContext<'_> {
    /// Whether the client reached the listener over TLS, or the proxy in front of it according to
    /// its PROXY header.
    pub(crate) fn has_tls(&self) -> bool {
        self.view.config.tls.is_some() || self.tls.is_some_and(|tls| tls.version.is_some())
    }

    /// Whether the listener verifies client certificates.
    #[inline]
    pub(crate) fn verifies_clients(&self) -> bool {
        self.view.config.tls.as_ref().is_some_and(|tls| tls.clients.is_some())
    }

    /// Whether the peer is a proxy whose forwarding headers are trusted.
    #[inline]
    pub(crate) fn trusts_peer(&self) -> bool {
        self.view.http.settings.trust_forwarded.trusts_peer(self.client.ip())
    }

    /// The client of a request. Behind trusted proxies, it is the one that they report.
    #[inline]
    pub(crate) fn client_of(&self, request: &RequestHead<'_>) -> RequestClient {
        let trust = &self.view.http.settings.trust_forwarded;
        let mut untrusted_proxy = None;
        let reported = if self.trusts_peer() {
            forwarded_client(&request.fields, |ip| trust.is_proxy(ip))
        } else {
            untrusted_proxy = UntrustedProxy::of(request);
            ForwardedClient::default()
        };
        let is_secure = reported.is_secure.unwrap_or_else(|| self.has_tls());
        RequestClient { forwarded_ip: reported.ip, is_secure, untrusted_proxy }
    }
}

/// What a request says about its client, beyond the peer's address.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct RequestClient {
    forwarded_ip: Option<IpAddr>,
    /// The client uses TLS, to the listener or to a trusted proxy.
    pub(crate) is_secure: bool,
    pub(crate) untrusted_proxy: Option<UntrustedProxy>,
}

/// A peer that sends forwarding headers without being trusted. Only the diagnosis of problems uses
/// what it claims.
#[derive(Debug, Clone, Copy)]
pub(crate) struct UntrustedProxy {
    pub(crate) claims_https: bool,
}

impl UntrustedProxy {
    #[inline]
    fn of(request: &RequestHead<'_>) -> Option<Self> {
        use FieldKind::{Forwarded, XForwardedFor, XForwardedProto, XRealIp};

        let kinds = [XForwardedFor, XForwardedProto, XRealIp, Forwarded];
        if !kinds.into_iter().any(|kind| request.kinds.has(kind)) {
            return None;
        }
        Some(Self { claims_https: request.fields.get(XForwardedProto) == Some(b"https") })
    }
}

impl RequestClient {
    /// The address that a trusted proxy reports. Its port is unknown, and given as 0.
    #[inline]
    pub(crate) fn forwarded(self) -> Option<ClientAddr> {
        self.forwarded_ip.map(|ip| ClientAddr::Ip((ip, 0).into()))
    }

    /// The client's address, for a request from `peer`.
    #[inline]
    pub(crate) fn addr(self, peer: ClientAddr) -> ClientAddr {
        self.forwarded().unwrap_or(peer)
    }
}

/// Whether `Accept` begins with `text/html`, as browsers send it. Tools send nothing or `*/*`, and
/// get JSON.
pub(crate) fn prefers_html(accept: &[u8]) -> bool {
    let html = b"text/html";
    accept.len() >= html.len() && accept[..html.len()].eq_ignore_ascii_case(html)
}

/// `https` or `http`.
pub(crate) fn scheme(is_secure: bool) -> &'static str {
    if is_secure { "https" } else { "http" }
}

/// The result of routing a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RouteMatch {
    /// This route of the listener.
    Route(usize),
    /// The listener's default, as no route matches.
    Default,
    /// Respond locally with the allowed methods.
    Options,
    /// Respond locally to a pending ACME challenge.
    Challenge,
    /// Reject the request with this reason.
    Reject(Reason),
}

impl RouteMatch {
    /// For this result of the route table.
    #[inline]
    pub(crate) fn of(found: Option<usize>, view: &ListenerView) -> Self {
        match found {
            Some(index) => Self::Route(index),
            None if view.default.is_some() => Self::Default,
            None => Self::Reject(Reason::NoRoute),
        }
    }

    /// The route's plan, or the reason to reject the request.
    pub(crate) fn plan(self, view: &ListenerView) -> Result<&RoutePlan, Reason> {
        let plan = match self {
            Self::Route(index) => view.routes.get(index),
            Self::Default => view.default.as_ref(),
            // The exchange handles these before it needs a plan.
            Self::Options | Self::Challenge => return Err(Reason::NoRoute),
            Self::Reject(reason) => return Err(reason),
        };
        plan.ok_or(Reason::NoRoute)
    }

    /// The index of the route, if one matches.
    pub(crate) fn index(self) -> Option<usize> {
        if let Self::Route(index) = self { Some(index) } else { None }
    }

    /// The route, if one matches.
    pub(crate) fn route(self, view: &ListenerView) -> Option<&Route> {
        view.config.routes().get(self.index()?).map(AsRef::as_ref)
    }

    /// The pool that the request goes to, if it goes to one; `share`: which of several.
    pub(crate) fn pool(self, view: &ListenerView, pool_index: usize) -> Option<&Pool> {
        self.plan(view).ok()?.action.pool(pool_index).map(|pool| &**pool)
    }

    /// The route's filters, if it has any. Without a route, the listener's response filters.
    #[inline]
    pub(crate) fn filters(self, view: &ListenerView) -> Option<&RouteFilters> {
        self.plan(view).map_or(&view.unrouted, |plan| &plan.filters).as_deref()
    }
}
