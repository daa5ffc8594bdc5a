//! Why the store of a fleet cannot be used.

use evenkeel_admin::ApiRejection;
use evenkeel_types::Reason;

pub(crate) const ETCD_FULL: &str = "The database of etcd is full, so the fleet cannot be changed; \
    run `etcdctl compact`, `etcdctl defrag` and `etcdctl alarm disarm`";

#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("{url}: {source}{}", tls_advice(url, source))]
    Http { url: String, source: evenkeel_http_client::Error },
    /// The member may be cut off from the others, so another one is worth trying.
    #[error("{url}: {message}")]
    Unavailable { url: String, message: String },
    /// Every member would respond the same.
    #[error("{url} rejects the request: {message}{}", advice(message))]
    Rejected { url: String, message: String },
    #[error("the key {key} in etcd cannot be read: {cause}{}", repair_advice(cause))]
    Unreadable { key: String, cause: FormatError },
    #[error("other nodes keep changing the shared document")]
    Contended,
    #[error("the watch has ended")]
    WatchEnded,
    #[error("[fleet] now names another kind of store, which needs a restart")]
    OtherSource,
}

/// Why a balancer cannot join a fleet without changing what its clients get.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// A call to etcd has failed.
    #[error("the store of the fleet cannot be used: {0}")]
    Store(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The shared configuration cannot be loaded here.
    #[error("the shared configuration is not valid on this node: {0}")]
    Invalid(String),
    /// The fleet has a configuration, with these differences from that of the balancer.
    #[error(
        "the fleet has another configuration ({0}); to accept it, remove the shared sites and pools \
         from this node's files, and run `evenkeel upgrade`"
    )]
    OtherConfig(String),
    /// The other nodes use the targets that a deployment has replaced on this one.
    #[error(
        "this node has deployed {targets} in pool {pool}, but the fleet uses the configured targets; \
         to keep the deployment, run `evenkeel deploy {pool} {targets}` on a node of the fleet"
    )]
    DeploymentMissing {
        /// The name of the pool.
        pool: String,
        /// The deployed addresses, separated by spaces.
        targets: String,
    },
}

impl From<StoreError> for JoinError {
    fn from(error: StoreError) -> Self {
        Self::Store(Box::new(error))
    }
}

/// Why a stored value cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FormatError {
    #[error("its version is {0}, which needs a later release of Evenkeel")]
    Version(u64),
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    #[error(transparent)]
    TooLarge(#[from] evenkeel_config::JsonTooLarge),
}

impl StoreError {
    /// Whether it concerns only the member that was asked.
    pub(crate) fn is_of_member(&self) -> bool {
        matches!(self, Self::Http { .. } | Self::Unavailable { .. })
    }

    pub(crate) fn is_out_of_space(&self) -> bool {
        matches!(self, Self::Rejected { message, .. } | Self::Unavailable { message, .. }
            if message.contains("database space exceeded"))
    }

    /// For a write that may have arrived.
    pub(crate) fn uncertain(&self) -> ApiRejection {
        let message = format!(
            "etcd has not confirmed the change ({self}); either all nodes get it or none, and \
             `evenkeel fleet status` shows which once etcd is back"
        );
        ApiRejection::new(Reason::StoreUnavailable, message)
    }
}

impl From<StoreError> for ApiRejection {
    fn from(error: StoreError) -> Self {
        let message = format!(
            "the store of the fleet cannot be used ({error}); nothing was changed, and the nodes \
             keep serving"
        );
        Self::new(Reason::StoreUnavailable, message)
    }
}

/// With TLS 1.3, a server rejects a client after the handshake seems to have succeeded.
fn tls_advice(url: &str, error: &evenkeel_http_client::Error) -> &'static str {
    match error {
        evenkeel_http_client::Error::Closed(_) if url.starts_with("https:") => {
            "; if etcd wants a client certificate, check `fleet.certificate`"
        }
        _ => "",
    }
}

fn advice(message: &str) -> &'static str {
    if message.contains("user name is empty") || message.contains("authentication failed") {
        "; check `fleet.user` and `fleet.password`, and then reload"
    } else if message.contains("permission denied") {
        "; check `fleet.user`, which needs readwrite on the prefix /evenkeel/"
    } else if message.contains("CommonName") {
        "; with authentication on, etcd accepts only client certificates without a common name"
    } else {
        ""
    }
}

fn repair_advice(cause: &FormatError) -> &'static str {
    match cause {
        FormatError::Version(_) => "",
        FormatError::Json(_) | FormatError::TooLarge(_) => {
            "; unless a later release has written it, delete the key, and the nodes restore their copy"
        }
    }
}
