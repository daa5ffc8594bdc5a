//! Elects the replica that writes status and Events.
//!
//! As in client-go, a Lease has expired when it has not changed for its duration by our own clock,
//! so the clocks of nodes need not agree.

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
            seen: (None, Instant::now()),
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
    /// The last version of the Lease, and since when it is known.
    seen: (Option<String>, Instant),
}

impl Candidate {
    async fn run(
        mut self,
        term: watch::Sender<Option<Term>>,
        mut addresses: watch::Receiver<Vec<String>>,
    ) {
        let mut held: Option<coordination::Lease> = None;
        let mut last_error = None;
        loop {
            let began = Instant::now();
            let wanted = addresses.borrow_and_update().clone();
            match self.acquire(&wanted).await {
                Ok(lease) => {
                    if lease.is_some() != held.is_some() {
                        let change = if lease.is_some() { "acquired" } else { "lost" };
                        tracing::info!("{change} the Lease {}", self.name);
                    }
                    term.send_replace(
                        lease.as_ref().map(|lease| Term {
                            until: began + VALIDITY,
                            addresses: recorded(lease),
                        }),
                    );
                    (held, last_error) = (lease, None);
                }
                // Another replica was faster.
                Err(RequestError { status: Some(409), .. }) => {}
                Err(RequestError { message, .. }) => {
                    if last_error.replace(message.clone()).as_ref() != Some(&message) {
                        tracing::warn!(
                            "cannot get the Lease {}: {message}; without it, no status is written",
                            self.name
                        );
                    }
                }
            }
            tokio::select! {
                () = sleep_until(began + INTERVAL) => {}
                changed = addresses.changed() => if changed.is_err() { break },
            }
        }
        term.send_replace(None);
        if let Some(mut lease) = held {
            lease.spec.get_or_insert_default().holder_identity = None;
            let _ =
                request(self.leases.replace(&self.name.name, &PostParams::default(), &lease)).await;
        }
    }

    /// `None` if another replica holds it.
    async fn acquire(
        &mut self,
        addresses: &[String],
    ) -> Result<Option<coordination::Lease>, RequestError> {
        let found = request(self.leases.get_opt(&self.name.name)).await?;
        let exists = found.is_some();
        let mut lease = found.unwrap_or_default();
        if self.seen.0 != lease.metadata.resource_version {
            self.seen = (lease.resource_version(), Instant::now());
        }
        let spec = lease.spec.get_or_insert_default();
        let now = MicroTime(jiff::Timestamp::now());
        if spec.holder_identity.as_ref() != Some(&self.identity) {
            let duration = Duration::from_secs(
                spec.lease_duration_seconds.unwrap_or_default().unsigned_abs().into(),
            );
            if spec.holder_identity.as_ref().is_some_and(|holder| !holder.is_empty())
                && self.seen.1.elapsed() < duration
            {
                return Ok(None);
            }
            spec.holder_identity = Some(self.identity.clone());
            spec.acquire_time = Some(now.clone());
            spec.lease_transitions =
                Some(spec.lease_transitions.map_or(0, |count| count.saturating_add(1)));
        }
        spec.lease_duration_seconds = Some(DURATION_SECONDS.into());
        spec.renew_time = Some(now);
        let former = recorded(&lease).into_iter().filter(|address| !addresses.contains(address));
        let all: Vec<_> = addresses.iter().cloned().chain(former).take(MAX_ADDRESSES).collect();
        lease.annotations_mut().insert(ADDRESSES_ANNOTATION.to_owned(), all.join(" "));
        lease.metadata.name = Some(self.name.name.clone());
        let parameters = PostParams::default();
        let written = if exists {
            request(self.leases.replace(&self.name.name, &parameters, &lease)).await
        } else {
            request(self.leases.create(&parameters, &lease)).await
        };
        written.map(Some)
    }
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
