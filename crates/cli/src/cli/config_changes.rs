//! Arguments of the subcommands that change a configuration safely.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueHint};

use super::values;

#[derive(Debug, Args)]
pub(crate) struct PlanArgs {
    /// The new configuration; - reads standard input [default: the file of the running process]
    #[arg(value_hint = ValueHint::FilePath)]
    pub(crate) file: Option<PathBuf>,
    /// Print JSON for programs
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ReplayArgs {
    /// The new configuration
    #[arg(default_value = super::DEFAULT_FILE, value_hint = ValueHint::FilePath)]
    pub(crate) file: PathBuf,
    /// An access log with format = "json"; - reads standard input
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    pub(crate) log: PathBuf,
    /// Print JSON for programs
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct ReloadArgs {
    /// Roll back after this time, such as 60s, unless `evenkeel confirm` comes first
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    pub(crate) confirm: Option<Duration>,
}

#[derive(Debug, Args)]
pub(crate) struct RollbackArgs {
    /// How many configurations to go back
    #[arg(value_name = "N", default_value = "1", value_parser = clap::value_parser!(u8).range(1..))]
    pub(crate) steps: u8,
    /// Only show what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Only list the earlier configurations
    #[arg(long, conflicts_with_all = ["steps", "dry_run"])]
    pub(crate) list: bool,
}
