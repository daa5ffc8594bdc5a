//! The arguments of `evenkeel deploy`.

use std::time::Duration;

use clap::Args;
use evenkeel_types::TargetAddr;

use super::values;

pub(super) const EXAMPLES: &str = "\
Examples:
  evenkeel deploy app.example.com 127.0.0.1:3001
  evenkeel deploy app 10.0.0.3:8080 10.0.0.4:8080 --canary 10% --for 5m
  evenkeel deploy app 10.0.0.3:8080 --api http://lb1:9900 --api http://lb2:9900

After exit code 0, you may stop the old targets, unless a warning says another pool uses them. With
several --api, no balancer switches unless all are ready. The new targets stay in use until you
change the pool's targets in the configuration file.";

#[derive(Debug, Args)]
pub(crate) struct DeployArgs {
    /// Name of the pool, or name or host of a site
    #[arg(value_parser = super::pool::pool_or_site)]
    pub(crate) pool: String,
    /// The new targets, which replace all others
    #[arg(value_name = "ADDRESS", required_unless_present = "cancel", value_parser = values::target)]
    pub(crate) targets: Vec<TargetAddr>,
    /// How long the new targets may take to become healthy [default: 30s]
    #[arg(long, value_name = "TIME", value_parser = values::milliseconds)]
    pub(crate) timeout: Option<u32>,
    /// A path that must respond with 2xx or 3xx, in addition to the pool's probes
    #[arg(long, value_name = "PATH")]
    pub(crate) health: Option<String>,
    /// How long the old targets, or a rolled-back canary, may take to finish; then their connections are closed
    /// [default: 30s, but up to 1h while an old target has a download or another request that will end]
    #[arg(long, value_name = "TIME", value_parser = values::duration)]
    pub(crate) drain_timeout: Option<Duration>,
    /// First send this share of the traffic, such as 10%, to the new targets, and roll back if they
    /// do worse than the old targets
    #[arg(long, value_name = "SHARE", value_parser = percent)]
    pub(crate) canary: Option<u8>,
    /// How long the canary lasts
    #[arg(long = "for", value_name = "TIME", default_value = "5m", requires = "canary", value_parser = values::milliseconds)]
    pub(crate) duration: u32,
    /// Roll back if the canary gets fewer requests [default: 100]
    #[arg(long, value_name = "COUNT", requires = "canary")]
    pub(crate) min_requests: Option<u32>,
    /// Do not roll back if the canary redirects most requests to one page
    #[arg(long, requires = "canary")]
    pub(crate) allow_redirects: bool,
    /// End the deployment in progress instead
    #[arg(long, conflicts_with_all = ["targets", "canary", "health", "timeout"])]
    pub(crate) cancel: bool,
}

fn percent(text: &str) -> Result<u8, String> {
    let number = text.strip_suffix('%').unwrap_or(text).parse().ok();
    number.filter(|percent| (1..=50).contains(percent)).ok_or_else(|| "write 1% to 50%".to_owned())
}
