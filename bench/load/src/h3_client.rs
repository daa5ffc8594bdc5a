//! An HTTP/3 client that requests `/`. Debian's h2load has no HTTP/3.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use evenkeel_testkit::TlsClient;
use quinn::crypto::rustls::QuicClientConfig;
use quinn::{ClientConfig, Connection, Endpoint, SendStream};
use tokio::time::timeout;

use crate::check_client::HOST;

const TIMEOUT: Duration = Duration::from_secs(5);
const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// The type of the control stream, and an empty SETTINGS frame (RFC 9114 §6.2.1).
const CONTROL: &[u8] = b"\0\x04\0";
/// A HEADERS frame for `GET https://localhost/`, from QPACK's static table (RFC 9204 §4.5).
const REQUEST: &[u8] = b"\x01\x10\0\0\xd1\xd7\xc1\x50\x09localhost";
/// The beginning of a field section with `:status: 200`.
pub(crate) const STATUS_200: &[u8] = b"\0\0\xd9";
pub(crate) const DATA: u64 = 0;
pub(crate) const HEADERS: u64 = 1;

/// Runs clients on the current thread.
pub(crate) fn block_on<T>(clients: impl Future<Output = Result<T>>) -> Result<T> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(clients)
}

/// A UDP socket, which any number of clients can share.
pub(crate) fn endpoint(tls: &TlsClient) -> Result<Endpoint> {
    let tls: Arc<rustls::ClientConfig> = tls.clone().config();
    let mut endpoint = Endpoint::client(([127, 0, 0, 1], 0).into())?;
    endpoint
        .set_default_client_config(ClientConfig::new(Arc::new(QuicClientConfig::try_from(tls)?)));
    Ok(endpoint)
}

#[derive(Debug)]
pub(crate) struct H3Client {
    connection: Connection,
    /// Must stay open as long as the connection.
    _control: SendStream,
}

impl H3Client {
    pub(crate) async fn connect(endpoint: &Endpoint, to: SocketAddr) -> Result<Self> {
        let connection = timeout(TIMEOUT, endpoint.connect(to, HOST)?).await??;
        let mut control = connection.open_uni().await?;
        control.write_all(CONTROL).await?;
        Ok(Self { connection, _control: control })
    }

    /// Sends a request. Returns the status, or 0 for any but 200, and the length of the body.
    pub(crate) async fn request(&self) -> Result<(u16, usize)> {
        let exchange = async {
            let (mut request, mut response) = self.connection.open_bi().await?;
            request.write_all(REQUEST).await?;
            request.finish()?;
            parse(&response.read_to_end(MAX_RESPONSE_BYTES).await?).context("a truncated frame")
        };
        timeout(TIMEOUT, exchange).await?
    }
}

fn parse(mut stream: &[u8]) -> Option<(u16, usize)> {
    let (mut status, mut length) = (0, 0);
    while !stream.is_empty() {
        let kind = varint(&mut stream)?;
        let size = varint(&mut stream)? as usize;
        let payload = stream.split_off(..size)?;
        match kind {
            HEADERS if payload.starts_with(STATUS_200) => status = 200,
            DATA => length += size,
            _ => {}
        }
    }
    Some((status, length))
}

/// RFC 9000 §16.
fn varint(bytes: &mut &[u8]) -> Option<u64> {
    let first = *bytes.split_off_first()?;
    let rest = bytes.split_off(..(1 << (first >> 6)) - 1)?;
    Some(rest.iter().fold(u64::from(first & 0x3f), |value, byte| value << 8 | u64::from(*byte)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_is_its_status_and_the_sum_of_its_data_frames() {
        assert_eq!(parse(b"\x01\x03\0\0\xd9\x21\x01x\0\x02ab\0\x40\x01c"), Some((200, 3)));
        assert_eq!(parse(b"\x01\x03\0\0\xdb"), Some((0, 0)));
        assert_eq!(parse(b"\x01\x03\0\0\xd9\0\x02a"), None);
        assert_eq!(usize::from(REQUEST[1]), REQUEST.len() - 2);
    }
}
