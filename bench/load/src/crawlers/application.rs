//! An application with a fixed number of workers, each of which takes one request at a time.

#![expect(clippy::disallowed_types, reason = "targets are not part of the data plane")]

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::AbortHandle;

pub(super) const WORKERS: usize = 8;
pub(super) const EXPENSIVE_PATH: &str = "/search";

const PAGE_TIME: Duration = Duration::from_millis(200);
const EXPENSIVE_PAGE_TIME: Duration = Duration::from_millis(400);
const RESPONSE: &[u8] = b"HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: 2\r\n\r\nok";

/// Stops listening on drop.
pub(super) struct Application {
    pub(super) address: SocketAddr,
    workers: Arc<Workers>,
    accepting: AbortHandle,
}

struct Workers {
    free: Semaphore,
    busy_ms: AtomicU64,
}

impl Application {
    pub(super) async fn start() -> io::Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let workers =
            Arc::new(Workers { free: Semaphore::new(WORKERS), busy_ms: AtomicU64::new(0) });

        let shared = Arc::clone(&workers);
        let accepting = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(serve(stream, Arc::clone(&shared)));
            }
        });
        Ok(Self { address, workers, accepting: accepting.abort_handle() })
    }

    /// The time of all workers on the pages that they have finished.
    pub(super) fn busy_time(&self) -> Duration {
        Duration::from_millis(self.workers.busy_ms.load(Relaxed))
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn serve(mut stream: TcpStream, workers: Arc<Workers>) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if stream.read_buf(&mut head).await? == 0 {
            return Ok(());
        }
    }

    let is_expensive = head.starts_with(format!("GET {EXPENSIVE_PATH}").as_bytes());
    let time = if is_expensive { EXPENSIVE_PAGE_TIME } else { PAGE_TIME };

    let _worker = workers.free.acquire().await;
    tokio::time::sleep(time).await;
    workers.busy_ms.fetch_add(time.as_millis() as u64, Relaxed);
    stream.write_all(RESPONSE).await
}
