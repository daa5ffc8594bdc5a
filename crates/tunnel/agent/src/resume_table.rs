//! The resumable streams of an agent, by their keys.

use std::collections::HashMap;
use std::future::poll_fn;
use std::sync::Arc;

use evenkeel_net::{BufferPool, Stream, rt};
use evenkeel_tunnel_io::resumable::{
    DetachReason, RETENTION_TIMEOUT, ResumableStream, StreamHeader,
};
use evenkeel_types::AgentId;
use parking_lot::{Mutex, MutexGuard};

/// Maximum number of streams in a process, including those that wait for a new transport stream;
/// more are rejected.
const MAX_STREAMS: usize = 100_000;

/// The streams that nodes have opened to this process. Shared by all workers, since any of them may
/// get a stream's next transport stream.
#[derive(Debug, Clone, Default)]
pub struct ResumeTable(Arc<Mutex<HashMap<(AgentId, u128), ResumableStream>>>);

impl ResumeTable {
    /// Runs a stream on a transport stream until that ends. `serve` gets the stream if it is new.
    /// Once `given_up` is ready, no further transport stream is awaited.
    pub(crate) async fn attach(
        &self,
        agent: AgentId,
        header: StreamHeader,
        transport: Stream,
        buffers: &BufferPool,
        serve: impl FnOnce(Stream),
        given_up: impl AsyncFnOnce(),
    ) {
        let key = (agent, header.key);
        let attempt = header.attempt;
        let Some((end, is_new)) = self.find(key, header.may_be_new) else {
            let rejection = ResumableStream::default();
            rejection.abandon(attempt);
            rejection.run_on(&transport, attempt, None, buffers).await;
            return;
        };
        if header.has_window_frames {
            end.enable_window_frames();
        }
        if is_new {
            serve(end.stream());
        }
        let is_settled = match end.run_on(&transport, attempt, None, buffers).await {
            DetachReason::Replaced => return,
            DetachReason::Lost | DetachReason::Violated(_) => false,
            // The node may offer it again if it has not seen its end, or if an earlier transport
            // stream is stuck in a relay.
            DetachReason::Done => attempt == 0 && closes_cleanly(&transport, buffers).await,
        };
        drop(transport);
        if !is_settled {
            // Boxed: it is rare, and every request has this future.
            Box::pin(await_transport(&end, attempt, given_up())).await;
        }
        if end.abandon(attempt) {
            self.lock().remove(&key);
        }
    }

    /// The stream with this key, and whether it is new.
    fn find(&self, key: (AgentId, u128), may_be_new: bool) -> Option<(ResumableStream, bool)> {
        let mut all = self.lock();
        match all.get(&key) {
            Some(known) => Some((known.clone(), false)),
            None => (may_be_new && all.len() < MAX_STREAMS)
                .then(|| (all.entry(key).or_default().clone(), true)),
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<(AgentId, u128), ResumableStream>> {
        self.0.lock()
    }
}

/// Keeps a stream whose transport stream was lost until `given_up` is ready. Its key is remembered
/// for at least [`RETENTION_TIMEOUT`].
async fn await_transport(end: &ResumableStream, attempt: u32, given_up: impl Future<Output = ()>) {
    let lost_at = rt::Instant::now();
    given_up.await;
    end.abandon(attempt);
    rt::sleep(RETENTION_TIMEOUT.saturating_sub(lost_at.elapsed())).await;
}

/// A node closes a transport stream cleanly only if it is done with the stream.
async fn closes_cleanly(transport: &Stream, buffers: &BufferPool) -> bool {
    // Our FIN then shares a write with our last frame. If it fails, so does the read.
    let _ = poll_fn(|cx| transport.poll_finish(cx)).await;

    let mut rest = buffers.buffer();
    matches!(poll_fn(|cx| transport.poll_read(cx, &mut rest)).await, Ok(0))
}
