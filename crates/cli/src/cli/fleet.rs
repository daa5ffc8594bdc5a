//! Arguments of `evenkeel fleet`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::values::duration;

pub(super) const EXAMPLES: &str = "\
Examples:
  evenkeel fleet init
  evenkeel fleet apply shared.toml
  evenkeel fleet status
  evenkeel fleet show > shared.toml
  evenkeel fleet forget lb3

Any node of the fleet can be asked. `evenkeel rollback` returns all nodes to an earlier configuration.";

#[derive(Debug, Subcommand)]
pub(crate) enum FleetCommand {
    /// Move the sites and deployments of the balancer on this machine into its fleet
    #[command(after_help = EXAMPLES)]
    Init {
        /// The balancer's file, to which you have added the fleet table [default: the file in use]
        file: Option<PathBuf>,
        /// Only print the shared configuration
        #[arg(long)]
        dry_run: bool,
    },
    /// Replace the shared configuration, on one node first and then on all
    #[command(after_help = EXAMPLES)]
    Apply(FleetApply),
    /// List the nodes with their revisions and traffic
    #[command(after_help = EXAMPLES)]
    Status {
        /// Print JSON for programs
        #[arg(long)]
        json: bool,
    },
    /// Print the shared configuration
    #[command(after_help = EXAMPLES)]
    Show,
    /// Remove a node that has gone for good from the list
    #[command(after_help = EXAMPLES)]
    Forget {
        /// The name of the node
        node: String,
    },
}

#[derive(Debug, Args)]
pub(crate) struct FleetApply {
    /// The shared configuration; - for standard input
    pub(crate) file: PathBuf,
    /// Only show what would change
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Change nothing if the configuration was changed after this revision
    #[arg(long, value_name = "N")]
    pub(crate) revision: Option<u64>,
    /// The node that tries the new configuration first [default: one with traffic]
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
    /// How long the first node is watched for errors; 0 if you expect more errors [default:
    /// fleet.trial]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    pub(crate) trial: Option<Duration>,
}
