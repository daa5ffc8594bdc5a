//! The proxy's interface to a worker.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::future::{Future, poll_fn};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::{Rc, Weak};
use std::task::Poll;

use evenkeel_net::datagram::Batch;
use evenkeel_net::{BufferPool, Dial};
use evenkeel_state::Worker;
use evenkeel_types::ListenerName;

use crate::agents::AgentStreams;
use crate::handler::{Responder, SocketHandler};
use crate::listener::UdpListener;

/// The UDP proxy of one worker.
#[derive(Debug)]
pub struct UdpProxy(pub(crate) Rc<WorkerContext>);

#[derive(Debug)]
pub(crate) struct WorkerContext {
    pub(crate) worker: Rc<Worker>,
    responder: Responder,
    dial: Rc<dyn Dial>,
    pub(crate) buffers: BufferPool,
    /// The sessions that balancers have with this agent, by listener and id.
    pub(crate) sessions: RefCell<HashMap<(ListenerName, u64), Weak<UdpListener>>>,
    /// They belong to a new process.
    pub(crate) has_handed_over: Cell<bool>,
    /// Used by whichever socket has datagrams, and made for the first of them.
    batch: RefCell<Option<Batch>>,
}

impl WorkerContext {
    fn handler(&self, listener: &Rc<UdpListener>) -> std::io::Result<SocketHandler> {
        let agents = AgentStreams::new(Rc::clone(&self.dial), self.buffers.clone());
        SocketHandler::new(&self.worker, Rc::clone(listener), self.responder, agents)
    }
}

impl UdpProxy {
    /// A proxy for this worker, which reaches agents with `dial`.
    pub fn new(
        worker: &Rc<Worker>,
        responder: Responder,
        dial: impl Dial + 'static,
        buffers: BufferPool,
    ) -> Self {
        Self(Rc::new(WorkerContext {
            worker: Rc::clone(worker),
            responder,
            dial: Rc::new(dial),
            buffers,
            sessions: RefCell::default(),
            has_handed_over: Cell::new(false),
            batch: RefCell::default(),
        }))
    }

    /// Serves a socket until it is closed and its flows have ended.
    ///
    /// # Errors
    /// If the kernel has no resources for it.
    pub fn serve(
        &self,
        listener: Rc<UdpListener>,
    ) -> std::io::Result<impl Future<Output = ()> + use<>> {
        let shared = Rc::clone(&self.0);
        let mut handler = shared.handler(&listener)?;
        Ok(poll_fn(move |cx| {
            let mut batch = shared.batch.borrow_mut();
            let batch = batch.get_or_insert_default();
            match catch_unwind(AssertUnwindSafe(|| handler.poll(cx, batch))) {
                Ok(poll) => poll,
                // A bug, which has been reported. It costs the flows of this socket, but not the
                // socket.
                Err(_) => {
                    handler.count_panic();
                    if let Ok(fresh) = shared.handler(&listener) {
                        handler = fresh;
                    }
                    cx.waker().wake_by_ref();
                    Poll::Pending
                }
            }
        }))
    }

    /// Releases spare memory.
    pub fn release(&self) {
        // Not while it is in use.
        if let Ok(mut batch) = self.0.batch.try_borrow_mut() {
            *batch = None;
        }
    }
}
