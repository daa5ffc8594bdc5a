//! What all names of one issuer share: the account, and limits on the load that we cause.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

use data_encoding::BASE64;
use evenkeel_config::{ChallengeKind, IssuerChoice};
use instant_acme::{Account, Key};
use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::warn;

use super::registration::{Registration, binding, contact};
use super::transport::Transport;
use crate::error::{Cause, OrderError};
use crate::network::Network;
use crate::peers::Peers;
use crate::retry::retry;
use crate::schedule::{FailureKind, MINUTE};
use crate::storage::files::{self, blocking};
use crate::storage::records::{StoredAccount, account_path, folder_of};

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
    pub(crate) peers: Arc<Peers>,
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
    /// The account that was last opened, with the thumbprint of its key.
    last: Option<(String, StoredAccount)>,
    /// The next account must be one of the configured `eab`.
    needs_binding: bool,
    /// The keys of accounts that the CA does not know.
    unknown: Vec<String>,
    /// The last failure to open it, and when that has ended.
    failed: Option<(Instant, OrderError)>,
}

impl IssuerClient {
    pub(crate) fn new(
        choice: IssuerChoice,
        root: Arc<Path>,
        network: &Arc<dyn Network>,
        peers: Arc<Peers>,
    ) -> Self {
        let transport = match &choice {
            IssuerChoice::Local => None,
            IssuerChoice::Acme(issuer) => {
                Some(Transport { issuer: Arc::clone(issuer), network: Arc::clone(network) })
            }
        };
        let folder = folder_of(&choice);
        if transport.is_some() {
            // One small file, when the settings of an issuer change.
            peers.set_account(&folder, files::peek(&account_path(&root, &folder)).ok());
        }
        Self {
            folder,
            peers,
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

        let opened = self.open_account(transport, &state).await.map(|(account, stored)| {
            state.last = Some((account.key_thumbprint().to_owned(), stored));
            account
        });

        // If the CA rejects the new `eab`, the old account may still work for other names.
        state.needs_binding &= opened.as_ref().is_err_and(OrderError::is_transient);
        state.open = opened.as_ref().ok().cloned();
        state.failed = opened.as_ref().err().map(|error| (Instant::now(), error.clone()));
        opened
    }

    /// Fails while the CA has asked another name's order to wait.
    pub(crate) fn check_pause(&self, now: i64) -> Result<(), OrderError> {
        let until = self.paused_until.load(Relaxed);
        // A longer pause was recorded before the clock was set back.
        if until <= now || until > now + MAX_SHARED_PAUSE {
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
    /// Returns the error, with [`Cause::OutdatedBinding`] if another account may succeed at once.
    pub(crate) async fn close_account(&self, account: &Account, error: OrderError) -> OrderError {
        let mut state = self.account.lock().await;
        state.open = None;

        let Some((thumbprint, last)) = state.last.clone() else { return error };
        let is_replaced = thumbprint != account.key_thumbprint();
        if error.cause == Cause::UnknownAccount
            && !is_replaced
            && !state.unknown.contains(&last.key)
        {
            state.unknown.push(last.key);
        }

        // A working account is kept when `eab` changes, and a closed one until it changes.
        let configured = self.transport.as_ref().and_then(|own| binding(&own.issuer));
        let is_outdated = configured.is_some() && (is_replaced || configured != last.binding);
        if error.cause == Cause::Unauthorized && is_outdated {
            state.needs_binding = true;
            return error.with_cause(Cause::OutdatedBinding);
        }
        error
    }

    /// The budget that `count` validations need. One more is left for a peer that was cut off
    /// during its attempt.
    pub(crate) fn validations_needed(&self, count: usize) -> i64 {
        count as i64 + i64::from(self.peers.has_others())
    }

    /// The challenge that has worked last for any name.
    pub(crate) fn last_challenge(&self) -> parking_lot::MutexGuard<'_, Option<ChallengeKind>> {
        self.last_challenge.lock()
    }

    async fn open_account(
        &self,
        transport: &Transport,
        state: &AccountState,
    ) -> Result<(Account, StoredAccount), OrderError> {
        let path = account_path(&self.root, &self.folder);
        let read = || {
            let path = path.clone();
            blocking(move || files::read::<StoredAccount>(&path))
        };
        let is_usable = |stored: &StoredAccount| {
            let der = BASE64.decode(stored.key.as_bytes()).unwrap_or_default();
            Key::from_pkcs8_der(der.as_slice().into()).is_ok()
                && !state.unknown.contains(&stored.key)
                && (!state.needs_binding || stored.binding == binding(&transport.issuer))
        };

        // Before the lock, which another node with the same folder may need to finish.
        let claim = if read().await?.as_ref().is_some_and(is_usable) {
            None
        } else {
            Some(self.peers.claim_account(&self.folder).await)
        };

        // A stored account is usable even if nothing can be written.
        let lock = files::lock(&self.root, format!("_account.{}", self.folder)).await;
        let own = read().await?.filter(is_usable);
        let known =
            own.clone().or_else(|| self.peers.accounts(&self.folder).into_iter().find(is_usable));

        let registration = Registration::beside(&path);
        let stored = if let Some(stored) = known {
            stored
        } else {
            if let Err(error) = lock {
                return Err(error.into());
            }
            registration.run(transport, is_usable).await?
        };
        let (account, stored) = retry(|| self.resume_account(transport, stored.clone())).await?;

        if own.as_ref() != Some(&stored) {
            let copy = stored.clone();
            blocking(move || files::write(&path, &copy))
                .await
                .or_else(|error| if own.is_some() { Ok(()) } else { Err(error) })?;
        }
        registration.remove().await;

        self.peers.set_account(&self.folder, Some(stored.clone()));
        if let Some(claim) = claim {
            claim.replicate_account(stored.clone()).await;
        }
        Ok((account, stored))
    }

    async fn resume_account(
        &self,
        transport: &Transport,
        mut stored: StoredAccount,
    ) -> Result<(Account, StoredAccount), OrderError> {
        let issuer = &transport.issuer;
        let der = BASE64.decode(stored.key.as_bytes()).unwrap_or_default();
        let builder = Account::builder_with_http(Box::new(transport.clone()));
        let account = builder
            .from_parts(stored.url.clone(), der.into(), transport.directory_uri()?.to_string())
            .await?;
        if stored.email != issuer.email {
            let contact = contact(issuer);
            match account
                .update_contacts(contact.as_deref().as_slice())
                .await
                .map_err(OrderError::from)
            {
                Ok(()) => stored.email.clone_from(&issuer.email),
                Err(error) => {
                    warn!("issuer {}: `email` was not updated: {error}", self.choice.name());
                }
            }
        }
        Ok((account, stored))
    }
}
