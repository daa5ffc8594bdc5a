//! The task of one name: sleeps until a step is due, takes it, and publishes the result.

use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use evenkeel_state::{AutomaticStatus, EventKind, RateLimiter, Registry, unix_time};
use evenkeel_types::Reason;
use tokio::sync::watch;
use tokio::time::timeout;
use tracing::{debug, error};

use crate::ask::{self, Answer};
use crate::attempt::Attempt;
use crate::client::account::IssuerClient;
use crate::client::order::identifier;
use crate::client::transport::DEFAULT_POLL_INTERVAL;
use crate::error::OrderError;
use crate::peers::{Claim, SharedRecords, share};
use crate::schedule::{self, Failure, FailureKind, HOUR, Lifetime, MINUTE, NextAttempt, Renewal};
use crate::storage::records::{Issued, Record, Records, merge_replica};
use crate::wanted::{Demand, Wanted};

/// Timers stand still during a suspend, and the wall clock may be set.
const MAX_SLEEP: i64 = MINUTE;
const MAX_QUEUE_TIME: Duration = Duration::from_secs(60);
const CLAIM_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Longer than any other node waits for its rank.
const FAILURE_DELAY: Duration = Duration::from_millis(1_200);
/// The CA may have asked for the renewal because it has revoked the certificate.
const MAX_MINORITY_WAIT: i64 = 24 * HOUR;
const SAVE_RETRY_INTERVAL: i64 = 2;
/// How long a name that a handshake has requested is tried, before it must be requested again.
const REQUEST_TTL: i64 = 10 * MINUTE;

/// What the manager tells a task.
#[derive(Clone)]
pub(crate) struct Assignment {
    pub(crate) wanted: Wanted,
    /// One for each of `wanted.issuers`; at least one.
    pub(crate) issuers: Vec<Arc<IssuerClient>>,
    /// `on_demand.rate`.
    pub(crate) limiter: Option<Arc<RateLimiter>>,
    pub(crate) has_plain_http: bool,
    /// A new number ends the back-off.
    pub(crate) reloads: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    Order,
    Save,
    FetchRenewalInfo,
}

/// Why the next attempt is delayed.
struct Postponement {
    until: i64,
    /// `None` if the `ask` service has refused the name.
    error: Option<String>,
}

pub(crate) struct RenewalTask {
    registry: Arc<Registry>,
    records: Records,
    shared: SharedRecords,
    /// Notified when a peer has sent a newer record.
    replicas: watch::Receiver<Vec<Record>>,
    /// The last attempt of this node has failed, so others should go first.
    has_failed: bool,
    assignment: Arc<Assignment>,
    pub(crate) status: watch::Sender<AutomaticStatus>,
    /// When the `ask` service has allowed a handshake's request.
    requested_at: Option<i64>,
    postponed: Option<Postponement>,
    save_at: i64,
    save_error: Option<String>,
    renewal_info_at: i64,
}

impl Assignment {
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        let (own, theirs) = (&self.wanted, &other.wanted);
        self.issuers.iter().map(Arc::as_ptr).eq(other.issuers.iter().map(Arc::as_ptr))
            && (self.has_plain_http, self.reloads) == (other.has_plain_http, other.reloads)
            && (own.demand, &own.listeners, &own.on_demand)
                == (theirs.demand, &theirs.listeners, &theirs.on_demand)
    }
}

impl RenewalTask {
    pub(crate) fn new(
        registry: Arc<Registry>,
        records: Records,
        assignment: Arc<Assignment>,
        requested_at: Option<i64>,
    ) -> Self {
        let status = watch::Sender::default();
        let (shared, replicas) = assignment.issuers[0].peers.register(&records.name);
        share(&shared, &records);
        let task = Self {
            registry,
            records,
            shared,
            replicas,
            has_failed: false,
            assignment,
            status,
            requested_at,
            postponed: None,
            save_at: 0,
            save_error: None,
            renewal_info_at: 0,
        };
        task.publish(unix_time());
        task
    }

    /// Whether there is neither a certificate to serve nor a reason to order one.
    pub(crate) fn is_finished(&self, now: i64) -> bool {
        let is_wanted = match self.assignment.wanted.demand {
            Demand::Configured | Demand::Agent => true,
            Demand::Ask => self.requested_at.is_some_and(|at| now < at + REQUEST_TTL),
            Demand::Retained => false,
        };
        !is_wanted && self.status.borrow().valid(now).is_none()
    }

