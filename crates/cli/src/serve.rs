//! Shared by the serving subcommands: each builds a configuration, then runs the balancer in this
//! process.

use std::path::PathBuf;

use evenkeel_admin_api::TailMessage;
use evenkeel_config::{LogFilter, LogFormat};
use evenkeel_server::{Config, Options, ShutdownOutcome, load_file_to_run};

use crate::color;
use crate::exit::Exit;
use crate::output::{self, CliError};
use crate::request_lines::{self, LineFormat};

/// Replaces `log.level`, also for the commands that have no configuration file.
const LOG_VARIABLE: &str = "EVENKEEL_LOG";

/// Serves a configuration file until a signal stops it.
pub(crate) fn run_file(path: PathBuf) -> Result<Exit, CliError> {
    match load_file_to_run(&path) {
        Ok((config, hints)) => {
            // A consumer of JSON logs cannot parse any other output.
            let is_json = config.log.format == LogFormat::Json;
            if !is_json {
                output::eprint(&hints.render(color::stderr()));
            }
            let hints = if is_json { hints.lines() } else { Vec::new() };
            run(config, Options { hints, ..Options::whole_process(Some(path)) })
        }
        Err(error) => output::config_error(error),
    }
}

/// Serves a configuration without a file until a signal stops it.
pub(crate) fn run_config(config: Config) -> Result<Exit, CliError> {
    run(config, Options::whole_process(None))
}

/// Like [`run_config`], and prints each HTTP request.
pub(crate) fn run_printing_requests(config: Config) -> Result<Exit, CliError> {
    // A terminal that has gone away is no reason to stop serving.
    let print = |messages: &[TailMessage]| drop(request_lines::print(messages, LineFormat::Brief));
    run(config, Options { on_requests: Some(print), ..Options::whole_process(None) })
}

/// Like [`run_config`], but the admin API takes another port if its own is in use.
pub(crate) fn run_with_any_admin_port(config: Config) -> Result<Exit, CliError> {
    run(config, Options { admin_may_move: true, ..Options::whole_process(None) })
}

fn run(config: Config, mut options: Options) -> Result<Exit, CliError> {
    let release_memory = Some(evenkeel_net::release_heap as fn());
    let log_filter = log_filter()?;
    for (problem, advice) in log_filter.iter().flat_map(LogFilter::unknown_modules) {
        options.hints.push(format!("{LOG_VARIABLE}: {problem}; {advice}"));
    }
    let options = Options { log_filter, release_memory, ..options };
    let ending = evenkeel_server::run(config, options);
    match ending.map_err(|error| CliError::failed(error.to_string()))? {
        ShutdownOutcome::Finished => Ok(Exit::Ok),
        ShutdownOutcome::GracePeriodExpired => Ok(Exit::GraceExpired),
        ShutdownOutcome::Forced => Ok(Exit::Interrupted),
    }
}

/// The filter in the environment; an empty variable counts as unset.
fn log_filter() -> Result<Option<LogFilter>, CliError> {
    let text = std::env::var_os(LOG_VARIABLE).filter(|text| !text.is_empty());
    let filter = text.map(|text| text.to_string_lossy().parse::<LogFilter>()).transpose();
    filter.map_err(|error| CliError::usage(format!("{LOG_VARIABLE}: {error}")))
}
