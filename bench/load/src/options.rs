//! The command line of `cargo xtask bench`.

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Parser, Subcommand, value_parser};

use crate::peers::named_path;
use crate::{compare, lines, rows, stress};

const REQUIREMENTS_HELP: &str = "\
Needs two cores, and taskset and setpriv (util-linux), nginx (origin) and wrk; for single rows
libnginx-mod-stream (nginx as TCP relay), pen, nghttp2-client (h2), iperf3 (tcp-bulk) and strace (--syscalls). On Debian:
  apt-get install nginx-light libnginx-mod-stream haproxy pen wrk nghttp2-client iperf3 strace
Row dsr needs root, clang and ethtool; row tunnel-rtt needs root and python3.
For the rows about tunnels: cargo install rathole
Example:
  cargo xtask bench http1 --only nginx,haproxy --runs 5";

/// Measure what a request costs, side by side with other proxies
#[derive(Debug, Parser)]
#[command(bin_name = "cargo xtask bench", after_help = REQUIREMENTS_HELP)]
#[command(args_conflicts_with_subcommands = true, disable_help_subcommand = true)]
pub(crate) struct Options {
    /// What to measure; all rows when none is named
    #[arg(value_name = "ROW", value_parser = PossibleValuesParser::new(rows::names()), hide_possible_values = true)]
    pub(crate) rows: Vec<String>,
    /// List the rows
    #[arg(long)]
    pub(crate) list: bool,
    /// These peers alone (evenkeel, haproxy, nginx, pen, rathole, and those of --peer)
    #[arg(long, value_name = "NAME,…", value_delimiter = ',')]
    pub(crate) only: Vec<String>,
    /// Another program; NAME begins with evenkeel, haproxy, nginx, pen or rathole
    #[arg(long = "peer", value_name = "NAME=PATH", value_parser = named_path)]
    pub(crate) extra: Vec<(String, PathBuf)>,
    /// Only the variants whose label contains one of these texts
    #[arg(long, value_name = "TEXT,…", value_delimiter = ',')]
    pub(crate) variants: Vec<String>,
    /// Measured runs of each peer
    #[arg(long, value_name = "N", default_value_t = 3, value_parser = value_parser!(u32).range(1..=100))]
    pub(crate) runs: u32,
    /// Length of a measured run
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = value_parser!(u32).range(1..=600))]
    pub(crate) seconds: u32,
    /// Seconds of load before it
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = value_parser!(u32).range(0..=600))]
    pub(crate) warmup: u32,
    /// In rows with closed-loop load: run each peer together with Evenkeel, in turns of 100 ms,
    /// and correct its CPU time for changes of the machine's speed. --write then publishes only ratios
    #[arg(long, conflicts_with = "syscalls")]
    pub(crate) paired: bool,
    /// One more run of each peer under strace: system calls per request
    #[arg(long)]
    pub(crate) syscalls: bool,
    /// Replace the results in docs/performance.md; without a ROW, measure all that the page shows
    #[arg(long)]
    pub(crate) write: bool,
    #[command(subcommand)]
    pub(crate) part: Option<BenchCommand>,
}

impl Options {
    pub(crate) fn selects_variant(&self, label: &str) -> bool {
        self.variants.is_empty() || self.variants.iter().any(|text| label.contains(text))
    }
}

#[derive(Debug, Subcommand)]
pub(crate) enum BenchCommand {
    /// The stress test of docs/internals/stress-test.md
    Stress(stress::Options),
    /// Report where clients and servers fare worse than with the last release or HAProxy
    #[command(override_usage = "cargo xtask compare [OPTIONS]")]
    Compare(compare::Options),
    /// Measure how many pages visitors get while a crawler overloads their application
    Crawlers(crate::crawlers::Options),
    /// Measure how long visitors wait on emulated lines; needs root, python3, chrt and Chromium
    Lines(lines::Options),
    /// Compare an agent with a listed target on emulated lines; needs root, python3 and chrt
    Tunnels(lines::tunnels::Options),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variants_are_selected_by_a_part_of_their_label() {
        let options = Options::parse_from(["bench", "--variants", "gzip,TLS"]);
        assert!(options.selects_variant("8 TLS uploads"));
        assert!(!options.selects_variant("8 TCP relays"));
        assert!(Options::parse_from(["bench"]).selects_variant("8 TCP relays"));
    }

    #[test]
    fn lengths_and_names_are_checked() {
        let parse =
            |line: &str| Options::try_parse_from(format!("bench {line}").split_whitespace());
        let options = parse("http1 --only nginx,haproxy-3 --peer haproxy-3=/opt/haproxy").unwrap();
        assert_eq!(
            (options.rows.len(), options.only.len(), options.extra.len(), options.runs),
            (1, 2, 1, 3)
        );
        let Some(BenchCommand::Stress(stress)) = parse("stress --minutes 0.5").unwrap().part else {
            unreachable!()
        };
        assert_eq!((stress.minutes, stress.write), (0.5, false));
        let plain = parse("").unwrap();
        assert_eq!(
            (plain.rows.len(), plain.runs, plain.seconds, plain.warmup, plain.write),
            (0, 3, 5, 1, false)
        );
        let Some(BenchCommand::Stress(stress)) = parse("stress --write").unwrap().part else {
            unreachable!()
        };
        assert_eq!((stress.minutes, stress.write), (5.0, true));
        for (line, message) in [
            ("--runs", "a value is required for '--runs"),
            ("--seconds x", "invalid value 'x' for '--seconds"),
            ("stress --minutes 0", "0.5 to 120"),
            ("--runs 0", "0 is not in 1..=100"),
            ("--peer nginx", "write NAME=PATH"),
            ("stress --minutes NaN", "0.5 to 120"),
            ("stress http1", "http1"),
            ("http9", "possible values: http1, "),
        ] {
            let error = parse(line).unwrap_err().to_string();
            assert!(error.contains(message), "{line}: {error}");
        }
    }
}
