//! Keeps the last adopted answer of a feed on disk, for the next start.

use std::io;
use std::path::{Path, PathBuf};

use evenkeel_base::PoolName;
use evenkeel_config::limits::MAX_FILE_BYTES;
use evenkeel_config::{Feed, Target, targets_of_json, targets_to_json};
use serde_json::Value as Json;

use crate::system::{Watched, said};

/// The file of one pool.
#[derive(Debug)]
pub(super) struct Store {
    file: String,
    /// What the targets are from. Those of another feed are not used.
    feed: String,
    /// The last trouble, which is reported once.
    trouble: Option<String>,
}

impl Store {
    pub(super) fn new(pool: &PoolName, feed: &Feed) -> Self {
        let (key, value) = feed.written();
        Self { file: format!("{pool}.targets.json"), feed: format!("{key} {value}"), trouble: None }
    }

    /// The stored targets of this feed, if there are any.
    pub(super) async fn read(&self, dir: PathBuf) -> Vec<Target> {
        let (path, feed) = (dir.join(&self.file), self.feed.clone());
        let read = move || {
            let text = Watched::new(path).read_changed(MAX_FILE_BYTES as u64).ok()??;
            let json: Json = serde_json::from_slice(&text).ok()?;
            (json["feed"] == feed.as_str()).then(|| targets_of_json(&text).ok())?
        };
        tokio::task::spawn_blocking(read).await.ok().flatten().unwrap_or_default()
    }

    /// Stores the targets. Returns what is wrong, if that is news.
    pub(super) async fn write(&mut self, dir: PathBuf, targets: &[Target]) -> Option<String> {
        let text = targets_to_json(targets, &[("feed", &self.feed)]);
        let path = dir.join(&self.file);
        let shown = path.display().to_string();
        let written = tokio::task::spawn_blocking(move || replace(&dir, &path, &text)).await;
        let error = written.unwrap_or_else(|error| Err(io::Error::other(error))).err();
        let trouble = error.map(|error| format!("its targets cannot be stored in {shown}: {}", said(&error)));
        let is_news = trouble != self.trouble;
        self.trouble.clone_from(&trouble);
        trouble.filter(|_| is_news)
    }
}

/// Replaces the file by renaming, so that a crash leaves the old text or the new one.
fn replace(dir: &Path, path: &Path, text: &str) -> io::Result<()> {
    std::fs::create_dir_all(dir)?;
    evenkeel_net::replace_file(path, text, None)
}

#[cfg(test)]
mod tests {
    use super::*;
    use evenkeel_testkit::TempDir;

    #[tokio::test]
    async fn targets_are_those_of_the_same_feed() {
        let dir = TempDir::new();
        let place = || dir.path().join("state");
        let pool = PoolName::new("app").unwrap();
        let targets = targets_of_json(br#"["a:1", {"address": "b:1", "weight": 3}]"#).unwrap();
        let mut store = Store::new(&pool, &Feed::File("x.toml".into()));
        assert_eq!(store.read(place()).await, []);
        assert_eq!(store.write(place(), &targets).await, None);
        assert_eq!(store.read(place()).await, targets);
        assert_eq!(Store::new(&pool, &Feed::File("y.toml".into())).read(place()).await, []);
        let blocked = dir.write("blocked", "");
        let trouble = store.write(blocked.clone(), &targets).await.unwrap();
        assert!(trouble.starts_with("its targets cannot be stored in "), "{trouble}");
        assert_eq!(store.write(blocked, &targets).await, None, "said once");
    }

    #[tokio::test]
    async fn what_others_left_in_the_folder_is_neither_waited_for_nor_written_to() {
        let dir = TempDir::new();
        let (place, dear) = (|| dir.path().to_owned(), dir.write("dear", "dear"));
        let made = std::process::Command::new("mkfifo").arg(place().join("app.targets.json")).status();
        assert!(made.unwrap().success());
        for name in ["app.targets.new".to_owned(), format!("app.targets.{}.new", std::process::id())] {
            std::os::unix::fs::symlink(&dear, place().join(name)).unwrap();
        }
        let targets = targets_of_json(br#"["a:1"]"#).unwrap();
        let mut store = Store::new(&PoolName::new("app").unwrap(), &Feed::File("x.toml".into()));
        assert_eq!(store.read(place()).await, []);
        assert_eq!(store.write(place(), &targets).await, None);
        assert_eq!(store.read(place()).await, targets);
        assert_eq!(std::fs::read_to_string(dear).unwrap(), "dear");
    }
}