    /// Runs until the name is not wanted any more. A step in progress is completed.
    pub(crate) async fn run(&mut self, mut assignments: watch::Receiver<Arc<Assignment>>) {
        while assignments.has_changed().is_ok() {
            self.assign(Arc::clone(&assignments.borrow_and_update()));
            self.merge_replicas();
            let now = unix_time();
            self.publish(now);
            if self.is_finished(now) {
                return;
            }
            match self.next_step() {
                // Boxed, so that thousands of sleeping tasks stay small.
                Some((next, step)) if next.at <= now => {
                    Box::pin(self.take_step(next, step, &assignments)).await;
                }
                next => {
                    let until = next.map_or(i64::MAX, |(next, _)| next.at).min(now + MAX_SLEEP);
                    let until = UNIX_EPOCH + Duration::from_secs(until.cast_unsigned());
                    let wait = until.duration_since(SystemTime::now()).unwrap_or_default();
                    let changed = async {
                        tokio::select! {
                            _ = assignments.changed() => {}
                            _ = self.replicas.changed() => {}
                        }
                    };
                    let _ = timeout(wait, changed).await;
                }
            }
        }
    }

    /// Takes what peers have sent for the configured CAs, and offers them the rest.
    fn merge_replicas(&mut self) {
        for replica in self.replicas.borrow_and_update().iter() {
            let is_configured = self
                .assignment
                .issuers
                .iter()
                .any(|one| one.transport.is_some() && one.folder == replica.folder);
            if is_configured
                && merge_replica(&mut self.records.all, replica)
                && replica.order.is_none()
            {
                self.postponed = None;
            }
        }
        share(&self.shared, &self.records);
    }

    fn assign(&mut self, new: Arc<Assignment>) {
        if new.reloads != self.assignment.reloads {
            let failures = self.records.all.iter_mut().filter_map(|record| record.failure.as_mut());
            failures.for_each(|failure| failure.retry_at = 0);
        }
        if !Arc::ptr_eq(&new, &self.assignment) {
            self.postponed = None;
        }
        if new.issuers[0].root != self.records.root {
            self.records.root = Arc::clone(&new.issuers[0].root);
            // Another folder has another local CA.
            let is_local = |folder: &str| {
                new.issuers.iter().any(|one| one.folder == folder && one.transport.is_none())
            };
            self.records.all.retain(|record| !is_local(&record.folder));
            self.records
                .all
                .iter_mut()
                .for_each(|record| record.is_unsaved = record.issued.is_some());
        }
        self.assignment = new;
    }

    /// The newest certificate from a configured issuer, with the issuer's index.
    fn current(&self) -> Option<(usize, &Issued)> {
        let issuers = self.assignment.issuers.iter().enumerate().rev();
        let issued = issuers.filter_map(|(index, one)| {
            Some((index, self.records.get(&one.folder)?.issued.as_ref()?))
        });
        issued.max_by_key(|(_, issued)| issued.obtained_at)
    }

    fn renewal(&self) -> Option<Renewal> {
        self.current().map(|(_, issued)| issued.renewal())
    }

    fn lifetime(&self) -> Option<Lifetime> {
        self.renewal().map(|renewal| renewal.lifetime)
    }

    /// An issuer's failure, unless it is older than the current certificate.
    fn failure(&self, issuer: &IssuerClient) -> Option<&Failure> {
        let failure = self.records.get(&issuer.folder)?.failure.as_ref()?;
        self.lifetime()
            .is_none_or(|current| current.obtained_at < failure.failed_at)
            .then_some(failure)
    }

    fn next_attempt(&self) -> Option<NextAttempt> {
        let renewal = self.renewal();
        let failures = self.assignment.issuers.iter().map(|issuer| {
            // `Retry-After` still holds after another issuer has succeeded.
            let old = self.records.get(&issuer.folder)?.failure.as_ref();
            self.failure(issuer)
                .or(old.filter(|old| old.retry_after > renewal.map(|one| one.renew_at)))
        });
        let mut next = schedule::next_attempt(renewal, failures);
        next.at = next.at.max(self.postponed.as_ref().map_or(0, |postponed| postponed.until));
        (self.assignment.wanted.demand != Demand::Retained).then_some(next)
    }

