//! A visitor's client, with Chromium's flow-control windows and its limit on connections.
#![allow(clippy::disallowed_types, reason = "a client of the benchmark is no part of a plane")]

use std::future::poll_fn;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use bytes::Bytes;
use clap::ValueEnum;
use evenkeel_testkit::{EmulatedLine, TlsClient};
use h2::client::ResponseFuture;
use quinn::crypto::rustls::QuicClientConfig;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, Semaphore};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use super::qpack::Decoder;
use crate::h3_client::{DATA, HEADERS, STATUS_200};

pub(super) const HOST: &str = "site.test";
pub(super) const ADDRESS: SocketAddr = SocketAddr::new(IpAddr::V4(EmulatedLine::NEAR), 443);

const STREAM_WINDOW: u32 = 6 << 20;
const CONNECTION_WINDOW: u32 = 15 << 20;
const H3_NO_ERROR: u32 = 0x100;
const MAX_HTTP1_CONNECTIONS: usize = 6;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Version {
    H1,
    H2,
    H3,
}

impl Version {
    pub(super) fn alpn(self) -> &'static str {
        match self {
            Self::H1 => "http/1.1",
            Self::H2 => "h2",
            Self::H3 => "h3",
        }
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    pub(super) name: &'static str,
    pub(super) priority: &'static str,
    pub(super) upload_bytes: usize,
    pub(super) response_bytes: usize,
}

impl Request {
    pub(super) const fn get(response_bytes: usize) -> Self {
        Self { name: "file", priority: "u=3, i", upload_bytes: 0, response_bytes }
    }

    pub(super) const fn post(upload_bytes: usize) -> Self {
        Self { upload_bytes, ..Self::get(1) }
    }

    pub(super) fn url(self) -> String {
        format!("https://{HOST}{}", self.path())
    }

    fn method(self) -> &'static str {
        if self.upload_bytes > 0 { "POST" } else { "GET" }
    }

    fn path(self) -> String {
        format!("/{}/{}", self.response_bytes, self.name)
    }

    fn http1_head(self) -> String {
        format!(
            "{} {} HTTP/1.1\r\nhost: {HOST}\r\ncontent-length: {}\r\n\r\n",
            self.method(),
            self.path(),
            self.upload_bytes
        )
    }
}

pub(super) enum Client {
    H1(Http1Pool),
    H2(h2::client::SendRequest<Bytes>),
    H3 { connection: quinn::Connection, decoder: Arc<Decoder> },
}

impl Client {
    pub(super) async fn connect(tls: &TlsClient, version: Version) -> Result<Arc<Self>> {
        let client = match version {
            Version::H1 => Self::H1(Http1Pool {
                tls: tls.clone(),
                idle: Mutex::new(vec![connect_tls(tls, version).await?]),
                permits: Semaphore::new(MAX_HTTP1_CONNECTIONS),
            }),
            Version::H2 => {
                let mut builder = h2::client::Builder::new();
                builder
                    .initial_window_size(STREAM_WINDOW)
                    .initial_connection_window_size(CONNECTION_WINDOW);
                let (sender, connection) =
                    builder.handshake(connect_tls(tls, version).await?).await?;
                tokio::spawn(connection);
                Self::H2(sender)
            }
            Version::H3 => {
                let connection = connect_quic(tls).await?;
                let decoder = Decoder::start(&connection).await?;
                Self::H3 { connection, decoder }
            }
        };
        Ok(Arc::new(client))
    }

    /// Reads the whole response, and returns when the first byte of its body arrived.
    pub(super) async fn fetch(&self, request: Request) -> Result<Instant> {
        let body = match self {
            Self::H1(pool) => pool.fetch(request).await?,
            Self::H2(sender) => fetch_h2(sender.clone(), request).await?,
            Self::H3 { connection, decoder } => fetch_h3(connection, decoder, request).await?,
        };
        ensure!(body.bytes == request.response_bytes, "a body of {} bytes", body.bytes);
        body.first_byte.context("an empty body")
    }

    /// Sends all but the last byte of an upload in HTTP/2.
    pub(super) async fn pause_upload(&self, request: Request) -> Result<PausedUpload> {
        let Self::H2(sender) = self else { bail!("only HTTP/2 uploads can pause") };
        let (response, mut upload) = send_h2_head(sender.clone(), request).await?;
        upload.send_data(vec![0; request.upload_bytes - 1].into(), false)?;

        // The last byte gets capacity once the others fit into the proxy's window.
        upload.reserve_capacity(1);
        while upload.capacity() == 0 {
            poll_fn(|cx| upload.poll_capacity(cx)).await.context("the upload was reset")??;
        }

        // This request waits behind the data in the socket's buffer.
        self.fetch(Request::get(1)).await?;
        Ok(PausedUpload { response, upload })
    }
}

