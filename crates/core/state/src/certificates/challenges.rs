//! The responses to pending ACME challenges, which listeners give to the CA.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use evenkeel_tls::Certificate;

/// How long a client from a denied address has to request a challenge.
pub const CHALLENGE_TIMEOUT: Duration = Duration::from_secs(3);

/// What proves control of a name.
#[derive(Debug, Clone)]
pub enum ChallengeResponse {
    /// HTTP-01.
    Http {
        /// The last segment of the path.
        token: String,
        /// The key authorization.
        body: String,
    },
    /// TLS-ALPN-01.
    Tls {
        /// The name that the CA requests.
        server_name: String,
        /// Contains the digest of the key authorization.
        certificate: Arc<Certificate>,
    },
    /// DNS-01.
    Dns {
        /// The name of the TXT record, in lower case and without a final dot.
        record: String,
        /// Its text.
        value: String,
    },
}

/// The pending challenges: at most one for each order in progress.
#[derive(Debug, Default)]
pub struct Challenges(ArcSwap<Vec<Arc<ChallengeResponse>>>);

/// Withdraws a response when dropped.
#[derive(Debug)]
pub struct ChallengeGuard<'c> {
    all: &'c Challenges,
    own: Arc<ChallengeResponse>,
}

impl Challenges {
    /// Makes the listeners give this response.
    pub fn publish(&self, response: ChallengeResponse) -> ChallengeGuard<'_> {
        let own = Arc::new(response);
        self.0.rcu(|all| all.iter().chain([&own]).cloned().collect::<Vec<_>>());
        ChallengeGuard { all: self, own }
    }

    /// Whether none is pending.
    pub fn is_empty(&self) -> bool {
        self.0.load().is_empty()
    }

    /// The body of the response for a request with this path.
    #[inline]
    pub fn http_path(&self, path: &str) -> Option<String> {
        self.http(path.strip_prefix("/.well-known/acme-challenge/")?)
    }

    /// The body of the response for a token.
    pub fn http(&self, requested: &str) -> Option<String> {
        self.0.load().iter().find_map(|response| match &**response {
            ChallengeResponse::Http { token, body } if token == requested => Some(body.clone()),
            _ => None,
        })
    }

    /// The certificate for a server name.
    pub fn tls(&self, requested: &str) -> Option<Arc<Certificate>> {
        // The newest, since a node that has failed may have left one.
        self.0.load().iter().rev().find_map(|response| match &**response {
            ChallengeResponse::Tls { server_name, certificate } if server_name == requested => {
                Some(Arc::clone(certificate))
            }
            _ => None,
        })
    }

    /// The TXT records of a name; `None` if there are none at or below it.
    pub fn dns(&self, name: &str) -> Option<Vec<String>> {
        let mut values: Option<Vec<String>> = None;
        for response in self.0.load().iter() {
            if let ChallengeResponse::Dns { record, value } = &**response
                && let Some(front) = record.strip_suffix(name)
                && (front.is_empty() || front.ends_with('.'))
            {
                values.get_or_insert_default().extend(front.is_empty().then(|| value.clone()));
            }
        }
        values
    }
}

impl Drop for ChallengeGuard<'_> {
    fn drop(&mut self) {
        let is_other = |one: &&Arc<ChallengeResponse>| !Arc::ptr_eq(one, &self.own);
        self.all.0.rcu(|all| all.iter().filter(is_other).cloned().collect::<Vec<_>>());
    }
}
