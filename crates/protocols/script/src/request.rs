//! What all scripts of one request share, from its head to the end of its response.

use std::cell::RefCell;
use std::fmt;
use std::net::SocketAddr;

use evenkeel_http_filters::filter::{Choices, FilterChainState, RequestFacts};

/// The namespace of the dynamic metadata in which Envoy keeps the claims of a token.
pub(crate) const JWT_NAMESPACE: &str = "envoy.filters.http.jwt_authn";

/// The part of the proxy that a script reaches without waiting.
pub trait Host {
    /// Logs a message of the script with this name.
    fn log(&self, script: &str, level: Level, message: &str);

    /// `None` on a unix socket.
    fn address(&self, which: Address) -> Option<SocketAddr>;

    /// Such as `HTTP/1.1` or `HTTP/2`.
    fn protocol(&self) -> &'static str;

    /// What logs call the route.
    fn route(&self) -> &str;

    /// `None` if the client's connection has no TLS.
    fn tls(&self) -> Option<TlsSession>;

    /// The claims of the request's verified token, as a JSON object.
    fn token_claims(&self) -> Option<Vec<u8>> {
        None
    }
}

/// How important a message is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[expect(missing_docs, reason = "the levels of every log")]
pub enum Level {
    Debug,
    Info,
    Warn,
    Error,
}

/// One of the addresses of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Address {
    /// The client, as a trusted proxy may have reported it.
    Client,
    /// The other end of the connection.
    Peer,
    /// Our end of the connection.
    Local,
}

/// The TLS session of the client.
#[derive(Debug, Clone, Default)]
pub struct TlsSession {
    /// `1.2` or `1.3`.
    pub version: &'static str,
    /// Empty if the client has sent none.
    pub server_name: String,
    /// The client's certificate, which has been verified.
    pub peer: Option<PeerCertificate>,
}

/// What targets are also told about a client's certificate.
#[derive(Debug, Clone, Default)]
pub struct PeerCertificate {
    /// Its SHA-256, in hexadecimal.
    pub fingerprint: String,
    /// In the form of RFC 4514.
    pub subject: String,
    /// Its alternative names that are URIs.
    pub uris: Vec<String>,
    /// Its alternative names that are DNS names.
    pub hosts: Vec<String>,
}

/// The state of one request.
pub struct RequestState<H: ?Sized = dyn Host> {
    /// The hooks of the library's filters, through which scripts make the same edits.
    pub(crate) hooks: RefCell<FilterChainState>,
    pub(crate) metadata: RefCell<Vec<MetadataEntry>>,
    /// The names of the log fields that have been passed on.
    pub(crate) logged: RefCell<Vec<String>>,
    /// The proxy.
    pub host: H,
}

/// One value of the dynamic metadata. Each script has a Lua state of its own, so values pass between
/// them as JSON.
#[derive(Debug, Clone)]
pub(crate) struct MetadataEntry {
    pub(crate) namespace: String,
    pub(crate) key: String,
    pub(crate) json: Vec<u8>,
}

impl<H> RequestState<H> {
    /// For a request that no script has seen.
    pub fn new(facts: RequestFacts, host: H) -> Self {
        let hooks = RefCell::new(FilterChainState::new(facts));
        Self { hooks, metadata: RefCell::default(), logged: RefCell::default(), host }
    }

    /// A copy for a call whose effects are to be discarded.
    #[must_use]
    pub fn scratch_copy(&self) -> Self
    where
        H: Clone,
    {
        let facts = self.hooks.borrow().facts().clone();
        Self { metadata: self.metadata.clone(), ..Self::new(facts, self.host.clone()) }
    }
}

impl<H: ?Sized> RequestState<H> {
    /// What the scripts have asked for since the last call, if anything.
    pub fn take_choices(&self) -> Option<Choices> {
        let mut hooks = self.hooks.borrow_mut();
        let choices = hooks.choices();
        if !choices.changes_forwarding() && choices.log_fields.is_empty() {
            return None;
        }

        self.logged.borrow_mut().extend(choices.log_fields.iter().map(|(name, _)| name.clone()));
        Some(std::mem::take(choices))
    }
}

impl<H: ?Sized> fmt::Debug for RequestState<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestState").finish_non_exhaustive()
    }
}
