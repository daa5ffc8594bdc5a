//! One request as its client or its target sees it, with the same methods for all versions.

use std::future::poll_fn;

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use h2::server::SendResponse;
use h2::{Reason, RecvStream, SendStream};
use http::{HeaderMap, HeaderName, Request, Response};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};

use crate::http::http3::client::{self as h3, Failure, H3Client, H3Stream};

/// A connection, with or without TLS.
pub(super) trait Io: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Io for T {}

pub(super) type Fields<'f> = &'f [(&'f str, &'f str)];

/// The body length that a head declares.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BodyLength {
    Length(usize),
    Streamed,
}

pub(super) const EMPTY: BodyLength = BodyLength::Length(0);

/// How the other side ended a message before it was complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum AbortKind {
    Connection,
    Stream(Reason),
}

impl From<std::io::Error> for AbortKind {
    fn from(_: std::io::Error) -> Self {
        Self::Connection
    }
}

impl From<h2::Error> for AbortKind {
    fn from(error: h2::Error) -> Self {
        error.reason().filter(|_| error.is_reset()).map_or(Self::Connection, Self::Stream)
    }
}

/// The error codes of HTTP/2, and their equivalents in HTTP/3 (RFC 9114 §A.4).
const CODES: [(Reason, u64); 4] = [
    (Reason::NO_ERROR, h3::NO_ERROR),
    (Reason::INTERNAL_ERROR, h3::INTERNAL_ERROR),
    (Reason::CANCEL, h3::REQUEST_CANCELLED),
    (Reason::HTTP_1_1_REQUIRED, h3::VERSION_FALLBACK),
];

impl From<Failure> for AbortKind {
    fn from(failure: Failure) -> Self {
        let Failure::Stream(code) = failure else { return Self::Connection };
        Self::Stream(CODES.iter().find(|pair| pair.1 == code).unwrap().0)
    }
}

/// A client or a target of one request.
pub(super) struct Peer {
    transport: Transport,
    /// The fields of the last head that it has received.
    pub(super) fields: HeaderMap,
}

enum Transport {
    Http1 { io: BufReader<Box<dyn Io>>, sending: BodyLength },
    Http2 { role: Role, from: Option<RecvStream>, to: Option<SendStream<Bytes>> },
    Http3(H3Stream),
}

enum Role {
    Client(ResponseFuture),
    Target(SendResponse<Bytes>),
}

use Transport::{Http1, Http2, Http3};

fn map(fields: Fields<'_>, body: BodyLength) -> HeaderMap {
    let field = |(name, value): &(&str, &str)| {
        (name.parse::<HeaderName>().unwrap(), value.parse().unwrap())
    };
    let mut map: HeaderMap = fields.iter().map(field).collect();
    if let BodyLength::Length(length @ 1..) = body {
        map.insert("content-length", length.into());
    }
    map
}

fn lines(fields: Fields<'_>) -> String {
    fields.iter().map(|(name, value)| format!("{name}: {value}\r\n")).collect()
}

fn head(start: &str, fields: Fields<'_>, body: BodyLength) -> String {
    match body {
        BodyLength::Length(length) => {
            format!("{start}\r\n{}content-length: {length}\r\n\r\n", lines(fields))
        }
        BodyLength::Streamed => {
            format!("{start}\r\n{}transfer-encoding: chunked\r\n\r\n", lines(fields))
        }
    }
}

async fn write(io: &mut impl Io, bytes: impl AsRef<[u8]>) -> Result<(), AbortKind> {
    io.write_all(bytes.as_ref()).await?;
    Ok(io.flush().await?)
}

async fn read_line(io: &mut BufReader<impl Io>) -> Result<String, AbortKind> {
    let mut line = String::new();
    io.read_line(&mut line).await?;
    line.strip_suffix("\r\n").map(str::to_owned).ok_or(AbortKind::Connection)
}

async fn read_fields(io: &mut BufReader<impl Io>) -> Result<HeaderMap, AbortKind> {
    let mut fields = HeaderMap::new();
    while let Some((name, value)) = read_line(io).await?.split_once(':') {
        fields.append(name.parse::<HeaderName>().unwrap(), value.trim().parse().unwrap());
    }
    Ok(fields)
}

async fn read_bytes(io: &mut impl Io, length: usize) -> Result<Vec<u8>, AbortKind> {
    let mut bytes = vec![0; length];
    io.read_exact(&mut bytes).await?;
    Ok(bytes)
}

