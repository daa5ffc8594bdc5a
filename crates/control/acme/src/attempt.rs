//! One attempt at one issuer: tries each challenge until one succeeds.
//!
//! CAs limit orders, failed validations and certificates. So an order is stored and replicated before
//! anything is done with it, and the next challenge, attempt, process or node continues it for as
//! long as it can still succeed.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use evenkeel_config::ChallengeKind;
use evenkeel_state::Challenges;
use evenkeel_tls::Certificate;
use instant_acme::{Order, OrderStatus};
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use tracing::debug;

use crate::client::account::IssuerClient;
use crate::client::order::OrderContext;
use crate::client::transport::Transport;
use crate::clock::unix_time;
use crate::error::{Cause, OrderError};
use crate::local;
use crate::method::Method;
use crate::peers::{Claim, SharedRecords, share};
use crate::schedule::{FailureKind, HOUR, MINUTE};
use crate::storage::files::blocking;
use crate::storage::records::{Issued, PendingOrder, Record, Records};

/// An order that cannot be completed for this long is replaced.
const MAX_ORDER_AGE: i64 = HOUR;
/// The same if the CA has issued its certificate. Let's Encrypt allows a duplicate every 34 hours.
const MAX_ISSUED_ORDER_AGE: i64 = 36 * HOUR;
/// A younger order that the CA does not find may still be on its way to a database replica.
const MAX_REPLICATION_LAG: i64 = 5 * MINUTE;

pub(crate) struct Attempt<'a> {
    pub(crate) issuer: &'a IssuerClient,
    pub(crate) records: &'a mut Records,
    pub(crate) challenges: &'a Challenges,
    /// `None` for `local`, since each node has its own.
    pub(crate) claim: Option<&'a Claim>,
    pub(crate) shared: &'a SharedRecords,
    /// Set once a peer has sent the certificate.
    pub(crate) is_superseded: &'a AtomicBool,
    pub(crate) methods: Vec<Method<'a>>,
    /// Order even if nothing can be stored, because expiry would be worse.
    pub(crate) is_overdue: bool,
    /// The name is on demand and has no certificate yet, so a handshake may be waiting.
    pub(crate) is_awaited: bool,
}

impl<'a> Attempt<'a> {
    pub(crate) async fn run(mut self) -> Result<Issued, OrderError> {
        self.issuer.check_pause(unix_time())?;
        // Nothing is ordered that could not be stored.
        if self.record().order.is_none() {
            self.save().await?;
        }

        let name = self.records.name.clone();
        let Some(transport) = &self.issuer.transport else {
            let root = Arc::clone(&self.issuer.root);
            let certificate = blocking(move || local::issue(&root, &name)).await?;
            return Ok(Issued::new(certificate, None, unix_time()));
        };

        match self.order_with_account(transport).await {
            Err(error) if error.cause == Cause::OutdatedBinding => {
                self.order_with_account(transport).await
            }
            result => result,
        }
    }

    async fn order_with_account(&mut self, transport: &Transport) -> Result<Issued, OrderError> {
        let name = self.records.name.clone();
        let account = &self.issuer.account(transport).await?;
        let dns_failures = self.record().dns_failures;
        let cx = OrderContext {
            account,
            transport,
            name: &name,
            root: &self.issuer.root,
            challenges: self.challenges,
            peers: &self.issuer.peers,
            claim: self.claim,
            is_superseded: self.is_superseded,
            dns_failures,
            is_awaited: self.is_awaited,
        };
        match self.order(&cx).await {
            Ok(certificate) => {
                let issued = Issued::new(certificate, Some(account.id().to_owned()), unix_time());
                Ok(Issued { owner: self.issuer.peers.own_name(), ..issued })
            }
            Err(error) => Err(self.issuer.close_account(account, error).await),
        }
    }

    async fn order(&mut self, cx: &OrderContext<'_>) -> Result<Certificate, OrderError> {
        let mut messages = Vec::new();
        for Method { kind, transport } in self.sorted_methods() {
            let cx = &OrderContext { transport, ..*cx };
            let mut result = self.try_challenge(cx, kind).await;
            // It has failed while nothing answered its challenge, which says nothing about the kind.
            if matches!(result, Ok(None)) && self.may_validate() {
                result = self.try_challenge(cx, kind).await;
            }

            match result {
                Ok(Some(certificate)) => {
                    self.remember_challenge(kind);
                    self.record().dns_failures = 0;
                    return Ok(certificate);
                }
                Ok(None) => {
                    messages.push(format!("{}: the stored order is invalid", kind.as_str()));
                }
                Err(error) if error.kind == FailureKind::Validation => {
                    messages.push(format!("{}: {error}", kind.as_str()));
                }
                Err(error) => {
                    messages.push(error.message);
                    return Err(OrderError { message: messages.join("; "), ..error });
                }
            }
            if !self.may_validate() {
                break;
            }
        }
        Err(OrderError::new(FailureKind::Validation, messages.join("; ")))
    }

    /// First that of the stored order, which the CA may be validating, then the last that has worked.
    fn sorted_methods(&mut self) -> Vec<Method<'a>> {
        let mut methods = self.methods.clone();
        let of_issuer = self.issuer.last_challenge().map(ChallengeKind::as_str);
        let record = self.record();
        let stored = record.order.as_ref().map(|order| order.challenge.as_str());
        let last = record.challenge.as_deref().or(of_issuer);

