//! Reads the unit and its drop-ins. This needs neither root nor a running systemd.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};

use evenkeel_acme::StateDirs;
use evenkeel_config::Config;
use evenkeel_types::shell_word;

use super::environment;

pub(crate) const UNIT: &str = "evenkeel.service";
const DROP_IN_FOLDER: &str = "evenkeel.service.d";
/// Where systemd looks for units, in order of precedence, unless `SYSTEMD_UNIT_PATH` says otherwise.
const UNIT_PATH: &str = "/etc/systemd/system:/run/systemd/system:/usr/local/lib/systemd/system:\
                         /usr/lib/systemd/system:/lib/systemd/system";

/// The systemd service that runs this program.
#[derive(Debug)]
pub struct Service {
    /// The unit and its drop-ins, in the order in which they apply.
    text: String,
    /// The folder for local drop-ins.
    folder: PathBuf,
}

impl Service {
    /// `None` if there is no unit, or it runs another copy of the program.
    pub fn installed() -> Option<Self> {
        Self::running(&std::env::current_exe().ok()?)
    }

    /// The service, if this is its configuration.
    pub fn of_file(file: &Path) -> Option<Self> {
        Self::installed().filter(|service| service.has_file(file))
    }

    /// Like [`Self::of_file`], but also for a new version of the program that is not installed yet.
    pub(crate) fn of_file_with_any_program(file: &Path) -> Option<Self> {
        Self::find().filter(|service| service.has_file(file))
    }

    /// The service as it would be with a further drop-in.
    pub(crate) fn with_settings(&self, lines: &[String]) -> Self {
        Self { text: format!("{}\n{}", self.text, lines.join("\n")), folder: self.folder.clone() }
    }

    /// Its configuration file.
    pub fn file(&self) -> Option<PathBuf> {
        let words = self.words("ExecStart");
        let arguments = words.iter().skip_while(|word| **word != "run").skip(1);
        let mut values =
            arguments.map(|word| word.trim_start_matches("--config=").trim_matches('"'));
        values.find(|word| !word.starts_with('-')).map(|file| self.resolve(file.as_ref()))
    }

    /// The variables that its unit sets, except those in files that this user cannot read.
    pub fn variables(&self) -> BTreeMap<String, String> {
        let inline = self.values("Environment").into_iter().flat_map(environment::of_setting);

        let files = self.values("EnvironmentFile").into_iter();
        let texts = files.filter_map(|file| fs::read_to_string(file.trim_start_matches('-')).ok());
        inline.chain(texts.flat_map(|text| environment::of_file(&text))).collect()
    }

    /// Whether [`Self::variables`] may lack some, because this user cannot read their file.
    pub(crate) fn has_unreadable_variables(&self) -> bool {
        let files = self.values("EnvironmentFile").into_iter();
        let mut errors =
            files.filter_map(|file| fs::File::open(file.trim_start_matches('-')).err());
        errors.any(|error| error.kind() != std::io::ErrorKind::NotFound)
    }

    /// The folder of its automatic certificates.
    pub fn certificate_folder(&self, config: &Config) -> PathBuf {
        let name = self.words("StateDirectory").first().copied().unwrap_or("evenkeel");
        let mut config_folder = self.file().unwrap_or_default();
        config_folder.pop();
        StateDirs { config_folder, default: Path::new("/var/lib").join(name) }.certificates(config)
    }

    pub(crate) fn running(program: &Path) -> Option<Self> {
        let service = Self::find()?;
        is_same_file(service.program()?.as_ref(), program).then_some(service)
    }

    pub(crate) fn program(&self) -> Option<&str> {
        Some(self.words("ExecStart").first()?.trim_matches(['"', '@', '-', ':']))
    }

    #[cfg(test)]
    pub(crate) fn of_text(text: &str) -> Self {
        Self { text: text.to_owned(), folder: PathBuf::new() }
    }

    /// A path that may be relative to its working directory.
    pub(crate) fn resolve(&self, path: &Path) -> PathBuf {
        Path::new(self.value("WorkingDirectory").unwrap_or("/").trim_start_matches('-')).join(path)
    }

    /// The folder for local drop-ins.
    pub(crate) fn drop_in_folder(&self) -> &Path {
        &self.folder
    }

    /// The commands that append settings to a drop-in.
    pub(crate) fn drop_in_commands(&self, name: &str, lines: &[String]) -> Vec<String> {
        let words: Vec<String> = lines.iter().map(|line| shell_word(line)).collect();
        let file = shell_word(&self.folder.join(name).to_string_lossy());
        vec![
            format!("mkdir -p {}", shell_word(&self.folder.to_string_lossy())),
            format!("printf '%s\\n' '[Service]' {} >>{file}", words.join(" ")),
            "systemctl daemon-reload".to_owned(),
        ]
    }

    /// The words of a setting that is a list.
    pub(crate) fn words(&self, key: &str) -> Vec<&str> {
        self.values(key).into_iter().flat_map(str::split_whitespace).collect()
    }

    pub(crate) fn is_on(&self, key: &str) -> bool {
        matches!(self.value(key), Some("yes" | "true" | "on" | "1"))
    }

    pub(super) fn value(&self, key: &str) -> Option<&str> {
        self.values(key).pop()
    }

    /// The assignments to a setting. An empty one resets it.
    pub(super) fn values(&self, key: &str) -> Vec<&str> {
        let mut values = Vec::new();
        let assignments = self.text.lines().filter_map(|line| line.split_once('='));
        for (_, value) in assignments.filter(|(name, _)| name.trim() == key) {
            match value.trim() {
                "" => values.clear(),
                value => values.push(value),
            }
        }
        values
    }

    fn has_file(&self, file: &Path) -> bool {
        self.file().is_some_and(|own| is_same_file(&own, file))
    }

    fn find() -> Option<Self> {
        let path = std::env::var_os("SYSTEMD_UNIT_PATH").filter(|path| !path.is_empty());
        let mut path = path.unwrap_or_else(|| UNIT_PATH.into());
        if path.as_encoded_bytes().ends_with(b":") {
            path.push(UNIT_PATH);
        }
        let folders: Vec<PathBuf> = std::env::split_paths(&path).collect();
        let mut text = folders.iter().find_map(|at| fs::read_to_string(at.join(UNIT)).ok())?;
        let files =
            folders.iter().rev().filter_map(|at| fs::read_dir(at.join(DROP_IN_FOLDER)).ok());
        // Of two files with the same name, the map keeps the later one.
        let drop_ins: BTreeMap<OsString, PathBuf> = files
            .flatten()
            .flatten()
            .map(|file| (file.file_name(), file.path()))
            .filter(|(_, path)| path.extension().is_some_and(|extension| extension == "conf"))
            .collect();
        for drop_in in drop_ins.values().filter_map(|path| fs::read_to_string(path).ok()) {
            text = format!("{text}\n{drop_in}");
        }

        // A backslash continues a line.
        let text = text.replace("\\\n", " ");
        Some(Self { text, folder: folders.first()?.join(DROP_IN_FOLDER) })
    }
}

fn is_same_file(one: &Path, other: &Path) -> bool {
    one.canonicalize().is_ok_and(|one| other.canonicalize().is_ok_and(|other| one == other))
}
