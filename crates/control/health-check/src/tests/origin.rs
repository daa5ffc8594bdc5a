//! Servers on their own threads, so that they keep running when the prober's thread is stalled.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::thread::{self, JoinHandle};
use std::time::Duration;

type Serve = Arc<dyn Fn(TcpStream) + Send + Sync>;

/// A server that accepts until it is dropped, which closes its port.
pub(crate) struct Origin {
    pub(crate) addr: SocketAddr,
    pub(crate) accepted: Arc<AtomicUsize>,
    /// Concurrent connections: now, and the most so far.
    pub(crate) open: Arc<AtomicUsize>,
    pub(crate) peak_open: Arc<AtomicUsize>,
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Origin {
    /// Serves each connection with `serve`, on its own thread.
    pub(crate) fn new(serve: impl Fn(TcpStream) + Send + Sync + 'static) -> Self {
        Self::at((Ipv4Addr::LOCALHOST, 0).into(), serve)
    }

    pub(crate) fn at(addr: SocketAddr, serve: impl Fn(TcpStream) + Send + Sync + 'static) -> Self {
        let listener = TcpListener::bind(addr).unwrap();
        let counts = || Arc::new(AtomicUsize::new(0));
        let mut origin = Self {
            addr: listener.local_addr().unwrap(),
            accepted: counts(),
            open: counts(),
            peak_open: counts(),
            stop: Arc::default(),
            thread: None,
        };
        let serve: Serve = Arc::new(serve);
        let stop = Arc::clone(&origin.stop);
        let accepted = Arc::clone(&origin.accepted);
        let open = Arc::clone(&origin.open);
        let max = Arc::clone(&origin.peak_open);
        origin.thread = Some(thread::spawn(move || {
            while let Ok((stream, _)) = listener.accept() {
                if stop.load(SeqCst) {
                    return;
                }
                accepted.fetch_add(1, SeqCst);
                let serve = Arc::clone(&serve);
                let open = Arc::clone(&open);
                let max = Arc::clone(&max);
                thread::spawn(move || {
                    max.fetch_max(open.fetch_add(1, SeqCst) + 1, SeqCst);
                    serve(stream);
                    open.fetch_sub(1, SeqCst);
                });
            }
        }));
        origin
    }

    /// Accepts, and waits for the other side to close.
    pub(crate) fn tcp() -> Self {
        Self::new(hold)
    }

    /// Responds to each request with these bytes, and closes.
    pub(crate) fn http(response: impl Into<Vec<u8>>) -> Self {
        let response = response.into();
        Self::new(move |mut stream| {
            read_head(&mut stream);
            let _ = stream.write_all(&response);
        })
    }

    /// Responds to each HTTP/2 request with this status and body.
    #[allow(clippy::disallowed_types, reason = "this is no data plane")]
    pub(crate) fn http2(status: u16, body: &'static str) -> Self {
        Self::new(move |stream| {
            let runtime =
                tokio::runtime::Builder::new_current_thread().enable_io().build().unwrap();
            runtime.block_on(async {
                stream.set_nonblocking(true).unwrap();
                let stream = tokio::net::TcpStream::from_std(stream).unwrap();
                let Ok(mut connection) = h2::server::handshake(stream).await else { return };
                while let Some(Ok((_, mut respond))) = connection.accept().await {
                    let head = http::Response::builder().status(status).body(()).unwrap();
                    let mut stream = respond.send_response(head, body.is_empty()).unwrap();
                    if !body.is_empty() {
                        stream.send_data(body.into(), true).unwrap();
                    }
                }
            });
        })
    }
}

impl Drop for Origin {
    fn drop(&mut self) {
        self.stop.store(true, SeqCst);
        let ip = if self.addr.ip().is_unspecified() {
            Ipv4Addr::LOCALHOST.into()
        } else {
            self.addr.ip()
        };
        let _ = TcpStream::connect((ip, self.addr.port()));
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

/// Sends nothing until the other side closes.
pub(crate) fn hold(mut stream: TcpStream) {
    let mut space = [0; 1024];
    while matches!(stream.read(&mut space), Ok(n) if n > 0) {}
}

/// Reads the request up to its empty line.
pub(crate) fn read_head(stream: &mut TcpStream) -> String {
    stream.set_read_timeout(Some(Duration::from_secs(10))).unwrap();
    let mut head = Vec::new();
    let mut byte = [0; 1];
    while !head.ends_with(b"\r\n\r\n") && matches!(stream.read(&mut byte), Ok(1)) {
        head.push(byte[0]);
    }
    String::from_utf8(head).unwrap()
}
