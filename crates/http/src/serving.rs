//! The future of a connection's task, which alternates between idle and busy until one side closes.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use evenkeel_base::Reason;

use crate::h2::Two;
use crate::slot::{self, Guest, RequestSlot};

/// Serves a client from its first request to its last.
///
/// ```text
/// Idle ──bytes──▶ Busy: head ──whole──▶ exchange ──▶ Idle
///   │ end/timeout           │ malformed/late   │ close
///   ▼                       ▼                  ▼
///  gone                  refused ─────────▶ lingering ──▶ gone
/// ```
///
/// If the connection starts with HTTP/2, it stays busy from then on, and [`Two`] serves all its requests.
///
/// Every connection has one, so it is as small as possible.
pub(crate) enum Serving {
    /// `None` once it is over.
    Idle(Option<Box<Guest>>),
    /// The slot holds the connection.
    Busy(Box<dyn RequestSlot>),
}

// With what the runtime and the worker add, a task takes two cache lines; one more word would make it four.
const _: () = assert!(size_of::<Serving>() == 16);

impl Future for Serving {
    type Output = ();

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let serving = self.get_mut();
        loop {
            match serving {
                Self::Idle(None) => return Poll::Ready(()),
                Self::Idle(Some(guest)) => match ready!(guest.connection.poll_wait(cx)) {
                    Ok(()) => serving.begin(),
                    Err(reason) => serving.end(reason),
                },
                Self::Busy(slot) => {
                    // A panic costs this request, and nothing else.
                    let polled = catch_unwind(AssertUnwindSafe(|| slot.poll(cx)));
                    let next = match polled {
                        Ok(polled) => Some(ready!(polled)),
                        Err(_) => None,
                    };
                    *serving = Self::Idle(serving.take());
                    match next {
                        Some(Ok(())) if serving.is_stream() => serving.end(Reason::Finished),
                        Some(Ok(())) => {}
                        Some(Err(reason)) => serving.end(reason),
                        // The client is told, once, as of any other refusal.
                        None if serving.may_apologize() => serving.begin(),
                        None => serving.end(Reason::Internal),
                    }
                }
            }
        }
    }
}

impl Serving {
    /// A connection that has not sent anything yet.
    pub(crate) fn of(guest: Guest) -> Self {
        Self::Idle(Some(Box::new(guest)))
    }

    /// A stream of an HTTP/2 connection, whose only request has arrived.
    pub(crate) fn of_stream(guest: Guest) -> Self {
        let mut slot = guest.slots.take().unwrap_or_else(slot::new);
        slot.begin(Box::new(guest));
        Self::Busy(slot)
    }

    fn is_stream(&self) -> bool {
        matches!(self, Self::Idle(Some(guest)) if guest.connection.is_stream())
    }

    /// Takes the connection from wherever it is.
    fn take(&mut self) -> Option<Box<Guest>> {
        match std::mem::replace(self, Self::Idle(None)) {
            Self::Idle(guest) => guest,
            Self::Busy(mut slot) => {
                let guest = slot.end()?;
                guest.slots.put(slot);
                Some(guest)
            }
        }
    }

    fn begin(&mut self) {
        if let Some(mut guest) = self.take() {
            let mut slot: Box<dyn RequestSlot> = if guest.connection.switches() {
                Box::new(Two::new(Self::of_stream))
            } else {
                guest.slots.take().unwrap_or_else(slot::new)
            };
            slot.begin(guest);
            *self = Self::Busy(slot);
        }
    }

    fn end(&mut self, reason: Reason) {
        if let Some(guest) = self.take() {
            guest.connection.end(reason);
        }
    }

    fn may_apologize(&mut self) -> bool {
        match self {
            Self::Idle(Some(guest)) => guest.connection.may_apologize(),
            _ => false,
        }
    }
}
