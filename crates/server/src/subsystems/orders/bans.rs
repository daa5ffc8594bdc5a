//! The file with an operator's bans.
//!
//! It has a line with its version, one with a time in milliseconds, and then one [`BanRecord`] per line, as
//! of that time. Records keep their versions, so a change is appended, and a ban that another node has
//! lifted meanwhile stays lifted.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_bans::{BanRecord, Bans, ChangeCursor};
use evenkeel_disk::{FileAccess, write_state};
use tracing::warn;

use crate::config::loader::read_regular;

const VERSION_LINE: &str = "evenkeel bans 1";
/// A full table of bans fits, with the changes that may follow it.
const MAX_FILE_BYTES: usize = 64 << 20;
/// The file is written anew once it has as many appended records as others, and at least this many.
const MIN_APPENDED: usize = 1_000;

/// Keeps the file up to date. Its functions block.
#[derive(Debug, Default)]
pub(super) struct BansWriter {
    cursor: ChangeCursor,
    /// The file that has all changes up to the cursor.
    written: Option<WrittenFile>,
}

#[derive(Debug)]
struct WrittenFile {
    path: PathBuf,
    /// The time in its heading.
    time: Duration,
    /// How many more records may be appended.
    room: usize,
}

impl BansWriter {
    /// Returns whether there is a file.
    pub(super) fn store(&mut self, bans: &Bans, path: &Path) -> io::Result<bool> {
        let changes = by_operator(bans.records(&mut self.cursor));
        if let Some(mut file) = self.written.take()
            && file.path == path
            && changes.len() <= file.room
            && file.append(changes).is_ok()
        {
            self.written = Some(file);
            return Ok(true);
        }

        // Without records, those in the file have expired, since a lifted ban has one too.
        let records = by_operator(bans.records(&mut ChangeCursor::default()));
        if records.is_empty() {
            return Ok(false);
        }

        let time = now();
        let text = format!("{VERSION_LINE}\n{}\n{}", time.as_millis(), lines(records.iter()));
        // The file has no secret. If only its owner could read it, a change of the account would lift the bans.
        write_state(path, &text, FileAccess::Umask)?;

        let room = records.len().max(MIN_APPENDED);
        self.written = Some(WrittenFile { path: path.to_owned(), time, room });
        Ok(true)
    }
}

impl WrittenFile {
    fn append(&mut self, changes: Vec<BanRecord>) -> io::Result<()> {
        if changes.is_empty() {
            return Ok(());
        }
        self.room -= changes.len();

        let elapsed = now().saturating_sub(self.time);
        let text = lines(changes.into_iter().map(|record| record.before(elapsed)));
        let mut file = File::options().append(true).open(&self.path)?;
        file.write_all(text.as_bytes())?;
        file.sync_data()
    }
}

pub(super) fn read(path: &Path) -> Vec<BanRecord> {
    let text = match read_regular(path, MAX_FILE_BYTES) {
        Ok(text) => text,
        Err(_) if !path.exists() => return Vec::new(),
        Err(error) => {
            warn!(%error, "the bans in {} cannot be read, and are not applied", path.display());
            return Vec::new();
        }
    };
    let mut lines = text.lines();

    let (Some(VERSION_LINE), Some(Ok(written_ms))) = (lines.next(), lines.next().map(str::parse))
    else {
        warn!("the bans in {} have an unknown format, and are not applied", path.display());
        return Vec::new();
    };

    // A line that a crash has cut does not end like the record of an operator.
    let elapsed = now().saturating_sub(Duration::from_millis(written_ms));
    by_operator(lines.filter_map(|line| line.parse::<BanRecord>().ok()?.after(elapsed)).collect())
}

fn by_operator(mut records: Vec<BanRecord>) -> Vec<BanRecord> {
    records.retain(BanRecord::is_by_operator);
    records
}

fn lines(records: impl Iterator<Item = impl ToString>) -> String {
    records.map(|record| record.to_string() + "\n").collect()
}

fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}
