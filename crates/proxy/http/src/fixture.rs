//! An in-memory fixture for tests of a single attempt: a client, and a lease on the only target.

use std::rc::Rc;
use std::time::Duration;

use evenkeel_net::rt::{Deadline, Instant};
use evenkeel_net::{BufferPool, DrainSignal, Stream};
use evenkeel_state::{AdmittedConnection, Lease, LeaseGrant, PoolRef, TriedTargets};
use evenkeel_types::PoolName;

use crate::downstream::client::Downstream;
use crate::transport::Transport;
use crate::worker_context::WorkerContext;
use evenkeel_test_support::memory::{ConnectionTask, MemoryStream, ProxyUnderTest, Simulation};

const CONFIG: &str = "[listener.front]\nbind = '127.0.0.1:0'\nprotocol = 'http'\npool = 'app'\n\
    [pool.app]\ntargets = ['10.0.0.1:1']\n";

/// Everything that an attempt needs.
pub(crate) struct Fixture {
    pub(crate) world: Simulation,
    pub(crate) shared: WorkerContext,
    pub(crate) admitted: AdmittedConnection,
    pub(crate) client: Downstream,
    /// The client's end of the connection.
    pub(crate) client_end: MemoryStream,
}

impl Fixture {
    pub(crate) fn new() -> Self {
        let world = Simulation::new(CONFIG, |_| Box::new(NoopProxy));
        let shared = WorkerContext::new(BufferPool::default(), Rc::new(world.network.clone()));
        let (client_end, admitted, stream) = world.admit();
        let client = Downstream::new(
            Transport::Http1(stream),
            shared.buffers.buffer(),
            Deadline::after(Duration::from_secs(10)),
            false,
        );
        Self { world, shared, admitted, client, client_end }
    }

    pub(crate) fn pool(&self) -> PoolRef {
        self.world.worker.pool(&PoolName::new("app").unwrap()).unwrap()
    }

    pub(crate) fn lease(&self) -> Lease {
        let caller = self
            .world
            .worker
            .selection_context(self.admitted.live.client, Instant::now().into_std());
        match self.pool().lease(&caller, &TriedTargets::default()) {
            Ok(LeaseGrant::Now(lease)) => lease,
            other => panic!("{other:?}"),
        }
    }
}

/// A proxy that serves no connections; the test drives them itself.
struct NoopProxy;

impl ProxyUnderTest for NoopProxy {
    fn serve(&self, _: AdmittedConnection, _: Stream, _: DrainSignal) -> ConnectionTask {
        Box::pin(async {})
    }
}
