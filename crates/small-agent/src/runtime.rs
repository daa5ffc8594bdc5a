//! Keeps the agent's tunnels, logs what happens to them, and drains them.

use std::cell::Cell;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::time::Duration;

use evenkeel_agent::{AgentRuntime, EndpointUrl, RemoteEndpoint, ResumeTable, TunnelSupervisor};
use evenkeel_net::rt::{self, mpsc};
use evenkeel_net::{BufferPool, Drain, DrainSignal, Stream};
use evenkeel_types::{AgentId, NodeName};

use crate::log::log;
use crate::server::Server;
use crate::udp::UdpServer;

/// A cluster moves the tunnels to different nodes, so that one node can fail.
const TUNNEL_COUNT: usize = 2;
/// How often spare buffers are freed.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);

/// How long a stopping agent relays datagrams. The balancer may still send some, and replies follow.
const DATAGRAM_GRACE: Duration = Duration::from_secs(2);

/// What the streams of an endpoint lead to.
pub(crate) enum Backend {
    Streams(Server),
    Datagrams(Rc<UdpServer>),
}

/// An agent that is serving.
pub(crate) struct Agent {
    drain: Drain,
    /// Each tunnel and each connection holds a sender, so this closes after the last of them.
    tasks: mpsc::Receiver<()>,
}

impl Agent {
    pub(crate) fn start(services: impl Iterator<Item = (Rc<RemoteEndpoint>, Backend)>) -> Self {
        let drain = Drain::default();
        let (sender, tasks) = mpsc::channel(1);
        let buffers = BufferPool::default();
        let resume_table = ResumeTable::default();
        for (remote, backend) in services {
            let runtime = Runtime {
                remote,
                backend: Rc::new(backend),
                buffers: buffers.clone(),
                tasks: sender.downgrade(),
                leaving: drain.signal(),
                has_logged_urls: Rc::default(),
            };
            let id = AgentId(RandomState::new().hash_one(()));
            for _ in 0..TUNNEL_COUNT {
                let (remote, resume_table) = (Rc::clone(&runtime.remote), resume_table.clone());
                runtime.track(TunnelSupervisor::supervise(
                    runtime.clone(),
                    remote,
                    id,
                    resume_table,
                ));
            }
        }

        rt::spawn_local(async move {
            loop {
                rt::sleep(TRIM_INTERVAL).await;
                buffers.tick();
            }
        });
        Self { drain, tasks }
    }

    /// Takes no further streams, and waits until the open ones have finished.
    pub(crate) async fn stop(mut self) {
        self.drain.start();
        self.tasks.recv().await;
    }
}

#[derive(Clone)]
struct Runtime {
    remote: Rc<RemoteEndpoint>,
    backend: Rc<Backend>,
    buffers: BufferPool,
    tasks: mpsc::WeakSender<()>,
    leaving: DrainSignal,
    has_logged_urls: Rc<Cell<bool>>,
}

impl Runtime {
    /// The balancer, or one of its nodes, as the log names it.
    fn peer(&self, node: Option<&NodeName>) -> String {
        let address = &self.remote.address;
        node.map_or_else(|| address.to_string(), |node| format!("node {node} of {address}"))
    }
}

impl AgentRuntime for Runtime {
    fn serve(&self, stream: Stream) {
        let backend = Rc::clone(&self.backend);
        let buffers = self.buffers.clone();
        let leaving = self.leaving.clone();
        self.track(async move {
            match &*backend {
                Backend::Streams(server) => server.serve(stream, &buffers).await,
                Backend::Datagrams(server) => {
                    let stopped = async {
                        leaving.started().await;
                        rt::sleep(DATAGRAM_GRACE).await;
                    };
                    // Boxed, since a connection has no use for its memory.
                    Box::pin(rt::either(server.serve(stream, &buffers), stopped)).await;
                }
            }
        });
    }

    fn track(&self, task: impl Future<Output = ()> + 'static) {
        rt::spawn_holding(task, self.tasks.upgrade());
    }

    async fn leaving(&self) {
        self.leaving.started().await;
    }

    fn report_error(&self, error: Option<&str>) {
        if let Some(cause) = error {
            let (peer, endpoint) = (self.peer(None), &self.remote.endpoint);
            log!("error: {endpoint}: cannot connect to {peer} as an agent: {cause}; trying again");
        }
    }

    fn report_tunnel(&self, node: Option<&NodeName>) {
        log!("{}: opened a tunnel to {}", self.remote.endpoint, self.peer(node));
    }

    fn report_urls(&self, urls: &[EndpointUrl]) {
        if self.has_logged_urls.replace(true) {
            return;
        }

        let endpoint = &self.remote.endpoint;
        for EndpointUrl { url, needs_header } in urls {
            let header =
                needs_header.then(|| format!(" with the header x-piko-endpoint: {endpoint}"));
            log!("endpoint {endpoint} is reachable at {url}{}", header.unwrap_or_default());
        }
    }

    fn report_loss(&self, node: Option<&NodeName>, cause: &str) {
        log!("{}: lost a tunnel to {}: {cause}", self.remote.endpoint, self.peer(node));
    }

    fn report_renewal(&self, error: Option<&str>) {
        let peer = self.peer(None);
        match error {
            Some(cause) => {
                log!("error: {peer} has not accepted the new token: {cause}; trying again");
            }
            None => log!("{peer} has accepted the new token"),
        }
    }

    fn count_tunnel(&self, _is_opened: bool) {}

    fn buffers(&self) -> &BufferPool {
        &self.buffers
    }
}
