//! Persists the last applied list of a discovery source, for the next start.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use evenkeel_config::limits::{MAX_FILE_BYTES, MAX_VALUES};
use evenkeel_config::{DiscoverySource, Target, TargetList, targets_of_json, targets_to_json};
use evenkeel_config::{parse_json, url_without_credentials};
use evenkeel_disk::{FileAccess, WatchedFile, describe_io_error, write_state};
use evenkeel_net::task::spawn_blocking;
use evenkeel_tls::sha256;
use evenkeel_types::PoolName;
use serde_json::Value as Json;
use tokio::time::Instant;

use super::listing;

/// The version of the file format. Readers ignore unknown members, so adding one needs no new
/// version.
const FORMAT_VERSION: u64 = 1;
/// The maximum number of unusable files that are kept per pool. It bounds disk use if another
/// program keeps damaging the file.
const MAX_BACKUPS: u32 = 100;
/// How soon a failed write is repeated.
pub(super) const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// The file of one pool.
#[derive(Debug)]
pub(super) struct TargetStore {
    file: String,
    /// Identifies the source, with any credentials in its URL. Targets stored for another source are
    /// ignored.
    source: String,
    /// The last error, so that it is reported only once.
    last_error: Option<String>,
    /// The SHA-256 of the last written text. A file with that content need not be parsed.
    last_written: Option<String>,
    /// When to repeat the last write, if that has failed.
    pub(super) retry_at: Option<Instant>,
}

impl TargetStore {
    pub(super) fn new(pool: &PoolName, source: &DiscoverySource) -> Self {
        let (key, value) = source.key_and_value();
        Self {
            file: format!("{pool}.targets.json"),
            source: format!("{key} {value}"),
            last_error: None,
            last_written: None,
            retry_at: None,
        }
    }

    /// The stored targets of this feed; none if there is no file.
    ///
    /// # Errors
    /// A log message, if the file exists but cannot be used.
    pub(super) async fn read(&self, dir: PathBuf) -> Result<Vec<Target>, String> {
        let path = dir.join(&self.file);
        let file = path.clone();
        let load = move || read_text(&file)?.as_deref().map(parse).transpose();
        let loaded = spawn_blocking(load).await;
        let (cause, fate) =
            match loaded.unwrap_or_else(|error| Err(LoadError::Io(io::Error::other(error)))) {
                Ok(None) => return Ok(Vec::new()),
                Ok(Some(stored)) if stored.is_of(&self.source) => {
                    return Ok(stored.targets);
                }
                Ok(Some(_)) => {
                    ("they are from another discovery source".to_owned(), "will be replaced")
                }
                Err(error) => (error.to_string(), "will not be overwritten"),
            };
        Err(format!(
            "the stored targets in {} are not used: {cause}; the pool waits for its discovery source, and the file {fate}",
            path.display()
        ))
    }

    /// Stores the targets. An existing file that cannot be used is renamed first. Returns what is
    /// wrong, if that is news.
    pub(super) async fn write(&mut self, dir: PathBuf, targets: &[Target]) -> Option<String> {
        let shown_source = url_without_credentials(&self.source);
        let mut members =
            vec![("version", FORMAT_VERSION.into()), ("feed", (*shown_source).into())];
        if shown_source != self.source {
            members.push(("feed_sha256", sha256(self.source.as_bytes()).into()));
        }
        let text = targets_to_json(targets, &members);
        let path = dir.join(&self.file);
        let shown = path.display().to_string();
        let last_written = self.last_written.take();
        let write = move || {
            let renamed = match back_up_if_unusable(&path, last_written.as_deref()) {
                Ok(renamed) => renamed,
                Err(error) => return (None, Err(error)),
            };
            let written = write_state(&path, &text, FileAccess::Umask);
            (renamed, written.map(|()| sha256(text.as_bytes())))
        };
        let outcome = spawn_blocking(write).await;
        let (renamed, written) =
            outcome.unwrap_or_else(|error| (None, Err(io::Error::other(error))));
        let error = written.map(|hash| self.last_written = Some(hash)).err();
        self.retry_at = error.is_some().then(|| Instant::now() + RETRY_INTERVAL);

        let problem = error.map(|error| {
            format!("its targets cannot be stored in {shown}: {}", describe_io_error(&error))
        });
        let is_new = problem != self.last_error;
        self.last_error.clone_from(&problem);
        renamed
            .into_iter()
            .chain(problem.filter(|_| is_new))
            .reduce(|first, second| format!("{first}; {second}"))
    }
}

/// The content of a valid file.
struct StoredTargets {
    source: String,
    /// The hash of the whole source, if `source` hides a part of it.
    source_sha256: Option<String>,
    targets: Vec<Target>,
}

impl StoredTargets {
    /// A text with hidden parts fits several sources, so without a hash it identifies none.
    fn is_of(&self, source: &str) -> bool {
        match &self.source_sha256 {
            Some(hash) => *hash == sha256(source.as_bytes()),
            None => self.source == source,
        }
    }
}

/// Why an existing file cannot be used.
#[derive(Debug, thiserror::Error)]
enum LoadError {
    #[error("the file cannot be read ({})", describe_io_error(.0))]
    Io(io::Error),
    #[error("the file is damaged ({0})")]
    Damaged(String),
    #[error(
        "the file has format version {0}, but this program supports only version {FORMAT_VERSION}"
    )]
    UnknownVersion(u64),
}

/// Returns `None` if the file does not exist.
fn read_text(path: &Path) -> Result<Option<Vec<u8>>, LoadError> {
    match WatchedFile::new(path.to_owned()).read_changed(MAX_FILE_BYTES as u64) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => {
            Ok(None)
        }
        result => result.map_err(LoadError::Io),
    }
}

