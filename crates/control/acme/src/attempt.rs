//! One attempt at one issuer: continues a stored order, or tries each challenge with a new one.

use std::sync::Arc;

use evenkeel_config::ChallengeKind;
use evenkeel_state::Challenges;
use evenkeel_tls::Certificate;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use tracing::debug;

use crate::client::account::IssuerClient;
use crate::client::order::OrderContext;
use crate::clock::unix_time;
use crate::error::OrderError;
use crate::local;
use crate::peers::{Claim, SharedRecords, share};
use crate::schedule::{FailureKind, HOUR};
use crate::storage::files::blocking;
use crate::storage::records::{Issued, PendingOrder, Record, Records};

/// An order that cannot be completed for this long is replaced.
const MAX_ORDER_AGE: i64 = HOUR;

pub(crate) struct Attempt<'a> {
    pub(crate) issuer: &'a IssuerClient,
    pub(crate) records: &'a mut Records,
    pub(crate) challenges: &'a Challenges,
    /// `None` for `local`, since each node has its own.
    pub(crate) claim: Option<&'a Claim>,
    pub(crate) shared: &'a SharedRecords,
    pub(crate) has_plain_http: bool,
    /// Order even if nothing can be stored, because expiry would be worse.
    pub(crate) is_overdue: bool,
}

impl Attempt<'_> {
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
        let account = &self.issuer.account(transport).await?;
        let cx = OrderContext {
            account,
            transport,
            name: &name,
            challenges: self.challenges,
            claim: self.claim,
        };
        match self.order(&cx).await {
            Ok(certificate) => {
                let issued = Issued::new(certificate, Some(account.id().to_owned()), unix_time());
                Ok(Issued { owner: self.issuer.peers.own_name(), ..issued })
            }
            Err(error) => {
                self.issuer.close_account(account, &error).await;
                Err(error)
            }
        }
    }

    async fn order(&mut self, cx: &OrderContext<'_>) -> Result<Certificate, OrderError> {
        let mut kinds = cx.transport.issuer.challenges_for(cx.name, self.has_plain_http);
        if let Some(pending) = self.record().order.clone()
            && let Some(&kind) =
                kinds.iter().find(|kind| kind.as_str() == pending.challenge).or(kinds.first())
        {
            let resume = async {
                cx.complete(cx.account.order(pending.url).await?, &pending.key, kind, true).await
            };
            let is_recent = unix_time().saturating_sub(pending.created_at) < MAX_ORDER_AGE;
            match resume.await {
                Ok(certificate) => return Ok(certificate),
                Err(error)
                    if error.retry_after.is_some()
                        || is_recent && error.kind == FailureKind::Unavailable =>
                {
                    return Err(error);
                }
                Err(error) => debug!(name = %cx.name, %error, "the stored order is replaced"),
            }
        }
        let shared = *self.issuer.last_challenge();
        let last = self.record().challenge.as_deref().or(shared.map(ChallengeKind::as_str));
        kinds.sort_by_key(|kind| Some(kind.as_str()) != last);
        let mut messages = Vec::new();
        for kind in kinds {
            match self.new_order(cx, kind).await {
                Ok(certificate) => {
                    self.record().challenge = Some(kind.as_str().to_owned());
                    // A wildcard has no choice, so its success says nothing about other names.
                    if !cx.name.is_wildcard() {
                        *self.issuer.last_challenge() = Some(kind);
                    }
                    return Ok(certificate);
                }
                Err(error) if error.kind == FailureKind::Validation => {
                    messages.push(format!("{}: {error}", kind.as_str()));
                }
                Err(error) => {
                    messages.push(error.message);
                    return Err(OrderError { message: messages.join("; "), ..error });
                }
            }
        }
        Err(OrderError::new(FailureKind::Validation, messages.join("; ")))
    }

    async fn new_order(
        &mut self,
        cx: &OrderContext<'_>,
        kind: ChallengeKind,
    ) -> Result<Certificate, OrderError> {
        let record = self.record();
        let own =
            record.issued.as_ref().filter(|old| old.account.as_deref() == Some(cx.account.id()));
        let order = cx.create(own.map(|old| &*old.certificate)).await?;
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?.serialize_pem();
        // It must count as newer than the order that it replaces.
        let created_at = unix_time().max(record.order.as_ref().map_or(0, |old| old.created_at + 1));
        record.order = Some(PendingOrder {
            url: order.url().to_owned(),
            key: key.clone(),
            challenge: kind.as_str().to_owned(),
            created_at,
        });
        self.save().await?;
        share(self.shared, self.records);
        if let Some(claim) = self.claim {
            claim.replicate_records(cx.name, vec![self.record().clone()]).await;
        }
        cx.complete(order, &key, kind, false).await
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
