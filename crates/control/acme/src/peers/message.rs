//! The messages of the topic for certificates, as JSON. Unknown ones are skipped.

use std::sync::Arc;

use evenkeel_state::ChallengeResponse;
use evenkeel_tls::Certificate;
use serde::{Deserialize, Serialize};

use super::claims::Signal;
use crate::storage::records::{Record, StoredAccount, pem};

#[derive(Serialize, Deserialize)]
pub(super) struct Message {
    /// A host name without `*.`, or the key of an account.
    pub(super) key: String,
    /// With a signal or a fetch: what the sender manages under the key, and so may get secrets for.
    pub(super) names: Vec<String>,
    pub(super) body: Body,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Body {
    Signal(Signal),
    /// Requests the records of the names, without a claim.
    Fetch,
    /// The sender has a valid certificate. A node that wants it responds with `Fetch`.
    Offer {
        name: String,
        obtained_at: i64,
        #[serde(default)]
        is_revoked: bool,
    },
    /// Requests an `Offer` for every name, because the sender's `on_demand` has changed.
    List,
    /// Each with the folder of its CA.
    Records {
        name: String,
        records: Vec<(String, Record)>,
    },
    Account(StoredAccount),
    /// `None` withdraws it.
    Challenge(Option<Challenge>),
    /// Requests an `Acknowledgement`, which shows that all earlier messages have been applied.
    Barrier(u64),
    Acknowledgement(u64),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum Challenge {
    Http {
        token: String,
        body: String,
    },
    Tls {
        server_name: String,
        #[serde(with = "pem")]
        certificate: Arc<Certificate>,
    },
    Dns {
        record: String,
        value: String,
    },
}

impl From<ChallengeResponse> for Challenge {
    fn from(response: ChallengeResponse) -> Self {
        match response {
            ChallengeResponse::Http { token, body } => Self::Http { token, body },
            ChallengeResponse::Tls { server_name, certificate } => {
                Self::Tls { server_name, certificate }
            }
            ChallengeResponse::Dns { record, value } => Self::Dns { record, value },
        }
    }
}

impl From<Challenge> for ChallengeResponse {
    fn from(challenge: Challenge) -> Self {
        match challenge {
            Challenge::Http { token, body } => Self::Http { token, body },
            Challenge::Tls { server_name, certificate } => Self::Tls { server_name, certificate },
            Challenge::Dns { record, value } => Self::Dns { record, value },
        }
    }
}