        methods.sort_by_key(|method| {
            let kind = Some(method.kind.as_str());
            (kind != stored, kind != last)
        });
        methods
    }

    fn remember_challenge(&mut self, kind: ChallengeKind) {
        self.record().challenge = Some(kind.as_str().to_owned());
        // A wildcard has no choice, so its success says nothing about other names.
        if !self.records.name.is_wildcard() {
            *self.issuer.last_challenge() = Some(kind);
        }
    }

    fn may_validate(&mut self) -> bool {
        let now = unix_time();
        self.merge_validations();
        let needed = self.issuer.validations_needed(1);
        self.record().validations_at(needed, now) <= now
    }

    /// Peers may have made attempts while this node was paused or cut off.
    fn merge_validations(&mut self) {
        let own = self.records.entry(&self.issuer.folder);
        if let Some(replica) = self.shared.borrow().iter().find(|one| one.folder == own.folder) {
            own.merge_validations(replica);
        }
    }

    /// `None` if the stored order was invalid already, and has been discarded.
    async fn try_challenge(
        &mut self,
        cx: &OrderContext<'_>,
        kind: ChallengeKind,
    ) -> Result<Option<Certificate>, OrderError> {
        let resumed = self.resume(cx).await?;
        let is_resumed = resumed.is_some();
        let mut order = match resumed {
            Some(order) => order,
            None => self.create(cx).await?,
        };
        let was_invalid = is_resumed && order.state().status == OrderStatus::Invalid;

        // The CA may have validated an order that we can no longer read.
        let replaces_unknown =
            self.record().order.as_ref().is_some_and(|old| old.url != order.url());
        if replaces_unknown {
            self.record().count_failed_validation(unix_time());
        }
        let stored = self.store(order.url(), kind).await?;
        if !is_resumed && !self.may_validate() {
            return Err(OrderError::new(
                FailureKind::Validation,
                "too many validations have failed",
            ));
        }

        let error = match cx.complete(&mut order, &stored, kind, is_resumed).await {
            Ok(certificate) => return Ok(Some(certificate)),
            Err(error) => error,
        };

        let now = unix_time();
        let max_age = match order.state().status {
            OrderStatus::Valid => MAX_ISSUED_ORDER_AGE,
            _ => MAX_ORDER_AGE,
        };
        let is_stuck =
            error.retry_after.is_none() && now.saturating_sub(stored.created_at) > max_age;
        let is_discarded = is_stuck || !error.keeps_order();
        if is_discarded {
            self.record().order = None;
        }

        // The validation of a pending order may still fail, now that its challenge is withdrawn.
        let is_unproved =
            matches!(order.state().status, OrderStatus::Pending | OrderStatus::Invalid);
        if is_discarded && is_unproved && error.cause != Cause::NotPresented {
            self.merge_validations();
            self.record().count_failed_validation(now);
            if kind == ChallengeKind::Dns {
                self.record().dns_failures = cx.dns_failures.saturating_add(1);
            }
        }
        if was_invalid { Ok(None) } else { Err(error) }
    }

    /// `None` if there is no stored order, or the CA no longer gives it to us.
    async fn resume(&mut self, cx: &OrderContext<'_>) -> Result<Option<Order>, OrderError> {
        let Some(stored) = &self.record().order else { return Ok(None) };
        let error = match cx.fetch(&stored.url).await {
            Ok(order) => return Ok(Some(order)),
            Err(error) => error,
        };

        let max_age =
            if error.cause == Cause::NotFound { MAX_REPLICATION_LAG } else { MAX_ORDER_AGE };
        let is_recent = unix_time().saturating_sub(stored.created_at) < max_age;
        if error.retry_after.is_some() || is_recent && error.is_transient() {
            return Err(error);
        }

        debug!(name = %cx.name, %error, "the stored order is replaced");
        Ok(None)
    }

    async fn create(&mut self, cx: &OrderContext<'_>) -> Result<Order, OrderError> {
        // Only the account that has ordered a certificate may replace it (RFC 9773 §5).
        let old = self.record().issued.as_ref();
        let own = old.filter(|old| old.account.as_deref() == Some(cx.account.id()));
        cx.create(own.map(|old| &*old.certificate)).await
    }

    /// Writes the order to the disk and to the peers, unless they have it.
    async fn store(&mut self, url: &str, kind: ChallengeKind) -> Result<PendingOrder, OrderError> {
        let key = match &self.record().order {
            Some(old) if old.url == url && old.challenge == kind.as_str() => return Ok(old.clone()),
            Some(old) if old.url == url => old.key.clone(),
            _ => KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_pem(),
        };

        // It must count as newer than any order that the peers know.
        let previous = self.shared.borrow().iter().filter_map(Record::order_time).max();
        let created_at = unix_time().max(previous.unwrap_or(0).saturating_add(1));
        let order = PendingOrder {
            url: url.to_owned(),
            key,
            challenge: kind.as_str().to_owned(),
            created_at,
        };
        self.record().order = Some(order.clone());
        self.save().await?;

        share(self.shared, self.records);
        if let Some(claim) = self.claim {
            let record = self.record().clone();
            claim.replicate_records(&self.records.name, vec![record]).await;
        }
        Ok(order)
    }

    fn record(&mut self) -> &mut Record {
        self.records.entry(&self.issuer.folder)
    }

    async fn save(&mut self) -> Result<(), OrderError> {
        match self.records.save(&self.issuer.folder).await {
            Err(error) if !self.is_overdue => Err(error.into()),
            _ => Ok(()),
        }
    }
}
