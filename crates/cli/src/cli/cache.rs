//! Arguments of `evenkeel cache`.

use clap::{Args, Subcommand};

pub(super) const EXAMPLES: &str = "\
Examples:
  evenkeel cache purge https://example.com/news
  evenkeel cache purge --prefix example.com/assets/
  evenkeel cache purge --tag product-42
  evenkeel cache purge --all

A purge applies on all nodes of a pair or cluster. The command fails unless all nodes confirm it.";

#[derive(Debug, Subcommand)]
pub(crate) enum CacheCommand {
    /// Remove stored responses
    #[command(after_help = EXAMPLES)]
    Purge(PurgeScope),
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct PurgeScope {
    /// A URL with its query, or a path on all hosts
    pub(crate) url: Option<String>,
    /// All URLs that begin like this
    #[arg(long, value_name = "URL")]
    pub(crate) prefix: Option<String>,
    /// All responses with this tag in Cache-Tag or Surrogate-Key
    #[arg(long, value_name = "TAG")]
    pub(crate) tag: Option<String>,
    /// Everything
    #[arg(long)]
    pub(crate) all: bool,
}
