//! A target that behaves as its situation says, and counts what it sees.
//!
//! Each response names the target, the request's path and the client of any PROXY header.
#![expect(clippy::disallowed_types, reason = "targets are not part of the data plane")]

mod long_responses;

use std::collections::HashSet;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use anyhow::{Result, ensure};
use bytes::Bytes;
use evenkeel_testkit::{ReservedPort, reserve_port};
use h2::server::SendResponse;
use rustls::server::Acceptor;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_rustls::LazyConfigAcceptor;

use super::certificates::{Certificates, site_name};
use super::network::pause;
use super::situation::{Feature, Situation};
use super::wire::{self, Stream, Transport, Work};

/// The index of the target that is slow, refusing or failing.
pub(super) const BAD_TARGET: usize = 2;

/// Long enough for requests to overlap.
const RESPONSE_TIME: Duration = Duration::from_millis(2);
const SLOW_RESPONSE_TIME: Duration = Duration::from_millis(50);
const SLOW_PROBE_TIME: Duration = Duration::from_millis(600);

/// Serves until it is dropped.
pub(super) struct Target {
    pub(super) port: ReservedPort,
    pub(super) health_port: ReservedPort,
    server: Arc<Server>,
    listeners: JoinSet<Result<()>>,
}

#[derive(Debug, Default)]
pub(super) struct Counters {
    pub(super) requests: u64,
    /// The proxy's end of each connection or flow that carried a request of a client.
    pub(super) connections: HashSet<SocketAddr>,
    /// Requests for the health page, and connections that ended without any request.
    pub(super) probes: u64,
    /// The host names in those probes.
    pub(super) probed_sites: HashSet<String>,
    pub(super) last_messages: u64,
    pub(super) peak_requests: u64,
    pub(super) open_streams: u64,
    active_requests: u64,
}

struct Server {
    index: usize,
    situation: Situation,
    certificates: Arc<Certificates>,
    /// Whether the first pool's site fails its probes.
    is_broken: AtomicBool,
    counters: Mutex<Counters>,
}

struct Connection {
    server: Arc<Server>,
    from: SocketAddr,
    client: Option<Ipv4Addr>,
    server_name: Option<String>,
    has_requests: AtomicBool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PortRole {
    Traffic,
    Health,
}

struct Response {
    status: u16,
    body: String,
}

impl Target {
    pub(super) async fn start(
        index: usize,
        situation: Situation,
        certificates: Arc<Certificates>,
    ) -> Result<Self> {
        let server = Arc::new(Server {
            index,
            situation,
            certificates,
            is_broken: AtomicBool::new(false),
            counters: Mutex::default(),
        });
        let listeners = JoinSet::new();
        let mut target =
            Self { port: reserve_port(), health_port: reserve_port(), server, listeners };

        if !target.server.is_bad(Feature::RefusingTarget) {
            target.listen().await?;
        }
        Ok(target)
    }

    pub(super) fn counters(&self) -> MutexGuard<'_, Counters> {
        self.server.counters()
    }

    /// Breaks or repairs what the probes of the first pool verify: the health page or the
    /// certificate of its site, or for TCP probes the whole server.
    pub(super) async fn set_broken(&mut self, is_broken: bool) -> Result<()> {
        if !self.server.situation.has(Feature::TcpProbe) {
            self.server.is_broken.store(is_broken, Relaxed);
        } else if is_broken {
            self.listeners.shutdown().await;
        } else {
            self.listen().await?;
        }
        Ok(())
    }

    async fn listen(&mut self) -> Result<()> {
        let server = Arc::clone(&self.server);
        let health = TcpListener::bind(self.health_port.addr()).await?;
        self.listeners.spawn(Arc::clone(&server).accept(health, PortRole::Health));

        if server.situation.has(Feature::Udp) {
            let socket = UdpSocket::bind(self.port.addr()).await?;
            self.listeners.spawn(server.receive(Arc::new(socket)));
        } else {
            let listener = TcpListener::bind(self.port.addr()).await?;
            self.listeners.spawn(server.accept(listener, PortRole::Traffic));
        }
        Ok(())
    }
}

