//! Arguments of `evenkeel password`.

use std::path::PathBuf;

use clap::Args;

const EXAMPLES: &str = "\
Examples:
  evenkeel password /etc/evenkeel/users anna
  evenkeel password users backup < backup-password
  evenkeel password users ben --remove

It asks for the password on a terminal, and otherwise reads it from standard input. A running balancer
applies the change within seconds.";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct PasswordArgs {
    /// The password file, which is created if it is missing
    pub(crate) file: PathBuf,
    /// The name of the user
    pub(crate) user: String,
    /// Remove the user
    #[arg(long)]
    pub(crate) remove: bool,
}
