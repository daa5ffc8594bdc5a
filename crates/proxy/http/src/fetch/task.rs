//! A fetch that owns its state, so that it can outlive the client that has caused it.
//!
//! While a client waits for it, that client's task polls it, and the client's connection shows its
//! target. If the connection is closed, the fetch is dropped with it. A fetch that goes on without a
//! client has an entry of its own in the list of connections.

use std::cell::Cell;
use std::future::poll_fn;
use std::pin::Pin;
use std::rc::Rc;
use std::task::{Context, Poll};

use evenkeel_net::rt::{self, oneshot};
use evenkeel_state::{AdmittedConnection, ConnectionGuard, ConnectionState, FetchKind};
use evenkeel_types::TargetId;

/// The target that a fetch has selected last.
pub(crate) type CurrentTarget = Rc<Cell<Option<TargetId>>>;

/// A fetch, and what follows it.
pub(crate) struct FetchTask<T> {
    future: Pin<Box<dyn Future<Output = T>>>,
    target: CurrentTarget,
    /// The target that the entry of its present owner shows.
    shown: Option<TargetId>,
}

impl<T: 'static> FetchTask<T> {
    /// The fetch in `future` must note its targets in `target`.
    pub(crate) fn new(future: Pin<Box<dyn Future<Output = T>>>, target: CurrentTarget) -> Self {
        Self { future, target, shown: None }
    }

    pub(crate) fn target(&self) -> &CurrentTarget {
        &self.target
    }

    /// Polls the fetch, and lets `entry` show its target.
    pub(crate) fn poll(&mut self, cx: &mut Context<'_>, entry: &ConnectionState) -> Poll<T> {
        let polled = self.future.as_mut().poll(cx);
        if self.shown != self.target.get() {
            self.shown = self.target.get();
            entry.set_target(self.shown);
        }
        polled
    }

    /// Polls a fetch that has an entry of its own. `None`: that entry was closed.
    pub(crate) fn poll_listed(
        &mut self,
        cx: &mut Context<'_>,
        entry: &mut FetchEntry,
    ) -> Poll<Option<T>> {
        match entry.poll_closed(cx) {
            Poll::Ready(()) => Poll::Ready(None),
            Poll::Pending => self.poll(cx, &entry.listed).map(Some),
        }
    }

    /// Continues in a task of its own, until it ends, is closed, or `is_useless` becomes ready. Its
    /// result is dropped.
    pub(crate) fn detach(
        mut self,
        mut entry: FetchEntry,
        is_useless: impl Future<Output = ()> + 'static,
    ) {
        self.shown = None;
        drop(rt::spawn_local(async move {
            let run = poll_fn(|cx| self.poll_listed(cx, &mut entry));
            rt::either(run, is_useless).await;
        }));
    }
}

/// The entry of a fetch without a client in the list of connections.
#[derive(Debug)]
pub(crate) struct FetchEntry {
    listed: ConnectionGuard,
    closed: oneshot::Receiver<()>,
}

impl FetchEntry {
    /// Lists a fetch that this client has caused, until the entry is dropped.
    pub(crate) fn new(admitted: &AdmittedConnection, kind: FetchKind) -> Self {
        let listed = admitted.list_fetch(kind);
        let (close, closed) = oneshot::channel();
        listed.on_close(move || _ = close.send(()));
        Self { listed, closed }
    }

    pub(crate) fn set_target(&self, target: TargetId) {
        self.listed.set_target(Some(target));
    }

    /// Ready once an operator or a deployment has closed it. It must not be polled afterwards.
    pub(crate) fn poll_closed(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        Pin::new(&mut self.closed).poll(cx).map(drop)
    }
}
