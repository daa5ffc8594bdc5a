//! Elects the replica that writes status and Events.
//!
//! As in client-go, a Lease has expired when it has not changed for its duration by our own clock,
//! so the clocks of nodes need not agree. Every write names the version that was read, so of two
//! replicas that claim it at once, one gets a conflict.
//!
//! ```text
//! candidate ──the Lease is free or has expired──▶ holder ──renews it every 2 s
//!     ▲                                             │
//!     └──another holder, or no renewal for 10 s─────┘
//! ```

use std::time::Duration;

use evenkeel_config::ObjectName;
use k8s_openapi::api::coordination::v1 as coordination;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::api::PostParams;
use kube::{Api, Client, ResourceExt};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout};

use crate::api::{RequestError, request};

const DURATION_SECONDS: u8 = 15;
/// The holder stops writing this long after a renewal, well before another may take over.
const VALIDITY: Duration = Duration::from_secs(10);
const INTERVAL: Duration = Duration::from_secs(2);
const RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// The addresses that any holder has written to Ingresses, whose status does not name its writers.
const ADDRESSES_ANNOTATION: &str = "evenkeel/published-addresses";
const MAX_ADDRESSES: usize = 64;

/// While this process holds the Lease.
#[derive(Debug, Clone)]
pub(crate) struct Term {
    until: Instant,
    pub(crate) addresses: Vec<String>,
}

#[derive(Debug, Clone)]
pub(crate) struct Leadership(watch::Receiver<Option<Term>>);

impl Leadership {
    pub(crate) fn term(&self) -> Option<Term> {
        self.0.borrow().clone().filter(|term| term.until > Instant::now())
    }
}

pub(crate) struct Lease {
    pub(crate) name: ObjectName,
    pub(crate) leadership: Leadership,
    addresses: watch::Sender<Vec<String>>,
    task: JoinHandle<()>,
}

impl Lease {
    pub(crate) fn start(client: &Client, name: ObjectName) -> Self {
        let (term, leadership) = watch::channel(None);
        let (addresses, wanted) = watch::channel(Vec::new());

        let host = std::env::var("HOSTNAME").unwrap_or_default();
        let candidate = Candidate {
            leases: Api::namespaced(client.clone(), &name.namespace),
            name: name.clone(),
            identity: format!("{host}_{}", std::process::id()),
            version: None,
            unchanged_since: Instant::now(),
            held: None,
            last_error: None,
        };
        Self {
            name,
            leadership: Leadership(leadership),
            addresses,
            task: tokio::spawn(candidate.run(term, wanted)),
        }
    }

    /// Has the next renewal record these addresses.
    pub(crate) fn record(&self, addresses: &[String]) {
        if *self.addresses.borrow() != addresses {
            self.addresses.send_replace(addresses.to_vec());
        }
    }

    /// Lets another replica take over at once.
    pub(crate) async fn release(mut self) {
        drop(self.addresses);
        let _ = timeout(RELEASE_TIMEOUT, &mut self.task).await;
        self.task.abort();
    }
}

struct Candidate {
    leases: Api<coordination::Lease>,
    name: ObjectName,
    identity: String,
    /// The last version of the Lease that was read.
    version: Option<String>,
    unchanged_since: Instant,
    /// The Lease as we last wrote it, while we hold it.
    held: Option<coordination::Lease>,
    /// The last one that was logged.
    last_error: Option<String>,
}

impl Candidate {
    /// Runs until the sender of `addresses` is dropped.
    async fn run(
        mut self,
        term: watch::Sender<Option<Term>>,
        mut addresses: watch::Receiver<Vec<String>>,
    ) {
        loop {
            // The term counts from before the request, since its response may be delayed.
            let began = Instant::now();
            let wanted = addresses.borrow_and_update().clone();

            match self.acquire(&wanted).await {
                Ok(lease) => {
                    self.set_held(lease);
                    term.send_replace(self.term(began));
                }
                // A current term lasts until its end.
                Err(error) => self.report(error),
            }

            tokio::select! {
                () = sleep_until(began + INTERVAL) => {}
                changed = addresses.changed() => if changed.is_err() { break },
            }
        }

        // Our writes stop before another replica can begin.
        term.send_replace(None);
        self.release().await;
    }

