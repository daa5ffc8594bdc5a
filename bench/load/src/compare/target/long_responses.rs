//! Downloads and event streams, which are in progress when the network fails.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;
use h2::server::SendResponse;
use tokio::io::AsyncWriteExt;
use tokio::time::sleep;

use super::{Connection, Response};
use crate::compare::network::pause;
use crate::compare::wire::{self, Stream};

const HEARTBEAT: &str = ":\n\n";
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);

impl Connection {
    pub(super) async fn send_download(
        &self,
        mut stream: Stream,
        response: &Response,
    ) -> Result<()> {
        let body = wire::padding() + &response.body;
        let length = body.len();
        let head =
            format!("HTTP/1.1 200 OK\r\nconnection: close\r\ncontent-length: {length}\r\n\r\n");
        wire::send(&mut stream, &head).await?;

        sleep(pause(&self.server.situation)).await;
        wire::send(&mut stream, &body).await?;
        Ok(stream.shutdown().await?)
    }

    pub(super) async fn send_http2_download(
        &self,
        mut sender: SendResponse<Bytes>,
        response: &Response,
    ) -> Result<()> {
        let mut stream = sender.send_response(http::Response::new(()), false)?;

        sleep(pause(&self.server.situation)).await;
        Ok(stream.send_data((wire::padding() + &response.body).into(), true)?)
    }

    pub(super) async fn send_events(&self, mut stream: Stream) -> Result<()> {
        wire::send(&mut stream, "HTTP/1.1 200 OK\r\ncontent-type: text/event-stream\r\n\r\n")
            .await?;

        self.server.counters().open_streams += 1;
        while wire::send(&mut stream, HEARTBEAT).await.is_ok() {
            sleep(HEARTBEAT_INTERVAL).await;
        }
        self.server.counters().open_streams -= 1;
        Ok(())
    }

    pub(super) async fn send_http2_events(&self, mut sender: SendResponse<Bytes>) -> Result<()> {
        let head = http::Response::builder().header("content-type", "text/event-stream").body(())?;
        let mut stream = sender.send_response(head, false)?;

        self.server.counters().open_streams += 1;
        while stream.send_data(HEARTBEAT.into(), false).is_ok() {
            sleep(HEARTBEAT_INTERVAL).await;
        }
        self.server.counters().open_streams -= 1;
        Ok(())
    }
}
