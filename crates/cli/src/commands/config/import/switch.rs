//! `--keep-original`: the scripts that switch to Evenkeel and go back, for the systemd units of the usual
//! packages. Each consists of variables, `common.sh`, and its own steps.

mod requests;

use std::path::{self, Path, PathBuf};

use evenkeel_config::Config;
use evenkeel_import::{Authenticator, COPY_HEADER, Dialect, KeptOriginal};
use evenkeel_telemetry::humanize::cause;
use evenkeel_types::shell_word;

use super::kept;
use crate::output::{self, CliError};

const COMMON: &str = include_str!("switch/common.sh");
const SWITCH_STEPS: &str = include_str!("switch/switch.sh");
const BACK_STEPS: &str = include_str!("switch/back.sh");

const SWITCH_SUFFIX: &str = ".switch.sh";
const BACK_SUFFIX: &str = ".back.sh";

/// An import without open decisions.
pub(super) struct Switch<'s> {
    pub(super) kept: &'s KeptOriginal,
    pub(super) dialect: Dialect,
    /// The main file of the original, as an absolute path.
    pub(super) original: &'s Path,
    /// The argument of `--keep-original`.
    pub(super) copy: &'s Path,
    pub(super) toml: &'s str,
    pub(super) config: &'s Config,
}

/// Removes the script that switches. The one that goes back may still be needed.
pub(super) fn remove_script(copy: &Path) -> Result<(), CliError> {
    let script = with_suffix(copy, SWITCH_SUFFIX);
    if kept::earlier_copy(&script).is_empty() {
        return Ok(());
    }

    std::fs::remove_file(&script).map_err(|error| {
        CliError::failed(format!("cannot remove {}: {}", script.display(), cause(&error)))
    })
}

/// Refuses a path that the scripts would take for two, since they keep one entry on each line.
pub(super) fn check_path(path: &Path) -> Result<(), CliError> {
    let absolute = path::absolute(path).unwrap_or_else(|_| path.to_owned());
    if absolute.to_string_lossy().contains(char::is_control) {
        let problem = "has a line break or another control character; rename it";
        return Err(CliError::usage(format!("the path {absolute:?} {problem}")));
    }
    Ok(())
}

impl Switch<'_> {
    /// Writes both scripts, and prints what the user has to do.
    pub(super) fn finish(&self) -> Result<(), CliError> {
        self.report_renewals();
        if let Some(why) = self.obstacle() {
            output::eprint(&format!("no script was written, since {why}\n{}", self.manual_steps()));
            return Ok(());
        }

        let copy = path::absolute(self.copy).unwrap_or_else(|_| self.copy.to_owned());
        let common = [
            ("program", self.dialect.program().to_owned()),
            ("original", self.original.to_string_lossy().into_owned()),
        ];
        let copy_name = self.kept.copy.as_ref().map(|_| copy.to_string_lossy().into_owned());
        let own = [
            ("copy", copy_name.unwrap_or_default()),
            ("requests", requests::of_sites(self.config, &self.kept.hosts)),
            ("challenges", requests::of_challenges(self.config, &self.kept.renewals)),
            ("renewals", self.renewals()),
            ("result", self.toml.to_owned()),
        ];

        let back = with_suffix(&copy, BACK_SUFFIX);
        let switch = with_suffix(&copy, SWITCH_SUFFIX);
        kept::write(&back, &script(&common, BACK_STEPS))?;
        kept::write(&switch, &script(&[&common[..], &own].concat(), SWITCH_STEPS))?;

        output::eprint(&format!(
            "to switch, as root:\n  sh {}\n  \
             # It runs `evenkeel check` as the service's user, switches, and goes back if a site differs.\n\
             to go back:\n  sh {}\n",
            shell_word(&switch.to_string_lossy()),
            shell_word(&back.to_string_lossy())
        ));
        Ok(())
    }

    /// Why no script can make this switch.
    fn obstacle(&self) -> Option<&'static str> {
        if self.kept.is_partial {
            return Some("the file is only a part of the configuration; import nginx.conf for one");
        }

        let is_plain = |one: char| one.is_alphanumeric() || "/._-+".contains(one);
        let is_usable = self.original.to_str().is_some_and(|path| path.chars().all(is_plain));
        (!is_usable).then_some("a unit cannot name the folder of the original without quotes")
    }

    fn manual_steps(&self) -> String {
        let program = self.dialect.program();
        let change = if self.kept.copy.is_some() {
            "replace the original file by the copy"
        } else {
            "remove the original file"
        };

        format!(
            "to switch, with the result in /etc/evenkeel/evenkeel.toml:\n  evenkeel check\n  \
             in the configuration of {program}, {change}\n  systemctl restart {program}\n  \
             systemctl enable evenkeel && systemctl reload-or-restart evenkeel\n\
             to go back:\n  systemctl disable --now evenkeel\n  \
             let {program} read the original file again\n  systemctl restart {program}\n"
        )
    }

    /// Says how each certificate of certbot will be renewed.
    fn report_renewals(&self) {
        for renewal in &self.kept.renewals {
            let file = output::sanitize(&renewal.file);
            let change = match &renewal.authenticator {
                Authenticator::Webroot { folder, .. } => {
                    format!(
                        "`authenticator = webroot` and `webroot_path = {folder}`, which the result serves"
                    )
                }
                Authenticator::Standalone => "`authenticator = standalone`".to_owned(),
                Authenticator::Unchanged => "its present authenticator".to_owned(),
                Authenticator::Unrouted(port) => {
                    output::eprint(&format!(
                        "warning: certbot may be unable to renew {file} once Evenkeel has port \
                         {port}, and the script leaves that file as it is; after the switch, test it \
                         with `certbot renew --dry-run`\n"
                    ));
                    continue;
                }
            };
            output::eprint(&format!(
                "certbot goes on renewing {file} with {change}; the script sets that, and removes the installer\n"
            ));
        }
    }

    /// One line for each setting: its name, its value and its file, between tabs.
    fn renewals(&self) -> String {
        let mut lines = String::new();
        for renewal in &self.kept.renewals {
            let mut settings = vec![("installer", "None".to_owned())];
            match &renewal.authenticator {
                Authenticator::Webroot { folder, .. } => {
                    settings.push(("authenticator", "webroot".to_owned()));
                    settings.push(("webroot_path", format!("{folder},")));
                }
                Authenticator::Standalone => {
                    settings.push(("authenticator", "standalone".to_owned()));
                }
                Authenticator::Unchanged => {}
                Authenticator::Unrouted(_) => continue,
            }
            if renewal.has_obsolete_hooks {
                settings.extend(["pre_hook", "post_hook"].map(|name| (name, String::new())));
            }

            for (name, value) in settings {
                lines.extend([name, "\t", &value, "\t", &renewal.file, "\n"]);
            }
        }
        lines
    }
}

fn script(variables: &[(&str, String)], steps: &str) -> String {
    let mut text = COPY_HEADER.to_owned();
    for (name, value) in variables {
        text.extend([name, "=", &shell_word(value), "\n"]);
    }
    format!("{text}\n{COMMON}\n{steps}")
}

fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
