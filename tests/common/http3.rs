//! An HTTP/3 client on `quinn`, with the QPACK of another implementation.

use std::net::SocketAddr;
use std::sync::Arc;

use evenkeel_testkit::TlsClient;
use http::{HeaderMap, HeaderName};
use qpack::HeaderField;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{
    ClientConfig, Connection, ConnectionError, Endpoint, ReadError, ReadExactError, RecvStream,
    SendStream, WriteError,
};

pub const NO_ERROR: u64 = 0x100;
pub const INTERNAL_ERROR: u64 = 0x102;
pub const EXCESSIVE_LOAD: u64 = 0x107;
pub const REQUEST_REJECTED: u64 = 0x10b;
pub const REQUEST_CANCELLED: u64 = 0x10c;
pub const VERSION_FALLBACK: u64 = 0x110;
const DATA: u64 = 0;
const HEADERS: u64 = 1;
const GOAWAY: u64 = 7;

/// Why a stream has ended early.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Failure {
    Connection,
    Stream(u64),
}

impl From<ReadExactError> for Failure {
    fn from(error: ReadExactError) -> Self {
        match error {
            ReadExactError::ReadError(ReadError::Reset(code)) => Self::Stream(code.into()),
            ReadExactError::ReadError(_) => Self::Connection,
            ReadExactError::FinishedEarly(_) => panic!("a truncated frame"),
        }
    }
}

impl From<WriteError> for Failure {
    fn from(error: WriteError) -> Self {
        if let WriteError::Stopped(code) = error {
            Self::Stream(code.into())
        } else {
            Self::Connection
        }
    }
}

pub struct H3Client {
    pub endpoint: Endpoint,
    pub connection: Connection,
    pub control: SendStream,
}

impl H3Client {
    /// With the server name `a.test`.
    pub async fn connect(to: SocketAddr, tls: &TlsClient) -> Result<Self, ConnectionError> {
        Self::connect_with(to, client_config(tls)).await
    }

    pub async fn connect_with(
        to: SocketAddr,
        config: ClientConfig,
    ) -> Result<Self, ConnectionError> {
        let endpoint = Endpoint::client(([127, 0, 0, 1], 0).into()).unwrap();
        let connection = endpoint.connect_with(config, to, "a.test").unwrap().await?;
        let mut control = connection.open_uni().await?;
        // An error shows at the first request.
        let _ = control.write_all(&[0, 4, 0]).await;
        Ok(Self { endpoint, connection, control })
    }

    /// Sends a head. `host` among the fields replaces the authority `a.test`.
    pub async fn request(
        &self,
        method: &str,
        path: &str,
        fields: &[(&str, &str)],
    ) -> Result<H3Stream, Failure> {
        let mut stream = self.open().await?;
        let host =
            fields.iter().find(|(name, _)| *name == "host").map_or("a.test", |(_, host)| host);
        let mut all =
            vec![(":method", method), (":scheme", "https"), (":authority", host), (":path", path)];
        all.extend(fields.iter().filter(|(name, _)| *name != "host"));
        stream.send_fields(&all).await?;
        Ok(stream)
    }

    pub async fn open(&self) -> Result<H3Stream, Failure> {
        let (to, from) = self.connection.open_bi().await.map_err(|_| Failure::Connection)?;
        Ok(H3Stream { to, from })
    }

    /// The status, fields and body of the response.
    pub async fn get(
        &self,
        path: &str,
        fields: &[(&str, &str)],
    ) -> Result<(u16, HeaderMap, Vec<u8>), Failure> {
        let mut stream = self.request("GET", path, fields).await?;
        stream.finish();
        let (status, fields) = stream.head().await?;
        Ok((status, fields, stream.body().await?.0))
    }

    /// Returns once the server has sent GOAWAY, with its control stream, which must stay open.
    pub async fn goaway(&self) -> Result<RecvStream, Failure> {
        let mut from = self.connection.accept_uni().await.map_err(|_| Failure::Connection)?;
        assert_eq!(read_varint(&mut from).await?, Some(0));
        while read_frame(&mut from).await?.unwrap().0 != GOAWAY {}
        Ok(from)
    }

    /// The code with which the server closes the connection.
    pub async fn close_code(&self) -> u64 {
        match self.connection.closed().await {
            ConnectionError::ApplicationClosed(close) => close.error_code.into(),
            other => panic!("{other}"),
        }
    }

    pub async fn close(self) {
        // quinn sends its CONNECTION_CLOSE only once, and not at all while an upload fills the congestion
        // window. The server would then keep the connection until its idle timeout.
        let mut sent = 0;
        while std::mem::replace(&mut sent, self.connection.stats().frame_tx.stream) != sent {
            tokio::time::sleep(4 * self.connection.rtt()).await;
        }

        self.connection.close(NO_ERROR.try_into().unwrap(), b"");
        self.endpoint.wait_idle().await;
    }
}

