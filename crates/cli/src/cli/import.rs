//! What `evenkeel import` imports.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use evenkeel_import::Dialect;

pub(super) const EXAMPLES: &str = "\
Examples:
  evenkeel import haproxy /etc/haproxy/haproxy.cfg > evenkeel.toml
  evenkeel import nginx /etc/nginx/nginx.conf --prove > evenkeel.toml
  evenkeel import nginx /etc/nginx/nginx.conf --keep-original /etc/nginx/kept.conf > evenkeel.toml
  evenkeel import caddy /etc/caddy/Caddyfile --prove > evenkeel.toml
  evenkeel import pen -- -r -F /etc/pen.cfg 80 www1:8000 www2:8000
  evenkeel import compose compose.yaml --config evenkeel.toml

It exits with 1 if clients or targets would notice that a line is not translated, or if
--prove finds a difference, and with 78 if the original cannot be read or the result has problems.";

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// Which load balancer the configuration is for
    balancer: SourceBalancer,
    /// Its file; for pen, a file with command lines, penctl commands, or both
    #[arg(required_unless_present = "arguments", value_hint = clap::ValueHint::FilePath)]
    pub(crate) file: Option<PathBuf>,
    /// For compose: the files of further projects whose containers use the same Traefik
    #[arg(value_name = "MORE_FILES", value_hint = clap::ValueHint::FilePath)]
    pub(crate) more_files: Vec<PathBuf>,
    /// pen's arguments, in place of a file
    #[arg(last = true, conflicts_with = "file")]
    pub(crate) arguments: Vec<String>,
    /// Start both balancers on loopback, send them the same requests, and show the differences
    #[arg(long)]
    pub(crate) prove: bool,
    /// Forward each server that needs a decision to the original, write its configuration to FILE, and write the scripts FILE.switch.sh and FILE.back.sh
    #[arg(long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub(crate) keep_original: Option<PathBuf>,
    /// Quote each line of the original beside its translation, and list all notes in the result
    #[arg(long)]
    pub(crate) annotate: bool,
    /// For compose: the configuration that will read the labels [default: the listeners web and websecure]
    #[arg(short, long, value_name = "FILE", value_hint = clap::ValueHint::FilePath)]
    pub(crate) config: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum SourceBalancer {
    Pen,
    Haproxy,
    Nginx,
    Caddy,
    Compose,
}

impl ImportArgs {
    /// `None` for a Compose file, whose labels are read at run time.
    pub(crate) fn dialect(&self) -> Option<Dialect> {
        Some(match self.balancer {
            SourceBalancer::Pen => Dialect::Pen,
            SourceBalancer::Haproxy => Dialect::Haproxy,
            SourceBalancer::Nginx => Dialect::Nginx,
            SourceBalancer::Caddy => Dialect::Caddy,
            SourceBalancer::Compose => return None,
        })
    }
}
