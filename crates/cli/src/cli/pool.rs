//! The arguments of `evenkeel pool` and `evenkeel maintenance`.

use std::time::Duration;

use clap::{Args, Subcommand};
use evenkeel_types::{NameError, PoolName};

use super::{DrainAction, values};

pub(super) const POOL_EXAMPLES: &str = "\
Examples:
  evenkeel pool drain app --wait --timeout 30s --then close
  evenkeel pool enable app
  evenkeel pool pause app --max-wait 1m
  evenkeel pool resume app
  evenkeel pool wake app

A drain or a pause outlasts a restart. Targets keep their own states.";

pub(super) const MAINTENANCE_EXAMPLES: &str = "\
Examples:
  evenkeel maintenance on app
  evenkeel maintenance off app

Browsers get the page in `errors.pages.maintenance`. The maintenance outlasts a restart.";

#[derive(Debug, Subcommand)]
pub(crate) enum PoolCommand {
    /// Send no new clients to a pool, and let it finish its work
    #[command(after_help = POOL_EXAMPLES)]
    Drain {
        #[command(flatten)]
        place: PoolArgs,
        /// Wait until the pool has finished
        #[arg(long)]
        wait: bool,
        /// Longest time to wait, such as 30s [default: no limit]
        #[arg(long, value_name = "TIME", requires = "wait", value_parser = values::duration)]
        timeout: Option<Duration>,
        /// With affinity, wait until no client has come for this long [default: 10s]
        #[arg(long, value_name = "TIME", requires = "wait", value_parser = values::duration)]
        idle: Option<Duration>,
        /// Then close the remaining connections: at once, or with --wait after the timeout
        #[arg(long, value_name = "close")]
        then: Option<DrainAction>,
    },
    /// Use a drained pool again
    #[command(after_help = POOL_EXAMPLES)]
    Enable(PoolArgs),
    /// Hold new requests and connections, so that the only server can restart
    #[command(after_help = POOL_EXAMPLES)]
    Pause {
        #[command(flatten)]
        place: PoolArgs,
        /// How long a request or connection may be held before it is rejected [default: 30s]
        #[arg(long, value_name = "TIME", value_parser = values::milliseconds)]
        max_wait: Option<u32>,
        /// How long to wait for the work in flight
        #[arg(long, value_name = "TIME", default_value = "5s", value_parser = values::duration)]
        drain_timeout: Duration,
    },
    /// Forward the held requests and connections as soon as a target is healthy
    #[command(after_help = POOL_EXAMPLES)]
    Resume {
        #[command(flatten)]
        place: PoolArgs,
        /// Resume after this time even if no target is healthy [default: 30s]
        #[arg(long, value_name = "TIME", value_parser = values::milliseconds)]
        timeout: Option<u32>,
    },
    /// Start an application that sleeps, and wait until it is ready
    #[command(after_help = POOL_EXAMPLES)]
    Wake(PoolArgs),
}

#[derive(Debug, Subcommand)]
pub(crate) enum MaintenanceCommand {
    /// Reject new requests with 503, and new connections; work in flight is finished
    #[command(after_help = MAINTENANCE_EXAMPLES)]
    On(PoolArgs),
    /// End the maintenance
    #[command(after_help = MAINTENANCE_EXAMPLES)]
    Off(PoolArgs),
}

#[derive(Debug, Args)]
pub(crate) struct PoolArgs {
    /// Name of the pool, or name or host of a site
    #[arg(value_parser = pool_or_site)]
    pub(crate) pool: String,
}

/// Rejects what can be neither. Only the balancer knows which of them it is.
pub(super) fn pool_or_site(text: &str) -> Result<String, NameError> {
    let authority = text.split_once("://").map_or(text, |(_, rest)| rest);
    let is_address = authority.contains(|letter: char| letter.is_ascii_alphanumeric())
        && authority.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.*:[]".contains(&byte));
    if !is_address {
        PoolName::parse_pool_or_endpoint(text)?;
    }
    Ok(text.to_owned())
}
