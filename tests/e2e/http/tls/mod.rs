//! TLS with clients that behave unusually: they present tickets of other hosts or listeners, or
//! stall in the handshake.

// It watches files with inotify.
#[cfg(target_os = "linux")]
mod cert_reload;
mod client_certs;
mod floods;
mod observability;
mod second_hello;
mod server_names;
mod tickets;

use std::io::{self, Write};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use evenkeel_testkit::{IssuedCert, Stream, TestCa, TlsClient, WAIT_TIMEOUT, read_response};
use rustls::client::{ClientSessionStore, Tls12ClientSessionValue, Tls13ClientSessionValue};
use rustls::pki_types::ServerName;
use rustls::{ClientConnection, HandshakeKind, NamedGroup, StreamOwned};

/// A TLS client that keeps the tickets it gets.
#[derive(Clone)]
struct TicketClient {
    client: TlsClient,
    tickets: Arc<TicketStore>,
}

/// Presents its tickets to every server, whichever server issued them.
#[derive(Debug, Default)]
struct TicketStore(Mutex<Vec<Tls13ClientSessionValue>>);

impl ClientSessionStore for TicketStore {
    fn set_kx_hint(&self, _: ServerName<'static>, _: NamedGroup) {}
    fn kx_hint(&self, _: &ServerName<'_>) -> Option<NamedGroup> {
        None
    }
    fn set_tls12_session(&self, _: ServerName<'static>, _: Tls12ClientSessionValue) {}
    fn tls12_session(&self, _: &ServerName<'_>) -> Option<Tls12ClientSessionValue> {
        None
    }
    fn remove_tls12_session(&self, _: &ServerName<'static>) {}
    fn insert_tls13_ticket(&self, _: ServerName<'static>, ticket: Tls13ClientSessionValue) {
        self.0.lock().unwrap().push(ticket);
    }
    fn take_tls13_ticket(&self, _: &ServerName<'static>) -> Option<Tls13ClientSessionValue> {
        self.0.lock().unwrap().pop()
    }
}

impl TicketClient {
    /// Trusts this authority, and may have a certificate.
    fn new(authority: &TestCa, own: Option<&IssuedCert>) -> Self {
        let tickets = Arc::new(TicketStore::default());
        let client = TlsClient::trusting(authority).with_tickets_in(Arc::clone(&tickets) as _);
        let client = own.map_or(client.clone(), |own| client.with_certificate(own));
        Self { client, tickets }
    }

    /// The same client without tickets, as on its first visit.
    fn without_tickets(&self) -> Self {
        Self { client: self.client.clone().without_tickets(), tickets: Arc::default() }
    }

    /// Connects and completes the handshake.
    fn connect(&self, to: SocketAddr, host: &str) -> io::Result<TlsConnection> {
        let stream = Stream::connect(&to.into(), WAIT_TIMEOUT)?;
        stream.set_read_timeout(Some(WAIT_TIMEOUT));
        self.client.connect(stream, host).map(TlsConnection)
    }

    /// Sends one request; returns whether the session was resumed by a ticket.
    fn visit(&self, to: SocketAddr, host: &str) -> io::Result<bool> {
        let mut talk = self.connect(to, host)?;
        let response = talk.request(host, "")?;
        assert!(response.starts_with("HTTP/1.1 200"), "{response}");
        Ok(talk.0.conn.handshake_kind() == Some(HandshakeKind::Resumed))
    }
}

/// An open connection.
#[derive(Debug)]
struct TlsConnection(StreamOwned<ClientConnection, Stream>);

impl TlsConnection {
    /// Requests `/` with these additional fields; returns the whole raw response.
    fn request(&mut self, host: &str, fields: &str) -> io::Result<String> {
        write!(self.0, "GET / HTTP/1.1\r\nhost: {host}\r\n{fields}\r\n")?;
        let response = read_response(&mut self.0, "GET");
        let response = response.map_err(|error| io::Error::other(format!("{:?}", error.cause)))?;
        Ok(String::from_utf8_lossy(&response.raw).into_owned())
    }
}
