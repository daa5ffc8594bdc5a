//! The steps of a name's task: an order, saving, and fetching renewal information.
//!
//! An order needs, in this sequence: a permit of the issuer, the claim among nodes, the lock among
//! processes, and admission. Each wait may bring a certificate from elsewhere, so the plan is
//! checked again before the CA is contacted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;

use evenkeel_state::EventKind;
use evenkeel_types::Reason;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, error};

use super::{AdmissionError, Assignment, Postponement, RenewalTask, SaveError, Step};
use crate::ask;
use crate::attempt::Attempt;
use crate::client::account::IssuerClient;
use crate::client::order::identifier;
use crate::client::transport::DEFAULT_POLL_INTERVAL;
use crate::clock::{random, unix_time};
use crate::error::OrderError;
use crate::network::Answer;
use crate::peers::{Claim, share};
use crate::schedule::{self, Failure, FailureKind, HOUR, MINUTE};
use crate::storage::records::{Issued, Record};
use crate::wanted::Demand;

const MAX_QUEUE_TIME: Duration = Duration::from_secs(60);
const CLAIM_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Longer than any other node waits for its rank.
const FAILURE_DELAY: Duration = Duration::from_millis(1_200);
/// The CA may have asked for the renewal because it has revoked the certificate.
const MAX_MINORITY_WAIT: i64 = 24 * HOUR;
const SAVE_RETRY_INTERVAL: i64 = 2;

impl RenewalTask {
    /// `index` is that of the issuer.
    pub(super) async fn take_step(
        &mut self,
        index: usize,
        step: Step,
        assignments: &watch::Receiver<Arc<Assignment>>,
    ) {
        let issuer = Arc::clone(&self.assignment.issuers[index]);
        let permits =
            if step == Step::Order { &issuer.permits } else { &issuer.background_permits };
        // A long queue must delay neither a more urgent step nor a certificate from a peer.
        let permit = tokio::select! {
            biased;
            permit = permits.acquire() => permit,
            _ = self.replicas.changed() => return,
            () = self.wake.notified() => return,
            () = sleep(MAX_QUEUE_TIME) => return,
        };
        if assignments.has_changed().unwrap_or(true) {
            return;
        }
        if step == Step::FetchRenewalInfo {
            return self.fetch_renewal_info(&issuer).await;
        }

        let mut claim = None;
        if step == Step::Order && issuer.transport.is_some() {
            claim = self.claim(&issuer).await;
            if claim.is_none() {
                drop(permit);
                // The owner sends the certificate; if it dies instead, the claim is free.
                let _ = timeout(with_jitter(CLAIM_RETRY_DELAY), self.replicas.changed()).await;
                return;
            }
        }

        // If the lock cannot be created, saving fails too, and reports that.
        let _lock = self.records.lock().await;
        self.records.merge().await;
        self.merge_replicas();

        let now = unix_time();
        self.publish(now);
        let is_due =
            self.next_attempt(now).is_some_and(|next| next.issuer == index && next.at <= now);
        if step == Step::Order && is_due {
            self.postponed = self.admit(&issuer).await.err();
            if self.postponed.is_none() {
                self.order(&issuer, claim.as_ref()).await;
            }
        }

        self.save_failures().await;
        self.save_certificates().await;
    }

    async fn claim(&self, issuer: &IssuerClient) -> Option<Claim> {
        if self.has_failed && issuer.peers.has_others() {
            sleep(with_jitter(FAILURE_DELAY)).await;
        }
        issuer.peers.claim_name(&self.records.name).await
    }

    async fn admit(&self, issuer: &IssuerClient) -> Result<(), Postponement> {
        self.check_majority(issuer)?;
        self.check_ask_service().await?;
        self.check_rate()
    }

    /// Leaves a renewal to the larger side of a partition, as long as there is time.
    fn check_majority(&self, issuer: &IssuerClient) -> Result<(), Postponement> {
        let Some(renewal) = self.renewal() else { return Ok(()) };
        let latest = renewal.overdue_at().min(renewal.renew_at + MAX_MINORITY_WAIT);
        let left = latest - unix_time();
        let is_forced = self.forced == self.current().map(|(_, issued)| issued.revision());
        if left <= 0 || is_forced || issuer.transport.is_none() || issuer.peers.has_majority() {
            return Ok(());
        }
        Err(postpone(left.min(renewal.lifetime.at_most(MINUTE)), AdmissionError::Minority))
    }