impl Drop for Client {
    /// The decoder's tasks would keep the connection open.
    fn drop(&mut self) {
        if let Self::H3 { connection, .. } = self {
            connection.close(H3_NO_ERROR.into(), b"");
        }
    }
}

pub(super) struct PausedUpload {
    response: ResponseFuture,
    upload: h2::SendStream<Bytes>,
}

impl PausedUpload {
    pub(super) async fn finish(mut self) -> Result<()> {
        self.upload.send_data(vec![0].into(), true)?;
        read_h2_response(self.response).await.map(drop)
    }
}

/// Sends a request in HTTP/1.1 or HTTP/2, on a new connection that is never read.
pub(super) async fn stall(
    tls: &TlsClient,
    version: Version,
    request: Request,
) -> Result<TlsStream<TcpStream>> {
    let mut output = request.http1_head().into_bytes();
    if version == Version::H2 {
        // The preface, windows of 6 and 15 MiB, and the acknowledgement of the server's SETTINGS.
        output = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\x06\x04\0\0\0\0\0\0\x04\0\x60\0\0".to_vec();
        output.extend(b"\0\0\x04\x08\0\0\0\0\0\0\xf0\0\0\0\0\0\x04\x01\0\0\0\0");

        let mut fields = b"\x82\x87".to_vec();
        push_field(&mut fields, b"\x01", HOST);
        push_field(&mut fields, b"\x04", &request.path());
        output.extend([0, 0, fields.len() as u8, 1, 5, 0, 0, 0, 1]);
        output.extend(fields);
    }

    let mut stream = connect_tls(tls, version).await?;
    stream.write_all(&output).await?;
    stream.flush().await?;
    Ok(stream)
}

pub(super) struct Http1Pool {
    tls: TlsClient,
    idle: Mutex<Vec<TlsStream<TcpStream>>>,
    permits: Semaphore,
}

impl Http1Pool {
    async fn fetch(&self, request: Request) -> Result<Body> {
        let _permit = self.permits.acquire().await?;
        let idle = self.idle.lock().await.pop();
        let mut stream = match idle {
            Some(stream) => stream,
            None => connect_tls(&self.tls, Version::H1).await?,
        };
        stream.write_all(request.http1_head().as_bytes()).await?;
        stream.write_all(&vec![0; request.upload_bytes]).await?;
        stream.flush().await?;

        let mut reader = BufReader::new(stream);
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            ensure!(reader.read_line(&mut head).await? > 0, "a truncated head");
        }
        ensure!(head.starts_with("HTTP/1.1 200"), "{head}");

        let mut body = Body::default();
        body.read(&mut reader, request.response_bytes).await?;
        self.idle.lock().await.push(reader.into_inner());
        Ok(body)
    }
}

/// What has arrived of a response's body.
#[derive(Default)]
struct Body {
    bytes: usize,
    first_byte: Option<Instant>,
}

impl Body {
    fn record(&mut self, bytes: usize) {
        self.bytes += bytes;
        self.first_byte.get_or_insert_with(Instant::now);
    }

    async fn read(&mut self, from: &mut (impl AsyncRead + Unpin), mut left: usize) -> Result<()> {
        let mut space = vec![0; left.min(64 << 10)];
        while left > 0 {
            space.truncate(left);
            let read = from.read(&mut space).await?;
            ensure!(read > 0, "a truncated body");
            self.record(read);
            left -= read;
        }
        Ok(())
    }
}

fn tls_config(tls: &TlsClient, version: Version) -> Arc<rustls::ClientConfig> {
    tls.clone().with_alpn(version.alpn()).config()
}

async fn connect_tls(tls: &TlsClient, version: Version) -> Result<TlsStream<TcpStream>> {
    let socket = TcpStream::connect(ADDRESS).await?;
    socket.set_nodelay(true)?;
    Ok(TlsConnector::from(tls_config(tls, version)).connect(HOST.try_into()?, socket).await?)
}

