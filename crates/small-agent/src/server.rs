//! Relays a stream of the balancer to the server.

use std::time::Duration;

use evenkeel_agent::{describe_dial_error, resolve};
use evenkeel_net::rt;
use evenkeel_net::{
    BufferPool, DirectDialer, RelayDirection, RelayTimeouts, Stream, dial_with_tls, relay,
};
use evenkeel_tls::TlsConnector;
use evenkeel_types::{Destination, DialAddr};

use crate::cli::{AgentArgs, ServerAddress, Service};
use crate::log::FailureLog;

/// The server that the agent publishes.
pub(crate) struct Server {
    address: ServerAddress,
    tls: Option<TlsConnector>,
    connect_timeout: Duration,
    idle_timeout: Option<Duration>,
    failures: FailureLog,
}

impl Server {
    pub(crate) fn new(args: &AgentArgs, service: &Service, tls: Option<TlsConnector>) -> Self {
        Self {
            address: service.server.clone(),
            tls,
            connect_timeout: args.connect_timeout,
            idle_timeout: args.idle_timeout.filter(|timeout| !timeout.is_zero()),
            failures: FailureLog::new(service.endpoint.clone()),
        }
    }

    /// Relays until both sides have finished. If the server cannot be reached, the stream is reset
    /// unread, so the balancer can give even a POST to another agent.
    pub(crate) async fn serve(&self, client: Stream, buffers: &BufferPool) {
        client.reset_on_drop(true);

        // Boxed, since an open connection has no use for its memory.
        let server = match Box::pin(self.connect(buffers)).await {
            Ok(server) => server,
            Err(cause) => return self.failures.log(cause),
        };

        let direction = || RelayDirection::new(buffers, buffers.buffer(), None, true);
        let timeouts = RelayTimeouts { idle: self.idle_timeout, ..RelayTimeouts::default() };
        relay(&client, &server, direction(), direction(), timeouts, || {}).await;
    }

    async fn connect(&self, buffers: &BufferPool) -> Result<Stream, String> {
        let address = self.address.resolve(self.connect_timeout).await?;
        let destination = Destination::new(address, None, self.connect_timeout);
        let dialled = dial_with_tls(&DirectDialer, &destination, self.tls.as_ref(), buffers).await;
        dialled.map_err(|error| describe_dial_error(&error))
    }
}

impl ServerAddress {
    /// The addresses to try, in order.
    pub(crate) async fn resolve(&self, timeout: Duration) -> Result<DialAddr, String> {
        match self {
            Self::Loopback(addresses) => Ok(DialAddr::Addresses((*addresses).into())),
            Self::Other(address) => {
                let resolved = rt::timeout(timeout, resolve(address)).await;
                let resolved = resolved.ok_or("its name was not resolved in time")?;
                resolved.map_err(|error| error.to_string())
            }
        }
    }
}