fn parse(text: &[u8]) -> Result<StoredTargets, LoadError> {
    let json = parse_json(text, MAX_VALUES).map_err(|error| LoadError::Damaged(error.into()))?;
    // Release 0.1.0 wrote version 1 without this member.
    match json.get("version").map_or(Some(1), Json::as_u64) {
        Some(FORMAT_VERSION) => {}
        Some(version) => return Err(LoadError::UnknownVersion(version)),
        None => return Err(LoadError::Damaged("`version` is not a whole number".to_owned())),
    }
    let source =
        json["feed"].as_str().ok_or_else(|| LoadError::Damaged("it has no `feed`".to_owned()))?;
    let targets = targets_of_json(text).map_err(|error| LoadError::Damaged(error.into()))?;
    // Release 0.1.0 also stored socket paths with shell syntax.
    let list = listing::validate(TargetList { targets, skipped: Vec::new() });
    let targets = list.map_err(LoadError::Damaged)?.targets;
    let source_sha256 = json["feed_sha256"].as_str().map(str::to_owned);
    Ok(StoredTargets { source: source.to_owned(), source_sha256, targets })
}

/// Renames an unusable file to the first free `NAME.N.bak`, and returns a log message if it did.
///
/// # Errors
/// The file is still in place and must not be overwritten.
fn back_up_if_unusable(path: &Path, last_written: Option<&str>) -> io::Result<Option<String>> {
    let checked = read_text(path).and_then(|text| match text {
        Some(text) if last_written != Some(&sha256(&text)) => parse(&text).map(drop),
        _ => Ok(()),
    });
    let cause = match checked {
        Ok(()) => return Ok(None),
        // Errors such as EMFILE are transient, and the file may be valid.
        Err(LoadError::Io(error))
            if !matches!(error.kind(), ErrorKind::PermissionDenied | ErrorKind::Other) =>
        {
            return Err(error);
        }
        Err(cause) => cause,
    };
    let mut backups =
        (1..=MAX_BACKUPS).map(|number| path.with_extension(format!("json.{number}.bak")));
    let Some(backup) = backups.find(|backup| backup.symlink_metadata().is_err()) else {
        return Err(io::Error::other(format!(
            "{cause}, and it has {MAX_BACKUPS} backups already; remove them"
        )));
    };
    std::fs::rename(path, &backup)?;
    Ok(Some(format!(
        "{} was renamed to {} before storing new targets: {cause}",
        path.display(),
        backup.display()
    )))
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_testkit::TempDir;

    #[tokio::test]
    async fn stored_targets_are_used_only_for_the_same_source() {
        let dir = TempDir::new();
        let place = || dir.path().join("state");
        let pool = PoolName::new("app").unwrap();
        let targets = targets_of_json(br#"["a:1", {"address": "b:1", "weight": 3}]"#).unwrap();
        let mut store = TargetStore::new(&pool, &DiscoverySource::File("x.toml".into()));
        assert_eq!(store.read(place()).await.unwrap(), []);
        assert_eq!(store.write(place(), &targets).await, None);
        assert_eq!(store.read(place()).await.unwrap(), targets);
        let other =
            TargetStore::new(&pool, &DiscoverySource::File("y.toml".into())).read(place()).await;
        assert!(other.unwrap_err().contains("another discovery source"));
        let blocked = dir.write("blocked", "");
        let problem = store.write(blocked.clone(), &targets).await.unwrap();
        assert!(problem.starts_with("its targets cannot be stored in "), "{problem}");
        assert_eq!(store.write(blocked, &targets).await, None, "said once");
    }

    #[tokio::test]
    async fn foreign_files_neither_block_nor_get_overwritten() {
        let dir = TempDir::new();
        let place = || dir.path().to_owned();
        let dear = dir.write("dear", "dear");
        let made =
            std::process::Command::new("mkfifo").arg(place().join("app.targets.json")).status();
        assert!(made.unwrap().success());
        for name in
            ["app.targets.new".to_owned(), format!("app.targets.{}.new", std::process::id())]
        {
            std::os::unix::fs::symlink(&dear, place().join(name)).unwrap();
        }
        let targets = targets_of_json(br#"["a:1"]"#).unwrap();
        let mut store = TargetStore::new(
            &PoolName::new("app").unwrap(),
            &DiscoverySource::File("x.toml".into()),
        );
        assert!(store.read(place()).await.unwrap_err().contains("it is not a regular file"));
        assert!(store.write(place(), &targets).await.unwrap().contains("app.targets.json.1.bak"));
        assert_eq!(store.read(place()).await.unwrap(), targets);
        assert_eq!(std::fs::read_to_string(dear).unwrap(), "dear");
    }

    #[tokio::test]
    async fn sources_that_differ_only_in_a_credential_share_no_targets() {
        let dir = TempDir::new();
        let place = || dir.path().to_owned();
        let store = |key: &str| {
            let text = format!(
                "[listener.a]\nbind = ':1'\nprotocol = 'tcp'\npool = 'app'\n\
                 [pool.app]\ndiscover.http = 'http://127.0.0.1:1/?key={key}'"
            );
            let config = evenkeel_config::load(&text, "x", &evenkeel_config::EmptySource).unwrap();
            let pool = &config.pools[0];
            TargetStore::new(&pool.name, &pool.discover.as_ref().unwrap().discovery_source)
        };
        let targets = targets_of_json(br#"["a:1"]"#).unwrap();

        assert_eq!(store("staging").write(place(), &targets).await, None);
        assert_eq!(store("staging").read(place()).await.unwrap(), targets);
        assert!(
            store("live").read(place()).await.unwrap_err().contains("another discovery source")
        );
        let file = std::fs::read_to_string(place().join("app.targets.json")).unwrap();
        assert!(!file.contains("staging"), "{file}");
    }
}
