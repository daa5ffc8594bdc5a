//! What clients and targets have in common. On TCP and UDP listeners, they also exchange HTTP/1.1
//! messages, which the proxy then does not parse.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use anyhow::{Result, ensure};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader,
    ReadBuf,
};

pub(super) const GREETING: &str = "220 ready\r\n\r\n";
/// What a TCP client sends after the target's half-close.
pub(super) const LAST_MESSAGE: &str = "QUIT\r\n\r\n";
pub(super) const HEALTH_PATH: &str = "/health";
/// Ends the path of a connection's last request.
pub(super) const LAST_SUFFIX: &str = "/last";
pub(super) const MAX_DATAGRAM_BYTES: usize = 512;

const PROXY_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The command `PROXY` of version 2, for TCP over IPv4.
const PROXY_TCP4: &[u8] = b"\x21\x11";

/// The spaces that make a download or an upload larger than the buffers of its sockets.
pub(super) const PADDING_BYTES: usize = 1 << 20;

/// What a request asks of its target. The end of its path says so.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Work {
    Short,
    /// The target pauses before the head of its response.
    LateResponse,
    /// The target pauses between the head and a large body.
    Download,
    /// The client pauses between the head and a large body.
    Upload,
    /// The target sends a heartbeat each second, for as long as it can.
    Events,
}

impl Work {
    pub(super) fn of(path: &str) -> Self {
        let long = [Self::LateResponse, Self::Download, Self::Upload, Self::Events];
        long.into_iter().find(|work| path.ends_with(work.suffix())).unwrap_or(Self::Short)
    }

    pub(super) fn suffix(self) -> &'static str {
        match self {
            Self::Short => "",
            Self::LateResponse => "/late",
            Self::Download => "/download",
            Self::Upload => "/upload",
            Self::Events => "/events",
        }
    }
}

pub(super) fn padding() -> String {
    " ".repeat(PADDING_BYTES)
}

pub(super) async fn read_http2_body(stream: &mut h2::RecvStream) -> Result<Vec<u8>> {
    let mut body = Vec::new();
    while let Some(data) = stream.data().await {
        let data = data?;
        stream.flow_control().release_capacity(data.len())?;
        body.extend_from_slice(&data);
    }
    Ok(body)
}

/// A connection with or without TLS.
pub(super) trait Transport: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Transport for T {}

pub(super) type Stream = BufReader<Box<dyn Transport>>;

/// Buffers reads and, if asked to, splits each write in two.
pub(super) fn stream(inner: Box<dyn Transport>, splits_writes: bool) -> Stream {
    if splits_writes {
        return BufReader::new(Box::new(SplitWrites { inner, is_second_half: false }));
    }
    BufReader::new(inner)
}

pub(super) async fn send(stream: &mut Stream, message: &str) -> io::Result<()> {
    stream.write_all(message.as_bytes()).await?;
    stream.flush().await
}

/// Reads up to and including an empty line.
pub(super) async fn read_head(stream: &mut (impl AsyncBufRead + Unpin)) -> Result<String> {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        ensure!(stream.read_line(&mut head).await? > 0, "the connection was closed");
    }
    Ok(head)
}

pub(super) fn header<'h>(head: &'h str, name: &str) -> Option<&'h str> {
    let mut fields = head.lines().filter_map(|line| line.split_once(':'));
    let (_, value) = fields.find(|(field, _)| field.eq_ignore_ascii_case(name))?;
    Some(value.trim())
}

/// The path of a request, or the status of a response.
pub(super) fn second_word(head: &str) -> &str {
    head.split(' ').nth(1).unwrap_or_default()
}

/// A PROXY header. Clients with an even address use version 1, and the others version 2.
pub(super) fn proxy_header(client: Ipv4Addr, client_port: u16, to: SocketAddr) -> Vec<u8> {
    if client.to_bits().is_multiple_of(2) {
        return format!("PROXY TCP4 {client} 127.0.0.1 {client_port} {}\r\n", to.port()).into();
    }

    let addresses = [client.octets(), Ipv4Addr::LOCALHOST.octets()].concat();
    let ports = [client_port.to_be_bytes(), to.port().to_be_bytes()].concat();
    [PROXY_SIGNATURE, PROXY_TCP4, &[0, 12], &addresses, &ports].concat()
}

/// Reads a PROXY header of version 2, and returns the client that it names.
pub(super) async fn read_proxy_header(stream: &mut impl Transport) -> Result<Option<Ipv4Addr>> {
    let mut start = [0; 14];
    stream.read_exact(&mut start).await?;
    ensure!(start.starts_with(PROXY_SIGNATURE), "the PROXY header is missing");

    let mut rest = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut rest).await?;
    if !start.ends_with(PROXY_TCP4) {
        return Ok(None);
    }
    Ok(rest.first_chunk::<4>().copied().map(Ipv4Addr::from))
}

struct SplitWrites {
    inner: Box<dyn Transport>,
    is_second_half: bool,
}

impl AsyncRead for SplitWrites {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl AsyncWrite for SplitWrites {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let length = if self.is_second_half { bytes.len() } else { bytes.len().div_ceil(2) };
        let written = ready!(Pin::new(&mut self.inner).poll_write(cx, &bytes[..length]))?;
        self.is_second_half = written < bytes.len();
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
