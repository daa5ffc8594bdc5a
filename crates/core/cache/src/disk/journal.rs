//! Which of the responses on a disk are still valid.
//!
//! Responses and removals get rising serial numbers, and a removal covers only earlier responses. So it
//! takes effect at once, however many files there are, and is kept until a search has deleted them.
//!
//! ```text
//! evenkeel cache 1
//! serial N                  no response has a higher number
//! validate N                responses that were last validated before N must be validated again
//! pool N NAME ADDRESS...    the pool's responses from N on are valid; those of unlisted pools are not
//! purge N KIND TEXT ALIAS...
//! closed                    all removals so far are on the disk
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::record::Record;
use crate::purge::Purge;
use crate::second_level::Removal;
use crate::url::{escape, unescape};

const VERSION_LINE: &str = "evenkeel cache 1";
/// Each process has so many serial numbers, so they need not be written as they are used.
const SERIALS_PER_PROCESS: u64 = 1 << 40;
/// If the purges that are kept take more than this as text, validations replace the oldest ones.
const MAX_PURGE_BYTES: usize = 128 << 10;

/// The removals that apply to the responses on a disk.
#[derive(Debug, Clone, Default)]
pub struct Journal {
    serial: u64,
    last_reserved: u64,
    validate_before: u64,
    pools: BTreeMap<String, PoolVersion>,
    /// The oldest comes first.
    purges: Vec<KeptPurge>,
    /// The serial number of the last removal whose files may still exist.
    unswept: Option<u64>,
    was_closed: bool,
    has_changes: bool,
    has_overflowed: bool,
}

#[derive(Debug, Clone)]
struct PoolVersion {
    since: u64,
    addresses: BTreeSet<String>,
}

#[derive(Debug, Clone)]
struct KeptPurge {
    serial: u64,
    purge: Arc<Purge>,
    line: Arc<str>,
}

/// The purges that have followed a response.
#[derive(Debug)]
pub struct Purges(Vec<Arc<Purge>>);

impl Purges {
    /// Whether one of them removes it.
    pub fn cover(&self, record: &Record) -> bool {
        self.0.iter().any(|purge| purge.covers_url(record.url()) || purge.covers_tags(&record.head))
    }
}

impl Journal {
    /// `None` for another version, or anything else that [`Journal::encode`] does not write.
    pub fn decode(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        lines.next().filter(|line| *line == VERSION_LINE)?;

        let mut journal = Self::default();
        for line in lines {
            journal.decode_line(line)?;
        }

        journal.serial = journal.last_reserved;
        journal.unswept = journal.purges.last().map(|kept| kept.serial);
        Some(journal).filter(|journal| journal.serial < u64::MAX - 2 * SERIALS_PER_PROCESS)
    }

    /// Replaces a journal that is lost. The responses of `pools` stay, but each needs a validation.
    /// `serial` is the highest number in their records.
    pub fn recover(serial: u64, pools: BTreeMap<String, BTreeSet<String>>) -> Self {
        let version = |(name, addresses)| (name, PoolVersion { since: 0, addresses });

        Self {
            serial,
            last_reserved: serial,
            pools: pools.into_iter().map(version).collect(),
            ..Self::default()
        }
    }

    /// `is_closed`: all removals so far have reached the disk.
    pub fn encode(&self, is_closed: bool) -> String {
        let mut lines = vec![
            VERSION_LINE.to_owned(),
            format!("serial {}", self.last_reserved),
            format!("validate {}", self.validate_before),
        ];
        for (name, PoolVersion { since, addresses }) in &self.pools {
            let words: Vec<_> =
                [name].into_iter().chain(addresses).map(|own| escape(own)).collect();
            lines.push(format!("pool {since} {}", words.join(" ")));
        }

        lines.extend(self.purges.iter().map(|kept| format!("purge {} {}", kept.serial, kept.line)));
        lines.extend(is_closed.then(|| "closed".to_owned()));
        lines.join("\n") + "\n"
    }

    /// Continues it in a new process. The result must be written before any response. If removals may
    /// have been lost or missed, all responses so far need a validation.
    pub fn begin(&mut self, may_have_missed_purges: bool) {
        self.serial = self.last_reserved + 1;
        self.last_reserved += SERIALS_PER_PROCESS;

        if may_have_missed_purges || !self.was_closed {
            self.validate_before = self.serial;
        }
    }

    /// The serial number for a response of this pool. `addresses` lists its targets.
    pub fn next_serial(&mut self, pool: &str, addresses: impl FnOnce() -> BTreeSet<String>) -> u64 {
        self.serial += 1;
        if !self.pools.contains_key(pool) {
            let version = PoolVersion { since: self.serial, addresses: addresses() };
            self.pools.insert(pool.to_owned(), version);
            self.has_changes = true;
        }
        self.serial
    }

