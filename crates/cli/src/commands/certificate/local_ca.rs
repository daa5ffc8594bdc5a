//! Puts the root of the issuer `local` into trust stores.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use evenkeel_config::Config;
use evenkeel_net::process::{find_home, find_user, is_root};
use evenkeel_server::{Service, certificate_folder, check, local_root, stored_local_roots};
use evenkeel_tls::sha256;
use evenkeel_types::decode_text;

use super::trust_store::TrustStore;
use crate::cli::{LocalCaArgs, LocalCaCommand};
use crate::exit::Exit;
use crate::output::{self, CliError};

/// The folders below the home that contain the NSS databases of Chromium and Firefox.
const BROWSER_FOLDERS: [&str; 7] = [
    "Library/Application Support/Firefox/Profiles",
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

    if let Some(of_service) = service_folder(args, config) {
        let roots = stored_local_roots(&of_service);
        if !roots.is_empty() {
            return Ok(roots);
        }

        // A user may also run a balancer of their own.
        if existing.is_empty() || args.config.is_some() || is_root() {
            let advice = if is_root() { "start it with a local name first" } else { "use sudo" };
            return Err(CliError::failed(format!(
                "found no local CA of evenkeel.service in {}; {advice}",
                of_service.display()
            )));
        }
        output::warning(
            "this is the root certificate of your own user's CA; for the CA of evenkeel.service, \
             use sudo",
        );
    }

    if !existing.is_empty() {
        return Ok(existing);
    }
    // Files that root creates would be unreadable for a balancer that runs as another user.
    if is_root() && (std::env::var_os("SUDO_USER").is_some() || config.privileges.is_some()) {
        let advice = "start the balancer first, or run this command without sudo";
        return Err(CliError::failed(format!("{} has no local CA; {advice}", folder.display())));
    }

    let created = local_root(&folder)
        .map_err(|error| CliError::failed(format!("cannot create the local CA: {error}")))?;
    if args.config.is_none() {
        output::warning(&format!(
            "created a new local CA in {}; if your configuration sets state_dir, name its file \
             with --config",
            folder.display()
        ));
    }
    Ok(vec![created])
}

/// The certificate folder of the systemd service, if its file is named, or if none is and it may
/// have automatic certificates.
fn service_folder(args: &LocalCaArgs, config: &Config) -> Option<PathBuf> {
    if let Some(file) = &args.config {
        return Some(Service::of_file(file)?.certificate_folder(config));
    }

    let service = Service::installed()?;
    // This user may be unable to read its secrets.
    let Ok((config, _)) = evenkeel_server::load_file(&service.file()?) else {
        return Some(service.certificate_folder(config));
    };

    let folder = service.certificate_folder(&config);
    let is_used = config.listeners.iter().any(|listener| listener.automatic_tls().is_some());
    (is_used || !stored_local_roots(&folder).is_empty()).then_some(folder)
}

/// The user who has called sudo, and whose browsers are meant.
struct SudoCaller {
    user: u32,
    group: u32,
}

impl SudoCaller {
    fn find() -> Option<Self> {
        let name = std::env::var("SUDO_USER").ok().filter(|_| is_root())?;
        let (user, group) = find_user(&name)?;
        Some(Self { user, group: group? })
    }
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
            if let Some(caller) = SudoCaller::find() {
                certutil.uid(caller.user).gid(caller.group);
            }

            // That user may be unable to open the file.
            let pem = fs::File::open(self.path)
                .map_err(|error| CliError::failed(format!("cannot read {path}: {error}")))?;
            match is_trusted {
                true => certutil.args(["-A", "-a", "-t", "C,,"]).stdin(pem),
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

        let store = TrustStore::of(std::env::consts::OS).ok_or_else(|| {
            CliError::failed(format!(
                "this system has no known trust store; the root certificate is {path}"
            ))
        })?;
        for words in store.commands(&self.name, self.path, is_trusted) {
            execute(as_root(&words[0]).args(&words[1..])).map_err(|cause| {
                CliError::failed(format!("{path} was not {done} {}: {cause}", store.location()))
            })?;
        }
        output::print(&format!("{path} was {done} the system's trust store\n"))
    }
}

fn browser_databases() -> Vec<PathBuf> {
    let home = SudoCaller::find().map_or_else(std::env::home_dir, |caller| find_home(caller.user));
    let Some(home) = home else { return Vec::new() };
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
