//! The generator's HTTP/2 connection, with one request at a time. It repeats a request only if a GOAWAY
//! says that the server has not processed it (RFC 9113 §6.8).

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use bytes::Bytes;
use evenkeel_testkit::{Addr, Response};
use h2::client::SendRequest;
use tokio::net::TcpSocket;
use tokio::runtime::{Builder, Runtime};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use super::{OpenLoopPlan, RESPONSE_TIMEOUT};
use crate::check_client::HOST;

pub(super) struct Http2Client {
    runtime: Runtime,
    address: SocketAddr,
    tls: TlsConnector,
    sender: Option<SendRequest<Bytes>>,
}

impl Http2Client {
    pub(super) fn new(plan: &OpenLoopPlan) -> Result<Self> {
        let (Addr::Tcp(address), Some(tls)) = (&plan.address, &plan.tls) else {
            bail!("HTTP/2 needs TLS and an IPv4 address");
        };
        Ok(Self {
            runtime: Builder::new_current_thread().enable_all().build()?,
            address: *address,
            tls: tls.clone().with_alpn("h2").config().into(),
            sender: None,
        })
    }

    /// Waits, and meanwhile handles frames such as PING and GOAWAY.
    pub(super) fn sleep(&self, pause: Duration) {
        if !pause.is_zero() {
            self.runtime.block_on(async { sleep(pause).await });
        }
    }

    /// Returns the response and the length of its body.
    pub(super) fn get(&mut self, path: &str) -> Result<(Response, u64), String> {
        let previous = self.sender.take();
        let exchange = async {
            let mut sender = self.ready_sender(previous).await?;
            let response = match fetch(&mut sender, path).await {
                Err(error) if is_unprocessed(&error) => {
                    sender = self.ready_sender(None).await?;
                    fetch(&mut sender, path).await?
                }
                result => result?,
            };
            anyhow::Ok((sender, response))
        };

        let outcome = self.runtime.block_on(async { timeout(RESPONSE_TIMEOUT, exchange).await });
        let outcome = outcome.map_err(|_| "timeout".to_owned())?;
        let (sender, response) = outcome.map_err(|error| error.to_string())?;
        self.sender = Some(sender);

        let length = response.body.len() as u64;
        Ok((response, length))
    }

    /// Opens a new connection if the previous one has ended, or has received GOAWAY.
    async fn ready_sender(
        &self,
        previous: Option<SendRequest<Bytes>>,
    ) -> Result<SendRequest<Bytes>> {
        if let Some(previous) = previous
            && let Ok(sender) = previous.ready().await
        {
            return Ok(sender);
        }

        let socket = TcpSocket::new_v4()?.connect(self.address).await?;
        socket.set_nodelay(true)?;
        let session = self.tls.connect(HOST.try_into()?, socket).await?;
        ensure!(session.get_ref().1.alpn_protocol() == Some(b"h2"), "HTTP/2 was not negotiated");

        let (sender, connection) = h2::client::handshake(session).await?;
        tokio::spawn(connection);
        Ok(sender.ready().await?)
    }
}

async fn fetch(sender: &mut SendRequest<Bytes>, path: &str) -> Result<Response> {
    let request = http::Request::get(format!("https://{HOST}{path}")).body(())?;
    let (pending, _) = sender.send_request(request, true)?;
    let (head, mut stream) = pending.await?.into_parts();

    let mut response = Response { status: head.status.as_u16(), ..Response::default() };
    for (name, value) in &head.headers {
        response.headers.push((name.to_string(), value.to_str()?.to_owned()));
    }

    while let Some(piece) = stream.data().await {
        let piece = piece?;
        stream.flow_control().release_capacity(piece.len())?;
        response.body.extend_from_slice(&piece);
    }
    Ok(response)
}

/// `h2` gives the error of a GOAWAY only to the streams after the last one that it names.
fn is_unprocessed(error: &anyhow::Error) -> bool {
    error.downcast_ref::<h2::Error>().is_some_and(|error| error.is_go_away() && error.is_remote())
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    const SETTINGS: [u8; 9] = [0, 0, 0, 4, 0, 0, 0, 0, 0];
    const HEADERS: u8 = 1;

    /// The error of stream 1, whose server reads it, sends GOAWAY with this stream, and closes.
    async fn error_after_goaway(last_stream: u8) -> anyhow::Error {
        let (client, mut server) = duplex(4096);
        let (mut sender, connection) = h2::client::handshake(client).await.unwrap();
        tokio::spawn(connection);
        tokio::spawn(async move {
            server.read_exact(&mut [0; 24]).await.unwrap();
            let mut head = [0; 9];
            while head[3] != HEADERS {
                server.read_exact(&mut head).await.unwrap();
                server.read_exact(&mut vec![0; head[2].into()]).await.unwrap();
            }

            let goaway = [0, 0, 8, 7, 0, 0, 0, 0, 0, 0, 0, 0, last_stream, 0, 0, 0, 0];
            server.write_all(&[&SETTINGS[..], &goaway].concat()).await.unwrap();
            server.shutdown().await.unwrap();
            server.read_to_end(&mut Vec::new()).await
        });
        fetch(&mut sender, "/").await.unwrap_err()
    }

    #[tokio::test]
    async fn only_a_request_after_the_last_stream_of_a_goaway_is_unprocessed() {
        assert!(is_unprocessed(&error_after_goaway(0).await));
        assert!(!is_unprocessed(&error_after_goaway(1).await));
    }
}
