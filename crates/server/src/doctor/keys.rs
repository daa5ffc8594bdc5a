//! The keys and certificates that a renewal could make unreadable for the systemd service.

use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{self, Path, PathBuf};

use evenkeel_config::Config;
use evenkeel_net::process::find_user;
use evenkeel_types::shell_word;

use super::MissingRequirement;
use crate::config::loader::included_by;
use crate::key_sharing::{list_file, listed_paths};
use crate::service::{Service, UNIT};

const SHARING_UNIT: &str = "evenkeel-keys.service";

/// The commands that let [`KeySharing`](crate::KeySharing) follow the files that it does not know yet;
/// `None` unless `file` is the configuration of the service.
pub fn doctor_of_keys(config: &Config, file: &Path) -> Option<MissingRequirement> {
    let service = Service::of_file(file).filter(|_| config.privileges.is_none())?;
    let unlisted = unlisted_paths(&service, file)?;
    let first = unlisted.first()?;
    let what =
        format!("a renewal may replace files such as {first} by ones that {UNIT} cannot read");

    let folder = service.drop_in_folder();
    let wants = ["[Unit]".to_owned(), format!("Wants={SHARING_UNIT}")];
    let list = [vec!["# version 1".to_owned()], listed_lines(&service), unlisted].concat();
    let commands = vec![
        format!("mkdir -p {}", shell_word(&folder.to_string_lossy())),
        write_command(&folder.with_file_name(SHARING_UNIT), &unit(service.program()?)),
        write_command(&folder.join("keys.conf"), &wants),
        write_command(&list_file(&service), &list),
        "systemctl daemon-reload".to_owned(),
        format!("# then: systemctl start {SHARING_UNIT}"),
    ];
    Some(MissingRequirement { what, commands })
}

/// The files and folders of other users. A folder stands for its content.
fn unlisted_paths(service: &Service, file: &Path) -> Option<Vec<String>> {
    let (user, _) = find_user(service.restricted_user()?)?;
    let named = included_by(file);
    let paths = named.certificates.iter().chain(&named.keys);
    let paths: BTreeSet<PathBuf> = paths.filter_map(|path| path::absolute(path).ok()).collect();

    let mut known: BTreeSet<PathBuf> = listed_paths(service).into_iter().collect();
    let mut unlisted = Vec::new();
    for path in paths {
        let is_foreign = !service.owns(&path) && path.metadata().is_ok_and(|it| it.uid() != user);
        let is_known = path.ancestors().any(|step| known.contains(step));
        let line = path.to_str().filter(|line| !line.contains(char::is_control));

        if let Some(line) = line.filter(|_| is_foreign && !is_known) {
            unlisted.push(line.to_owned());
            known.insert(path);
        }
    }
    Some(unlisted)
}

fn listed_lines(service: &Service) -> Vec<String> {
    listed_paths(service).iter().map(|path| path.display().to_string()).collect()
}

fn unit(program: &str) -> Vec<String> {
    let text = format!(
        "[Unit]\nDescription=Access to renewed keys for Evenkeel\nBefore={UNIT}\nPartOf={UNIT}\n\
         [Service]\nType=notify\nExecStart={program} certificate share\nRestart=on-failure\n\
         CapabilityBoundingSet=CAP_CHOWN CAP_FOWNER CAP_DAC_READ_SEARCH\nNoNewPrivileges=yes\n\
         RestrictAddressFamilies=AF_UNIX\nSystemCallFilter=@system-service"
    );
    text.lines().map(str::to_owned).collect()
}

fn write_command(file: &Path, lines: &[String]) -> String {
    let words: Vec<String> = lines.iter().map(|line| shell_word(line)).collect();
    format!("printf '%s\\n' {} >{}", words.join(" "), shell_word(&file.to_string_lossy()))
}
