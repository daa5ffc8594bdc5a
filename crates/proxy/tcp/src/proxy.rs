//! The proxy's interface to a worker.

use std::future::Future;
use std::rc::Rc;

use evenkeel_net::{BufferPool, Dial, DrainSignal, ResumedRelay, Stream};
use evenkeel_state::{AdmittedConnection, ClientInfo};
use evenkeel_types::Reason;

use crate::connection;
use crate::context::{LoopDetector, WorkerContext};

/// The TCP proxy of one worker.
#[derive(Debug)]
pub struct TcpProxy(Rc<WorkerContext>);

impl TcpProxy {
    /// A proxy that connects to targets with `dial`, except to those that `own_listeners` reports
    /// as looping back to this process.
    pub fn new(
        buffers: BufferPool,
        dial: impl Dial + 'static,
        own_listeners: impl LoopDetector + 'static,
    ) -> Self {
        Self(Rc::new(WorkerContext {
            buffers,
            dial: Box::new(dial),
            own_listeners: Box::new(own_listeners),
        }))
    }

    /// Serves one client from its first byte to its last.
    pub fn serve(
        &self,
        admitted: AdmittedConnection,
        client: Stream,
        drain: DrainSignal,
    ) -> impl Future<Output = ()> + use<> {
        connection::serve(Rc::clone(&self.0), admitted, client, None, drain)
    }

    /// Like [`TcpProxy::serve`], for a client whose pool has been chosen.
    pub fn serve_routed(
        &self,
        routed: connection::Routed,
        admitted: AdmittedConnection,
        client: Stream,
        drain: DrainSignal,
    ) -> impl Future<Output = ()> + use<> {
        connection::serve(Rc::clone(&self.0), admitted, client, Some(Box::new(routed)), drain)
    }

    /// Continues a connection that the old process of an upgrade has relayed so far.
    pub fn resume(
        &self,
        admitted: AdmittedConnection,
        resumed: ResumedRelay,
        drain: DrainSignal,
    ) -> impl Future<Output = ()> + use<> {
        connection::resume(Rc::clone(&self.0), admitted, resumed, drain)
    }

    /// Rejects a client that was not admitted.
    pub fn reject(&self, client_info: &ClientInfo, client: &Stream, reason: Reason) {
        connection::reject(client_info, client, reason);
    }
}
