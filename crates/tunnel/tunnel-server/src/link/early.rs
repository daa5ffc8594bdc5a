//! Streams of a link whose data follows the agent's id at once.
//!
//! They have the multiplexer's flag for resumable streams, and go only to nodes that have announced
//! support. The relay passes the data on while it waits for the agent's pong.

use std::future::poll_fn;
use std::io::IoSlice;
use std::task::{Context, Poll, Waker};

use evenkeel_net::stream::preamble::{receive, send};
use evenkeel_net::{BufferPool, RelayDirection, RelayError, RelayTimeouts, Stream, relay, rt};
use evenkeel_types::{AgentId, NodeId};

use super::{AGENT_FOUND, MAX_SILENCE, NodeLinks};
use crate::local_agents::{LocalAgents, recently};

/// Nothing was passed on, because the agent has no usable tunnel here.
const AGENT_MISSING: [u8; 1] = *b"-";

/// What became of data that was sent before its agent had responded.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delivery {
    /// The agent responds on this path.
    Confirmed,
    /// None of it has reached the agent.
    Refused,
    /// The path has broken, so it may have arrived or not.
    Unknown,
}

impl NodeLinks {
    /// Opens a stream without waiting, if there is a working link to the node.
    pub(crate) fn open_early(
        &self,
        local_agents: &LocalAgents,
        node: NodeId,
        agent: AgentId,
    ) -> Option<Stream> {
        let links = self.0.borrow();
        let link = links.get(&node)?;
        let is_working = link.liveness.is_heard_since(rt::Instant::now().checked_sub(MAX_SILENCE)?);
        if !is_working {
            return None;
        }

        local_agents.registry().tunnels().mark_used();
        let stream = link.tunnel.open_resumable().ok()?;
        let id = agent.0.to_be_bytes();
        // A new stream has room for far more.
        let written =
            stream.poll_write(&mut Context::from_waker(Waker::noop()), &[IoSlice::new(&id)]);
        matches!(written, Poll::Ready(Ok(length)) if length == id.len()).then_some(stream)
    }
}

/// Reads the relay's response from a stream of [`NodeLinks::open_early`].
pub(crate) async fn read_delivery(stream: &Stream, buffers: &BufferPool) -> Delivery {
    match receive(stream, &mut buffers.buffer()).await {
        Some(AGENT_FOUND) => Delivery::Confirmed,
        Some(AGENT_MISSING) => Delivery::Refused,
        _ => Delivery::Unknown,
    }
}

/// Joins such a stream with one to the agent that it names.
pub(super) async fn forward(local_agents: LocalAgents, requester: Stream) {
    let buffers = local_agents.buffers();
    let Some(id) = receive(&requester, &mut buffers.buffer()).await else { return };
    let since = recently();
    let Some((agent, liveness)) = local_agents.open_unconfirmed(AgentId(u64::from_be_bytes(id)))
    else {
        send(&requester, &AGENT_MISSING).await;
        return;
    };

    // After a clean close, the agent would forget a stream that may still be offered again.
    agent.reset_on_drop(true);
    let mut up = RelayDirection::new(buffers, buffers.buffer(), None, true);
    let given_up = poll_fn(|cx| match up.poll(cx, &requester, &agent) {
        Poll::Ready(Err(RelayError::Read(_))) => Poll::Ready(()),
        _ => Poll::Pending,
    });
    let rt::Either::Left(true) = rt::either(liveness.wait_heard(since), given_up).await else {
        return;
    };

    if send(&requester, &AGENT_FOUND).await {
        let down = RelayDirection::new(buffers, buffers.buffer(), None, true);
        relay(&requester, &agent, up, down, RelayTimeouts::default(), || {}).await;
    }
}
