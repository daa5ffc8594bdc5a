//! The token of an agent, which may be replaced while its tunnels are open.

use std::cell::RefCell;
use std::convert::Infallible;
use std::fmt;
use std::time::Duration;

use evenkeel_net::stream::preamble::{receive_line, send};
use evenkeel_net::{BufferPool, rt};
use evenkeel_tunnel_io::Tunnel;
use evenkeel_tunnel_transport::RENEW_FEATURE;

/// For the response to a renewal. The server may be busy with many agents.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);
/// A rejected token is sent again after this time: the server may have learnt its key, or the token
/// may have become valid.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How much of a rejection message is passed on.
const MAX_ERROR_CHARS: usize = 200;

/// The token to present to the balancer, if any; only visible ASCII.
pub struct AgentToken {
    text: RefCell<Option<String>>,
    replaced: rt::Notify,
}

impl AgentToken {
    /// `None`: there is none.
    pub fn new(text: Option<String>) -> Self {
        Self { text: RefCell::new(text), replaced: rt::Notify::new() }
    }

    /// Uses this token for future handshakes. If it has changed, it is also sent in open tunnels.
    pub fn replace(&self, text: String) {
        if self.text.replace(Some(text)) != self.current() {
            self.replaced.notify_waiters();
        }
    }

    pub(crate) fn current(&self) -> Option<String> {
        self.text.borrow().clone()
    }

    /// Waits until the token differs from `sent_token`.
    pub(crate) async fn wait_for_change(&self, sent_token: Option<&str>) -> String {
        loop {
            if let Some(text) = self.current().filter(|text| Some(text.as_str()) != sent_token) {
                return text;
            }
            self.replaced.notified().await;
        }
    }

    /// Sends each new token in a tunnel whose handshake used `sent_token`. `report` gets the error
    /// if a token is rejected, or `None` if it is accepted.
    pub(crate) async fn keep_renewed(
        &self,
        tunnel: &Tunnel,
        mut sent_token: Option<String>,
        buffers: &BufferPool,
        report: impl Fn(Option<&str>),
    ) -> Infallible {
        // The last streams of a tunnel that takes no new ones may outlast a token, too.
        tunnel.allow_open_after_go_away();
        let mut error: Option<String> = None;
        loop {
            let text = self.wait_for_change(sent_token.as_deref()).await;
            // Boxed, since that is rare.
            let Err(cause) = Box::pin(renew(tunnel, &text, buffers)).await else {
                (sent_token, error) = (Some(text), None);
                report(None);
                continue;
            };
            if error.as_ref() != Some(&cause) {
                report(Some(cause.as_str()));
                error = Some(cause);
            }
            rt::timeout(RETRY_INTERVAL, self.wait_for_change(Some(text.as_str()))).await;
        }
    }
}

/// Without the secret.
impl fmt::Debug for AgentToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token(…)")
    }
}

async fn renew(tunnel: &Tunnel, token: &str, buffers: &BufferPool) -> Result<(), String> {
    let stream = tunnel.open().map_err(|reason| reason.as_str().to_owned())?;
    // If this fails, so does reading.
    send(&stream, format!("{RENEW_FEATURE} {token}\n").as_bytes()).await;
    let response =
        rt::timeout(RESPONSE_TIMEOUT, receive_line(&stream, &mut buffers.buffer())).await;
    match response.flatten().as_deref() {
        Some("ok") => Ok(()),
        Some(line) => {
            Err(line.trim_start_matches("failed ").chars().take(MAX_ERROR_CHARS).collect())
        }
        None => Err("there was no response".to_owned()),
    }
}