impl Peer {
    /// A client that has sent the head of a request.
    pub(super) async fn http1_client(
        mut io: Box<dyn Io>,
        method: &str,
        fields: Fields<'_>,
        body: BodyLength,
    ) -> Self {
        write(&mut io, head(&format!("{method} / HTTP/1.1\r\nhost: a.test"), fields, body))
            .await
            .unwrap();
        Self {
            transport: Http1 { io: BufReader::new(io), sending: body },
            fields: HeaderMap::new(),
        }
    }

    /// The same on a stream of this connection.
    pub(super) fn http2_client(
        send: &mut SendRequest<Bytes>,
        method: &str,
        fields: Fields<'_>,
        body: BodyLength,
    ) -> Self {
        let mut request = Request::builder().method(method).uri("http://a.test/").body(()).unwrap();
        *request.headers_mut() = map(fields, body);
        let (response, to) = send.send_request(request, body == EMPTY).unwrap();
        let transport = Http2 { role: Role::Client(response), from: None, to: Some(to) };
        Self { transport, fields: HeaderMap::new() }
    }

    /// The same over HTTP/3.
    pub(super) async fn http3_client(
        client: &H3Client,
        method: &str,
        fields: Fields<'_>,
        body: BodyLength,
    ) -> Self {
        let map = map(fields, body);
        let fields: Vec<_> =
            map.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        let mut stream = client.request(method, "/", &fields).await.unwrap();
        if body == EMPTY {
            stream.finish();
        }
        Self { transport: Http3(stream), fields: HeaderMap::new() }
    }

    /// A target that has read the head of a request.
    pub(super) async fn http1_target(io: Box<dyn Io>) -> Result<Self, AbortKind> {
        let mut io = BufReader::new(io);
        read_line(&mut io).await?;
        Ok(Self { fields: read_fields(&mut io).await?, transport: Http1 { io, sending: EMPTY } })
    }

    /// The same for a stream.
    pub(super) fn http2_target(request: Request<RecvStream>, respond: SendResponse<Bytes>) -> Self {
        let (head, from) = request.into_parts();
        Self {
            transport: Http2 { role: Role::Target(respond), from: Some(from), to: None },
            fields: head.headers,
        }
    }

    /// Sends the head of a response, which may be an interim one.
    pub(super) async fn respond(&mut self, status: u16, fields: Fields<'_>, body: BodyLength) {
        match &mut self.transport {
            Http1 { io, .. } if status < 200 => {
                write(io, format!("HTTP/1.1 {status} -\r\n{}\r\n", lines(fields))).await.unwrap();
            }
            Http1 { io, sending } => {
                *sending = body;
                let start = format!("HTTP/1.1 {status} -\r\nconnection: close");
                write(io, head(&start, fields, body)).await.unwrap();
            }
            Http2 { role: Role::Target(respond), to, .. } => {
                let mut response = Response::builder().status(status).body(()).unwrap();
                *response.headers_mut() = map(fields, body);
                match status {
                    ..200 => respond.send_informational(response).unwrap(),
                    _ => *to = Some(respond.send_response(response, body == EMPTY).unwrap()),
                }
            }
            Http2 { .. } | Http3(_) => panic!("clients do not answer"),
        }
    }

    /// Reads the head of the next response, which may be an interim one.
    pub(super) async fn status(&mut self) -> u16 {
        match &mut self.transport {
            Http1 { io, .. } => {
                let line = read_line(io).await.unwrap();
                self.fields = read_fields(io).await.unwrap();
                line[9..12].parse().unwrap()
            }
            Http2 { role: Role::Client(response), from, .. } => {
                let head = if let Some(Ok(interim)) =
                    poll_fn(|cx| response.poll_informational(cx)).await
                {
                    interim.into_parts().0
                } else {
                    let (head, body) = response.await.unwrap().into_parts();
                    *from = Some(body);
                    head
                };
                self.fields = head.headers;
                head.status.as_u16()
            }
            Http2 { .. } => panic!("targets get no answers"),
            Http3(stream) => {
                let status;
                (status, self.fields) = stream.head().await.unwrap();
                status
            }
        }
    }

