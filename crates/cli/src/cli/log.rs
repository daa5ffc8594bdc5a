//! Arguments of `evenkeel log`.

use std::time::Duration;

use clap::Args;
use evenkeel_config::LogFilter;

use super::values;

pub(super) const EXAMPLES: &str = "\
Examples:
  evenkeel log
  evenkeel log debug --for 5m
  evenkeel log info,evenkeel_discovery=debug,hickory=debug
  evenkeel log --reset";

#[derive(Debug, Args)]
pub(crate) struct LogArgs {
    /// The new filter: a level (error, warn, info or debug), and MODULE=LEVEL for modules,
    /// separated by commas [default: only show the filter]
    pub(crate) filter: Option<LogFilter>,
    /// Return to the configured filter after this time, from 1s to 24h
    #[arg(long = "for", value_name = "TIME", requires = "filter", value_parser = values::duration)]
    pub(crate) expires_in: Option<Duration>,
    /// Return to the configured filter
    #[arg(long, conflicts_with_all = ["filter", "expires_in"])]
    pub(crate) reset: bool,
}