impl Server {
    fn counters(&self) -> MutexGuard<'_, Counters> {
        self.counters.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn is_bad(&self, fault: Feature) -> bool {
        self.index == BAD_TARGET && self.situation.has(fault)
    }

    fn is_site_broken(&self, host: &str) -> bool {
        self.is_broken.load(Relaxed) && host.starts_with(&site_name(0))
    }

    fn connection(self: &Arc<Self>, from: SocketAddr) -> Connection {
        Connection {
            server: Arc::clone(self),
            from,
            client: None,
            server_name: None,
            has_requests: false.into(),
        }
    }

    async fn accept(self: Arc<Self>, listener: TcpListener, role: PortRole) -> Result<()> {
        // The connections end with their listener.
        let mut connections = JoinSet::new();
        loop {
            let (socket, from) = listener.accept().await?;
            connections.spawn(self.connection(from).serve(socket, role));
        }
    }

    async fn receive(self: Arc<Self>, socket: Arc<UdpSocket>) -> Result<()> {
        let mut buffer = [0; wire::MAX_DATAGRAM_BYTES];
        loop {
            let (length, from) = socket.recv_from(&mut buffer).await?;
            let head = String::from_utf8_lossy(&buffer[..length]).into_owned();
            tokio::spawn(self.connection(from).serve_datagram(Arc::clone(&socket), head));
        }
    }
}

impl Connection {
    async fn serve(mut self, mut socket: TcpStream, role: PortRole) -> Result<()> {
        let situation = self.server.situation.clone();
        let is_traffic = role == PortRole::Traffic;
        socket.set_nodelay(!situation.has(Feature::TargetSplit))?;
        if is_traffic && situation.has(Feature::TargetProxyHeader) {
            self.client = wire::read_proxy_header(&mut socket).await?;
        }

        let uses_tls =
            situation.has(Feature::TargetTls) || (!is_traffic && situation.has(Feature::TlsProbe));
        let transport = if uses_tls { self.accept_tls(socket).await? } else { Box::new(socket) };
        let mut stream = wire::stream(transport, situation.has(Feature::TargetSplit));

        if situation.has(Feature::Http2Targets) {
            return Arc::new(self).serve_http2(stream).await;
        }
        if is_traffic && situation.has(Feature::TargetFirst) {
            wire::send(&mut stream, wire::GREETING).await?;
        }
        self.serve_http1(stream).await
    }

    async fn accept_tls(&mut self, socket: TcpStream) -> Result<Box<dyn Transport>> {
        let handshake = LazyConfigAcceptor::new(Acceptor::default(), socket).await?;
        self.server_name = handshake.client_hello().server_name().map(str::to_owned);
        let is_invalid = self.server.situation.has(Feature::TlsProbe)
            && self.server.is_site_broken(self.server_name.as_deref().unwrap_or_default());

        let Certificates { valid, invalid, .. } = &*self.server.certificates;
        let mut config = if is_invalid { invalid.clone() } else { valid.clone() };
        if self.server.situation.has(Feature::Http2Targets) {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }
        Ok(Box::new(handshake.into_stream(Arc::new(config)).await?))
    }

    async fn serve_http1(&self, mut stream: Stream) -> Result<()> {
        while let Ok(head) = wire::read_head(&mut stream).await {
            let path = wire::second_word(&head);
            let host = wire::header(&head, "host").unwrap_or_default();
            let response = self.respond(host, path).await?;
            match Work::of(path) {
                Work::Upload => {
                    stream.read_exact(&mut vec![0; wire::PADDING_BYTES]).await?;
                }
                Work::Download => return self.send_download(stream, &response).await,
                Work::Events => return self.send_events(stream).await,
                Work::Short | Work::LateResponse => {}
            }

            if path.ends_with(wire::LAST_SUFFIX)
                && self.server.situation.has(Feature::TargetHalfClose)
            {
                return self.half_close(stream, &response).await;
            }
            wire::send(&mut stream, &response.with_length()).await?;
        }
        Ok(stream.shutdown().await?)
    }

