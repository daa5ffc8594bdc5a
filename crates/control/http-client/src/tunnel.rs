//! A tunnel through an HTTP proxy (RFC 9110 §9.3.6).

use hyper::StatusCode;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const MAX_HEAD_BYTES: usize = 16 << 10;

/// A CONNECT request. Its values must be valid in a header.
pub struct Tunnel {
    /// The server's host and port, which the proxy resolves.
    pub authority: String,
    /// The value of `Proxy-Authorization`.
    pub authorization: Option<String>,
}

/// Why a proxy has opened no tunnel.
#[derive(Debug, thiserror::Error)]
pub enum TunnelError {
    /// The connection has ended.
    #[error("the proxy gave no response: {0}")]
    Closed(#[from] std::io::Error),
    /// The response is malformed or too long.
    #[error("the proxy's response is not valid HTTP")]
    NotHttp,
    /// The proxy rejects the request, or cannot reach the server.
    #[error("the proxy responded with status {0}")]
    Status(StatusCode),
}

impl Tunnel {
    pub(crate) async fn open(
        &self,
        proxy: &mut (impl AsyncRead + AsyncWrite + Unpin),
    ) -> Result<(), TunnelError> {
        let mut request = format!("CONNECT {0} HTTP/1.1\r\nHost: {0}\r\n", self.authority);
        if let Some(authorization) = &self.authorization {
            request += &format!("Proxy-Authorization: {authorization}\r\n");
        }
        request += "\r\n";
        proxy.write_all(request.as_bytes()).await?;

        loop {
            match read_status(proxy).await? {
                status if status.is_informational() => {}
                status if status.is_success() => return Ok(()),
                status => return Err(TunnelError::Status(status)),
            }
        }
    }
}

/// Reads single bytes, since all that follows the head belongs to the server.
async fn read_status(proxy: &mut (impl AsyncRead + Unpin)) -> Result<StatusCode, TunnelError> {
    let mut head = Vec::new();
    while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
        if head.len() == MAX_HEAD_BYTES {
            return Err(TunnelError::NotHttp);
        }
        head.push(proxy.read_u8().await?);
    }

    let rest = head.strip_prefix(b"HTTP/1.").ok_or(TunnelError::NotHttp)?;
    let digits = rest.split(u8::is_ascii_whitespace).nth(1).unwrap_or_default();
    StatusCode::from_bytes(digits).map_err(|_| TunnelError::NotHttp)
}
