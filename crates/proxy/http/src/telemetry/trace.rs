//! Distributed tracing: continues or starts a request's trace, and decides whether it is reported
//! as a span.

use evenkeel_config::{LogField, LogFields};
use evenkeel_http1::{FieldKind, Fields, Head, RequestHead, TraceContext, hex_digits};
use evenkeel_state::{ListenerView, Worker};

/// `sampled` and `random`. W3C Trace Context requires that other flags are cleared.
const KNOWN_FLAGS: u8 = 0b11;

/// The trace of a request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Trace {
    /// The context sent to the target if [`is_propagated`](Self::is_propagated) is set; otherwise
    /// the one that the client sent.
    pub(crate) context: TraceContext,
    /// The caller's span id, if the client sent one.
    pub(crate) parent: Option<[u8; 8]>,
    /// Tracing is enabled on this listener. Otherwise the trace is only used for the access log.
    pub(crate) is_propagated: bool,
}

impl Trace {
    /// The trace that a request belongs to, or a new one. `None` if neither tracing nor the access
    /// log has a use for it.
    pub(crate) fn of(
        worker: &Worker,
        view: &ListenerView,
        is_logged: bool,
        request: &RequestHead<'_>,
    ) -> Option<Self> {
        let sample = view.tracing;
        if sample.is_none() && !is_logged {
            return None;
        }
        let has_traceparent = request.kinds.has(FieldKind::Trace);
        let incoming = if has_traceparent { TraceContext::of(&request.fields) } else { None };
        let parent = incoming.map(|incoming| incoming.parent_id);
        let Some(sample) = sample else {
            return incoming.map(|context| Self { context, parent, is_propagated: false });
        };
        let context = match incoming {
            // We report no span, so the next hop keeps the incoming parent.
            Some(incoming) if !incoming.is_sampled() => incoming,
            Some(incoming) => TraceContext {
                parent_id: new_id(worker),
                flags: incoming.flags & KNOWN_FLAGS,
                ..incoming
            },
            None => {
                let high = worker.random();
                let low = worker.random();
                let mut trace_id = [0; 16];
                trace_id[..8].copy_from_slice(&high.to_be_bytes());
                trace_id[8..].copy_from_slice(&(low | 1).to_be_bytes());
                let flags = if sample.includes(low) { TraceContext::SAMPLED } else { 0 };
                TraceContext { trace_id, parent_id: new_id(worker), flags }
            }
        };
        Some(Self { context, parent, is_propagated: true })
    }

    /// Whether the request is reported as a span.
    pub(crate) fn is_reported(&self) -> bool {
        self.is_propagated && self.context.is_sampled()
    }

    /// Adds the headers for the target. `fields`: those of the client.
    pub(crate) fn add_to(&self, out: &mut Head, fields: &Fields<'_>) {
        // Without a valid `traceparent`, `tracestate` is meaningless.
        self.context.add_to(out, self.parent.is_some().then_some(fields));
    }

    /// The trace id, as tools show it.
    pub(crate) fn id_hex(&self) -> TraceIdHex {
        let mut name = [0; 32];
        name.iter_mut()
            .zip(hex_digits(&self.context.trace_id))
            .for_each(|(digit, value)| *digit = value);
        TraceIdHex(name)
    }
}

/// A trace id as 32 hexadecimal digits.
pub(crate) struct TraceIdHex([u8; 32]);

impl TraceIdHex {
    pub(crate) fn as_str(&self) -> &str {
        std::str::from_utf8(&self.0).unwrap_or_default()
    }
}

fn new_id(worker: &Worker) -> [u8; 8] {
    // It must not be zero.
    (worker.random() | 1).to_be_bytes()
}

/// What to keep of a request's text: for the log, if it is on (`logs`), and for a span.
pub(crate) fn fields_to_keep(logs: Option<LogFields>, trace: Option<Trace>) -> Option<LogFields> {
    if !trace.is_some_and(|trace| trace.is_reported()) {
        return logs;
    }
    let logged =
        LogField::ALL.into_iter().filter(|field| logs.is_some_and(|fields| fields.has(*field)));
    Some(logged.chain([LogField::UserAgent]).collect())
}
