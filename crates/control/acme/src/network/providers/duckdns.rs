//! DuckDNS. All names of a domain share a single value, and the API cannot read it.

use std::time::Duration;

use evenkeel_types::percent::encode_component;
use http::Method;

use super::api::{Api, ApiRequest};
use super::{ApiError, Facts, Outcome, Provider, Zone, ZoneRecord, possible_zones};

const ADVICE: &str = "check that `token` is that of the account that has this domain";
const FACTS: Facts = Facts {
    name: "DuckDNS",
    interval: Duration::from_millis(250),
    credentials_advice: ADVICE,
    permission_advice: ADVICE,
};

const SUFFIX: &str = ".duckdns.org";

pub(super) struct DuckDns;

impl Provider for DuckDns {
    fn facts(&self) -> &'static Facts {
        &FACTS
    }

    fn find_zone<'r>(&'r self, _: &'r Api<'r>, name: &'r str) -> Outcome<'r, Zone> {
        Box::pin(async move { domain_of(name).map(Zone::named).ok_or(ApiError::NoZone) })
    }

    fn add<'r>(&'r self, api: &'r Api<'r>, record: &'r ZoneRecord<'r>) -> Outcome<'r, ()> {
        Box::pin(async move { update(api, record, &format!("txt={}", record.value)).await })
    }

    fn remove<'r>(&'r self, api: &'r Api<'r>, record: &'r ZoneRecord<'r>) -> Outcome<'r, ()> {
        Box::pin(async move {
            // Without `txt`, this would clear the domain's addresses.
            update(api, record, "txt=&clear=true").await
        })
    }
}

/// `home.duckdns.org` for any name below it.
pub(super) fn domain_of(name: &str) -> Option<&str> {
    possible_zones(name).filter(|zone| zone.ends_with(SUFFIX)).last()
}

async fn update(api: &Api<'_>, record: &ZoneRecord<'_>, change: &str) -> Result<(), ApiError> {
    let label = record.zone.name.trim_end_matches(SUFFIX);
    let path = format!("/update?domains={label}&token={}&{change}", encode_component(api.token()));
    let request = ApiRequest { method: Method::GET, path, authorization: None, body: None };
    let response = api.send(request).await?;

    match response.text.trim() {
        "OK" => Ok(()),
        "KO" => Err(ApiError::Credentials("KO".to_owned())),
        _ if response.status.is_success() => Err(ApiError::InvalidResponse),
        // The body may repeat the URL, which has the token.
        _ => Err(api.rejection(response.status, "")),
    }
}
