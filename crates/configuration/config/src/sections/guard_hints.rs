//! Hints at guarded responses that a header rule of a route or its listener lets a CDN share.

use crate::Listener;
use evenkeel_schema::prelude::*;

/// A rule for `Cache-Control` is sent as it is written, so it must say whether a response is private.
pub(super) fn hint_at_shared_responses(
    cx: &ReadContext<'_>,
    listeners: &[NamedSection<'_, Listener>],
) {
    for NamedSection { value, position, .. } in listeners {
        let Some(listener) = value else { continue };
        let Some(http) = listener.http() else { continue };

        for route in listener.routes() {
            if route.leaves_sharing_open(&http.policies, listener.jwt()) {
                let message = format!(
                    "the `cache-control` in `headers.response` lets a CDN give the guarded responses of route {:?} to anyone",
                    route.shown_label()
                );
                cx.hint(position, message, "add `private` or `public` to that value");
            }
        }
    }
}