    async fn check_ask_service(&self) -> Result<(), Postponement> {
        let wanted = &self.assignment.wanted;
        let Some(service) = wanted.on_demand.as_ref().and_then(|one| one.ask.as_ref()) else {
            return Ok(());
        };
        let is_just_allowed = self.current().is_none()
            && self.requested_at.is_some_and(|at| unix_time() < at + MINUTE);
        if wanted.demand != Demand::Ask || is_just_allowed {
            return Ok(());
        }

        let wait = |limit| match self.lifetime() {
            Some(lifetime) => lifetime.at_most(limit),
            None if wanted.cover.file_until.is_some() => limit,
            None => MINUTE,
        };
        match self.network.ask(service, &self.records.name).await {
            Ok(Answer::Allowed) => Ok(()),
            Ok(Answer::Refused) => Err(postpone(wait(HOUR), AdmissionError::Refused)),
            Err(error) => Err(postpone(wait(MINUTE), AdmissionError::Ask(error))),
        }
    }

    /// A name counts once, at its first attempt, which leaves a record. Its back-off limits the rest.
    fn check_rate(&self) -> Result<(), Postponement> {
        let Some(limiter) = &self.assignment.limiter else { return Ok(()) };
        let is_counted =
            self.assignment.issuers.iter().any(|one| self.records.get(&one.folder).is_some());
        if is_counted {
            return Ok(());
        }

        ask::take(limiter)
            .map_err(|wait| postpone(wait.as_secs().cast_signed() + 1, AdmissionError::Rate))
    }

    async fn order(&mut self, issuer: &IssuerClient, claim: Option<&Claim>) {
        let Some(result) = self.attempt(issuer, claim).await else { return };
        self.has_failed = result.is_err();

        let name = self.records.name.clone();
        let by = issuer.choice.name();
        let index = Arc::clone(self.registry.automatic_certificates());
        let (reason, error) = match result {
            Ok(issued) => {
                self.record_certificate(issuer, issued);
                index.orders().entry(by.to_owned()).or_default().issued += 1;
                (Reason::CertificateIssued, None)
            }
            Err(error) => {
                let line = format!("no certificate for {name} from issuer {by}: {error}");
                self.record_failure(issuer, error);
                index.orders().entry(by.to_owned()).or_default().failed += 1;
                (Reason::CertificateOrderFailed, Some(line))
            }
        };

        // For a certificate, `save_certificates` repeats this and reports the error.
        let _ = self.records.save(&issuer.folder).await;
        self.publish(unix_time());

        share(&self.shared, &self.records);
        if let Some(claim) = claim {
            claim.replicate_records(&name, vec![self.records.entry(&issuer.folder).clone()]).await;
        }

        let event = EventKind::Certificate { file: format!("automatic:{name}"), error };
        self.registry.events().emit(event, reason);
    }

    /// `None` if a peer has obtained the certificate meanwhile, as after a pause of this node.
    async fn attempt(
        &mut self,
        issuer: &IssuerClient,
        claim: Option<&Claim>,
    ) -> Option<Result<Issued, OrderError>> {
        let known = self.current().map(|(_, issued)| issued.obtained_at);
        let replica = newer_replica(self.replicas.clone(), &self.assignment, known);
        let is_superseded = AtomicBool::new(false);
        let attempt = Attempt {
            issuer,
            is_overdue: self
                .current()
                .is_some_and(|(_, issued)| issued.overdue_at() <= unix_time()),
            is_awaited: self.assignment.wanted.on_demand.is_some() && known.is_none(),
            methods: self.assignment.methods(issuer, &self.records.name),
            records: &mut self.records,
            challenges: &self.registry.automatic_certificates().challenges,
            claim,
            shared: &self.shared,
            is_superseded: &is_superseded,
        };

        let mut running = std::pin::pin!(attempt.run());
        let issued = tokio::select! {
            biased;
            Some(issued) = replica => issued,
            result = &mut running => return Some(result),
        };

        // Clients get it at once. The attempt stops at its next step, and removes its TXT record.
        self.status.send_modify(|status| status.certificate = Some(issued.certificate));
        is_superseded.store(true, Relaxed);
        let _ = running.await;
        None
    }

    fn record_certificate(&mut self, issuer: &IssuerClient, mut issued: Issued) {
        // It must count as newer than the one that it replaces, even if the clock was set back.
        if let Some((_, old)) = self.current() {
            issued.obtained_at = issued.obtained_at.max(old.obtained_at.saturating_add(1));
        }

        let record = self.records.entry(&issuer.folder);
        record.issued = Some(issued);
        record.order = None;
        record.failure = None;
        record.is_unsaved = true;
        self.renewal_info_at = 0;
    }