pub fn client_config(tls: &TlsClient) -> ClientConfig {
    let mut tls = rustls::ClientConfig::clone(&tls.clone().config());
    tls.alpn_protocols = vec![b"h3".to_vec()];
    ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls).unwrap()))
}

pub struct H3Stream {
    pub to: SendStream,
    pub from: RecvStream,
}

impl H3Stream {
    pub async fn send_fields(&mut self, fields: &[(&str, &str)]) -> Result<(), Failure> {
        let mut section = Vec::new();
        qpack::encode_stateless(
            &mut section,
            fields.iter().map(|(name, value)| HeaderField::new(*name, *value)),
        )
        .unwrap();
        self.send_frame(HEADERS, &section).await
    }

    pub async fn send_data(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        self.send_frame(DATA, bytes).await
    }

    async fn send_frame(&mut self, kind: u64, payload: &[u8]) -> Result<(), Failure> {
        let length = 0x8000_0000 | payload.len() as u32;
        Ok(self.to.write_all(&[&[kind as u8], &length.to_be_bytes()[..], payload].concat()).await?)
    }

    /// Ends the request, unless it has ended.
    pub fn finish(&mut self) {
        let _ = self.to.finish();
    }

    pub fn cancel(&mut self, code: u64) {
        let code = code.try_into().unwrap();
        let _ = (self.to.reset(code), self.from.stop(code));
    }

    pub async fn head(&mut self) -> Result<(u16, HeaderMap), Failure> {
        let (kind, section) = read_frame(&mut self.from).await?.unwrap();
        assert_eq!(kind, HEADERS);
        let (status, fields) = decode(&section);
        Ok((status.unwrap(), fields))
    }

    /// Whether the response ends before any further frame.
    pub async fn is_at_end(&mut self) -> bool {
        read_frame(&mut self.from).await.unwrap().is_none()
    }

    /// The payload of the next frame; `None` at the end.
    pub async fn data(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        Ok(read_frame(&mut self.from).await?.map(|(_, payload)| payload))
    }

    /// The body and its trailers.
    pub async fn body(&mut self) -> Result<(Vec<u8>, HeaderMap), Failure> {
        let (mut body, mut trailers) = (Vec::new(), None);
        while let Some((kind, mut payload)) = read_frame(&mut self.from).await? {
            match (kind, &trailers) {
                (DATA, None) => body.append(&mut payload),
                (HEADERS, None) => trailers = Some(decode(&payload).1),
                _ => panic!("an unexpected frame of type {kind}"),
            }
        }
        Ok((body, trailers.unwrap_or_default()))
    }

    /// Waits until the server resets the response, or after a complete one, stops the request.
    pub async fn aborted(&mut self) -> Failure {
        let code = match self.from.received_reset().await {
            Ok(None) => self.to.stopped().await.ok().flatten(),
            reset => reset.ok().flatten(),
        };
        code.map_or(Failure::Connection, |code| Failure::Stream(code.into()))
    }
}

fn decode(mut section: &[u8]) -> (Option<u16>, HeaderMap) {
    let (mut status, mut map) = (None, HeaderMap::new());
    for HeaderField { name, value } in
        qpack::decode_stateless(&mut section, 1 << 20).unwrap().fields
    {
        if *name == *b":status" && map.is_empty() {
            status = str::from_utf8(&value).unwrap().parse().ok();
        } else {
            map.append(HeaderName::from_lowercase(&name).unwrap(), value[..].try_into().unwrap());
        }
    }
    (status, map)
}

async fn read_varint(from: &mut RecvStream) -> Result<Option<u64>, Failure> {
    let mut bytes = [0; 8];
    match from.read_exact(&mut bytes[..1]).await {
        Err(ReadExactError::FinishedEarly(0)) => return Ok(None),
        result => result?,
    }
    let length = 1 << (bytes[0] >> 6);
    bytes[0] &= 0x3f;
    from.read_exact(&mut bytes[1..length]).await?;
    Ok(Some(u64::from_be_bytes(bytes) >> (64 - 8 * length)))
}

async fn read_frame(from: &mut RecvStream) -> Result<Option<(u64, Vec<u8>)>, Failure> {
    let Some(kind) = read_varint(from).await? else { return Ok(None) };
    let mut payload = vec![0; read_varint(from).await?.unwrap() as usize];
    from.read_exact(&mut payload).await?;
    Ok(Some((kind, payload)))
}
