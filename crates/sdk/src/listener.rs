//! The application as an agent.

use std::hash::{BuildHasher, RandomState};
use std::io;
use std::rc::Rc;

use evenkeel_agent::{AgentRuntime, RemoteEndpoint, ResumeTable, TunnelSupervisor};
use evenkeel_net::{BufferPool, Stream, rt};
use evenkeel_types::AgentId;
use tokio::sync::{mpsc, watch};

use crate::connection::Connection;
use crate::worker::{self, StartupSender};

/// A cluster moves the tunnels to different nodes, so that one node can fail.
const TUNNEL_COUNT: usize = 2;
/// How many connections may wait to be accepted. Further ones are rejected unread, so the balancer
/// retries with another agent.
const BACKLOG: usize = 1024;

/// Serves an endpoint until it is closed or dropped. It connects again by itself, and follows the
/// moves of a cluster.
#[derive(Debug)]
pub struct Listener {
    connections: mpsc::Receiver<Connection>,
    /// Dropping this drains the tunnels.
    last_error: Option<watch::Receiver<Option<String>>>,
}

impl Listener {
    pub(crate) async fn start(remote: RemoteEndpoint) -> io::Result<Self> {
        let (backlog, connections) = mpsc::channel(BACKLOG);
        let (error, error_rx) = watch::channel(None);
        let keep = async move |buffers, reply_to| {
            let runtime =
                SdkRuntime { backlog: backlog.downgrade(), last_error: error, reply_to, buffers };
            let remote = Rc::new(remote);
            let id = AgentId(RandomState::new().hash_one(()));
            let resume_table = ResumeTable::default();
            for _ in 0..TUNNEL_COUNT {
                runtime.track(TunnelSupervisor::supervise(
                    runtime.clone(),
                    Rc::clone(&remote),
                    id,
                    resume_table.clone(),
                ));
            }
        };
        worker::start(keep).await?;
        Ok(Self { connections, last_error: Some(error_rx) })
    }

    /// Accepts the next connection. It carries HTTP/1.1 if the client came through an HTTP
    /// listener, and otherwise the client's raw bytes. Returns `None` after [`close`](Self::close),
    /// once all connections have ended and their bytes are delivered. This method is cancel safe.
    pub async fn accept(&mut self) -> Option<Connection> {
        self.connections.recv().await
    }

    /// Signals the balancer to send no more clients. To lose none, keep accepting until `None` is
    /// returned.
    pub fn close(&mut self) {
        self.last_error = None;
    }

    /// The error of the last failed reconnection attempt; `None` once an attempt has succeeded.
    pub fn last_error(&self) -> Option<String> {
        self.last_error.as_ref()?.borrow().clone()
    }
}

#[derive(Clone)]
struct SdkRuntime {
    /// Tracked tasks keep the channel open.
    backlog: mpsc::WeakSender<Connection>,
    last_error: watch::Sender<Option<String>>,
    reply_to: StartupSender<()>,
    buffers: BufferPool,
}

impl AgentRuntime for SdkRuntime {
    fn serve(&self, stream: Stream) {
        let (connection, relaying) = Connection::of(stream, self.buffers.clone());
        if self.backlog.upgrade().is_some_and(|backlog| backlog.try_send(connection).is_ok()) {
            self.track(relaying);
        }
    }

    fn track(&self, task: impl Future<Output = ()> + 'static) {
        rt::spawn_holding(task, self.backlog.upgrade());
    }

    async fn leaving(&self) {
        self.last_error.closed().await;
    }

    fn report_error(&self, error: Option<&str>) {
        let earlier = self.last_error.send_replace(error.map(str::to_owned));
        // One tunnel is enough for a start.
        if error.is_none() || earlier.is_some() {
            let _ = self.reply_to.try_send(error.map_or(Ok(()), |what| Err(what.to_owned())));
        }
    }

    fn count_tunnel(&self, _: bool) {
        let _ = self.reply_to.try_send(Ok(()));
    }

    fn buffers(&self) -> &BufferPool {
        &self.buffers
    }
}