    fn record_failure(&mut self, issuer: &IssuerClient, error: OrderError) {
        let now = unix_time();
        issuer.pause(&error, now);

        let OrderError { kind, message, retry_after, .. } = error;
        let last = self.failure(issuer);
        let lifetime = self.lifetime();
        // It must count as newer than all earlier results, even if the clock was set back.
        let previous = last.map(|last| last.failed_at).max(lifetime.map(|one| one.obtained_at));
        let failed_at = now.max(previous.unwrap_or(0).saturating_add(1));

        // Outages are counted apart, or the first rejection after one would wait for hours.
        let is_outage = kind == FailureKind::Unavailable;
        let count = last.map_or(0, |last| last.count).saturating_add(1);
        let outages = last.map_or(0, |last| last.outages).saturating_add(is_outage.into());
        let of_kind = if is_outage { outages } else { count.saturating_sub(outages) };
        let mut retry_at = now + schedule::backoff(kind, of_kind, lifetime, random());

        let challenges = self.assignment.methods(issuer, &self.records.name).len();
        let record = self.records.entry(&issuer.folder);
        if kind == FailureKind::Validation {
            // The next attempt must be able to try every challenge.
            retry_at =
                retry_at.max(record.validations_at(issuer.validations_needed(challenges), now));
        }
        record.failure =
            Some(Failure { kind, count, outages, failed_at, retry_at, retry_after, message });
    }

    /// Tried only once, since no certificate depends on it.
    async fn save_failures(&mut self) {
        if !std::mem::take(&mut self.has_unsaved_failure) {
            return;
        }
        for issuer in &self.assignment.issuers {
            if self.failure(issuer).is_some() {
                let _ = self.records.save(&issuer.folder).await;
            }
        }
    }

    pub(super) async fn save_certificates(&mut self) {
        while let Some(record) = self.records.all.iter().find(|record| record.is_unsaved) {
            let folder = record.folder.clone();
            if let Err(error) = self.records.save(&folder).await.map_err(SaveError) {
                if self.save_error.is_none() {
                    error!("{}: {error}", self.records.name);
                }
                self.save_error = Some(error);
                self.save_at = unix_time() + SAVE_RETRY_INTERVAL;
                return;
            }
        }
        self.save_error = None;
    }

    /// ACME Renewal Information (RFC 9773). Without it, the renewal time stays as it is.
    async fn fetch_renewal_info(&mut self, issuer: &IssuerClient) {
        let Some((transport, (_, issued))) = issuer.transport.as_ref().zip(self.current()) else {
            return;
        };
        let lifetime = issued.renewal().lifetime;

        let fetch = async {
            issuer.check_pause(unix_time())?;
            let id = identifier(&issued.certificate)
                .ok_or(instant_acme::Error::Str("key identifier"))?;
            Ok::<_, OrderError>(issuer.account(transport).await?.renewal_info(&id).await?)
        };
        let (info, wait) = match fetch.await {
            Ok(fetched) => fetched,
            Err(error) => {
                debug!(name = %self.records.name, %error, "no renewal information");
                let usual = unix_time() + lifetime.poll_interval(DEFAULT_POLL_INTERVAL);
                self.renewal_info_at = usual.max(error.retry_after.unwrap_or(0));
                return;
            }
        };

        let window = info.suggested_window.start.unix_timestamp()
            ..info.suggested_window.end.unix_timestamp();
        // Drawing again from the same window would favour its beginning.
        let is_new = !window.is_empty() && issued.window.as_ref() != Some(&window);
        self.renewal_info_at =
            unix_time() + lifetime.poll_interval(wait.as_secs().cast_signed() + 1);
        if !is_new {
            return;
        }

        let _lock = self.records.lock().await;
        self.records.merge().await;
        let issued = self.records.entry(&issuer.folder).issued.as_mut();
        if let Some(issued) = issued.filter(|issued| issued.renewal().lifetime == lifetime) {
            issued.renew_at = lifetime.renew_within(&window, random());
            issued.window = Some(window);
            let _ = self.records.save(&issuer.folder).await;
        }
    }
}

/// Waits for a valid certificate from a peer that was obtained after `known`.
async fn newer_replica(
    mut replicas: watch::Receiver<Vec<Record>>,
    assignment: &Assignment,
    known: Option<i64>,
) -> Option<Issued> {
    loop {
        replicas.changed().await.ok()?;
        for record in replicas.borrow().iter().filter(|record| assignment.accepts(record)) {
            if let Some(issued) = record.valid(unix_time())
                && Some(issued.obtained_at) > known
            {
                return Some(issued.clone());
            }
        }
    }
}

fn postpone(seconds: i64, cause: AdmissionError) -> Postponement {
    let since = unix_time();
    Postponement { since, until: since + seconds, cause }
}

/// Up to twice as long.
fn with_jitter(delay: Duration) -> Duration {
    delay + delay * (random() % 1_000) as u32 / 1_000
}
