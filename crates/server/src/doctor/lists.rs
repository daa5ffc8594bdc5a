//! Tries the URLs of a configuration's lists.

use evenkeel_config::Config;
use evenkeel_discovery::ListTrial;

/// Fetches each list of addresses once.
pub fn try_address_lists(config: &Config) -> Vec<ListTrial> {
    match evenkeel_net::rt::run_worker(evenkeel_discovery::try_lists(config)) {
        Ok(trials) => trials,
        Err(error) => {
            vec![ListTrial { message: format!("cannot try the lists: {error}"), has_failed: true }]
        }
    }
}
