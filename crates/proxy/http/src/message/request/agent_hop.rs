//! Keeps an agent's own hop out of `Forwarded`. Many servers read only the last element, and a tunnel
//! has neither the client's address nor its scheme.

use evenkeel_http1::{FieldKind, ForwardingInfo, Head, add_forwarded, forwarded_for};

use crate::filters::RequestContext;

const FORWARDED: &str = "Forwarded";
/// Begins the parameter with Evenkeel's marks for loop detection.
const MARKS_PREFIX: &[u8] = b"by=_ek";

/// Replaces `Forwarded` by a value whose last element describes the balancer's client.
#[inline(never)]
pub(super) fn hide(out: &mut Head, ctx: &RequestContext<'_>, own: &ForwardingInfo<'_>) {
    let fields = &ctx.request.fields;
    let client = forwarded_for(fields);
    let reported = ForwardingInfo { client, proto: ctx.scheme(), trust: false, ..*own };
    let mut derived = ctx.parse_ctx.buffers.head();
    add_forwarded(&mut derived, fields, &reported);
    let derived = derived.get("forwarded").unwrap_or_default();

    out.remove("forwarded");
    match fields.values(FieldKind::Forwarded).next_back() {
        Some(received) if is_from_balancer(received, derived) => out.add_with(FORWARDED, |value| {
            value.extend_from_slice(received);
            value.extend_from_slice(own.mark.as_bytes());
        }),
        // Piko writes only `X-Forwarded-For`, and passes on the `Forwarded` of its client.
        _ => out.add(FORWARDED, derived),
    }
}

/// Whether the last element of `received` names the same client as `derived`, and ends in marks.
fn is_from_balancer(received: &[u8], derived: &[u8]) -> bool {
    let is_separator = |byte: &u8| *byte == b';';
    let element = received.rsplit(|byte| *byte == b',').next().unwrap_or_default();
    let mut parameters = element.trim_ascii().split(is_separator);

    parameters.next() == derived.split(is_separator).next()
        && parameters.next_back().is_some_and(|last| last.starts_with(MARKS_PREFIX))
}
