//! A client that behaves as its situation says, and verifies each response.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use h2::client::SendRequest;
use rustls::ClientConfig;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, UdpSocket};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use super::certificates::site_name;
use super::network::pause;
use super::situation::{Feature, Situation};
use super::wire::{self, Stream, Transport, Work};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// With a faulty network, clients wait for longer than the proxies do.
const LONG_REQUEST_TIMEOUT: Duration = Duration::from_secs(70);
/// The first of the clients' addresses.
const FIRST_ADDRESS: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);

/// One user, with its own address and cookie.
pub(super) struct Client {
    situation: Situation,
    tls: ClientConfig,
    address: Ipv4Addr,
    proxy: SocketAddr,
    cookie: String,
    work: Work,
    requests: u32,
    connection: Option<Connection>,
    /// When the first byte for the current request arrived.
    first_byte: Option<Instant>,
}

/// A successful exchange. Its times include connecting, if that was necessary.
#[derive(Debug)]
pub(super) struct Exchange {
    /// The target that responded; `None` if the response was wrong.
    pub(super) target: Option<usize>,
    pub(super) first_byte: Duration,
    pub(super) total: Duration,
    pub(super) sent_last_message: bool,
}

/// What becomes of the connection after a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Then {
    KeepAlive,
    /// Closes it, with the half-close of the situation.
    Close,
}

enum Connection {
    Stream(Stream),
    Http2(SendRequest<Bytes>),
    Udp(UdpSocket),
}

impl Client {
    pub(super) fn new(
        situation: Situation,
        tls: ClientConfig,
        number: u32,
        proxy: SocketAddr,
    ) -> Self {
        Self {
            situation,
            tls,
            address: Ipv4Addr::from_bits(FIRST_ADDRESS.to_bits() + number),
            proxy,
            cookie: "visitor=new".to_owned(),
            work: Work::Short,
            requests: 0,
            connection: None,
            first_byte: None,
        }
    }

    pub(super) fn with_work(self, work: Work) -> Self {
        Self { work, ..self }
    }

    /// Sends one request, on a new connection if there is none. An error closes the connection.
    pub(super) async fn request(&mut self, then: Then) -> Result<Exchange> {
        self.requests += 1;
        self.first_byte = None;
        let suffix = if then == Then::Close { wire::LAST_SUFFIX } else { self.work.suffix() };
        let path = format!("/{}/{}{suffix}", self.address, self.requests);

        let begun = Instant::now();
        let body = timeout(self.request_timeout(), self.fetch(&path, then)).await??;
        let padding = if self.work == Work::Download { wire::PADDING_BYTES } else { 0 };
        let body = body.get(padding..).context("the body is incomplete")?;

        let is_forwarded = self.situation.has(Feature::TargetProxyHeader);
        let client = if is_forwarded { self.address } else { Ipv4Addr::UNSPECIFIED };
        let target = body.strip_suffix(&format!(" {path} {client}"));
        Ok(Exchange {
            target: target.and_then(|index| index.parse().ok()),
            first_byte: self.first_byte.context("nothing was received")? - begun,
            total: begun.elapsed(),
            sent_last_message: self.sends_last_message(then),
        })
    }

    fn request_timeout(&self) -> Duration {
        // Nobody resends a lost datagram, so waiting for it is useless.
        if self.situation.has_network_fault() && !self.situation.has(Feature::Udp) {
            return LONG_REQUEST_TIMEOUT;
        }
        REQUEST_TIMEOUT
    }

    fn sends_last_message(&self, then: Then) -> bool {
        then == Then::Close
            && self.situation.has(Feature::Tcp)
            && self.situation.has(Feature::TargetHalfClose)
    }

