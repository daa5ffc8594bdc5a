//! `evenkeel check`: checks a configuration.

mod guards;

use std::path::Path;

use evenkeel_admin_api::{PREFIX, ProblemKind, Status};
use evenkeel_config::Config;
use evenkeel_telemetry::humanize::plural;

use crate::cli::{Check, GlobalArgs};
use crate::client::ApiClient;
use crate::color;
use crate::exit::Exit;
use crate::output::{self, CliError};

/// Prints that everything is fine, or every problem; or the schema.
pub(crate) fn run(global: &GlobalArgs, check: &Check) -> Result<Exit, CliError> {
    let Some(file) = &check.file() else {
        return output::print(&format!("{:#}\n", evenkeel_config_tools::json_schema()));
    };
    match evenkeel_server::check(file) {
        Ok((config, hints)) => {
            output::eprint(&hints.render(color::stderr()));
            if check.live && !examine_live(global, &config)? {
                return Ok(Exit::BadConfig);
            }
            if check.expand {
                return output::print(&evenkeel_config::to_toml(&config));
            }
            if check.guards {
                return output::print(&guards::report(&config));
            }

            if let Some(missing) = evenkeel_server::doctor_of_reload(&config, file) {
                output::eprint(&format!("warning: {}\n", missing.what));
                output::eprint("hint: `evenkeel doctor` prints commands that repair the reload\n");
            }

            let denied = evenkeel_server::doctor_of_service(&config, file);
            if !denied.is_empty() {
                for missing in &denied {
                    output::eprint(&format!("error: {}\n", missing.what));
                }
                output::eprint("hint: `evenkeel doctor` prints commands that give it access\n");
                return Ok(Exit::BadConfig);
            }

            let name =
                if file == Path::new("-") { "<stdin>".into() } else { file.to_string_lossy() };
            output::print(&format!("{name}: ok, {}\n", summary(&config)))
        }
        Err(error) => output::config_error(error),
    }
}

/// Returns whether all lists and firewalls, and the credentials of all DNS providers and login providers work.
fn examine_live(global: &GlobalArgs, config: &Config) -> Result<bool, CliError> {
    let mut trials = Vec::new();
    for trial in evenkeel_server::try_dns_providers(config) {
        trials.push((trial.message, trial.has_failed));
    }
    for trial in evenkeel_server::try_address_lists(config) {
        trials.push((trial.message, trial.has_failed));
    }
    for trial in evenkeel_server::try_login_providers(config) {
        trials.push((trial.message, trial.has_failed));
    }
    for trial in evenkeel_server::try_firewalls(config) {
        trials.push((trial.message, trial.has_failed));
    }

    for (message, has_failed) in &trials {
        let prefix = if *has_failed { "error: " } else { "" };
        output::eprint(&format!("{prefix}{}\n", output::sanitize(message)));
    }

    match print_live_hints(global, config) {
        // Credentials are worth trying before the first start.
        Err(error) if !trials.is_empty() => {
            output::eprint(&format!("hint: the traffic was not examined: {}\n", error.message));
        }
        result => result?,
    }
    Ok(trials.iter().all(|(_, has_failed)| !has_failed))
}

/// Suggests `auto` for the pools of the file whose targets differ in latency.
fn print_live_hints(global: &GlobalArgs, config: &Config) -> Result<(), CliError> {
    let status: Status = ApiClient::new(global)?.read(&format!("{PREFIX}/status"))?;
    for problem in
        status.problems.iter().filter(|one| one.kind == ProblemKind::UnevenLatency.as_str())
    {
        let pool = problem.subject.as_deref().and_then(|name| config.pool(name));
        if pool.is_some_and(|pool| !pool.chooses_by_latency()) {
            output::eprint(&format!("hint: {}\n", problem.message));
        }
    }
    Ok(())
}

/// The numbers of listeners, pools and targets.
pub(crate) fn summary(config: &Config) -> String {
    let targets = config.pools.iter().map(|pool| pool.targets.len()).sum();
    let listeners = config.listeners.len();
    let pools = config.pools.len();
    format!(
        "{}, {}, {}",
        plural(listeners, "listener"),
        plural(pools, "pool"),
        plural(targets, "target")
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_config::{EmptySource, Protocol, load_tree, tree_from_args};

    #[test]
    fn summary_counts_listeners_pools_and_targets() {
        let targets = ["a:1".to_owned(), "b:1".to_owned()];
        let tree = tree_from_args(Protocol::Tcp, ":1", &targets, None, &EmptySource).unwrap();
        let (config, _) = load_tree(tree, "test", &EmptySource).unwrap();
        assert_eq!(summary(&config), "1 listener, 1 pool, 2 targets");
    }
}
