//! What a contributed route changes in the TLS handshakes for its host. The file has no keys for it,
//! since it can give such a host a listener of its own.

use evenkeel_tls::ClientCa;
use evenkeel_types::Regex;

/// The first route that has one for a host decides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostHandshake {
    /// The server name, in which `*` stands for the first label.
    pub host: String,
    /// What happens to its connections.
    pub handshake: Handshake,
}

/// How a handshake differs from the listener's.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Handshake {
    /// The connection is relayed to the route's pool, with only `allow` and `deny` as guards.
    Passthrough,
    /// The client is asked for a certificate.
    ClientAuth(ClientAuth),
}

/// The client certificates that a route accepts.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientAuth {
    /// It also admits clients without a certificate, so that they get a response.
    pub authority: ClientCa,
    /// That of `authority`.
    pub fingerprint: String,
    /// Whether requests without a certificate are rejected.
    pub is_required: bool,
    /// Where they are redirected instead.
    pub error_page: Option<String>,
    /// What the subject must contain.
    pub subject: Option<Regex>,
    /// Whether targets get the whole certificate.
    pub is_forwarded: bool,
}

impl Handshake {
    /// Its requirements for client certificates.
    pub fn client_auth(&self) -> Option<&ClientAuth> {
        match self {
            Self::ClientAuth(auth) => Some(auth),
            Self::Passthrough => None,
        }
    }
}
