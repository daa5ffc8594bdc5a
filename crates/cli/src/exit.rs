//! Exit codes. Scripts and service managers depend on them, so each has a single meaning;
//! `docs/reference/exit-codes.md` describes them for users.

use std::fmt::Write as _;
use std::process::ExitCode;

/// How a subcommand ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Exit {
    /// Success.
    Ok,
    /// It failed at run time; trying again may help.
    Failed,
    /// The command line is invalid; nothing was done.
    Usage,
    /// The configuration is missing or has problems; nothing was changed. This is `EX_CONFIG` of
    /// `sysexits.h`: with `RestartPreventExitStatus=78`, systemd does not retry what cannot work.
    BadConfig,
    /// A graceful stop ran out of time before every connection had finished; the rest were cut.
    GraceExpired,
    /// A second signal cut a graceful stop short. 128 + SIGINT, the convention of shells.
    Interrupted,
}

impl Exit {
    /// Every exit code, in numerical order.
    pub(crate) const ALL: [Self; 6] = [
        Self::Ok,
        Self::Failed,
        Self::Usage,
        Self::GraceExpired,
        Self::BadConfig,
        Self::Interrupted,
    ];

    /// The number.
    pub(crate) const fn code(self) -> u8 {
        match self {
            Self::Ok => 0,
            Self::Failed => 1,
            Self::Usage => 2,
            Self::BadConfig => 78,
            Self::GraceExpired => 3,
            Self::Interrupted => 130,
        }
    }

    /// One sentence for help and manual.
    pub(crate) const fn meaning(self) -> &'static str {
        match self {
            Self::Ok => "Success. A balancer has stopped gracefully.",
            Self::Failed => "A run-time error.",
            Self::Usage => "The command line is invalid.",
            Self::BadConfig => "The configuration is missing or has problems.",
            Self::GraceExpired => {
                "The grace period of a stop expired, and the remaining connections were closed."
            }
            Self::Interrupted => {
                "A second signal ended a graceful stop, and the connections were closed."
            }
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// The table of exit codes, as `--help` shows it.
pub(crate) fn table() -> String {
    let mut text = String::from("Exit codes:\n");
    for exit in Exit::ALL {
        let _ = writeln!(text, "  {:>3}  {}", exit.code(), exit.meaning());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_has_every_code_with_its_meaning() {
        let page = include_str!("../../../docs/reference/exit-codes.md");
        for exit in Exit::ALL {
            let row = format!("| {} | {} |", exit.code(), exit.meaning());
            assert!(page.contains(&row), "docs/reference/exit-codes.md lacks the row {row}");
        }
    }

    #[test]
    fn codes_are_distinct_and_rise() {
        let codes = Exit::ALL.map(Exit::code);
        assert!(codes.is_sorted_by(|a, b| a < b));
    }
}
