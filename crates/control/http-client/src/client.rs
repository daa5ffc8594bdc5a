//! Requests that each have their own connection.

use std::time::Duration;

use evenkeel_net::{connect, connect_tls};
use evenkeel_tls::TlsConnector;
use evenkeel_types::Destination;
use hyper::body::Bytes;
use hyper::http::request::Builder;
use hyper::{Request, header};
use tokio::time::timeout;

use crate::connection::{Connection, RESPONSE_TIMEOUT, Response};
use crate::error::Error;
use crate::tunnel::Tunnel;

/// How long a connection may take.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

const USER_AGENT: &str = concat!("evenkeel/", env!("CARGO_PKG_VERSION"));

/// A client for one server.
pub struct Client {
    /// The addresses of the server or, with a `tunnel`, of the proxy.
    pub destination: Destination,
    /// What a proxy is asked for; `None` for a direct connection.
    pub tunnel: Option<Tunnel>,
    /// `None` for plain HTTP.
    pub tls: Option<TlsConnector>,
    /// The Host header, unless a request has its own.
    pub host: String,
    /// A bearer token for every request.
    pub token: Option<String>,
}

impl Client {
    /// Requests JSON, and waits for the response head for at most `wait` plus the connect and
    /// response timeouts.
    ///
    /// # Errors
    /// If there is no response. A response with any status is a success.
    pub async fn get(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        wait: Duration,
    ) -> Result<Response, Error> {
        let request = Request::get(path).header(header::ACCEPT, "application/json");
        self.request(request, headers, Bytes::new(), wait).await
    }

    /// Posts this body, and waits like [`get`](Self::get).
    ///
    /// # Errors
    /// The same.
    pub async fn post(
        &self,
        path: &str,
        headers: &[(&str, &str)],
        body: Bytes,
        wait: Duration,
    ) -> Result<Response, Error> {
        self.request(Request::post(path), headers, body, wait).await
    }

    /// Sends any request. Of several headers with one name, the last one counts.
    ///
    /// # Errors
    /// Like [`get`](Self::get).
    pub async fn request(
        &self,
        mut request: Builder,
        headers: &[(&str, &str)],
        body: Bytes,
        wait: Duration,
    ) -> Result<Response, Error> {
        for &(name, value) in headers {
            if let Some(earlier) = request.headers_mut() {
                earlier.remove(name);
            }
            request = request.header(name, value);
        }
        for (name, value) in [(header::HOST, &*self.host), (header::USER_AGENT, USER_AGENT)] {
            if request.headers_ref().is_none_or(|own| !own.contains_key(&name)) {
                request = request.header(name, value);
            }
        }
        if let Some(token) = &self.token {
            request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
        }
        let request = request.body(body)?;
        let exchange = async { self.connect().await?.send(request).await };
        let response = timeout(CONNECT_TIMEOUT + RESPONSE_TIMEOUT + wait, exchange).await;
        response.unwrap_or(Err(Error::Timeout))
    }

    /// Opens a connection for requests that are sent as they are. It has no timeout of its own.
    ///
    /// # Errors
    /// If connecting or a handshake fails.
    pub async fn connect(&self) -> Result<Connection, Error> {
        let dial_error = if self.tunnel.is_some() { Error::ProxyDial } else { Error::Dial };
        let mut socket = connect(&self.destination).await.map_err(dial_error)?;
        // A watch is quiet for minutes, during which its server may vanish or a NAT may forget it.
        socket.set_probing(evenkeel_net::Probing::Regular);

        if let Some(tunnel) = &self.tunnel {
            tunnel.open(&mut socket).await?;
        }

        match &self.tls {
            None => Connection::new(socket).await,
            Some(tls) => {
                Connection::new(connect_tls(socket, tls).await.map_err(Error::Dial)?).await
            }
        }
    }
}
