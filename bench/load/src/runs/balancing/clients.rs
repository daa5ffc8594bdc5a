//! Open-loop clients: a request never waits for another one, and its latency counts from its
//! scheduled time.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use evenkeel_testkit::queueing::{Arrival, Outcome};
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Mutex;
use tokio::task::JoinSet;
use tokio::time::{sleep_until, timeout};

use super::servers::read_head;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

struct Balancer {
    address: SocketAddr,
    idle: Mutex<Vec<BufReader<TcpStream>>>,
    body_bytes: usize,
}

pub(super) async fn run(
    addresses: Vec<SocketAddr>,
    arrivals: Vec<Arrival>,
    begun: Instant,
    body_bytes: usize,
) -> Outcome {
    let balancer = |address| Arc::new(Balancer { address, idle: Mutex::default(), body_bytes });
    let balancers: Vec<_> = addresses.into_iter().map(balancer).collect();
    let mut requests = JoinSet::new();
    for arrival in &arrivals {
        let due = begun + Duration::from_secs_f64(arrival.at);
        sleep_until(due.into()).await;
        let request = Arc::clone(&balancers[arrival.balancer]).request(arrival.work);
        requests.spawn(async move {
            timeout(REQUEST_TIMEOUT, request).await.ok()?.ok()?.then(|| due.elapsed().as_secs_f64())
        });
    }
    let latencies: Vec<f64> = requests.join_all().await.into_iter().flatten().collect();
    Outcome { failures: arrivals.len() - latencies.len(), latencies, requests: Vec::new() }
}

impl Balancer {
    /// Whether the status is 200.
    async fn request(self: Arc<Self>, work: f64) -> io::Result<bool> {
        let idle = self.idle.lock().await.pop();
        // A reload of nginx or HAProxy closes idle connections.
        if let Some(stream) = idle
            && let Ok(is_ok) = self.exchange(stream, work).await
        {
            return Ok(is_ok);
        }
        self.exchange(BufReader::new(TcpStream::connect(self.address).await?), work).await
    }

    async fn exchange(&self, mut stream: BufReader<TcpStream>, work: f64) -> io::Result<bool> {
        stream
            .write_all(format!("GET /{work:.6} HTTP/1.1\r\nhost: bench\r\n\r\n").as_bytes())
            .await?;
        let is_ok = read_head(&mut stream).await?.starts_with("HTTP/1.1 200");
        if is_ok {
            stream.read_exact(&mut vec![0; self.body_bytes]).await?;
            self.idle.lock().await.push(stream);
        }
        Ok(is_ok)
    }
}
