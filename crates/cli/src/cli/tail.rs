//! The arguments of `evenkeel tail`.

use clap::Args;

use super::values;

pub(super) const EXAMPLES: &str = "\
Examples:
  evenkeel tail
  evenkeel tail --host shop.example.com --status 404,5xx
  evenkeel tail --path '/api/**' --min-duration 500ms --json

It needs no access log, and shows no queries or headers. Times are in UTC.";

#[derive(Debug, Args)]
pub(crate) struct TailArgs {
    /// Only this host, or a pattern as in a route
    #[arg(long, value_name = "HOST")]
    pub(crate) host: Option<String>,
    /// Only exactly this path, or a pattern as in a route
    #[arg(long, value_name = "PATH")]
    pub(crate) path: Option<String>,
    /// Only these statuses or classes, such as 404,5xx
    #[arg(long, value_name = "LIST")]
    pub(crate) status: Option<String>,
    /// Only clients with this address, or in this network
    #[arg(long, value_name = "ADDRESS")]
    pub(crate) client: Option<String>,
    /// Only requests that took at least this long
    #[arg(long, value_name = "TIME", value_parser = values::milliseconds)]
    pub(crate) min_duration: Option<u32>,
    /// Print one JSON object per line
    #[arg(long)]
    pub(crate) json: bool,
}
