//! Cloudflare's API, version 4.

use std::time::Duration;

use http::{Method, StatusCode};
use serde_json::{Value, json};

use super::api::{Api, ApiRequest, ApiResponse, id_of};
use super::{
    ApiError, Facts, MAX_PAGES, Outcome, Provider, Zone, ZoneRecord, is_name, possible_zones,
};

const FACTS: Facts = Facts {
    name: "Cloudflare",
    interval: Duration::from_millis(250),
    credentials_advice: "`token` must be an active API token, not the Global API Key",
    permission_advice: "the token needs the permissions Zone / Zone / Read and Zone / DNS / Edit for this zone",
};

const TTL_S: u32 = 60;
const ZONES_PER_PAGE: usize = 50;
const RECORDS_PER_PAGE: usize = 100;

/// The codes of errors in a response.
const INVALID_TOKEN: [u64; 2] = [6003, 9109];
const RECORD_EXISTS: [u64; 2] = [81_057, 81_058];
const RECORD_MISSING: [u64; 1] = [81_044];

pub(super) struct Cloudflare;

impl Provider for Cloudflare {
    fn facts(&self) -> &'static Facts {
        &FACTS
    }

    fn find_zone<'r>(&'r self, api: &'r Api<'r>, name: &'r str) -> Outcome<'r, Zone> {
        Box::pin(async move {
            let mut denial = None;
            for candidate in possible_zones(name) {
                let found =
                    match list(api, &format!("/zones?name={candidate}"), ZONES_PER_PAGE).await {
                        // A token for one zone may be denied the search for others.
                        Err(error @ ApiError::Permission(_)) => {
                            denial = Some(error);
                            continue;
                        }
                        result => result?,
                    };

                // While a domain moves between accounts, both have a zone for it.
                let found = found.iter().filter(|zone| is_found_name(&zone["name"], candidate));
                if let Some(zone) = found.max_by_key(|zone| zone["status"] == "active") {
                    return Ok(Zone { id: id_of(zone)?, ..Zone::named(candidate) });
                }
            }
            Err(denial.unwrap_or(ApiError::NoZone))
        })
    }

    fn add<'r>(&'r self, api: &'r Api<'r>, record: &'r ZoneRecord<'r>) -> Outcome<'r, ()> {
        Box::pin(async move {
            if !own_ids(api, record).await?.is_empty() {
                return Ok(());
            }

            let path = format!("/zones/{}/dns_records", record.zone.id);
            let body = json!({
                "type": "TXT", "name": record.name, "content": record.quoted_value(), "ttl": TTL_S,
            });
            let response = send(api, Method::POST, path, Some(body), &RECORD_EXISTS).await?;
            if response.status.is_success() {
                id_of(&response.json["result"])?;
            }
            Ok(())
        })
    }

    fn remove<'r>(&'r self, api: &'r Api<'r>, record: &'r ZoneRecord<'r>) -> Outcome<'r, ()> {
        Box::pin(async move {
            for id in own_ids(api, record).await? {
                let path = format!("/zones/{}/dns_records/{id}", record.zone.id);
                send(api, Method::DELETE, path, None, &RECORD_MISSING).await?;
            }
            Ok(())
        })
    }
}

/// The records with our name and value.
async fn own_ids(api: &Api<'_>, record: &ZoneRecord<'_>) -> Result<Vec<String>, ApiError> {
    let path = format!("/zones/{}/dns_records?type=TXT&name.exact={}", record.zone.id, record.name);
    let found = list(api, &path, RECORDS_PER_PAGE).await?;

    let is_own = |one: &&Value| {
        is_found_name(&one["name"], record.name) && record.has_value(&one["content"])
    };
    found.iter().filter(is_own).map(id_of).collect()
}

/// Whether a result of the search for `name` has that name. Cloudflare shows international labels in
/// Unicode (go-acme/lego#831), and for those its search is trusted.
fn is_found_name(found: &Value, name: &str) -> bool {
    let shown = found.as_str().unwrap_or_default();
    if shown.is_ascii() {
        return is_name(found, name);
    }

    shown.split('.').count() == name.split('.').count()
        && shown.split('.').zip(name.split('.')).all(|(shown, own)| {
            shown.eq_ignore_ascii_case(own) || own.starts_with("xn--") && !shown.is_ascii()
        })
}

/// The results of all pages. `path` has a query.
async fn list(api: &Api<'_>, path: &str, per_page: usize) -> Result<Vec<Value>, ApiError> {
    let mut all = Vec::new();
    for page in 1..=MAX_PAGES {
        let path = format!("{path}&page={page}&per_page={per_page}");
        let response = send(api, Method::GET, path, None, &[]).await?;
        let results = response.list("result")?;
        all.extend_from_slice(results);

        let is_last = match response.json["result_info"]["total_pages"].as_u64() {
            Some(pages) => page as u64 >= pages,
            None => results.len() < per_page,
        };
        if is_last {
            return Ok(all);
        }
    }
    Err(ApiError::InvalidResponse)
}

/// An error with one of the `harmless` codes counts as a success.
async fn send(
    api: &Api<'_>,
    method: Method,
    path: String,
    body: Option<Value>,
    harmless: &[u64],
) -> Result<ApiResponse, ApiError> {
    let authorization = Some(format!("Bearer {}", api.token()));
    let response = api.send(ApiRequest { method, path, authorization, body }).await?;

    let error = &response.json["errors"][0];
    let has_code = |codes: &[u64]| error["code"].as_u64().is_some_and(|code| codes.contains(&code));
    if response.status.is_success() && response.json["success"] != false || has_code(harmless) {
        return Ok(response);
    }

    let message = error["message"].as_str().unwrap_or_default();
    // The code 9109 also stands for a zone that the token does not cover.
    let is_out_of_scope = response.status == StatusCode::FORBIDDEN && !message.contains("token");
    if has_code(&INVALID_TOKEN) && !is_out_of_scope {
        return Err(ApiError::Credentials(api.detail(response.status, message)));
    }
    Err(api.rejection(response.status, message))
}
