//! The arguments of `evenkeel history`.

use std::time::Duration;

use clap::Args;
use evenkeel_admin_api::TopOrder;

use super::values;

pub(super) const EXAMPLES: &str = "\
Examples:
  evenkeel history
  evenkeel history shop.example.com --last 12h --by time
  evenkeel history shop.example.com --failed --until 2026-01-31T06:00:00Z --json

It needs `history = true` in the configuration. Times are in UTC.";

#[derive(Debug, Args)]
pub(crate) struct HistoryArgs {
    /// The site; without it, the totals of all sites
    pub(crate) site: Option<String>,
    /// The length of the period
    #[arg(long, value_name = "TIME", default_value = "1d", value_parser = values::period)]
    pub(crate) last: Duration,
    /// The end of the period, such as 2026-01-31T06:00:00Z [default: now]
    #[arg(long, value_name = "TIME")]
    pub(crate) until: Option<String>,
    /// Sort the top lists by requests, or by the time of the targets [default: requests]
    #[arg(long, value_name = "requests|time", requires = "site")]
    pub(crate) by: Option<TopOrder>,
    /// Only requests for this path
    #[arg(long, value_name = "PATH", requires = "site")]
    pub(crate) page: Option<String>,
    /// Only requests with this host in Referer
    #[arg(long, value_name = "HOST", requires = "site")]
    pub(crate) referrer: Option<String>,
    /// Only clients in this country
    #[arg(long, value_name = "CODE", requires = "site")]
    pub(crate) country: Option<String>,
    /// Only clients in this /24 or /48
    #[arg(long, value_name = "NETWORK", requires = "site")]
    pub(crate) network: Option<String>,
    /// Only the client with this address
    #[arg(long, value_name = "ADDRESS", requires = "site")]
    pub(crate) client: Option<String>,
    /// Only requests with this User-Agent
    #[arg(long, value_name = "TEXT", requires = "site")]
    pub(crate) user_agent: Option<String>,
    /// Only requests with this error, such as 404 or '502 target-reset'
    #[arg(long, value_name = "ERROR", requires = "site")]
    pub(crate) error: Option<String>,
    /// Only requests that have failed
    #[arg(long, requires = "site")]
    pub(crate) failed: bool,
    /// Print JSON
    #[arg(long)]
    pub(crate) json: bool,
}
