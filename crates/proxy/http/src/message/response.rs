//! Parses a target's response and writes the head for the client.

use evenkeel_http1::{
    FieldKind, FieldKinds, Framing, GRPC_STATUS, GrpcStatus, Head, HeadLimits, ParseProgress,
    ParseStatus, RepairOutcome, RequestInfo, ResponseHead, Version, parse_response,
    repair_response_head, response_error_reason,
};
use evenkeel_net::{Buffer, Pooled};
use evenkeel_state::Lease;
use evenkeel_tunnel_transport::websocket::AcceptKey;
use evenkeel_types::Reason;

use crate::body::filter_chain::BodyFilters;
use crate::body::framing::FramingMode;
use crate::piko;
use crate::worker_context::{DateCache, WorkerContext};

/// The header that reports how many attempts we made before an error. A balancer in front of us
/// does not retry such a request, so that the retries of the two do not multiply.
pub(crate) const ATTEMPTS_HEADER: &str = "x-evenkeel-tries";

/// The header with which an agent reports to its balancer that no server has seen the request, and
/// why, so that the balancer can retry on another agent. It is never forwarded: a server must not
/// be able to trigger a retry.
pub(crate) const UNSENT_HEADER: &str = "x-evenkeel-unsent";

/// The head of a response for the client, and what is known about its body.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) framing: Framing,
    pub(crate) mode: FramingMode,
    /// The target's connection can serve another request.
    pub(crate) target_keep_alive: bool,
    /// The target switches protocols.
    pub(crate) upgrade: bool,
    /// The client's connection closes after this response.
    pub(crate) close: bool,
    /// An error that another balancer has already retried, so we do not.
    pub(crate) is_retried: bool,
    /// Why no server has seen the request, if the response says so; see [`UNSENT_HEADER`].
    pub(crate) unsent: Option<Reason>,
    /// The response looks like the error of a Piko agent that got no response from its server; see
    /// [`piko::is_unreachable`].
    pub(crate) is_piko_unreachable: bool,
    /// The status of a gRPC call, if the head has it already.
    pub(crate) grpc_status: Option<GrpcStatus>,
    /// The head for the client.
    pub(crate) head: Pooled<Head>,
    /// The filters of its body. One that changes the length needs [`Response::reframe`].
    pub(crate) body_filters: BodyFilters,
}

impl Response {
    /// A response that does not come from a target. Its head declares this framing.
    pub(crate) fn local(status: u16, head: Pooled<Head>, framing: Framing, close: bool) -> Self {
        Self {
            status,
            framing,
            mode: match framing {
                Framing::UntilClose => FramingMode::Reframe { chunked: false },
                _ => FramingMode::PassThrough,
            },
            target_keep_alive: false,
            upgrade: false,
            close,
            is_retried: false,
            unsent: None,
            is_piko_unreachable: false,
            grpc_status: None,
            head,
            body_filters: BodyFilters::default(),
        }
    }

    /// Whether only the close of the connection shows the client where the body ends.
    pub(crate) fn is_close_delimited(&self) -> bool {
        self.mode == FramingMode::Reframe { chunked: false }
            || (self.framing == Framing::UntilClose && self.mode == FramingMode::PassThrough)
    }
}

/// Limits on what a target sends, other than its body.
pub(crate) fn response_limits(lease: &Lease) -> HeadLimits {
    let config = &lease.pool().config;
    let head_bytes = config.max_head_bytes as usize;
    let headers = usize::from(config.max_headers);
    HeadLimits { head_bytes, headers, target_bytes: 0 }
}

/// The context that is needed to parse a response.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ResponseContext {
    pub(crate) request: RequestInfo,
    pub(crate) limits: HeadLimits,
    pub(crate) version: Version,
    /// Keep the client's connection after this response, if the response allows it.
    pub(crate) keep_alive: bool,
    /// See [`repair_response_head`].
    pub(crate) lenient: bool,
    /// The request is a gRPC call.
    pub(crate) grpc: bool,
    /// For a WebSocket of an HTTP/2 client: the required `Sec-WebSocket-Accept`. Responses with a
    /// 2xx status are invalid, too, since the client would mistake them for an open WebSocket
    /// (RFC 8441 §5).
    pub(crate) websocket_accept: Option<AcceptKey>,
}

impl ResponseContext {
    /// Reads a response from the buffer; `None` if more bytes are needed. Repairs a malformed head
    /// where possible.
    pub(crate) fn read(
        &self,
        buffer: &mut Buffer,
        progress: &mut ParseProgress,
        shared: &WorkerContext,
    ) -> Result<Option<Response>, Reason> {
        self.read_strict(buffer, progress, shared).or_else(|reason| {
            match repair_response_head(
                buffer.filled(),
                reason,
                self.lenient,
                self.limits.head_bytes,
            ) {
                RepairOutcome::Incomplete => Ok(None),
                RepairOutcome::Unrepairable => Err(reason),
                RepairOutcome::Repaired(taken, head) => {
                    buffer.replace(taken, &head);
                    let repaired = self.read_strict(buffer, progress, shared);
                    // The target may see the end of such a response elsewhere.
                    repaired
                        .map(|read| read.map(|own| Response { target_keep_alive: false, ..own }))
                }
            }
            .map_err(response_error_reason)
        })
    }

