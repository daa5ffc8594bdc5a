//! What the nodes reach: the CA, a DNS provider, and an `ask` service that allows every name.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use evenkeel_config::{AskService, CertificateName, DnsChallenge, ServiceUrl};
use evenkeel_http_client::Bytes;
use evenkeel_state::AutomaticCertificates;
use hickory_proto::rr::Name;
use http::{Request, Response};
use tokio::sync::Notify;
use tokio::time::sleep;

use super::ca::{Ca, digest};
use super::faults::{Fault, Injection, RETRY_AFTER, rejection, response};
use crate::clock::{random, unix_time};
use crate::error::OrderError;
use crate::network::{Action, Answer, AskError, Network, Reply, TxtRecord};
use crate::schedule::FailureKind;

const VALIDATION_TIME: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) struct Internet {
    pub(super) ca: Ca,
    pub(super) faults: Vec<Injection>,
    /// The result of every validation.
    pub(super) validation_error: Option<&'static str>,
    /// The CA cannot connect to any node.
    pub(super) has_firewall: bool,
    /// How many of the next DNS updates fail.
    pub(super) dns_failures: u64,
    /// All names are aliases for this record, and the provider keeps only one value.
    pub(super) txt_record: Option<String>,
    txt_changed_at: i64,
    /// The seconds after which the name server that the CA reaches has a new value.
    pub(super) anycast_lag: i64,
    /// For how many seconds the CA keeps a value.
    pub(super) cache_time: i64,
    /// The value that the CA has, and until when.
    cached_txt: (Option<String>, i64),
    /// The nodes that a validation may reach.
    pub(super) reachable: BTreeMap<usize, Arc<AutomaticCertificates>>,
    pub(super) calls: Vec<Call>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Call {
    pub(super) node: usize,
    pub(super) step: String,
    pub(super) at: i64,
    pub(super) fault: Option<Fault>,
}

/// One node's access. While the node is paused, nothing leaves or arrives.
pub(super) struct NodeNetwork {
    pub(super) node: usize,
    pub(super) internet: Arc<Mutex<Internet>>,
    pub(super) pause: Arc<Pause>,
}

/// Not a `watch` channel, which wakes its receivers in random order.
#[derive(Default)]
pub(super) struct Pause {
    is_active: AtomicBool,
    changed: Notify,
}

impl Pause {
    pub(super) fn set(&self, is_active: bool) {
        self.is_active.store(is_active, Relaxed);
        self.changed.notify_waiters();
    }
}

impl Internet {
    pub(super) fn new() -> Self {
        Self {
            ca: Ca::new(),
            faults: Vec::new(),
            validation_error: None,
            has_firewall: false,
            dns_failures: 0,
            txt_record: None,
            txt_changed_at: 0,
            anycast_lag: 0,
            cache_time: 0,
            cached_txt: (None, 0),
            reachable: BTreeMap::new(),
            calls: Vec::new(),
        }
    }

    /// The error is the time until the client notices that there is no response.
    fn respond(
        &mut self,
        node: usize,
        request: &Request<Bytes>,
    ) -> Result<Response<Bytes>, Duration> {
        let path: Vec<_> = request.uri().path().split('/').skip(1).collect();
        let injection = self.faults.iter_mut().find(|one| one.step == path[0] && one.count > 0);
        let fault = injection.map(|injection| {
            injection.count -= 1;
            injection.fault
        });
        self.calls.push(Call { node, step: path[0].to_owned(), at: unix_time(), fault });

        let mut process = || self.ca.respond(&path, request.body());
        match fault {
            None => Ok(process()),
            Some(Fault::Refused) => Err(Duration::ZERO),
            Some(Fault::Timeout) => Err(REQUEST_TIMEOUT),
            Some(Fault::LostResponse) => {
                process();
                Err(Duration::ZERO)
            }
            Some(Fault::Truncated) => Ok(process().map(|body| body.slice(..body.len() / 2))),
            Some(Fault::Page(status)) => Ok(response(status, &"<html>")),
            Some(Fault::Problem(status, name)) => Ok(rejection(status, name)),
            Some(Fault::RetryAfter(status)) => {
                let mut response = rejection(status, "rateLimited");
                response.headers_mut().insert("retry-after", RETRY_AFTER.into());
                Ok(response)
            }
        }
    }

    fn resolve_txt(&mut self) -> Option<String> {
        let now = unix_time();
        if self.cache_time == 0 || now >= self.cached_txt.1 {
            let has_arrived = now.abs_diff(self.txt_changed_at).cast_signed() >= self.anycast_lag;
            let value = if has_arrived { self.txt_record.clone() } else { None };
            self.cached_txt = (value, now + self.cache_time);
        }
        self.cached_txt.0.clone()
    }

    fn validate(&mut self, id: usize) {
        let txt_record = self.resolve_txt();
        let order = &self.ca.orders[id];
        let expected = &order.key_authorization;
        let node = self.reachable.values().nth(random() as usize % self.reachable.len().max(1));
        let is_proved = match order.kind.unwrap() {
            "dns-01" => txt_record == Some(digest(expected)),
            "http-01" => node.is_some_and(|node| {
                node.challenges.http(&format!("token-{id}")).as_ref() == Some(expected)
            }),
            _ => node.is_some_and(|node| node.challenges.tls(&order.name).is_some()),
        };

        let is_blocked = self.has_firewall && order.kind != Some("dns-01");
        let error = if is_blocked {
            Some("connection")
        } else if is_proved {
            self.validation_error
        } else {
            Some("unauthorized")
        };
        self.ca.finish_validation(id, error);
    }
}

impl NodeNetwork {
    async fn travel(&self) {
        sleep(Duration::from_millis(5 + random() % 40)).await;
        while self.pause.is_active.load(Relaxed) {
            self.pause.changed.notified().await;
        }
    }

    fn start_validations(&self) {
        for id in self.internet.lock().unwrap().ca.requested.drain(..) {
            let internet = Arc::clone(&self.internet);
            tokio::spawn(async move {
                sleep(VALIDATION_TIME).await;
                internet.lock().unwrap().validate(id);
            });
        }
    }
}

impl Network for NodeNetwork {
    fn send<'r>(
        &'r self,
        _: &'r ServiceUrl,
        request: Request<Bytes>,
    ) -> Reply<'r, Response<Bytes>> {
        Box::pin(async move {
            self.travel().await;
            let result = self.internet.lock().unwrap().respond(self.node, &request);
            self.start_validations();

            if let Err(delay) = result {
                sleep(delay).await;
            }
            self.travel().await;
            result.map_err(|_| OrderError::new(FailureKind::Unavailable, "no response"))
        })
    }

    fn ask<'r>(&'r self, _: &'r AskService, _: &'r CertificateName) -> Reply<'r, Answer, AskError> {
        Box::pin(async {
            self.travel().await;
            Ok(Answer::Allowed)
        })
    }

    fn record_name<'r>(&'r self, _: &'r CertificateName) -> Reply<'r, Name> {
        Box::pin(async { Ok(Name::from_ascii("delegated.example.").unwrap()) })
    }

    fn update_record<'r>(
        &'r self,
        _: &'r DnsChallenge,
        action: Action,
        record: &'r TxtRecord,
    ) -> Reply<'r, ()> {
        Box::pin(async move {
            self.travel().await;
            let mut internet = self.internet.lock().unwrap();
            if internet.dns_failures > 0 {
                internet.dns_failures -= 1;
                return Err(OrderError::new(FailureKind::Validation, "the program has failed"));
            }

            internet.txt_record = (action == Action::Present).then(|| record.value.clone());
            internet.txt_changed_at = unix_time();
            Ok(())
        })
    }
}
