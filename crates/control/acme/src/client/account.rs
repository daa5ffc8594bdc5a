//! What all names of one issuer share: the account, and limits on the load that we cause.

use std::path::Path;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;

use data_encoding::BASE64;
use evenkeel_config::{ChallengeKind, IssuerChoice};
use evenkeel_discovery::NameResolver;
use instant_acme::{Account, ExternalAccountKey, Key, NewAccount};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;
use tracing::{info, warn};

use super::transport::Transport;
use crate::error::OrderError;
use crate::schedule::{FailureKind, MINUTE};
use crate::storage::files::{self, blocking};
use crate::storage::records::folder_of;

const MAX_CONCURRENT_ORDERS: usize = 8;
const MAX_BACKGROUND_STEPS: usize = 2;
/// A rate limit may concern only one name, so the others wait no longer than this.
const MAX_SHARED_PAUSE: i64 = MINUTE;

/// An issuer at run time. Replaced when its settings or the storage folder change.
pub(crate) struct IssuerClient {
    pub(crate) choice: IssuerChoice,
    pub(crate) root: Arc<Path>,
    pub(crate) folder: String,
    /// `None` for `local`.
    pub(crate) transport: Option<Transport>,
    pub(crate) permits: Semaphore,
    /// For all other work, so that orders never queue behind it.
    pub(crate) background_permits: Semaphore,
    paused_until: AtomicI64,
    last_challenge: Mutex<Option<ChallengeKind>>,
    account: tokio::sync::Mutex<AccountState>,
}

#[derive(Default)]
struct AccountState {
    open: Option<Account>,
    /// The key thumbprint of a stored account that the CA does not know.
    unknown: Option<String>,
    /// The last failure to open it, and when that has ended.
    failed: Option<(Instant, OrderError)>,
}

#[derive(Serialize, Deserialize)]
struct StoredAccount {
    url: String,
    /// PKCS#8, in Base64.
    key: String,
    email: Option<String>,
}

impl IssuerClient {
    pub(crate) fn new(choice: IssuerChoice, root: Arc<Path>, names: &NameResolver) -> Self {
        let transport = match &choice {
            IssuerChoice::Local => None,
            IssuerChoice::Acme(issuer) => {
                Some(Transport { issuer: Arc::clone(issuer), names: names.clone() })
            }
        };
        Self {
            folder: folder_of(&choice),
            choice,
            root,
            transport,
            permits: Semaphore::new(MAX_CONCURRENT_ORDERS),
            background_permits: Semaphore::new(MAX_BACKGROUND_STEPS),
            paused_until: AtomicI64::new(0),
            last_challenge: Mutex::default(),
            account: tokio::sync::Mutex::default(),
        }
    }

    /// The account, which is registered on first use.
    pub(crate) async fn account(&self, transport: &Transport) -> Result<Account, OrderError> {
        let requested = Instant::now();
        let mut state = self.account.lock().await;
        if let Some(account) = &state.open {
            return Ok(account.clone());
        }
        // Those that have waited for a silent CA must not each wait for it again.
        if let Some((_, error)) = state.failed.as_ref().filter(|(at, _)| requested < *at) {
            return Err(error.clone());
        }
        let opened = self.open_account(transport, state.unknown.as_deref()).await;
        state.open = opened.as_ref().ok().cloned();
        state.failed = opened.as_ref().err().map(|error| (Instant::now(), error.clone()));
        opened
    }

    /// Fails while the CA has asked another name's order to wait.
    pub(crate) fn check_pause(&self, now: i64) -> Result<(), OrderError> {
        let until = self.paused_until.load(Relaxed);
        if until <= now {
            return Ok(());
        }
        let error = OrderError::new(FailureKind::Unavailable, "the CA has asked us to wait");
        Err(OrderError { retry_after: Some(until), ..error })
    }

    /// Applies the `Retry-After` of one name to the others.
    pub(crate) fn pause(&self, error: &OrderError, now: i64) {
        self.paused_until
            .fetch_max(error.retry_after.unwrap_or(0).min(now + MAX_SHARED_PAUSE), Relaxed);
    }

    /// Makes the next attempt fetch the directory again, whose URLs may have changed.
    pub(crate) async fn close_account(&self, account: &Account, error: &OrderError) {
        let mut state = self.account.lock().await;
        state.open = None;
        if error.is_account_unknown {
            state.unknown = Some(account.key_thumbprint().to_owned());
        }
    }

    /// The challenge that has worked last for any name.
    pub(crate) fn last_challenge(&self) -> std::sync::MutexGuard<'_, Option<ChallengeKind>> {
        self.last_challenge.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn open_account(
        &self,
        transport: &Transport,
        unknown: Option<&str>,
    ) -> Result<Account, OrderError> {
        let issuer = &transport.issuer;
        let directory = transport.directory_uri()?.to_string();
        let path = self.root.join(&self.folder).join("_account.json");
        // A stored account is usable even if nothing can be written.
        let lock = files::lock(&self.root, format!("_account.{}", self.folder)).await;
        let file = path.clone();
        let stored: Option<StoredAccount> = blocking(move || files::read(&file)).await?;
        let contact = issuer.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact: Vec<&str> = contact.as_deref().into_iter().collect();
        let builder = || Account::builder_with_http(Box::new(transport.clone()));
        if let Some(mut stored) = stored
            && let Ok(der) = BASE64.decode(stored.key.as_bytes())
            && Key::from_pkcs8_der(der.as_slice().into()).is_ok()
        {
            let account =
                builder().from_parts(stored.url.clone(), der.into(), directory.clone()).await?;
            if Some(account.key_thumbprint()) != unknown {
                if stored.email != issuer.email {
                    stored.email.clone_from(&issuer.email);
                    match account.update_contacts(&contact).await.map_err(OrderError::from) {
                        Ok(()) => drop(blocking(move || files::write(&path, &stored)).await),
                        Err(error) => {
                            warn!("issuer {}: `email` was not updated: {error}", issuer.name);
                        }
                    }
                }
                return Ok(account);
            }
        }
        let _lock = lock?;
        let binding = issuer.eab.as_ref().map(|eab| {
            ExternalAccountKey::new(eab.id.clone(), &eab.key.decode_base64().unwrap_or_default())
        });
        let new = NewAccount {
            contact: &contact,
            terms_of_service_agreed: issuer.accept_terms,
            only_return_existing: false,
        };
        let (account, credentials) = builder().create(&new, directory, binding.as_ref()).await?;
        let key = BASE64.encode(credentials.private_key().secret_pkcs8_der());
        let stored =
            StoredAccount { url: account.id().to_owned(), key, email: issuer.email.clone() };
        blocking(move || files::write(&path, &stored)).await?;
        info!("issuer {}: registered the account {}", issuer.name, account.id());
        Ok(account)
    }
}
