//! Arguments of `evenkeel ban`.

use std::time::Duration;

use clap::{Args, Subcommand};
use evenkeel_types::ListenerName;

use super::values;

pub(super) const EXAMPLES: &str = "\
Examples:
  evenkeel ban add 192.0.2.7
  evenkeel ban add 2001:db8::/48 --for 24h --listener web
  evenkeel ban remove 192.0.2.7
  evenkeel status bans

A ban applies on all nodes of a pair or cluster, and outlasts a restart.";

#[derive(Debug, Subcommand)]
pub(crate) enum BanCommand {
    /// Reject new connections and requests from an address or network
    #[command(after_help = EXAMPLES)]
    Add {
        #[command(flatten)]
        scope: BanScope,
        /// How long the ban lasts
        #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = values::duration)]
        duration: Duration,
    },
    /// Lift a ban
    #[command(after_help = EXAMPLES)]
    Remove(BanScope),
}

#[derive(Debug, Args)]
pub(crate) struct BanScope {
    /// An address, or a network such as 192.0.2.0/24
    pub(crate) network: String,
    /// Only on this listener [default: all]
    #[arg(long, value_name = "NAME")]
    pub(crate) listener: Option<ListenerName>,
}
