//! Tries the login providers of a configuration without a user, for `evenkeel check --live`.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use evenkeel_auth::login::{LoginError, Metadata, Tokens};
use evenkeel_config::{Config, ForwardedTrust, Listener, OpenIdClient};
use evenkeel_discovery::NameResolver;
use evenkeel_route::HostPattern;
use evenkeel_state::Registry;
use evenkeel_types::{BindAddr, Reason};

use super::client::{AddressTrial, ProviderClient, TRIAL, trial_attempt};

/// ID tokens are accepted with twice as much.
const MAX_CLOCK_DIFFERENCE: Duration = Duration::from_secs(60);
/// Further addresses are only printed.
const MAX_TRIED_ADDRESSES: usize = 20;
/// It stands for the hosts of a route that does not list them.
const ANY_HOST: &str = "HOST";
const NO_OBJECTION: &str =
    "the provider responds, and has no objection to the client's credentials";

/// One finding about a provider.
#[derive(Debug)]
pub struct LoginTrial {
    /// One sentence that names the login.
    pub message: String,
    /// Whether logins would fail.
    pub has_failed: bool,
}

type Finding = Result<String, LoginError>;

/// Tries the metadata, the keys, the client's credentials, the clock and the redirect addresses of each
/// provider.
pub async fn try_logins(config: &Config) -> Vec<LoginTrial> {
    if config.logins.is_empty() {
        return Vec::new();
    }
    let names = NameResolver::standalone(Arc::new(Registry::new(1, config.clone(), 0)));

    let mut trials = Vec::new();
    for provider in config.logins.iter().filter_map(|login| login.client.as_ref()) {
        let client = ProviderClient::new(Arc::clone(provider), names.clone());
        let addresses: Vec<Vec<_>> = origins(config, provider)
            .iter()
            .map(|origins| origins.iter().map(|origin| provider.redirect_uri(origin)).collect())
            .collect();

        for finding in try_provider(&client, &addresses).await {
            let has_failed = finding.is_err();
            let text = finding.unwrap_or_else(|error| format!("{error} ({})", error.reason));
            let message = format!("login {}: {text}", provider.name);
            trials.push(LoginTrial { message, has_failed });
        }
    }
    trials
}

/// For each host that has a redirect address, the origins under which browsers may know it, the likeliest first.
pub(super) fn origins(config: &Config, provider: &OpenIdClient) -> Vec<Vec<String>> {
    let mut all = Vec::new();
    for listener in &config.listeners {
        for route in listener.routes() {
            let Some(login) = &route.policies.access_control.login else { continue };
            if login.provider.client.as_ref().is_none_or(|client| client.name != provider.name) {
                continue;
            }

            let entries = route.when.host.iter().flat_map(HostPattern::entries);
            let hosts = entries.map(|host| match &login.provider.host {
                Some(shared) if !host.is_regex() => shared,
                _ => host.exact().unwrap_or(ANY_HOST),
            });
            let hosts = hosts.chain(route.when.host.is_none().then_some(ANY_HOST));
            all.extend(hosts.map(|host| origins_at(listener, host)));
        }
    }

    all.sort();
    all.dedup();
    all
}

/// A container's port, or a proxy in front, may hide the listener's own address.
fn origins_at(listener: &Listener, host: &str) -> Vec<String> {
    let (scheme, default_port) = if listener.tls.is_some() { ("https", 443) } else { ("http", 80) };
    let port = listener.bind.iter().find_map(BindAddr::port).filter(|port| *port != default_port);
    let has_proxy =
        listener.http().is_some_and(|http| http.settings.trust_forwarded != ForwardedTrust::Off);

    let mut all = Vec::new();
    all.extend(has_proxy.then(|| format!("https://{host}")));
    all.extend(port.map(|port| format!("{scheme}://{host}:{port}")));
    all.push(format!("{scheme}://{host}"));
    all
}

async fn try_provider(client: &ProviderClient, addresses: &[Vec<String>]) -> Vec<Finding> {
    let untried = |spellings: &Vec<String>| Ok(format!("register {}", spellings[0]));
    let metadata = match client.metadata().await {
        Ok(metadata) => metadata,
        Err(error) => return addresses.iter().map(untried).chain([Err(error)]).collect(),
    };

    let mut findings = Vec::new();
    if let Err(error) = client.fetch_keys(&metadata).await {
        let may_need_no_keys = metadata.offers_hmac && client.secret_key().is_ok();
        findings.push(match error.reason {
            Reason::LoginInvalid if may_need_no_keys => {
                Ok(format!("{error}, so it must sign with the client's secret"))
            }
            _ => Err(error),
        });
    }

    for (index, spellings) in addresses.iter().enumerate() {
        let is_known = !spellings[0].contains(&format!("://{ANY_HOST}"));
        findings.push(match is_known && index < MAX_TRIED_ADDRESSES {
            true => try_address(client, &metadata, spellings).await,
            false => untried(spellings),
        });
    }

    let address = addresses.first().map_or("http://localhost/", |spellings| &spellings[0]);
    findings.extend(try_client(client, &metadata, address).await);
    findings
}

async fn try_address(
    client: &ProviderClient,
    metadata: &Metadata,
    spellings: &[String],
) -> Finding {
    let mut first = None;
    for address in spellings {
        match client.try_address(metadata, address).await {
            AddressTrial::Accepted => return Ok(format!("{address} is registered")),
            other => _ = first.get_or_insert(other),
        }
    }

    match first {
        Some(AddressTrial::Rejected(detail)) => {
            Err(LoginError::new(Reason::LoginAddressRejected, detail))
        }
        _ => Ok(format!("register {}; the provider does not show whether it has it", spellings[0])),
    }
}

/// A provider rejects an invented code with `invalid_grant`, but wrong credentials with another error.
async fn try_client(client: &ProviderClient, metadata: &Metadata, address: &str) -> Vec<Finding> {
    let reply = match client.redeem(metadata, &trial_attempt(), TRIAL, address).await {
        Ok(reply) => reply,
        Err(error) => return vec![Err(error)],
    };

    let mut findings = vec![match Tokens::parse(reply.status, &reply.body).err() {
        Some(
            error @ LoginError {
                reason: Reason::LoginClientRejected | Reason::LoginUnavailable,
                ..
            },
        ) => Err(error),
        Some(error) if error.reason == Reason::LoginInvalid => {
            Ok(format!("{NO_OBJECTION}; for an invented code, {error}"))
        }
        _ => Ok(NO_OBJECTION.to_owned()),
    }];

    if let Some(theirs) = reply.date.and_then(|date| httpdate::parse_http_date(&date).ok()) {
        let difference =
            SystemTime::now().duration_since(theirs).unwrap_or_else(|ahead| ahead.duration());
        if difference > MAX_CLOCK_DIFFERENCE {
            let detail =
                format!("its clock differs from this machine's by {} s", difference.as_secs());
            findings.push(Err(LoginError::new(Reason::LoginClock, detail)));
        }
    }
    findings
}
