//! The handshakes that contributed routes ask for, before they are checked.

use std::sync::Arc;

use evenkeel_tls::ClientCa;
use evenkeel_types::Regex;

use super::rejection::Rejection;
use crate::{ClientAuth, Handshake, HostHandshake};
use evenkeel_policy::origin::Origin;

/// See [`Handshake`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum ContributedHandshake {
    /// See [`Handshake::Passthrough`].
    Passthrough,
    /// See [`Handshake::ClientAuth`].
    ClientAuth(Arc<ContributedClientAuth>),
}

/// See [`ClientAuth`].
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct ContributedClientAuth {
    /// As PEM.
    pub authorities: Vec<u8>,
    /// As PEM or DER.
    pub revocation_list: Option<Vec<u8>>,
    /// Whether requests without a certificate are rejected.
    pub is_required: bool,
    /// The URL to which they are redirected instead.
    pub error_page: Option<String>,
    /// A regular expression for a part of the subject.
    pub subject: Option<String>,
    /// Whether targets get the whole certificate.
    pub is_forwarded: bool,
}

impl ContributedHandshake {
    pub(super) fn check(&self, host: &str, origin: &Origin) -> Result<HostHandshake, Rejection> {
        let handshake = match self {
            Self::Passthrough => Handshake::Passthrough,
            Self::ClientAuth(auth) => Handshake::ClientAuth(auth.check(origin)?),
        };
        Ok(HostHandshake { host: host.to_ascii_lowercase(), handshake })
    }
}

impl ContributedClientAuth {
    fn check(&self, origin: &Origin) -> Result<ClientAuth, Rejection> {
        let reject = |key, message: &str| Rejection::new(origin.clone(), key, message);
        let authority = ClientCa::read(&self.authorities, self.revocation_list.as_slice(), false)
            .map_err(|error| reject("client_ca", &error.to_string()))?;

        let subject = self.subject.as_deref().map(Regex::anywhere).transpose();
        let subject = subject.map_err(|error| reject("subject", &error.to_string()))?;

        if self.error_page.iter().any(|url| !url.bytes().all(|byte| byte.is_ascii_graphic())) {
            return Err(reject("error_page", "it is not a URL"));
        }

        Ok(ClientAuth {
            fingerprint: authority.fingerprint(),
            authority,
            is_required: self.is_required,
            error_page: self.error_page.clone(),
            subject,
            is_forwarded: self.is_forwarded,
        })
    }
}