    async fn fetch(&mut self, path: &str, then: Then) -> Result<String> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };

        let body = match &mut connection {
            Connection::Stream(stream) => self.fetch_from_stream(stream, path, then).await?,
            Connection::Http2(sender) => self.fetch_http2(sender, path).await?,
            Connection::Udp(socket) => {
                socket.send(self.request_head(path).as_bytes()).await?;
                let mut buffer = [0; wire::MAX_DATAGRAM_BYTES];
                let length = socket.recv(&mut buffer).await?;
                self.read_response(&mut &buffer[..length]).await?
            }
        };

        if then == Then::KeepAlive {
            self.connection = Some(connection);
        }
        Ok(body)
    }

    async fn connect(&mut self) -> Result<Connection> {
        if self.situation.has(Feature::Udp) {
            let socket = UdpSocket::bind((self.address, 0)).await?;
            socket.connect(self.proxy).await?;
            return Ok(Connection::Udp(socket));
        }

        let is_http2 = self.situation.has_any(&[Feature::Http2, Feature::Http2Targets]);
        let transport = self.connect_transport(is_http2).await?;
        let mut stream = wire::stream(transport, self.situation.has(Feature::ClientSplit));
        if is_http2 {
            let (sender, connection) = h2::client::handshake(stream).await?;
            tokio::spawn(connection);
            return Ok(Connection::Http2(sender));
        }

        if self.situation.has(Feature::TargetFirst) {
            ensure!(self.read_head(&mut stream).await? == wire::GREETING, "a wrong greeting");
        }
        Ok(Connection::Stream(stream))
    }

    async fn connect_transport(&mut self, is_http2: bool) -> Result<Box<dyn Transport>> {
        // With a PROXY header, only the header tells the clients apart.
        let sends_header = self.situation.has(Feature::ClientProxyHeader);
        let socket = TcpSocket::new_v4()?;
        if !sends_header {
            socket.bind((self.address, 0).into())?;
        }

        let mut socket = socket.connect(self.proxy).await?;
        socket.set_nodelay(!self.situation.has(Feature::ClientSplit))?;
        if sends_header {
            let header = wire::proxy_header(self.address, socket.local_addr()?.port(), self.proxy);
            socket.write_all(&header).await?;
        }
        if !self.situation.has(Feature::ClientTls) {
            return Ok(Box::new(socket));
        }

        let mut config = self.tls.clone();
        if is_http2 {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }
        let connector = TlsConnector::from(Arc::new(config));
        Ok(Box::new(connector.connect(site_name(0).try_into()?, socket).await?))
    }

    fn request_head(&self, path: &str) -> String {
        let fields = format!("host: {}\r\ncookie: {}\r\n", site_name(0), self.cookie);
        if self.work == Work::Upload {
            let length = wire::PADDING_BYTES;
            return format!("POST {path} HTTP/1.1\r\n{fields}content-length: {length}\r\n\r\n");
        }
        format!("GET {path} HTTP/1.1\r\n{fields}\r\n")
    }

    async fn fetch_from_stream(
        &mut self,
        stream: &mut Stream,
        path: &str,
        then: Then,
    ) -> Result<String> {
        wire::send(stream, &self.request_head(path)).await?;
        if self.work == Work::Upload {
            sleep(pause(&self.situation)).await;
            wire::send(stream, &wire::padding()).await?;
        }
        if then == Then::Close && self.situation.has(Feature::ClientHalfClose) {
            stream.shutdown().await?;
        }

        let body = self.read_response(stream).await?;

        // The response is complete, so errors no longer count. The target notices a lost message.
        if self.sends_last_message(then) {
            let _ = wire::send(stream, wire::LAST_MESSAGE).await;
        }
        if then == Then::Close {
            let _ = stream.shutdown().await;
        }
        Ok(body)
    }

    async fn fetch_http2(&mut self, sender: &SendRequest<Bytes>, path: &str) -> Result<String> {
        let scheme = if self.situation.has(Feature::ClientTls) { "https" } else { "http" };
        let mut request = http::Request::get(format!("{scheme}://{}{path}", site_name(0)));
        let is_upload = self.work == Work::Upload;
        if is_upload {
            request = request.method("POST").header("content-length", wire::PADDING_BYTES);
        }

        let request = request.header("cookie", &self.cookie).body(())?;
        let (response, mut upload) =
            sender.clone().ready().await?.send_request(request, !is_upload)?;
        if is_upload {
            sleep(pause(&self.situation)).await;
            upload.send_data(wire::padding().into(), true)?;
        }

        let mut response = response.await?;
        self.first_byte = Some(Instant::now());
        ensure!(response.status() == 200, "status {}", response.status());
        if let Some(cookie) = response.headers().get("set-cookie") {
            self.store_cookie(cookie.to_str()?);
        }

        let body = wire::read_http2_body(response.body_mut()).await?;
        Ok(String::from_utf8(body)?)
    }

    async fn read_head(&mut self, stream: &mut (impl AsyncBufRead + Unpin)) -> Result<String> {
        stream.fill_buf().await?;
        self.first_byte.get_or_insert_with(Instant::now);
        wire::read_head(stream).await
    }

    async fn read_response(&mut self, stream: &mut (impl AsyncBufRead + Unpin)) -> Result<String> {
        let head = self.read_head(stream).await?;
        let status = wire::second_word(&head);
        ensure!(status == "200", "status {status}");
        if let Some(cookie) = wire::header(&head, "set-cookie") {
            self.store_cookie(cookie);
        }

        if wire::header(&head, "transfer-encoding").is_some() {
            // Our bodies have no line breaks, so sizes and data alternate up to an empty line.
            let chunks = wire::read_head(stream).await?;
            return Ok(chunks.lines().skip(1).step_by(2).collect());
        }

        let length = wire::header(&head, "content-length").map_or(Ok(u64::MAX), str::parse)?;
        let mut body = String::new();
        stream.take(length).read_to_string(&mut body).await?;
        Ok(body)
    }

    fn store_cookie(&mut self, field: &str) {
        self.cookie = field.split(';').next().unwrap_or_default().to_owned();
    }
}
