//! Puts the root of the issuer `local` into trust stores.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use evenkeel_config::Config;
use evenkeel_net::process::is_root;
use evenkeel_server::{certificate_folder, check, local_root, stored_local_roots};
use evenkeel_tls::sha256;
use evenkeel_types::decode_text;

use crate::cli::{LocalCaArgs, LocalCaCommand};
use crate::exit::Exit;
use crate::output::{self, CliError};

/// The folder for added roots and the program that applies it: Debian and Alpine, Fedora, Arch, SUSE.
const SYSTEM_STORES: [(&str, &str); 4] = [
    ("/usr/local/share/ca-certificates", "update-ca-certificates"),
    ("/etc/pki/ca-trust/source/anchors", "update-ca-trust"),
    ("/etc/ca-certificates/trust-source/anchors", "update-ca-trust"),
    ("/etc/pki/trust/anchors", "update-ca-certificates"),
];

/// The folders below the home that contain the NSS databases of Chromium and Firefox.
const BROWSER_FOLDERS: [&str; 6] = [
    ".pki",
    ".local/share/pki",
    ".mozilla/firefox",
    ".config/mozilla/firefox",
    "snap/chromium/current/.pki",
    "snap/firefox/common/.mozilla/firefox",
];

pub(super) fn run(command: &LocalCaCommand) -> Result<Exit, CliError> {
    use LocalCaCommand::{Root, Trust, Untrust};
    let (Trust(args) | Untrust(args) | Root(args)) = command;
    let config = match args.config.as_deref().map(check).transpose() {
        Ok(loaded) => loaded.map(|(config, _)| config).unwrap_or_default(),
        Err(error) => return output::config_error(error),
    };

    for file in root_files(args, &config)? {
        apply(command, &file)?;
    }
    Ok(Exit::Ok)
}

fn apply(command: &LocalCaCommand, file: &Path) -> Result<Exit, CliError> {
    use LocalCaCommand::{Root, Trust, Untrust};
    let unreadable =
        |cause: String| CliError::failed(format!("cannot read {}: {cause}", file.display()));
    let bytes = fs::read(file).map_err(|error| unreadable(error.to_string()))?;
    let pem = decode_text(&bytes).map_err(|error| unreadable(error.to_string()))?;
    let root =
        RootFile { name: format!("evenkeel-local-{:.8}", sha256(pem.as_bytes())), path: file };
    match command {
        Root(_) => output::print(&pem),
        Trust(_) => root.set_trust(true),
        Untrust(_) => root.set_trust(false),
    }
}

fn root_files(args: &LocalCaArgs, config: &Config) -> Result<Vec<PathBuf>, CliError> {
    let folder = certificate_folder(config, args.config.as_deref());
    let existing = stored_local_roots(&folder);
    if !existing.is_empty() {
        return Ok(existing);
    }
    // Files that root creates would be unreadable for a balancer that runs as another user.
    if is_root() && (std::env::var_os("SUDO_USER").is_some() || config.privileges.is_some()) {
        let advice = "start the balancer first, or run this command without sudo";
        return Err(CliError::failed(format!("{} has no local CA; {advice}", folder.display())));
    }
    local_root(&folder)
        .map(|file| vec![file])
        .map_err(|error| CliError::failed(format!("cannot create the local CA: {error}")))
}

struct RootFile<'r> {
    /// Its name in trust stores.
    name: String,
    path: &'r Path,
}

impl RootFile<'_> {
    fn set_trust(&self, is_trusted: bool) -> Result<Exit, CliError> {
        let path = self.path.display();
        let done = if is_trusted { "added to" } else { "removed from" };
        for database in browser_databases() {
            let mut certutil = Command::new("certutil");
            certutil.args(["-d", &format!("sql:{}", database.display()), "-n", &self.name]);
            match is_trusted {
                true => certutil.args(["-A", "-t", "C,,", "-i"]).arg(self.path),
                false => certutil.arg("-D"),
            };
            output::print(&match execute(&mut certutil) {
                Ok(()) => {
                    format!("{path} was {done} {}; restart the browser\n", database.display())
                }
                Err(cause) => format!(
                    "{} is unchanged: {cause}; certutil is in libnss3-tools or nss-tools\n",
                    database.display()
                ),
            })?;
        }
        let store = SYSTEM_STORES.iter().find(|(folder, _)| Path::new(folder).is_dir());
        let (folder, update) = store.ok_or_else(|| {
            CliError::failed(format!(
                "this system has no known trust store; the root certificate is {path}"
            ))
        })?;
        let installed = format!("{folder}/{}.crt", self.name);
        let changed = match is_trusted {
            true => execute(as_root("install").args(["-m", "644"]).arg(self.path).arg(&installed)),
            false => execute(as_root("rm").args(["-f", &installed])),
        };
        changed.and_then(|()| execute(&mut as_root(update))).map_err(|cause| {
            CliError::failed(format!("{path} was not {done} {folder}: {cause}"))
        })?;
        output::print(&format!("{path} was {done} the system's trust store\n"))
    }
}

fn browser_databases() -> Vec<PathBuf> {
    let Some(home) = std::env::home_dir() else { return Vec::new() };
    let folders = BROWSER_FOLDERS.iter().filter_map(|folder| fs::read_dir(home.join(folder)).ok());
    let candidates = folders.flatten().flatten().map(|entry| entry.path());
    candidates.filter(|folder| folder.join("cert9.db").exists()).collect()
}

fn as_root(program: &str) -> Command {
    let mut command = Command::new(if is_root() { program } else { "sudo" });
    command.args((!is_root()).then_some(program));
    command
}

fn execute(command: &mut Command) -> Result<(), String> {
    let program = command.get_program().display().to_string();
    let ended = command.output().map_err(|error| format!("cannot run {program}: {error}"))?;
    let message = String::from_utf8_lossy(&ended.stderr);
    if ended.status.success() {
        Ok(())
    } else {
        Err(format!("{program} failed: {}", message.trim()))
    }
}