    /// Sends a part of the body, as fast as the other side takes it.
    pub(super) async fn send(&mut self, mut bytes: &[u8]) -> Result<(), AbortKind> {
        match &mut self.transport {
            Http1 { io, sending: BodyLength::Streamed } if !bytes.is_empty() => {
                write(io, [format!("{:x}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat())
                    .await
            }
            Http1 { io, .. } => write(io, bytes).await,
            Http3(_) if bytes.is_empty() => Ok(()),
            Http3(stream) => Ok(stream.send_data(bytes).await?),
            Http2 { to, .. } => {
                let to = to.as_mut().unwrap();
                while !bytes.is_empty() {
                    to.reserve_capacity(bytes.len());
                    let room =
                        poll_fn(|cx| to.poll_capacity(cx)).await.ok_or(AbortKind::Connection)??;
                    let piece = bytes.split_off(..room.min(bytes.len())).unwrap();
                    to.send_data(Bytes::copy_from_slice(piece), false)?;
                }
                Ok(())
            }
        }
    }

    /// Sends the rest of the body, and these trailers.
    pub(super) async fn finish(&mut self, bytes: &[u8], trailers: Fields<'_>) {
        self.send(bytes).await.unwrap();
        match &mut self.transport {
            Http1 { io, sending: BodyLength::Streamed } => {
                write(io, format!("0\r\n{}\r\n", lines(trailers))).await.unwrap();
            }
            Http1 { .. } => {}
            Http3(stream) => {
                if !trailers.is_empty() {
                    stream.send_fields(trailers).await.unwrap();
                }
                stream.finish();
            }
            // It has ended already if its head said that there is no body.
            Http2 { to, .. } if trailers.is_empty() => {
                drop(to.as_mut().unwrap().send_data(Bytes::new(), true));
            }
            Http2 { to, .. } => to.as_mut().unwrap().send_trailers(map(trailers, EMPTY)).unwrap(),
        }
    }

    /// Reads the body and its trailers.
    pub(super) async fn body(&mut self) -> Result<(Vec<u8>, HeaderMap), AbortKind> {
        let mut body = Vec::new();
        match &mut self.transport {
            Http1 { io, .. } if self.fields.contains_key("transfer-encoding") => {
                while let size @ 1.. = usize::from_str_radix(&read_line(io).await?, 16).unwrap() {
                    body.append(&mut read_bytes(io, size).await?);
                    assert_eq!(read_line(io).await?, "");
                }
                Ok((body, read_fields(io).await?))
            }
            Http1 { io, .. } => {
                let length =
                    self.fields.get("content-length").map_or("0", |value| value.to_str().unwrap());
                Ok((read_bytes(io, length.parse().unwrap()).await?, HeaderMap::new()))
            }
            Http3(stream) => Ok(stream.body().await?),
            Http2 { from, .. } => {
                let from = from.as_mut().unwrap();
                while let Some(piece) = from.data().await.transpose()? {
                    from.flow_control().release_capacity(piece.len())?;
                    body.extend_from_slice(&piece);
                }
                Ok((body, from.trailers().await?.unwrap_or_default()))
            }
        }
    }

    /// Whether the message has ended with its head: not even an empty frame or chunk follows.
    pub(super) async fn is_head_only(&mut self) -> bool {
        match &mut self.transport {
            Http3(stream) => stream.is_at_end().await,
            Http1 { .. } => self.fields.get("content-length").is_some_and(|length| length == "0"),
            Http2 { from, .. } => from.as_ref().unwrap().is_end_stream(),
        }
    }

    /// Aborts the request: resets the stream with this code, or with HTTP/1.1, the connection.
    pub(super) fn abort(self, code: Reason) {
        match self.transport {
            Http2 { to: Some(mut to), .. } => to.send_reset(code),
            Http2 { role: Role::Target(mut respond), .. } => respond.send_reset(code),
            Http3(mut stream) => stream.cancel(CODES.iter().find(|pair| pair.0 == code).unwrap().1),
            _ => {}
        }
    }

    /// Waits until the other side has aborted the request.
    pub(super) async fn aborted(&mut self) -> AbortKind {
        let code = match &mut self.transport {
            Http1 { io, .. } => {
                let _ = tokio::io::copy(io, &mut tokio::io::sink()).await;
                return AbortKind::Connection;
            }
            Http2 { to: Some(to), .. } => poll_fn(|cx| to.poll_reset(cx)).await,
            Http2 { role: Role::Target(respond), .. } => poll_fn(|cx| respond.poll_reset(cx)).await,
            Http3(stream) => return stream.aborted().await.into(),
            Http2 { .. } => unreachable!("clients can always send"),
        };
        code.map_or(AbortKind::Connection, AbortKind::Stream)
    }
}
