//! Lets a filter follow a request to its end.

use std::cell::RefCell;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use evenkeel_http1::Head;
use evenkeel_types::{Labels, TargetAddr};

use super::{Request, Response, ResponseEdit};

/// A filter's state for one request, with the hooks that follow its `request`. Register it with
/// [`Request::observe`].
///
/// The hooks run on the worker and must not block; spawn a task for anything that waits. A panic before
/// [`end`](Self::end) fails the request, and `end` still follows.
pub trait Observer: 'static {
    /// An attempt has brought no response, or one that the pool retries. Another attempt may follow.
    fn attempt_failed(&mut self, _attempt: &FailedAttempt<'_>) {}

    /// May change the head of the final response, as with [`Request::on_response`].
    fn response(&mut self, _response: &mut Response<'_>) {}

    /// The request has ended. This is called exactly once, also after an error, or if the client has left.
    fn end(self, _end: &RequestEnd<'_>)
    where
        Self: Sized,
    {
    }
}

/// A target of a pool.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Target {
    /// As configured or discovered.
    pub address: TargetAddr,
    /// Its `name`, or that of its agent, container or Consul instance.
    pub name: Option<String>,
    /// What subsets select it by.
    pub labels: Labels,
}

/// An attempt to get a response from a target that has failed.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct FailedAttempt<'a> {
    /// The name of the target's pool.
    pub pool: &'a str,
    /// Where the attempt went.
    pub target: Target,
    /// As in the access log, such as `connect-refused`. It is `target-failed` for a status in `retry.on`.
    pub reason: &'static str,
    /// The time since the request's head arrived.
    pub elapsed: Duration,
}

/// How a request has ended. The values are those of its line in the access log.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct RequestEnd<'a> {
    /// Such as `finished`, `client-closed` or `no-target`.
    pub reason: &'static str,
    /// `None` if no response has begun.
    pub status: Option<u16>,
    /// The client's address, as access rules see it; `None` on a unix socket.
    pub client: Option<IpAddr>,
    /// The name of the pool that it went to, if any.
    pub pool: Option<&'a str>,
    /// The target of its last attempt; `None` if there was none, as for a response from the cache.
    pub target: Option<Target>,
    /// How many attempts it took.
    pub attempts: u32,
    /// The bytes of the request that were read from the client, with its head.
    pub bytes_in: u64,
    /// The bytes of the response that were written to the client, with its head.
    pub bytes_out: u64,
    /// How long it waited in the pool's queue.
    pub queued: Duration,
    /// The time until it had a connection to its target; zero for one that was open already.
    pub connected: Duration,
    /// The time until the head of the target's response; `None` without one.
    pub first_byte: Option<Duration>,
    /// The time from its head to its end.
    pub total: Duration,
    head: Option<&'a Head>,
}

impl Target {
    #[doc(hidden)]
    pub fn new(address: TargetAddr, name: Option<String>, labels: Labels) -> Self {
        Self { address, name, labels }
    }
}

impl<'a> FailedAttempt<'a> {
    #[doc(hidden)]
    pub fn new(pool: &'a str, target: Target, reason: &'static str, elapsed: Duration) -> Self {
        Self { pool, target, reason, elapsed }
    }
}

impl<'a> RequestEnd<'a> {
    #[doc(hidden)]
    pub fn new(head: &'a Head) -> Self {
        Self { head: Some(head), ..Self::default() }
    }

    /// The request's method, as a target gets it.
    pub fn method(&self) -> &'a str {
        self.head.map_or("", Head::method)
    }

    /// The request's path and query, as a target gets them.
    pub fn path_and_query(&self) -> &'a str {
        self.head.map_or("", Head::target)
    }

    /// The first value of a header of the request, as a target gets it.
    pub fn header(&self, name: &str) -> Option<&'a [u8]> {
        self.head?.get(name)
    }
}

impl Request<'_> {
    /// Calls the hooks of `observer` for the rest of this request.
    ///
    /// A filter has one observer for each request. If it runs again, as on a `next_route`, the first one
    /// stays, and this one is dropped.
    pub fn observe(&mut self, observer: impl Observer) {
        let state = &mut *self.filtering;
        let filter = state.current;
        if !state.observers.has(filter) {
            state.observers.0.get_mut().push((filter, Box::new(observer)));
        }

        let is_its_hook =
            |edit: &ResponseEdit| matches!(edit, ResponseEdit::Observer(own) if *own == filter);
        if !state.edits.iter().any(is_its_hook) {
            state.edits.push(ResponseEdit::Observer(filter));
        }
    }
}

/// Tells the filters of a program apart, by their address.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FilterId(usize);

impl FilterId {
    /// The identity of this filter.
    pub fn of<F: ?Sized>(filter: &F) -> Self {
        Self(std::ptr::from_ref(filter).addr())
    }
}

/// The observers of one request, in the order of their filters.
#[derive(Default)]
pub struct Observers(RefCell<Vec<(FilterId, Box<dyn DynObserver>)>>);

impl Observers {
    /// Whether no filter observes the request.
    pub fn is_empty(&self) -> bool {
        self.0.borrow().is_empty()
    }

    /// Whether this filter observes the request.
    pub fn has(&self, filter: FilterId) -> bool {
        self.0.borrow().iter().any(|(own, _)| *own == filter)
    }

    /// Calls [`Observer::attempt_failed`] on each.
    pub fn attempt_failed(&mut self, attempt: &FailedAttempt<'_>) {
        self.0.get_mut().iter_mut().for_each(|(_, observer)| observer.on_failure(attempt));
    }

    /// Calls [`Observer::end`] on each, the last one first.
    pub fn end(self, end: &RequestEnd<'_>) {
        for (_, observer) in self.0.into_inner().into_iter().rev() {
            contain_panic(|| observer.on_end(end));
        }
    }

    pub(super) fn response(&self, filter: FilterId, response: &mut Response<'_>) {
        if let Some((_, observer)) = self.0.borrow_mut().iter_mut().find(|(own, _)| *own == filter)
        {
            observer.on_response(response);
        }
    }
}

impl std::fmt::Debug for Observers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Observers").finish_non_exhaustive()
    }
}

/// A request ends in a destructor, perhaps during another panic. A panic that left the hook would keep the
/// other filters from their call, or abort the process. The panic hook has reported it.
pub(super) fn contain_panic(hook: impl FnOnce()) {
    let _ = catch_unwind(AssertUnwindSafe(hook));
}

trait DynObserver {
    fn on_failure(&mut self, attempt: &FailedAttempt<'_>);
    fn on_response(&mut self, response: &mut Response<'_>);
    fn on_end(self: Box<Self>, end: &RequestEnd<'_>);
}

impl<O: Observer> DynObserver for O {
    fn on_failure(&mut self, attempt: &FailedAttempt<'_>) {
        self.attempt_failed(attempt);
    }

    fn on_response(&mut self, response: &mut Response<'_>) {
        self.response(response);
    }

    fn on_end(self: Box<Self>, end: &RequestEnd<'_>) {
        self.end(end);
    }
}
