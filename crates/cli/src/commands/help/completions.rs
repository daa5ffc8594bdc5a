//! `evenkeel completions`: prints a shell's completion script.

use crate::cli::{self, Completions};
use crate::exit::Exit;
use crate::output::{self, CliError};

/// Prints the script.
pub(crate) fn run(completions: &Completions) -> Result<Exit, CliError> {
    output::print(&script(completions.shell))
}

fn script(shell: clap_complete::Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut cli::command(), "evenkeel", &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;

    #[test]
    fn every_shell_gets_every_subcommand() {
        for shell in clap_complete::Shell::value_variants() {
            let script = script(*shell);
            for subcommand in cli::command().get_subcommands() {
                assert!(
                    script.contains(subcommand.get_name()),
                    "{shell}: {}",
                    subcommand.get_name()
                );
            }
        }
    }
}
