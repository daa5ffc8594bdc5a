//! The side of a fetch that has sent the request, and that waits for the response.

use std::cell::Cell;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;

use evenkeel_net::Buffer;
use evenkeel_net::rt::{Deadline, Instant};
use evenkeel_types::TargetId;

use crate::body::endpoints::{BodyInput, BodySource};
use crate::downstream::client::Downstream;
use crate::downstream::client_stream::ClientVersion;
use crate::worker_context::WorkerContext;

/// Who has sent a request.
#[derive(Debug)]
pub(crate) enum Requester<'r> {
    /// A client, which may still be sending its body, gets interim responses, and may leave.
    Client(&'r mut Downstream),
    /// The proxy, which has the whole request and waits for the final response.
    Proxy(&'r mut OwnRequester),
}

/// The state of a request that the proxy sends itself.
#[derive(Debug)]
pub(crate) struct OwnRequester {
    deadline: Deadline,
    has_total_deadline: bool,
    /// Stays empty, since no part of the body is left to receive.
    buffer: Buffer,
    /// The HTTP version of the client that has caused the request.
    pub(crate) version: ClientVersion,
    /// The address that this client has connected to, if the target is told.
    pub(crate) local_addr: Option<SocketAddr>,
    /// Where the selected target is noted, unless the client's connection shows it.
    pub(crate) target: Option<Rc<Cell<Option<TargetId>>>>,
}

impl OwnRequester {
    pub(crate) fn new(shared: &WorkerContext) -> Self {
        Self {
            // Each wait sets it.
            deadline: shared.deadlines.take().unwrap_or_else(|| Deadline::after(Duration::ZERO)),
            has_total_deadline: false,
            buffer: shared.buffers.buffer(),
            version: ClientVersion::Http1,
            local_addr: None,
            target: None,
        }
    }

    /// Keeps its timer for another request.
    pub(crate) fn recycle(self, shared: &WorkerContext) {
        shared.deadlines.put(self.deadline);
    }
}

impl Requester<'_> {
    /// The same requester, for a shorter time.
    #[inline]
    pub(crate) fn reborrow(&mut self) -> Requester<'_> {
        match self {
            Self::Client(client) => Requester::Client(client),
            Self::Proxy(own) => Requester::Proxy(own),
        }
    }

    /// The client, if it has sent the request itself.
    #[inline]
    pub(crate) fn client(&self) -> Option<&Downstream> {
        match self {
            Self::Client(client) => Some(client),
            Self::Proxy(_) => None,
        }
    }

    pub(crate) fn version(&self) -> ClientVersion {
        match self {
            Self::Client(client) => client.version(),
            Self::Proxy(own) => own.version,
        }
    }

    /// The address that the client has connected to.
    pub(crate) fn local_addr(&self) -> Option<SocketAddr> {
        match self {
            Self::Client(client) => client.local_addr(),
            Self::Proxy(own) => own.local_addr,
        }
    }

    /// Where the rest of the request's body comes from.
    #[inline]
    pub(crate) fn source(&mut self) -> BodySource<'_> {
        match self {
            Self::Client(client) => client.source(),
            Self::Proxy(own) => BodySource { input: BodyInput::None, buffer: &mut own.buffer },
        }
    }

    /// Whether the request's body has been read ahead into a file.
    #[inline]
    pub(crate) fn is_spooled(&self) -> bool {
        self.client().is_some_and(|client| client.extras.spooled().is_some())
    }

    /// See [`Downstream::is_gone`].
    #[inline]
    pub(crate) fn is_gone(&mut self, cx: &mut Context<'_>, is_being_read: bool) -> bool {
        match self {
            Self::Client(client) => client.is_gone(cx, is_being_read),
            Self::Proxy(_) => false,
        }
    }

    /// Whether the client's own deadline has passed.
    #[inline]
    pub(crate) fn is_past_deadline(&self) -> bool {
        self.client().is_some_and(Downstream::is_past_deadline)
    }

    /// Sets the deadline for one phase of the request.
    #[inline]
    pub(crate) fn set_deadline(&mut self, now: Instant, timeout: Duration) {
        match self {
            Self::Client(client) => client.set_deadline(now, timeout),
            Self::Proxy(own) => own.deadline.set_from(now, timeout),
        }
    }

    #[inline]
    pub(crate) fn poll_deadline(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.deadline().poll_expired(cx)
    }

    #[inline]
    pub(crate) fn deadline(&mut self) -> &mut Deadline {
        match self {
            Self::Client(client) => &mut client.deadline,
            Self::Proxy(own) => &mut own.deadline,
        }
    }

    /// Lets [`Self::gives_up`] end after this time.
    pub(crate) fn set_total_deadline(&mut self, left: Duration) {
        self.set_deadline(Instant::now(), left);
        match self {
            Self::Client(client) => client.has_total_deadline = true,
            Self::Proxy(own) => own.has_total_deadline = true,
        }
    }

    pub(crate) fn has_total_deadline(&self) -> bool {
        match self {
            Self::Client(client) => client.has_total_deadline,
            Self::Proxy(own) => own.has_total_deadline,
        }
    }

    /// Waits until the client disconnects, or until its own deadline or the total timeout.
    pub(crate) async fn gives_up(&mut self) {
        match self {
            Self::Client(client) => client.disconnected().await,
            Self::Proxy(own) if own.has_total_deadline => {
                poll_fn(|cx| own.deadline.poll_expired(cx)).await;
            }
            Self::Proxy(_) => std::future::pending().await,
        }
    }
}
