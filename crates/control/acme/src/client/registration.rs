//! Registers an account.
//!
//! Its key is stored first, in `CA/_registration.json`. After a lost response, the CA recognizes the
//! key and returns the same account (RFC 8555 §7.3.1). Another key would count towards the limit on
//! accounts, and fail with an `eab` that can be used only once.

use std::path::{Path, PathBuf};

use data_encoding::BASE64;
use evenkeel_config::Issuer;
use evenkeel_tls::sha256;
use http::header::LOCATION;
use instant_acme::{Error, Key};
use serde_json::json;
use tracing::info;

use super::jws::KeyRequest;
use super::transport::Transport;
use crate::error::{Cause, OrderError};
use crate::retry::retry;
use crate::storage::files::{self, blocking};
use crate::storage::records::StoredAccount;

/// The caller must hold the account's lock.
pub(super) struct Registration {
    path: PathBuf,
}

impl Registration {
    pub(super) fn beside(account: &Path) -> Self {
        Self { path: account.with_file_name("_registration.json") }
    }

    /// Continues a stored registration that `is_usable`, or else begins one.
    pub(super) async fn run(
        &self,
        transport: &Transport,
        is_usable: impl Fn(&StoredAccount) -> bool,
    ) -> Result<StoredAccount, OrderError> {
        let issuer = &transport.issuer;
        let path = self.path.clone();
        let pending = match blocking(move || files::read::<StoredAccount>(&path)).await? {
            Some(stored) if is_usable(&stored) && stored.binding == binding(issuer) => stored,
            _ => self.begin(issuer).await?,
        };

        let result = retry(|| send(transport, &pending)).await;
        // The key of a closed account is never accepted again.
        if result.as_ref().is_err_and(|error| error.cause == Cause::Unauthorized) {
            self.remove().await;
        }

        let url = result?;
        info!("issuer {}: registered the account {url}", issuer.name);
        Ok(StoredAccount { url, ..pending })
    }

    pub(super) async fn remove(&self) {
        let path = self.path.clone();
        blocking(move || files::remove(&path)).await;
    }

    async fn begin(&self, issuer: &Issuer) -> Result<StoredAccount, OrderError> {
        let (_, key) = Key::generate_pkcs8()?;
        let pending = StoredAccount {
            url: String::new(),
            key: BASE64.encode(key.secret_pkcs8_der()),
            email: issuer.email.clone(),
            binding: binding(issuer),
        };

        let path = self.path.clone();
        Ok(blocking(move || files::write(&path, &pending).map(|()| pending)).await?)
    }
}

/// See [`StoredAccount::binding`].
pub(super) fn binding(issuer: &Issuer) -> Option<String> {
    let eab = issuer.eab.as_ref()?;
    Some(sha256(format!("{} {}", eab.id, eab.key.0).as_bytes()))
}

pub(super) fn contact(issuer: &Issuer) -> Option<String> {
    issuer.email.as_ref().map(|email| format!("mailto:{email}"))
}

/// Returns the account's URL.
async fn send(transport: &Transport, pending: &StoredAccount) -> Result<String, OrderError> {
    let issuer = &transport.issuer;
    let key = BASE64.decode(pending.key.as_bytes()).unwrap_or_default();
    let request = KeyRequest::new(transport, "newAccount", &key).await?;

    let mut payload = json!({ "contact": contact(issuer).as_slice(), "termsOfServiceAgreed": issuer.accept_terms });
    if let Some(eab) = &issuer.eab {
        payload["externalAccountBinding"] = request.binding(eab)?;
    }

    let headers = request.send(&payload).await?;
    let url = headers.get(LOCATION).and_then(|value| value.to_str().ok());
    Ok(url.ok_or(Error::Str("no account URL"))?.to_owned())
}
