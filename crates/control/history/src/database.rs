//! Opens the file, and creates its tables.

use std::fs::{DirBuilder, OpenOptions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_telemetry::humanize::{cause, rfc3339};
use evenkeel_types::is_unsafe_char;
use rusqlite::{Connection, OpenFlags, Row, RowIndex, TransactionBehavior};

/// The version of `schema.sql`, in the file's `user_version`.
const VERSION: i64 = 1;
/// "EvKl", which tells our file from any other database.
const APPLICATION_ID: i64 = 0x4576_4b6c;
/// The other process of an upgrade holds the lock only for one transaction.
const BUSY_TIMEOUT: Duration = Duration::from_secs(2);

/// Why the history cannot be written or read.
#[derive(Debug, thiserror::Error)]
pub enum HistoryError {
    /// The configuration has no `history`.
    #[error("the history is off; set `history = true`")]
    Off,
    /// The file or its folder cannot be created.
    #[error("{}", cause(.0))]
    File(#[from] io::Error),
    /// SQLite has failed, as on a full disk or with a damaged file.
    #[error(transparent)]
    Database(#[from] rusqlite::Error),
    /// The file has tables of another program.
    #[error("the file is the database of another program")]
    Foreign,
    /// A later release has written the file.
    #[error("the file has format version {0}, but this release knows only version {VERSION}")]
    Newer(i64),
}

pub(crate) fn open_for_writing(path: &Path) -> Result<Connection, HistoryError> {
    if let Some(folder) = path.parent() {
        DirBuilder::new().recursive(true).mode(0o700).create(folder)?;
    }

    // SQLite gives its other files the permissions of this one. An existing file must not be opened
    // here, because closing it would release the locks of all connections of this process.
    match OpenOptions::new().write(true).create_new(true).mode(0o600).open(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error.into()),
        _ => {}
    }

    let mut connection = open(path, OpenFlags::SQLITE_OPEN_READ_WRITE)?;
    if !has_tables(&connection)? {
        create_tables(&mut connection)?;
    }

    // With a write-ahead log, a loss of power can undo the last transactions, but damages nothing.
    connection.execute_batch(
        "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL; PRAGMA secure_delete = ON;
         PRAGMA journal_size_limit = 4194304;",
    )?;
    Ok(connection)
}

/// `None` if nothing has been written yet.
pub(crate) fn open_for_reading(path: &Path) -> Result<Option<Connection>, HistoryError> {
    if !path.try_exists()? {
        return Ok(None);
    }

    let connection = open(path, OpenFlags::SQLITE_OPEN_READ_ONLY)?;
    Ok(has_tables(&connection)?.then_some(connection))
}

/// A database without rows, which stands for a file that does not exist yet.
pub(crate) fn empty() -> Result<Connection, HistoryError> {
    let mut connection = Connection::open_in_memory()?;
    create_tables(&mut connection)?;
    Ok(connection)
}

/// A time as events and problems have it. Such texts sort by time.
pub(crate) fn time_text(time_ms: u64) -> String {
    rfc3339(UNIX_EPOCH + Duration::from_millis(time_ms))
}

/// Text that is safe in a terminal, also for a user's own queries.
pub(crate) fn printable(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).replace(is_unsafe_char, "\u{fffd}")
}

/// Reads a column that cannot be negative. SQLite has only signed integers.
pub(crate) fn unsigned(row: &Row<'_>, column: impl RowIndex) -> rusqlite::Result<u64> {
    row.get(column).map(|value: i64| value.max(0).cast_unsigned())
}

/// A number as SQLite takes it.
pub(crate) fn signed(value: u64) -> i64 {
    value.try_into().unwrap_or(i64::MAX)
}

fn open(path: &Path, access: OpenFlags) -> rusqlite::Result<Connection> {
    let connection = Connection::open_with_flags(path, access | OpenFlags::SQLITE_OPEN_NO_MUTEX)?;
    connection.busy_timeout(BUSY_TIMEOUT)?;
    connection.execute_batch("PRAGMA temp_store = MEMORY")?;
    Ok(connection)
}

fn has_tables(connection: &Connection) -> Result<bool, HistoryError> {
    let sql = "SELECT application_id, user_version, (SELECT count(*) FROM sqlite_schema)
               FROM pragma_application_id, pragma_user_version";
    let found: (i64, i64, i64) = connection.query_row(sql, [], |row| row.try_into())?;

    match found {
        (APPLICATION_ID, VERSION, _) => Ok(true),
        (APPLICATION_ID, version, _) => Err(HistoryError::Newer(version)),
        (_, _, 0) => Ok(false),
        _ => Err(HistoryError::Foreign),
    }
}

fn create_tables(connection: &mut Connection) -> Result<(), HistoryError> {
    // This lets the file shrink, and works only before the first table exists.
    connection.execute_batch("PRAGMA auto_vacuum = INCREMENTAL")?;

    // Another process may have been faster.
    let transaction = connection.transaction_with_behavior(TransactionBehavior::Immediate)?;
    if !has_tables(&transaction)? {
        transaction.execute_batch(include_str!("schema.sql"))?;
        transaction.pragma_update(None, "application_id", APPLICATION_ID)?;
        transaction.pragma_update(None, "user_version", VERSION)?;
    }
    Ok(transaction.commit()?)
}