async fn connect_quic(tls: &TlsClient) -> Result<quinn::Connection> {
    let mut transport = quinn::TransportConfig::default();
    transport.stream_receive_window(STREAM_WINDOW.into()).receive_window(CONNECTION_WINDOW.into());
    let crypto = QuicClientConfig::try_from(tls_config(tls, Version::H3))?;
    let mut config = quinn::ClientConfig::new(Arc::new(crypto));
    config.transport_config(Arc::new(transport));

    // With the default buffer, a short delay of this thread would lose packets.
    let socket = std::net::UdpSocket::bind((EmulatedLine::FAR, 0))?;
    rustix::net::sockopt::set_socket_recv_buffer_size(&socket, STREAM_WINDOW as usize)?;
    let endpoint = quinn::Endpoint::new(
        quinn::EndpointConfig::default(),
        None,
        socket,
        Arc::new(quinn::TokioRuntime),
    )?;
    Ok(endpoint.connect_with(config, ADDRESS, HOST)?.await?)
}

async fn fetch_h2(sender: h2::client::SendRequest<Bytes>, request: Request) -> Result<Body> {
    let (response, mut upload) = send_h2_head(sender, request).await?;
    if request.upload_bytes > 0 {
        upload.send_data(vec![0; request.upload_bytes].into(), true)?;
    }
    read_h2_response(response).await
}

async fn send_h2_head(
    sender: h2::client::SendRequest<Bytes>,
    request: Request,
) -> Result<(ResponseFuture, h2::SendStream<Bytes>)> {
    let head = http::Request::builder()
        .method(request.method())
        .uri(request.url())
        .header("priority", request.priority)
        .header("content-length", request.upload_bytes)
        .body(())?;
    Ok(sender.ready().await?.send_request(head, request.upload_bytes == 0)?)
}

async fn read_h2_response(response: ResponseFuture) -> Result<Body> {
    let response = response.await?;
    ensure!(response.status() == 200, "status {}", response.status());
    let mut stream = response.into_body();
    let mut body = Body::default();
    while let Some(data) = stream.data().await.transpose()? {
        body.record(data.len());
        stream.flow_control().release_capacity(data.len())?;
    }
    Ok(body)
}

async fn fetch_h3(
    connection: &quinn::Connection,
    decoder: &Decoder,
    request: Request,
) -> Result<Body> {
    // `:scheme`, `:method`, `:authority`, `:path` and `content-length` are in QPACK's static table.
    let mut fields = b"\0\0\xd7".to_vec();
    push_field(&mut fields, b"\x5f\0", request.method());
    push_field(&mut fields, b"\x50", HOST);
    push_field(&mut fields, b"\x51", &request.path());
    push_field(&mut fields, b"\x54", &request.upload_bytes.to_string());
    push_field(&mut fields, b"\x27\x01priority", request.priority);

    let (mut upload, mut response) = connection.open_bi().await?;
    upload.write_all(&h3_frame(HEADERS, &fields)).await?;
    if request.upload_bytes > 0 {
        upload.write_chunk(h3_frame(DATA, &vec![0; request.upload_bytes]).into()).await?;
    }
    upload.finish()?;

    let mut body = Body::default();
    while let Some(kind) = read_varint(&mut response).await? {
        let length = read_varint(&mut response).await?.context("a truncated frame")? as usize;
        if kind == DATA {
            body.read(&mut response, length).await?;
            continue;
        }

        let mut payload = vec![0; length];
        response.read_exact(&mut payload).await?;
        if kind == HEADERS {
            ensure!(payload.get(2) == STATUS_200.last(), "the status is not 200");
            decoder.handle_section(response.id().into(), &payload).await?;
        }
    }
    Ok(body)
}

/// Appends a field in HPACK or QPACK. Its value has less than 127 bytes.
fn push_field(fields: &mut Vec<u8>, encoded_name: &[u8], value: &str) {
    fields.extend(encoded_name);
    fields.push(value.len() as u8);
    fields.extend(value.as_bytes());
}

fn h3_frame(kind: u64, payload: &[u8]) -> Vec<u8> {
    let length = 0x8000_0000 | payload.len() as u32;
    [&[kind as u8], &length.to_be_bytes()[..], payload].concat()
}

/// RFC 9000 §16. Returns `None` at the end of the stream.
async fn read_varint(stream: &mut quinn::RecvStream) -> Result<Option<u64>> {
    let mut bytes = [0; 8];
    if stream.read(&mut bytes[..1]).await?.is_none() {
        return Ok(None);
    }

    let length = 1 << (bytes[0] >> 6);
    bytes[0] &= 0x3f;
    stream.read_exact(&mut bytes[1..length]).await?;
    Ok(Some(u64::from_be_bytes(bytes) >> (64 - 8 * length)))
}