    /// Claims or renews the Lease. `None` if another replica holds it.
    async fn acquire(
        &mut self,
        addresses: &[String],
    ) -> Result<Option<coordination::Lease>, RequestError> {
        let found = request(self.leases.get_opt(&self.name.name)).await?;
        let exists = found.is_some();
        let mut lease = found.unwrap_or_default();

        if self.version != lease.metadata.resource_version {
            self.version = lease.resource_version();
            self.unchanged_since = Instant::now();
        }

        let spec = lease.spec.get_or_insert_default();
        if self.is_held_by_another(spec) {
            return Ok(None);
        }

        self.claim(spec);
        add_addresses(&mut lease, addresses);
        lease.metadata.name = Some(self.name.name.clone());

        let parameters = PostParams::default();
        let written = if exists {
            request(self.leases.replace(&self.name.name, &parameters, &lease)).await
        } else {
            request(self.leases.create(&parameters, &lease)).await
        };
        written.map(Some)
    }

    fn is_held_by_another(&self, spec: &coordination::LeaseSpec) -> bool {
        let holder = spec.holder_identity.as_deref().unwrap_or_default();
        let seconds = spec.lease_duration_seconds.unwrap_or_default().unsigned_abs();
        let has_expired = self.unchanged_since.elapsed() >= Duration::from_secs(seconds.into());

        !holder.is_empty() && holder != self.identity && !has_expired
    }

    fn claim(&self, spec: &mut coordination::LeaseSpec) {
        let now = MicroTime(k8s_openapi::jiff::Timestamp::now());

        if spec.holder_identity.as_ref() != Some(&self.identity) {
            spec.holder_identity = Some(self.identity.clone());
            spec.acquire_time = Some(now.clone());
            spec.lease_transitions =
                Some(spec.lease_transitions.map_or(0, |count| count.saturating_add(1)));
        }

        spec.lease_duration_seconds = Some(DURATION_SECONDS.into());
        spec.renew_time = Some(now);
    }

    fn set_held(&mut self, lease: Option<coordination::Lease>) {
        if lease.is_some() != self.held.is_some() {
            let change = if lease.is_some() { "acquired" } else { "lost" };
            tracing::info!("{change} the Lease {}", self.name);
        }

        self.held = lease;
        self.last_error = None;
    }

    fn term(&self, renewed_at: Instant) -> Option<Term> {
        let lease = self.held.as_ref()?;
        Some(Term { until: renewed_at + VALIDITY, addresses: recorded(lease) })
    }

    fn report(&mut self, RequestError { status, message }: RequestError) {
        // A conflict only means that another replica was faster.
        if status == Some(409) || self.last_error.as_ref() == Some(&message) {
            return;
        }

        tracing::warn!(
            "cannot get the Lease {}: {message}; without it, no status is written",
            self.name
        );
        self.last_error = Some(message);
    }

    async fn release(self) {
        let Some(mut lease) = self.held else { return };
        lease.spec.get_or_insert_default().holder_identity = None;

        // After a failure, the Lease expires by itself.
        let _ = request(self.leases.replace(&self.name.name, &PostParams::default(), &lease)).await;
    }
}

/// The present addresses come first, so that the limit drops the oldest.
fn add_addresses(lease: &mut coordination::Lease, addresses: &[String]) {
    let former = recorded(lease).into_iter().filter(|address| !addresses.contains(address));
    let all: Vec<_> = addresses.iter().cloned().chain(former).take(MAX_ADDRESSES).collect();
    lease.annotations_mut().insert(ADDRESSES_ANNOTATION.to_owned(), all.join(" "));
}

fn recorded(lease: &coordination::Lease) -> Vec<String> {
    lease
        .annotations()
        .get(ADDRESSES_ANNOTATION)
        .into_iter()
        .flat_map(|list| list.split_whitespace())
        .map(str::to_owned)
        .collect()
}
