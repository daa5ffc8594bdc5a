//! Arguments for automatic certificates.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use evenkeel_admin_api::RevocationReason;

pub(super) const EXAMPLES: &str = "\
Examples:
  evenkeel certificate renew example.com
  evenkeel certificate revoke example.com --reason key-compromise
  evenkeel certificate export mail.example.com --cert mail.crt --key mail.key
  evenkeel certificate trust";

const IMPORT_EXAMPLES: &str = "\
Examples:
  evenkeel certificate import -c evenkeel.toml < key-and-chain.pem";

const SHARE_EXAMPLES: &str = "\
Examples:
  evenkeel certificate share";

const LOCAL_CA_EXAMPLES: &str = "\
Examples:
  evenkeel certificate trust
  evenkeel certificate root -c evenkeel.toml
  evenkeel certificate untrust";

#[derive(Debug, Subcommand)]
pub(crate) enum CertificateCommand {
    /// Order a new automatic certificate now, and wait for it
    #[command(after_help = EXAMPLES)]
    Renew {
        /// The host, wildcard or address
        name: String,
    },
    /// Revoke an automatic certificate at its CA, and replace it
    #[command(after_help = EXAMPLES)]
    Revoke {
        /// The host, wildcard or address
        name: String,
        /// What the CA publishes: key-compromise, superseded or cessation-of-operation
        #[arg(long, default_value = "unspecified")]
        reason: RevocationReason,
    },
    /// Print an automatic certificate's private key and chain, or write them to files
    #[command(after_help = EXAMPLES)]
    Export(ExportArgs),
    /// Store certificates of another ACME client as automatic ones, so that none is ordered early
    ///
    /// Standard input has private keys in PEM format, each followed by its chain. Run this as the
    /// user who runs the balancer, before the balancer starts.
    #[command(after_help = IMPORT_EXAMPLES)]
    Import {
        /// The configuration file, with the issuers and the state_dir
        #[arg(short, long, value_name = "FILE")]
        config: PathBuf,
    },
    /// Keep renewed keys readable for the systemd service; `doctor` prints a unit that runs this
    #[command(after_help = SHARE_EXAMPLES)]
    Share,
    #[command(flatten)]
    LocalCa(LocalCaCommand),
}

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// The host, wildcard or address
    pub(crate) name: String,
    /// Write to this file, unless it is up to date
    #[arg(long, value_name = "FILE")]
    pub(crate) cert: Option<PathBuf>,
    /// Write the private key to this file [default: that of --cert]
    #[arg(long, value_name = "FILE", requires = "cert")]
    pub(crate) key: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
pub(crate) enum LocalCaCommand {
    /// Install the local CA's root for this machine and your browsers; uses sudo
    #[command(after_help = LOCAL_CA_EXAMPLES)]
    Trust(LocalCaArgs),
    /// Remove it again
    #[command(after_help = LOCAL_CA_EXAMPLES)]
    Untrust(LocalCaArgs),
    /// Print it in PEM format
    #[command(after_help = LOCAL_CA_EXAMPLES)]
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