    #[inline]
    fn read_strict(
        &self,
        buffer: &mut Buffer,
        progress: &mut ParseProgress,
        shared: &WorkerContext,
    ) -> Result<Option<Response>, Reason> {
        let scratch = &mut shared.scratch.borrow_mut();
        let parsed = parse_response(buffer.filled(), &self.limits, self.request, progress, scratch);
        let upstream = match parsed {
            Ok(ParseStatus::Complete(upstream)) => upstream,
            Ok(ParseStatus::Partial) => return Ok(None),
            Err(reason) => return Err(reason),
        };
        if self
            .websocket_accept
            .is_some_and(|accept| !is_valid_websocket_response(&upstream, &accept))
        {
            return Err(Reason::BadResponse);
        }
        let mode = match (upstream.framing, self.version) {
            (Framing::UntilClose, Version::Http11) => FramingMode::Reframe { chunked: true },
            (Framing::Chunked, Version::Http10) => FramingMode::Reframe { chunked: false },
            _ => FramingMode::PassThrough,
        };
        let upgrade = upstream.status == 101;
        let mut reply = Response {
            status: upstream.status,
            framing: upstream.framing,
            mode,
            target_keep_alive: upstream.keep_alive,
            upgrade,
            close: false,
            is_retried: upstream.status >= 400 && upstream.fields.find(ATTEMPTS_HEADER).is_some(),
            unsent: None,
            is_piko_unreachable: upstream.status == 502
                && piko::is_unreachable(&upstream, buffer.filled()),
            grpc_status: None,
            head: shared.buffers.head(),
            body_filters: BodyFilters::default(),
        };
        if self.grpc {
            reply.grpc_status = upstream.fields.find(GRPC_STATUS).map(GrpcStatus::from_bytes);
        }
        reply.close = !upgrade && (!self.keep_alive || reply.is_close_delimited());
        write_downstream_head(&mut reply, &upstream, self.version, &shared.clock);
        if (upstream.status >= 500 || upstream.status == 404 || self.grpc)
            && let Some(value) = upstream.fields.find(UNSENT_HEADER)
        {
            reply.unsent = Some(unsent_reason(value));
            reply.head.remove(UNSENT_HEADER);
        }
        let head_len = upstream.head_len;
        buffer.consume(head_len);
        Ok(Some(reply))
    }
}

impl Response {
    /// Prepares the head for a body whose length is not known in advance.
    pub(crate) fn reframe(&mut self, version: Version) {
        let chunked = version != Version::Http10;
        self.head.remove_if(|name| {
            name.is("content-length")
                || name.is("transfer-encoding")
                || (!chunked && name.is("connection"))
        });
        if chunked {
            self.head.add("transfer-encoding", "chunked");
        } else {
            self.close = true;
            write_persistence(&mut self.head, true, version);
        }
        self.mode = FramingMode::Reframe { chunked };
    }
}

/// Maps unknown values to a reason that counts against the target, so that an agent's resource
/// shortage is not mistaken for ours.
fn unsent_reason(value: &[u8]) -> Reason {
    [Reason::ConnectRefused, Reason::ConnectTimeout, Reason::Unreachable, Reason::NoRoute]
        .into_iter()
        .find(|reason| reason.as_str().as_bytes() == value)
        .unwrap_or(Reason::ConnectFailed)
}

fn is_valid_websocket_response(upstream: &ResponseHead<'_>, accept: &AcceptKey) -> bool {
    match upstream.status {
        101 => upstream.fields.find("sec-websocket-accept") == Some(accept),
        200..=299 => false,
        _ => true,
    }
}

fn write_downstream_head(
    reply: &mut Response,
    upstream: &ResponseHead<'_>,
    version: Version,
    clock: &DateCache,
) {
    let out = &mut *reply.head;
    out.start_response(upstream.status, upstream.reason);
    out.add_received(&upstream.fields, FieldKinds::NONE);
    let is_chunked = match reply.mode {
        FramingMode::PassThrough => upstream.framing == Framing::Chunked,
        FramingMode::Reframe { chunked } => chunked,
    };
    if is_chunked {
        out.add("transfer-encoding", "chunked");
    }
    if let Some(protocol) = upstream.upgrade {
        out.add("connection", b"upgrade");
        out.add("upgrade", protocol);
    } else if upstream.status >= 200 {
        if !upstream.kinds.has(FieldKind::Date) {
            // A proxy with a clock adds a missing `Date` (RFC 9110 §6.6.1).
            clock.add_date(out);
        }
        if upstream.status == 426 {
            out.add("connection", b"upgrade");
        }
        write_persistence(out, reply.close, version);
    }
}

pub(crate) fn write_persistence(out: &mut Head, close: bool, version: Version) {
    if close {
        out.add("connection", b"close");
    } else if version == Version::Http10 {
        out.add("connection", b"keep-alive");
    }
}
