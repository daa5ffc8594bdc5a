//! Reports from the stored history.

use std::net::IpAddr;
use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use evenkeel_admin_api::{Audience, HistoryFilter, HistorySites, SiteHistory, TopOrder};
use evenkeel_bans::{client_network, display_network};
use evenkeel_history::{
    HistoryError, ListOptions, Period, PeriodStart, Reader, SiteQuery, network_text,
};
use evenkeel_net::task::spawn_blocking;
use evenkeel_state::unix_time;
use evenkeel_types::Reason;
use serde::Deserialize;

use crate::app::{ApiResult, AppState, SharedState};
use crate::control::ApiRejection;
use crate::extract::{PathParams, QueryParams, bad_input};
use crate::views::history_sites::{is_own_host, known_sites};

const DAY_S: u64 = 24 * 3_600;
const MAX_LIST_ENTRIES: usize = 1_000;

/// Which period.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct PeriodQuery {
    /// The length of the period in seconds, from a minute to 400 days. Without it, a day.
    last_s: Option<u64>,
    /// The beginning of the period (RFC 3339), instead of `last_s`.
    from: Option<String>,
    /// The end of the period (RFC 3339). Without it, now.
    until: Option<String>,
}

/// Which period, and which of its requests.
#[derive(Debug, Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct ReportQuery {
    /// The length of the period in seconds, from a minute to 400 days. Without it, a day.
    last_s: Option<u64>,
    /// The beginning of the period (RFC 3339), instead of `last_s`.
    from: Option<String>,
    /// The end of the period (RFC 3339). Without it, now.
    until: Option<String>,
    /// What the top lists are sorted by. Without it, `requests`.
    #[cfg_attr(test, param(inline))]
    by: Option<TopOrder>,
    /// The top lists have only the values that contain this text, in any case.
    search: Option<String>,
    /// The most entries of each top list, up to 1,000. Without it, 10.
    limit: Option<usize>,
    /// Only requests for this path.
    page: Option<String>,
    /// Only requests with this host in `Referer`.
    referrer: Option<String>,
    /// Only clients in this country.
    country: Option<String>,
    /// Only clients in this /24 or /48.
    network: Option<String>,
    /// Only the client with this address.
    client: Option<String>,
    /// Only requests with this `User-Agent`.
    user_agent: Option<String>,
    /// Only people, or only bots.
    #[cfg_attr(test, param(inline))]
    audience: Option<Audience>,
    /// Only this browser, such as `Firefox`.
    browser: Option<String>,
    /// Only this operating system, such as `Android`.
    system: Option<String>,
    /// Only this bot, such as `Googlebot`.
    bot: Option<String>,
    /// Only requests with this error, such as `404` or `502 target-reset`.
    error: Option<String>,
    /// Only requests that have failed.
    #[serde(default)]
    failed: bool,
}

/// The figures and the outages of all sites in a period. This needs `history = true`.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/history/sites", operation_id = "history_of_sites", tag = "traffic",
    params(PeriodQuery),
    responses(
        (status = 200, body = HistorySites),
        (status = 404, description = "The history is off.", body = evenkeel_admin_api::ErrorBody),
        (status = 409, description = "The file cannot be read.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn sites(
    State(app): SharedState,
    QueryParams(query): QueryParams<PeriodQuery>,
) -> ApiResult<Json<HistorySites>> {
    let period = query.period()?;
    let known = known_sites(&app.registry.snapshot().config);

    let sites = app.read_history(move |reader| reader.sites(period, &known)).await?;
    Ok(Json(HistorySites { node: app.node_name(), ..sites }))
}

/// The totals, top lists, requests, events and problems of a site in a period. This needs `history = true`.
#[cfg_attr(test, utoipa::path(get, path = "/api/v1/history/sites/{site}", operation_id = "history_of_site", tag = "traffic",
    params(("site" = String, Path, description = "The name that `GET history/sites` has"), ReportQuery),
    responses(
        (status = 200, body = SiteHistory),
        (status = 404, description = "The history is off, or there is no such site.", body = evenkeel_admin_api::ErrorBody),
        (status = 409, description = "The file cannot be read.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn site(
    State(app): SharedState,
    PathParams(site): PathParams<String>,
    QueryParams(query): QueryParams<ReportQuery>,
) -> ApiResult<Json<SiteHistory>> {
    let lists = list_options(&query)?;
    let period = PeriodQuery { last_s: query.last_s, from: query.from, until: query.until };
    let filter = HistoryFilter {
        page: query.page,
        referrer: query.referrer,
        country: query.country,
        network: query.network.as_deref().map(stored_network).transpose()?,
        client: query.client.as_deref().map(stored_address).transpose()?,
        user_agent: query.user_agent,
        audience: query.audience,
        browser: query.browser,
        system: query.system,
        bot: query.bot,
        error: query.error,
        failed: query.failed,
    };
    let unknown = ApiRejection::not_found(format!("the history has no site {site:?}")).at("site");

    let running = known_sites(&app.registry.snapshot().config).remove(&site);
    let is_running = running.is_some();
    let pools = running.unwrap_or_default().pools;
    let query = SiteQuery { site: site.clone(), pools, period: period.period()?, filter, lists };

    let report = app.read_history(move |reader| {
        let is_known = is_running || reader.has_site(&query.site)?;
        is_known.then(|| reader.site(&query)).transpose()
    });
    let mut report = report.await?.ok_or(unknown)?;

    let config = Arc::clone(&app.registry.snapshot().config);
    report.top.referrers.retain(|entry| !is_own_host(&config, &site, &entry.value));

    let is_shortened = config.history.as_ref().is_some_and(|history| history.short_addresses);
    for entry in &mut report.top.clients {
        entry.network = entry.value.parse().ok().map(|client| network_to_ban(client, is_shortened));
    }
    Ok(Json(SiteHistory { node: app.node_name(), ..report }))
}

impl AppState {
    async fn read_history<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Reader) -> Result<T, HistoryError> + Send + 'static,
    ) -> ApiResult<T> {
        let history = self.control.history().cloned().ok_or(HistoryError::Off)?;
        let permit = Arc::clone(&self.history_readers).acquire_owned().await;

        let reading = spawn_blocking(move || {
            let _permit = permit;
            read(&history.reader()?)
        });
        let failed = |_| ApiRejection::new(Reason::Internal, "an internal error; see the log");
        Ok(reading.await.map_err(failed)??)
    }

    fn node_name(&self) -> Option<String> {
        match self.control.fleet() {
            Some(fleet) => Some(fleet.status().node),
            None => self.registry.snapshot().config.node_name().map(str::to_owned),
        }
    }
}

