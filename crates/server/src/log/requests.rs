//! Passes ended requests to the program that runs the balancer.

use std::sync::Arc;
use std::{io, thread};

use evenkeel_admin::take_tail_messages;
use evenkeel_admin_api::TailMessage;
use evenkeel_state::{Registry, TailFilter, TailSubscription};
use evenkeel_telemetry::log::inherit;

/// Calls `on_requests` until the registry is dropped. It gets a thread, because a terminal that is
/// paused blocks its writer.
pub(crate) fn watch(registry: &Arc<Registry>, on_requests: fn(&[TailMessage])) -> io::Result<()> {
    let subscription = registry.tail().subscribe(TailFilter::default());
    let mut subscription = subscription.ok_or(io::ErrorKind::QuotaExceeded)?;
    let registry = Arc::downgrade(registry);

    let poll = move || {
        while registry.strong_count() > 0 {
            thread::sleep(TailSubscription::POLL_INTERVAL);
            let messages = take_tail_messages(&mut subscription);
            if !messages.is_empty() {
                on_requests(&messages);
            }
        }
    };
    thread::Builder::new().name("evenkeel-tail".into()).spawn(inherit(poll)).map(drop)
}
