//! A table of the result: keys with their values, and the lines of the original that they come from.
//!
//! The rule: the last value of a key wins, and keeps the line that has set it. Lines only feed
//! comments and notes, so two tables are equal if they have the same keys and values in the same
//! order. For example, HAProxy's
//!
//! ```text
//! 1  retries 2
//! 2  balance random      become      algorithm = "random"   # line 2
//! 3  retries 5                       retry.attempts = 5     # line 3
//! ```
//!
//! A path stands for a key and all keys below it: this table [has](Table::has) `retry`.

mod block;
mod headers;
mod settings;

use std::collections::BTreeSet;
use std::rc::Rc;

use evenkeel_config::{Data, Value};
use evenkeel_translation::fail_closed::STATUS_IN_FILES;

pub(crate) use self::block::{Block, Header, Item, Origin, Style};
use self::headers::Responses;
pub(crate) use self::headers::{HeaderChange, Side};
pub(crate) use self::settings::{MAX_TIMEOUT_MS, PATH_REWRITES};
use crate::statement::{Line, Status};
use crate::values::strings;

/// The part of a path that [`Key::name`] replaces.
pub(crate) const NAME: &str = "NAME";

/// Stands for "unlimited", which routes have no keyword for.
pub(crate) const UNLIMITED_BYTES: u64 = 1 << 53;

/// `Err` is a local response that ends processing.
pub(crate) type RuleResult<T = ()> = Result<T, Table>;

/// The keys and values of a table without their lines, as the key of a map.
pub(crate) type Content = Vec<(Key, Value)>;

#[derive(Debug, Clone, Default)]
pub(crate) struct Table {
    /// What the table as a whole comes from.
    lines: Vec<Line>,
    /// The addresses of `lines`.
    cited: BTreeSet<usize>,
    entries: Vec<Entry>,
    /// The names in `headers.SIDE.remove`, one entry each. Lookups by path do not see them.
    removals: Vec<Entry>,
    /// Only while rules are explored. Afterwards these are routes of their own, which `next_route` names.
    pub(crate) next_routes: Vec<NextRoute>,
}

/// What responds in place of some errors of a route.
#[derive(Debug, Clone)]
pub(crate) struct NextRoute {
    pub(crate) statuses: Vec<u64>,
    pub(crate) table: Table,
    /// A single route that does the same as both, if there is one.
    pub(crate) joined: Option<Table>,
    /// The line that leads there.
    pub(crate) line: Line,
}

impl PartialEq for NextRoute {
    fn eq(&self, other: &Self) -> bool {
        self.statuses == other.statuses && self.table == other.table
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Entry {
    pub(crate) key: Key,
    pub(crate) value: Value,
    pub(crate) line: Line,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    /// From `key!`, such as `fastcgi.params.NAME`.
    pub(crate) path: &'static str,
    /// A name from the original, which may have any characters.
    pub(crate) name: String,
    responses: Responses,
}

impl Key {
    pub(crate) fn named(path: &'static str, name: &str) -> Self {
        Self { path, name: name.to_owned(), responses: Responses::default() }
    }

    /// Whether this is the key at `path`, or one below it. The empty path has all keys.
    pub(crate) fn is_within(&self, path: &str) -> bool {
        let Some(rest) = self.path.strip_prefix(path) else { return false };
        path.is_empty() || rest.is_empty() || rest.starts_with('.')
    }
}

impl From<&'static str> for Key {
    fn from(path: &'static str) -> Self {
        Self::named(path, "")
    }
}

impl Entry {
    fn mentions(&self, text: &str) -> bool {
        strings(&self.value).iter().any(|string| string.contains(text))
    }
}

impl PartialEq for Table {
    fn eq(&self, other: &Self) -> bool {
        self.pairs().eq(other.pairs()) && self.next_routes == other.next_routes
    }
}

/// Writing keys.
impl Table {
    /// A local response.
    pub(crate) fn response(status: u64, line: &Line) -> Self {
        let mut table = Self::default();
        table.set(key!("respond.status"), status, line);
        table
    }

    /// A rejection in place of a line that cannot be translated.
    pub(crate) fn closed(line: &Line, why: &str) -> Self {
        line.note(Status::Closed, why);
        Self::response(STATUS_IN_FILES, line)
    }

    pub(crate) fn set(&mut self, key: impl Into<Key>, value: impl Into<Value>, line: &Line) {
        put(&mut self.entries, Entry { key: key.into(), value: value.into(), line: line.clone() });
    }

    pub(crate) fn unset(&mut self, path: &str) {
        self.entries.retain(|entry| !entry.key.is_within(path));
    }

    /// Adds the keys of `other`, which win over those of this table.
    pub(crate) fn extend(&mut self, other: &Self) {
        self.cite_lines(other);
        for entry in &other.entries {
            put(&mut self.entries, entry.clone());
        }
        for removal in &other.removals {
            put(&mut self.removals, removal.clone());
        }
        self.next_routes.extend_from_slice(&other.next_routes);
    }

    /// Moves the keys and header removals within `path` to a new table.
    pub(crate) fn take(&mut self, path: &str) -> Self {
        let entries = self.entries.extract_if(.., |entry| entry.key.is_within(path)).collect();
        let removals = self.removals.extract_if(.., |entry| entry.key.is_within(path)).collect();
        Self { entries, removals, ..Self::default() }
    }