impl From<HistoryError> for ApiRejection {
    fn from(error: HistoryError) -> Self {
        match error {
            HistoryError::Off => Self::not_found(error.to_string()).at("history"),
            _ => Self::new(Reason::Conflict, format!("the history cannot be read: {error}")),
        }
    }
}

impl PeriodQuery {
    fn period(&self) -> ApiResult<Period> {
        let until_ms = self.until.as_deref().map(|text| time_ms(text, "until")).transpose()?;

        let (start, length_s, key) = match (&self.from, self.last_s) {
            (Some(_), Some(_)) => return Err(bad_input("send `from` or `last_s`").at("from")),
            (Some(text), None) => {
                let from_s = time_ms(text, "from")? / 1_000;
                let until_s = until_ms.map_or(unix_time().cast_unsigned(), |ms| ms / 1_000);
                (PeriodStart::At(from_s), until_s.saturating_sub(from_s), "from")
            }
            (None, last_s) => {
                let length_s = last_s.unwrap_or(DAY_S);
                (PeriodStart::Before(length_s), length_s, "last_s")
            }
        };

        if !(60..=400 * DAY_S).contains(&length_s) {
            return Err(bad_input("a period must last from a minute to 400 days").at(key));
        }
        Ok(Period { start, until_ms })
    }
}

fn time_ms(text: &str, key: &'static str) -> ApiResult<u64> {
    let time_ms = text.parse().ok().map(jiff::Timestamp::as_millisecond);
    let invalid =
        || bad_input(format!("{text:?} is not a time such as 2026-01-31T06:00:00Z")).at(key);
    time_ms.and_then(|ms| u64::try_from(ms).ok()).ok_or_else(invalid)
}

fn list_options(query: &ReportQuery) -> ApiResult<ListOptions> {
    let default = ListOptions::default();
    let limit = query.limit.unwrap_or(default.limit);
    if !(1..=MAX_LIST_ENTRIES).contains(&limit) {
        let message = format!("a list can have from 1 to {MAX_LIST_ENTRIES} entries");
        return Err(bad_input(message).at("limit"));
    }

    let search = query.search.clone().unwrap_or_default();
    Ok(ListOptions { order: query.by.unwrap_or(default.order), search, limit })
}

fn network_to_ban(client: IpAddr, is_shortened: bool) -> String {
    if is_shortened {
        network_text(client)
    } else {
        display_network(client_network(client)).to_string()
    }
}

fn stored_address(text: &str) -> ApiResult<String> {
    let invalid = |_| bad_input(format!("{text:?} is not an IP address")).at("client");
    Ok(text.parse::<IpAddr>().map_err(invalid)?.to_canonical().to_string())
}

fn stored_network(text: &str) -> ApiResult<String> {
    let (address, length) = text.split_once('/').unwrap_or((text, ""));
    let stored = address.parse().ok().map(network_text);
    let fits = |stored: &String| length.is_empty() || stored.ends_with(&format!("/{length}"));

    let invalid =
        || bad_input(format!("{text:?} is not a /24 of IPv4 or a /48 of IPv6")).at("network");
    stored.filter(fits).ok_or_else(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ban_covers_all_addresses_that_a_listed_client_stands_for() {
        let network =
            |text: &str, is_shortened| network_to_ban(text.parse().unwrap(), is_shortened);
        assert_eq!(network("192.0.2.7", false), "192.0.2.7");
        assert_eq!(network("192.0.2.0", true), "192.0.2.0/24");
        assert_eq!(network("2001:db8:1:2::3", false), "2001:db8:1:2::/64");
    }

    #[test]
    fn addresses_are_compared_in_their_stored_form() {
        assert_eq!(stored_address("2001:DB8:0::5").ok().unwrap(), "2001:db8::5");
        assert_eq!(stored_network("192.0.2.77/24").ok().unwrap(), "192.0.2.0/24");
        assert!(stored_address("garbage").is_err() && stored_network("192.0.0.0/16").is_err());
    }
}
