//! HTTP servers that respond when the queueing model says so. The path is a request's work.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use evenkeel_testkit::queueing::{Scenario, Servers};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::sleep_until;

pub(super) struct QueueingOrigin {
    pub(super) addresses: Vec<String>,
    pub(super) shared: Arc<Shared>,
}

pub(super) struct Shared {
    /// The zero of the model's clock.
    pub(super) begun: OnceLock<Instant>,
    servers: Mutex<Servers>,
    mean_work: Duration,
    body: String,
}

impl QueueingOrigin {
    /// The servers run as long as the runtime does.
    pub(super) async fn start(
        scenario: Scenario,
        length_s: f64,
        body_bytes: usize,
    ) -> io::Result<Self> {
        let shared = Arc::new(Shared {
            begun: OnceLock::new(),
            servers: Mutex::new(Servers::new(scenario, length_s)),
            mean_work: Duration::from_secs_f64(scenario.work),
            body: "x".repeat(body_bytes),
        });
        let mut addresses = Vec::new();
        for server in 0..scenario.servers {
            let listener = TcpListener::bind("127.0.0.1:0").await?;
            addresses.push(listener.local_addr()?.to_string());
            let shared = Arc::clone(&shared);
            tokio::spawn(async move {
                while let Ok((stream, _)) = listener.accept().await {
                    tokio::spawn(Arc::clone(&shared).serve(server, BufReader::new(stream)));
                }
            });
        }
        Ok(Self { addresses, shared })
    }
}

impl Shared {
    pub(super) fn servers(&self) -> MutexGuard<'_, Servers> {
        self.servers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn serve(
        self: Arc<Self>,
        server: usize,
        mut stream: BufReader<TcpStream>,
    ) -> io::Result<()> {
        loop {
            let head = read_head(&mut stream).await?;
            let work = head.split(' ').nth(1).and_then(|path| path.get(1..)?.parse().ok());
            let (due, status) = match self.begun.get().zip(work) {
                Some((begun, work)) => {
                    let completion =
                        self.servers().accept(server, begun.elapsed().as_secs_f64(), work);
                    (
                        *begun + Duration::from_secs_f64(completion.at),
                        if completion.is_ok { 200 } else { 500 },
                    )
                }
                // The check before the run.
                None => (Instant::now() + self.mean_work, 200),
            };
            sleep_until(due.into()).await;
            let response = format!(
                "HTTP/1.1 {status} -\r\ncontent-length: {}\r\n\r\n{}",
                self.body.len(),
                self.body
            );
            stream.write_all(response.as_bytes()).await?;
        }
    }
}

pub(super) async fn read_head(stream: &mut BufReader<TcpStream>) -> io::Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        if stream.read_line(&mut head).await? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(head)
}
