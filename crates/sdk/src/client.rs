//! The address of a balancer, and the credentials for it.

use std::error::Error;
use std::sync::Arc;
use std::{fmt, io};

use evenkeel_agent::{AgentToken, RemoteEndpoint, TunnelUrl, dial, system_authorities};
use evenkeel_tls::{ClientTlsConfig, TlsConnector, TrustStore};
use evenkeel_types::{AgentKind, PoolName, TargetAddr};

use crate::connection::Connection;
use crate::listener::Listener;
use crate::worker::{self, StartupSender};

/// A client for a balancer's listener with `protocol = "tunnel"`, or for a Piko server.
#[derive(Clone)]
pub struct Client {
    address: TargetAddr,
    path_prefix: String,
    /// `None`: without TLS.
    server_name: Option<String>,
    /// `None`: trust the system's certificate authorities.
    authorities: Option<Arc<TrustStore>>,
    token: Option<String>,
    tenant: Option<String>,
}

impl Client {
    /// Creates a client for a URL such as `https://lb.example.com:8001`. It does not connect yet.
    ///
    /// # Errors
    /// `InvalidInput` unless the URL consists of `http://` or `https://`, a host, an optional
    /// port, and an optional path under which a proxy publishes the listener.
    pub fn new(url: &str) -> io::Result<Self> {
        let TunnelUrl { address, path_prefix, server_name } = url.parse().map_err(invalid)?;
        Ok(Self { address, path_prefix, server_name, authorities: None, token: None, tenant: None })
    }

    /// Sends this token as `Authorization: Bearer …`.
    ///
    /// # Errors
    /// `InvalidInput` if the token is not a valid header value.
    pub fn token(self, token: &str) -> io::Result<Self> {
        Ok(Self { token: Some(header(token)?), ..self })
    }

    /// Sets the tenant that signed the token.
    ///
    /// # Errors
    /// `InvalidInput` if the name is not a valid header value.
    pub fn tenant(self, tenant: &str) -> io::Result<Self> {
        Ok(Self { tenant: Some(header(tenant)?), ..self })
    }

    /// Trusts the certificate authorities in this PEM text instead of the system's.
    ///
    /// # Errors
    /// `InvalidInput` if the text contains no certificate, or an invalid one.
    pub fn authorities(self, pem: &str) -> io::Result<Self> {
        let mut authorities = TrustStore::default();
        authorities.add(pem).map_err(|error| invalid(error.to_string()))?;
        Ok(Self { authorities: Some(Arc::new(authorities)), ..self })
    }

    /// Becomes an agent of this endpoint, and returns once the balancer has accepted it.
    ///
    /// # Errors
    /// If the first attempt to connect fails. The message is meant for an operator.
    pub async fn listen(&self, endpoint: &str) -> io::Result<Listener> {
        Listener::start(self.remote(endpoint)?).await
    }

    /// Connects to an agent of this endpoint. The listener must have `tunnel.forward = true`.
    ///
    /// # Errors
    /// If connecting fails. The message is meant for an operator.
    pub async fn dial(&self, endpoint: &str) -> io::Result<Connection> {
        let remote = self.remote(endpoint)?;
        let connect =
            async move |buffers, reply_to: StartupSender<Connection>| match dial(&remote, &buffers)
                .await
            {
                Ok(stream) => {
                    let (connection, joining) = Connection::of(stream, buffers);
                    if reply_to.try_send(Ok(connection)).is_ok() {
                        joining.await;
                    }
                }
                Err(error) => drop(reply_to.try_send(Err(error.to_string()))),
            };
        worker::start(connect).await
    }

    fn remote(&self, endpoint: &str) -> io::Result<RemoteEndpoint> {
        Ok(RemoteEndpoint {
            address: self.address.clone(),
            path_prefix: self.path_prefix.clone(),
            tls: self.server_name.as_deref().map(|name| self.peer(name)).transpose()?,
            proxy: None,
            endpoint: PoolName::endpoint(endpoint).map_err(|error| {
                invalid(format!("{endpoint:?} cannot name an endpoint: {error}"))
            })?,
            token: AgentToken::new(self.token.clone()),
            tenant: self.tenant.clone(),
            name: None,
            weight: 1,
            congestion_control: None,
            has_ports: false,
            kind: AgentKind::Streams,
        })
    }

    fn peer(&self, name: &str) -> io::Result<TlsConnector> {
        let trusted = self.authorities.clone().or_else(system_authorities);
        let trusted = trusted.ok_or_else(|| {
            io::Error::other("the system trusts no authorities; install ca-certificates")
        })?;
        let tls_config = ClientTlsConfig {
            authorities: Some(trusted),
            certificate: None,
            allow_tls12: true,
            protocols: Vec::new(),
        };
        Ok(evenkeel_tls::TlsClient::new(tls_config)
            .map_err(|error| invalid(error.to_string()))?
            .connector(name))
    }
}

/// Without the token.
impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").field("address", &self.address).finish_non_exhaustive()
    }
}

fn header(text: &str) -> io::Result<String> {
    let text = Some(text.trim())
        .filter(|text| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic()));
    text.map(str::to_owned)
        .ok_or_else(|| invalid("use one or more letters, digits and punctuation characters"))
}

fn invalid(what: impl Into<Box<dyn Error + Send + Sync>>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, what)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_and_tokens_are_checked() {
        let read = |url| {
            Client::new(url).map(|client| format!("{} {:?}", client.address, client.server_name))
        };
        assert_eq!(read("http://lb").unwrap(), "lb:80 None");
        assert_eq!(read("https://[::1]:8001/").unwrap(), "[::1]:8001 Some(\"::1\")");
        assert_eq!(Client::new("http://lb/a/b/").unwrap().path_prefix, "/a/b");
        for bad in ["", "lb:8001", "ws://lb", "http://lb/a?b", "http://u:p@lb:1", "http://lb:99999"]
        {
            assert!(read(bad).is_err(), "{bad}");
        }
        assert!(Client::new("http://lb").unwrap().token("a\r\nx: y").is_err());
    }
}
