//! Adds and removes a TXT record through the API of a DNS provider.
//!
//! The zones belong to the user, and other ACME clients may work in them. So a [`Provider`] reads
//! before it writes, and touches only our own value. That also makes it safe to repeat an operation
//! whose response was lost.

mod api;
mod cloudflare;
mod desec;
mod digitalocean;
mod duckdns;
mod error;
mod httpreq;
mod porkbun;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::{DnsChallenge, DnsProvider, ServiceUrl};
use parking_lot::Mutex;
use tokio::time::sleep;
use tracing::debug;

pub(crate) use self::api::HttpSender;
use self::api::{Api, Pace};
use self::error::ApiError;
use crate::error::OrderError;
use crate::network::{Action, Reply, TxtRecord, dns_lookup};

const MAX_RETRIES: u32 = 3;
const FIRST_RETRY_DELAY: Duration = Duration::from_secs(1);
/// A longer list is taken for a loop.
const MAX_PAGES: usize = 100;

type Outcome<'r, T> = Reply<'r, T, ApiError>;

/// The client of one API. Names are in lower case, and have no final dot.
trait Provider: Sync {
    fn facts(&self) -> &'static Facts;

    /// The zone with the longest name that contains this one.
    fn find_zone<'r>(&'r self, api: &'r Api<'r>, name: &'r str) -> Outcome<'r, Zone>;

    /// Succeeds too if the record exists.
    fn add<'r>(&'r self, api: &'r Api<'r>, record: &'r ZoneRecord<'r>) -> Outcome<'r, ()>;

    /// Succeeds too if the record does not exist.
    fn remove<'r>(&'r self, api: &'r Api<'r>, record: &'r ZoneRecord<'r>) -> Outcome<'r, ()>;
}

/// What the common code knows about a provider.
struct Facts {
    name: &'static str,
    /// The pause after each request, which keeps a client within the provider's rate limit.
    interval: Duration,
    /// What to do if it rejects the credentials.
    credentials_advice: &'static str,
    /// What to do if the credentials lack a permission.
    permission_advice: &'static str,
}

#[derive(Default)]
struct Zone {
    /// Empty if the API does not tell it.
    name: String,
    /// For an API that does not address a zone by its name.
    id: String,
    /// For an API whose lowest TTL depends on the zone.
    min_ttl: Option<u64>,
}

struct ZoneRecord<'r> {
    zone: Zone,
    name: &'r str,
    value: &'r str,
}

/// The state of the APIs in use.
#[derive(Default)]
pub(crate) struct Providers {
    /// By the URL of the API. An operation holds the lock, so all orders share one rate.
    paces: Mutex<HashMap<String, Arc<tokio::sync::Mutex<Pace>>>>,
}

impl Providers {
    /// Returns the name of the zone, if the API tells it. `None` if `dns` has no provider.
    pub(crate) async fn apply(
        &self,
        sender: &dyn HttpSender,
        dns: &DnsChallenge,
        action: Action,
        record: &TxtRecord,
    ) -> Option<Result<Option<String>, OrderError>> {
        let provider = client_of(dns.provider?);
        let endpoint = dns.endpoint.as_ref()?;
        let name = dns_lookup::text(&record.name);

        let pace = self.pace_of(endpoint);
        let pace = pace.lock().await;
        let api = Api { sender, dns, endpoint, interval: provider.facts().interval, pace: &pace };

        let mut retries = 0;
        let mut may_have_changed = false;
        loop {
            let error = match apply_once(provider, &api, action, &name, &record.value).await {
                Ok(zone) => return Some(Ok((!zone.is_empty()).then_some(zone))),
                Err(error) => error,
            };

            may_have_changed |= error.is_ambiguous();
            if retries == MAX_RETRIES || !error.is_transient() {
                return Some(Err(error.describe(provider.facts(), &name, may_have_changed)));
            }

            debug!(provider = provider.facts().name, %error, "repeating a DNS update");
            sleep(FIRST_RETRY_DELAY * 2_u32.pow(retries)).await;
            retries += 1;
        }
    }

    fn pace_of(&self, endpoint: &ServiceUrl) -> Arc<tokio::sync::Mutex<Pace>> {
        let mut paces = self.paces.lock();
        Arc::clone(paces.entry(endpoint.url.clone()).or_default())
    }
}

/// The name of the record whose values a change of `name` may replace.
pub(crate) fn shared_record(dns: &DnsChallenge, name: &str) -> String {
    match duckdns::domain_of(name) {
        Some(domain) if dns.provider == Some(DnsProvider::DuckDns) => {
            format!("_acme-challenge.{domain}")
        }
        _ => name.to_owned(),
    }
}

/// Returns the name of the zone.
async fn apply_once(
    provider: &dyn Provider,
    api: &Api<'_>,
    action: Action,
    name: &str,
    value: &str,
) -> Result<String, ApiError> {
    let zone = provider.find_zone(api, name).await?;
    let record = ZoneRecord { zone, name, value };

    match action {
        Action::Present => provider.add(api, &record).await?,
        Action::Cleanup => provider.remove(api, &record).await?,
    }
    Ok(record.zone.name)
}

fn client_of(provider: DnsProvider) -> &'static dyn Provider {
    match provider {
        DnsProvider::Cloudflare => &cloudflare::Cloudflare,
        DnsProvider::Desec => &desec::Desec,
        DnsProvider::DigitalOcean => &digitalocean::DigitalOcean,
        DnsProvider::DuckDns => &duckdns::DuckDns,
        DnsProvider::HttpReq => &httpreq::HttpReq,
        DnsProvider::Porkbun => &porkbun::Porkbun,
    }
}

impl Zone {
    fn named(name: &str) -> Self {
        Self { name: name.to_owned(), ..Self::default() }
    }
}

impl ZoneRecord<'_> {
    /// The name without that of the zone; empty for the zone's apex.
    fn relative_name(&self) -> &str {
        self.name.strip_suffix(&self.zone.name).unwrap_or(self.name).trim_end_matches('.')
    }

    /// The value as a zone file has it.
    fn quoted_value(&self) -> String {
        format!("\"{}\"", self.value)
    }

    /// Whether this content of a record, with or without quotes, is our value.
    fn has_value(&self, content: &serde_json::Value) -> bool {
        content.as_str().is_some_and(|content| content.trim_matches('"') == self.value)
    }
}

/// The zones that could contain a name, the longest first.
fn possible_zones(name: &str) -> impl Iterator<Item = &str> + Send {
    let parents = std::iter::successors(Some(name), |name| Some(name.split_once('.')?.1));
    parents.filter(|zone| zone.contains('.'))
}

/// Whether this value of a response is the name.
fn is_name(value: &serde_json::Value, name: &str) -> bool {
    value.as_str().is_some_and(|text| text.trim_end_matches('.').eq_ignore_ascii_case(name))
}