    /// Replaces all keys by one, which gets the line of the last.
    pub(crate) fn replace_all(&mut self, path: &'static str, value: &str) {
        if let Some(last) = self.take("").entries.pop() {
            self.set(path, value, &last.line);
        }
    }

    /// Lets another route respond in place of some errors.
    pub(crate) fn hand_over(&mut self, mut next: NextRoute) {
        // Only the first location with a limit counts a request.
        if self.has(key!("rate_limit")) {
            next.table.take(key!("rate_limit")).mark_cited();
        }
        self.next_routes.push(next);
    }

    pub(crate) fn entries_mut(&mut self) -> &mut [Entry] {
        &mut self.entries
    }
}

/// Reading keys.
impl Table {
    pub(crate) fn has_keys(&self) -> bool {
        !self.entries.is_empty()
    }

    pub(crate) fn has(&self, path: &str) -> bool {
        self.within(path).next().is_some()
    }

    pub(crate) fn value(&self, path: &str) -> Option<&Value> {
        Some(&self.entry(path)?.value)
    }

    pub(crate) fn string(&self, path: &str) -> Option<&str> {
        self.value(path)?.data.as_str()
    }

    pub(crate) fn flag(&self, path: &str) -> Option<bool> {
        self.value(path)?.data.as_bool()
    }

    pub(crate) fn number(&self, path: &str) -> Option<u64> {
        let Data::Integer(number) = self.value(path)?.data else { return None };
        number.try_into().ok()
    }

    /// The status of a route's local response.
    pub(crate) fn status(&self) -> Option<u64> {
        self.number(key!("respond.status"))
    }

    pub(crate) fn is_rejection(&self) -> bool {
        self.status() >= Some(400)
    }

    /// Whether a string in any value contains `text`.
    pub(crate) fn mentions(&self, text: &str) -> bool {
        self.entries.iter().any(|entry| entry.mentions(text))
            || self.next_routes.iter().any(|next| next.table.mentions(text))
    }

    /// Whether a template has a group of its route's regular expression, so that no other route
    /// can share it.
    pub(crate) fn uses_groups(&self) -> bool {
        self.mentions("${")
    }

    /// A copy of the keys within `paths`, in the order of those.
    pub(crate) fn part(&self, paths: &[&str]) -> Self {
        let entries = paths.iter().flat_map(|path| self.within(path));
        Self { entries: entries.cloned().collect(), ..Self::default() }
    }

    /// A copy of what [`Self::take`] would move.
    pub(crate) fn copy_within(&self, path: &str) -> Self {
        let removals = self.removals.iter().filter(|entry| entry.key.is_within(path));
        Self { removals: removals.cloned().collect(), ..self.part(&[path]) }
    }

    /// A copy of the keys with this [name](Key::name).
    pub(crate) fn named(&self, name: &str) -> Self {
        let entries = self.entries.iter().filter(|entry| entry.key.name == name);
        Self { entries: entries.cloned().collect(), ..Self::default() }
    }

    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&Key, &Value)> {
        self.entries.iter().chain(&self.removals).map(|entry| (&entry.key, &entry.value))
    }

    pub(crate) fn content(&self) -> Content {
        self.pairs().map(|(key, value)| (key.clone(), value.clone())).collect()
    }

    fn entry(&self, path: &str) -> Option<&Entry> {
        self.entries.iter().find(|entry| entry.key.path == path)
    }

    fn within(&self, path: &str) -> impl Iterator<Item = &Entry> {
        self.entries.iter().filter(move |entry| entry.key.is_within(path))
    }
}

/// Accounting for the lines of the original. A line that is never cited gets a note.
impl Table {
    /// Quotes a line above the table, once.
    pub(crate) fn cite(&mut self, line: &Line) {
        if self.cited.insert(Rc::as_ptr(line).addr()) {
            self.lines.push(line.clone());
        }
    }

    /// Cites what another table as a whole comes from.
    pub(crate) fn cite_lines(&mut self, other: &Self) {
        for line in &other.lines {
            self.cite(line);
        }
    }

    /// Also cites the lines of the other table's keys.
    pub(crate) fn cite_all(&mut self, other: &Self) {
        self.cite_lines(other);
        for entry in &other.entries {
            self.cite(&entry.line);
        }
    }

    /// Accounts for the lines of keys that an equal table has in the result.
    pub(crate) fn mark_cited(&self) {
        for entry in self.entries.iter().chain(&self.removals) {
            drop(entry.line.cite());
        }
    }

    /// The line that a key comes from.
    pub(crate) fn line(&self, path: &str) -> Option<&Line> {
        Some(&self.entry(path)?.line)
    }

    /// The last line that the table as a whole comes from, such as its `location`.
    pub(crate) fn block_line(&self) -> Option<&Line> {
        self.lines.last()
    }

    /// The line for a note about the whole table.
    pub(crate) fn source(&self) -> Option<&Line> {
        self.entries.first().map(|entry| &entry.line).or(self.lines.last())
    }
}

/// Appends an entry, and drops an earlier one with its key.
fn put(entries: &mut Vec<Entry>, new: Entry) {
    entries.retain(|entry| entry.key != new.key);
    entries.push(new);
}
