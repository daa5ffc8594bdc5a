//! Arguments for automatic certificates.

use std::path::PathBuf;

use clap::{Args, Subcommand};

pub(super) const EXAMPLES: &str = "\
Examples:
  evenkeel certificate trust
  evenkeel certificate root -c evenkeel.toml
  evenkeel certificate untrust";

#[derive(Debug, Subcommand)]
pub(crate) enum CertificateCommand {
    /// Install the root certificate for this machine and your browsers; uses sudo
    #[command(after_help = EXAMPLES)]
    Trust(LocalCaArgs),
    /// Remove it again
    #[command(after_help = EXAMPLES)]
    Untrust(LocalCaArgs),
    /// Print it in PEM format
    #[command(after_help = EXAMPLES)]
    Root(LocalCaArgs),
}

#[derive(Debug, Args)]
pub(crate) struct LocalCaArgs {
    /// The configuration file whose state_dir has the CA [default: the default state folder]
    #[arg(short, long, value_name = "FILE")]
    pub(crate) config: Option<PathBuf>,
}

// The options that need `--tls`.
#[derive(Debug, Clone, Default, Args)]
pub(crate) struct AcmeArgs {
    /// Agree to the terms of service of the CA for --tls auto:NAME
    #[arg(long, requires = "tls")]
    pub(crate) accept_terms: bool,
    /// Another CA: letsencrypt-staging, or the URL of an ACME directory
    #[arg(long, value_name = "CA", requires = "accept_terms")]
    pub(crate) acme_directory: Option<String>,
    /// Redirect plain HTTP on this address, such as :80, to HTTPS
    #[arg(long, value_name = "ADDR", requires = "tls")]
    pub(crate) redirect_from: Option<String>,
    /// Also serve HTTP/3, on the same port over UDP
    #[arg(long, requires = "tls")]
    pub(crate) http3: bool,
}