    /// Makes the selected responses invalid.
    pub fn remove(&mut self, removal: Removal) {
        self.serial += 1;
        match removal {
            Removal::Pool(name) if self.pools.remove(&name).is_some() => {}
            Removal::Purge(purge) if !self.pools.is_empty() => self.add_purge(purge),
            Removal::Unknown => self.replace_by_validation(self.serial),
            Removal::Pool(_) | Removal::Purge(_) => return,
        }

        self.unswept = Some(self.serial);
        self.has_changes = true;
    }

    /// The pools that have valid responses.
    pub fn pools(&self) -> Vec<String> {
        self.pools.keys().cloned().collect()
    }

    /// Notes the present targets of a pool; `None` if the pool does not exist. As in a reload, its
    /// responses become invalid if it has none of its earlier targets, but others.
    pub fn update_pool(&mut self, name: &str, addresses: Option<BTreeSet<String>>) {
        let Some(known) = self.pools.get_mut(name) else { return };
        match addresses {
            Some(addresses) if addresses == known.addresses => {}
            Some(addresses) if addresses.is_empty() || !addresses.is_disjoint(&known.addresses) => {
                known.addresses = addresses;
                self.has_changes = true;
            }
            _ => self.remove(Removal::Pool(name.to_owned())),
        }
    }

    /// The purges to test the response with this serial number against; `None` if it is invalid anyway.
    pub fn purges_for(&self, record: &Record, serial: u64) -> Option<Purges> {
        self.pools.get(&record.pool).filter(|pool| pool.since <= serial)?;

        let later = self.purges.iter().rev().take_while(|kept| kept.serial > serial);
        Some(Purges(later.map(|kept| Arc::clone(&kept.purge)).collect()))
    }

    /// Whether a removal of this response may have been lost or missed.
    pub fn needs_validation(&self, record: &Record) -> bool {
        record.validated < self.validate_before
    }

    /// The number below which responses must be searched for invalid ones, if that is due.
    pub fn unswept(&self) -> Option<u64> {
        self.unswept
    }

    /// Forgets the purges up to this number, whose files have been deleted durably.
    pub fn set_swept(&mut self, serial: u64) {
        self.has_changes |= self.purges.first().is_some_and(|kept| kept.serial <= serial);
        self.purges.retain(|kept| kept.serial > serial);
        self.unswept.take_if(|unswept| *unswept <= serial);
    }

    /// Returns true once after each change that must be written.
    pub fn take_changes(&mut self) -> bool {
        std::mem::take(&mut self.has_changes)
    }

    /// Returns true once after validations have replaced a purge.
    pub fn take_overflow(&mut self) -> bool {
        std::mem::take(&mut self.has_overflowed)
    }

    /// For a purge with this number, whose selection is not kept.
    fn replace_by_validation(&mut self, serial: u64) {
        self.validate_before = self.validate_before.max(serial);
        self.has_overflowed = true;
    }

    fn add_purge(&mut self, purge: Arc<Purge>) {
        if *purge == Purge::all() {
            self.purges.clear();
            self.pools.clear();
            return;
        }

        let line: Arc<str> = purge.encode().into();
        self.purges.retain(|kept| kept.line != line);
        self.purges.push(KeptPurge { serial: self.serial, purge, line });

        // The keyword and the number take up to 28 bytes.
        let size = |kept: &KeptPurge| kept.line.len() + 28;
        let mut bytes: usize = self.purges.iter().map(size).sum();
        while bytes > MAX_PURGE_BYTES {
            let oldest = self.purges.remove(0);
            bytes -= size(&oldest);
            self.replace_by_validation(oldest.serial);
        }
    }

    fn decode_line(&mut self, line: &str) -> Option<()> {
        if line == "closed" {
            self.was_closed = true;
            return Some(());
        }

        let mut parts = line.splitn(3, ' ');
        let keyword = parts.next()?;
        let serial = parts.next()?.parse().ok()?;
        match (keyword, parts.next()) {
            ("serial", None) => self.last_reserved = serial,
            ("validate", None) => self.validate_before = serial,
            ("pool", Some(rest)) => {
                let mut words = rest.split(' ').map(unescape);
                let name = words.next()??;
                let addresses = words.collect::<Option<_>>()?;
                self.pools.insert(name, PoolVersion { since: serial, addresses });
            }
            ("purge", Some(rest)) => {
                let purge = Arc::new(Purge::decode(rest)?);
                self.purges.push(KeptPurge { serial, purge, line: rest.into() });
            }
            _ => return None,
        }
        Some(())
    }
}