    async fn half_close(&self, mut stream: Stream, response: &Response) -> Result<()> {
        wire::send(&mut stream, &response.with_header("connection: close")).await?;
        stream.shutdown().await?;

        if wire::read_head(&mut stream).await? == wire::LAST_MESSAGE {
            self.server.counters().last_messages += 1;
        }
        Ok(())
    }

    async fn serve_http2(self: Arc<Self>, stream: Stream) -> Result<()> {
        let mut connection = h2::server::handshake(stream).await?;
        while let Some(accepted) = connection.accept().await {
            let (request, sender) = accepted?;
            tokio::spawn(Arc::clone(&self).serve_stream(request, sender));
        }
        Ok(())
    }

    async fn serve_stream(
        self: Arc<Self>,
        mut request: http::Request<h2::RecvStream>,
        mut sender: SendResponse<Bytes>,
    ) -> Result<()> {
        let host = match request.headers().get("host") {
            Some(host) => host.to_str()?,
            None => request.uri().host().unwrap_or_default(),
        };
        let response = self.respond(host, request.uri().path()).await?;
        match Work::of(request.uri().path()) {
            Work::Upload => {
                let body = wire::read_http2_body(request.body_mut()).await?;
                ensure!(body.len() == wire::PADDING_BYTES, "the upload is incomplete");
            }
            Work::Download => return self.send_http2_download(sender, &response).await,
            Work::Events => return self.send_http2_events(sender).await,
            Work::Short | Work::LateResponse => {}
        }

        let head = http::Response::builder().status(response.status).body(())?;
        Ok(sender.send_response(head, false)?.send_data(response.body.into(), true)?)
    }

    async fn serve_datagram(self, socket: Arc<UdpSocket>, head: String) -> Result<()> {
        let response = self.respond("", wire::second_word(&head)).await?;
        socket.send_to(response.with_length().as_bytes(), self.from).await?;
        Ok(())
    }

    async fn respond(&self, host: &str, path: &str) -> Result<Response> {
        self.has_requests.store(true, Relaxed);
        if path == wire::HEALTH_PATH {
            return Ok(self.respond_to_probe(host).await);
        }

        let server = &self.server;
        server.counters().begin_request(self.from);
        let is_slow = server.is_bad(Feature::SlowTarget);
        sleep(if is_slow { SLOW_RESPONSE_TIME } else { RESPONSE_TIME }).await;
        if Work::of(path) == Work::LateResponse {
            sleep(pause(&server.situation)).await;
        }
        server.counters().end_request();
        let is_failing = server.index == BAD_TARGET && server.situation.has_failing_target();
        ensure!(!is_failing, "this target drops all requests");

        let client = self.client.unwrap_or(Ipv4Addr::UNSPECIFIED);
        Ok(Response { status: 200, body: format!("{} {path} {client}", server.index) })
    }

    async fn respond_to_probe(&self, host: &str) -> Response {
        self.server.counters().record_probe(Some(host.to_owned()));
        if self.server.situation.has(Feature::SlowProbe) {
            sleep(SLOW_PROBE_TIME).await;
        }

        let status = if self.server.is_site_broken(host) { 503 } else { 200 };
        Response { status, body: "health".to_owned() }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        if !self.has_requests.load(Relaxed) {
            self.server.counters().record_probe(self.server_name.take());
        }
    }
}

impl Counters {
    fn record_probe(&mut self, site: Option<String>) {
        self.probes += 1;
        self.probed_sites.extend(site);
    }

    fn begin_request(&mut self, from: SocketAddr) {
        self.requests += 1;
        self.connections.insert(from);
        self.active_requests += 1;
        self.peak_requests = self.peak_requests.max(self.active_requests);
    }

    fn end_request(&mut self) {
        // The counters may have been reset since the request began.
        self.active_requests = self.active_requests.saturating_sub(1);
    }
}

impl Response {
    fn with_length(&self) -> String {
        self.with_header(&format!("content-length: {}", self.body.len()))
    }

    fn with_header(&self, header: &str) -> String {
        format!("HTTP/1.1 {} Status\r\n{header}\r\n\r\n{}", self.status, self.body)
    }
}
