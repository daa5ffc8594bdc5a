//! Tries the login providers of a configuration.

use evenkeel_access_sources::LoginTrial;
use evenkeel_config::Config;

/// Asks each provider for its metadata, and tries the client's credentials and redirect addresses.
pub fn try_login_providers(config: &Config) -> Vec<LoginTrial> {
    let trials = evenkeel_net::rt::run_worker(evenkeel_access_sources::try_logins(config));
    trials.unwrap_or_else(|error| {
        let message = format!("cannot try the login providers: {error}");
        vec![LoginTrial { message, has_failed: true }]
    })
}