    fn next_step(&self) -> Option<(NextAttempt, Step)> {
        let order = self.next_attempt();
        let save = self.is_unsaved().then_some(NextAttempt { at: self.save_at, issuer: 0 });
        let info = self.current().filter(|(issuer, issued)| {
            let has_acme = self.assignment.issuers[*issuer].transport.is_some();
            has_acme
                && order.is_some()
                && self.renewal_info_at.max(unix_time()) < issued.renewal().renew_at
        });
        let info = info.map(|(issuer, _)| NextAttempt { at: self.renewal_info_at, issuer });
        let all = [(order, Step::Order), (save, Step::Save), (info, Step::FetchRenewalInfo)];
        all.into_iter().filter_map(|(next, step)| Some((next?, step))).min()
    }

    fn is_unsaved(&self) -> bool {
        self.records.all.iter().any(|record| record.is_unsaved)
    }

    async fn take_step(
        &mut self,
        next: NextAttempt,
        step: Step,
        assignments: &watch::Receiver<Arc<Assignment>>,
    ) {
        let issuer = Arc::clone(&self.assignment.issuers[next.issuer]);
        let permits =
            if step == Step::Order { &issuer.permits } else { &issuer.background_permits };
        // A silent CA and a long queue for renewal information must not delay the renewal itself.
        let Ok(permit) = timeout(MAX_QUEUE_TIME, permits.acquire()).await else { return };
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
                let _ =
                    timeout(CLAIM_RETRY_DELAY + jitter(CLAIM_RETRY_DELAY), self.replicas.changed())
                        .await;
                return;
            }
        }
        // If the lock cannot be created, saving fails too, and reports that.
        let _lock = self.records.lock().await;
        self.records.merge().await;
        self.merge_replicas();
        if step == Step::Order && self.next_attempt() == Some(next) {
            self.postponed = self.admit(&issuer).await.err();
            if self.postponed.is_none() {
                self.order(&issuer, claim.as_ref()).await;
            }
        }
        self.save_certificates().await;
    }

    async fn claim(&self, issuer: &IssuerClient) -> Option<Claim> {
        if self.has_failed && issuer.peers.own_name().is_some() {
            tokio::time::sleep(FAILURE_DELAY + jitter(FAILURE_DELAY)).await;
        }
        issuer.peers.claim_name(&self.records.name).await
    }

    /// Applies `on_demand` to an attempt, and leaves a renewal to the larger side of a partition.
    async fn admit(&self, issuer: &IssuerClient) -> Result<(), Postponement> {
        if let Some(renewal) =
            self.renewal().filter(|_| issuer.transport.is_some() && !issuer.peers.has_majority())
        {
            let latest = renewal.overdue_at().min(renewal.renew_at + MAX_MINORITY_WAIT);
            if unix_time() < latest {
                let error = Some("the renewal waits for a majority of the nodes".to_owned());
                return Err(Postponement {
                    until: latest.min(unix_time() + renewal.lifetime.at_most(MINUTE)),
                    error,
                });
            }
        }
        let wanted = &self.assignment.wanted;
        let after = |wait, error| Postponement {
            until: unix_time() + self.lifetime().map_or(MINUTE, |one| one.at_most(wait)),
            error,
        };
        let is_just_allowed = self.current().is_none()
            && self.requested_at.is_some_and(|at| unix_time() < at + MINUTE);
        if let Some(service) =
            wanted.on_demand.as_ref().and_then(|on_demand| on_demand.ask.as_ref())
            && wanted.demand == Demand::Ask
            && !is_just_allowed
        {
            match ask::ask(&self.registry, service, &self.records.name).await {
                Answer::Allowed => {}
                Answer::Refused => return Err(after(HOUR, None)),
                Answer::Failed(cause) => return Err(after(MINUTE, Some(cause))),
            }
        }
        // Failing over, or continuing after an outage, has not used any of a CA's quota.
        let is_continued = self
            .failure(&self.assignment.issuers[0])
            .is_some_and(|last| last.kind == FailureKind::Unavailable);
        let limiter = self
            .assignment
            .limiter
            .as_deref()
            .filter(|_| self.current().is_none() && !is_continued);
        limiter.map_or(Ok(()), ask::take).map_err(|wait| Postponement {
            until: unix_time() + wait.as_secs().cast_signed() + 1,
            error: Some("`on_demand.rate` is reached".to_owned()),
        })
    }

    async fn order(&mut self, issuer: &IssuerClient, claim: Option<&Claim>) {
        let shared = Arc::clone(self.registry.automatic_certificates());
        let attempt = Attempt {
            issuer,
            is_overdue: self.renewal().is_some_and(|renewal| renewal.overdue_at() <= unix_time()),
            has_plain_http: self.assignment.has_plain_http,
            records: &mut self.records,
            challenges: &shared.challenges,
            claim,
            shared: &self.shared,
        };
        let result = attempt.run().await;
        self.has_failed = result.is_err();
        let name = self.records.name.clone();
        let by = issuer.choice.name();
        let (reason, error) = match result {
            Ok(issued) => {
                let record = self.records.entry(&issuer.folder);
                record.issued = Some(issued);
                record.order = None;
                record.failure = None;
                record.is_unsaved = true;
                self.renewal_info_at = 0;
                shared.orders().entry(by.to_owned()).or_default().issued += 1;
                (Reason::CertificateIssued, None)
            }
            Err(error) => {
                let line = format!("no certificate for {name} from issuer {by}: {error}");
                self.record_failure(issuer, error);
                shared.orders().entry(by.to_owned()).or_default().failed += 1;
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
        self.registry
            .events()
            .emit(EventKind::Certificate { file: format!("automatic:{name}"), error }, reason);
    }

    fn record_failure(&mut self, issuer: &IssuerClient, error: OrderError) {
        let now = unix_time();
        issuer.pause(&error, now);
        let OrderError { kind, message, retry_after, .. } = error;
        let last = self.failure(issuer);
        let count = last.map_or(1, |last| last.count.saturating_add(1));
        let lifetime = self.lifetime();
        let retry_at = now + schedule::backoff(kind, count, lifetime, random());
        // It must count as newer than the certificate, even if the clock was set back.
        let failed_at = now.max(lifetime.map_or(0, |current| current.obtained_at + 1));
        let record = self.records.entry(&issuer.folder);
        record.failure = Some(Failure { kind, count, failed_at, retry_at, retry_after, message });
        record.order.take_if(|_| kind != FailureKind::Unavailable);
    }

    async fn save_certificates(&mut self) {
        self.save_at = unix_time() + SAVE_RETRY_INTERVAL;
        while let Some(record) = self.records.all.iter().find(|record| record.is_unsaved) {
            let folder = record.folder.clone();
            if let Err(cause) = self.records.save(&folder).await {
                let message = format!("the certificate is in use, but not stored: {cause}");
                if self.save_error.is_none() {
                    error!("{}: {message}", self.records.name);
                }
                self.save_error = Some(message);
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

    fn publish(&self, now: i64) {
        let issuers = &self.assignment.issuers;
        let current = self.current();
        // A certificate from a former issuer is better than none.
        let longest = self
            .records
            .all
            .iter()
            .filter_map(|record| record.issued.as_ref())
            .max_by_key(|one| one.certificate.not_after());
        let served = current
            .map(|(_, issued)| issued)
            .filter(|one| now < one.certificate.not_after())
            .or(longest);
        let is_refused = self.postponed.as_ref().is_some_and(|postponed| postponed.error.is_none());
        let next = self.next_attempt().filter(|_| !is_refused);
        let failures = issuers
            .iter()
            .filter(|_| next.is_some())
            .filter_map(|one| Some((one.choice.name(), self.failure(one)?)));
        let of_issuers = failures.clone().map(|(name, failure)| match issuers.len() {
            1 => failure.message.clone(),
            _ => format!("{name}: {}", failure.message),
        });
        let postponed = self.postponed.as_ref().and_then(|postponed| postponed.error.clone());
        let errors: Vec<String> =
            self.save_error.clone().into_iter().chain(postponed).chain(of_issuers).collect();
        let issuer = current.map(|(index, _)| index).or(next.map(|next| next.issuer)).unwrap_or(0);
        self.status.send_replace(AutomaticStatus {
            certificate: served.map(|issued| Arc::clone(&issued.certificate)),
            issuer: issuers[issuer].choice.name().to_owned(),
            owner: served.and_then(|issued| issued.owner.clone()),
            is_on_demand: self.assignment.wanted.demand != Demand::Configured,
            is_ordering: next.is_some_and(|next| next.at <= now),
            next_attempt: next.map(|next| next.at.max(now)),
            overdue_at: next.and(served).map(|issued| issued.renewal().overdue_at()),
            failures: failures.fold(0, |sum, (_, failure)| failure.count.saturating_add(sum)),
            error: (!errors.is_empty()).then(|| errors.join("; ")),
            is_unsaved: self.is_unsaved(),
        });
    }
}

fn jitter(max: Duration) -> Duration {
    max * (random() % 1_000) as u32 / 1_000
}

fn random() -> u64 {
    RandomState::new().hash_one(())
}
