//! An entry of the table on its way to another process: a peer, or the other side of an upgrade.
//!
//! Clocks differ, so times travel as what remains. Further fields are ignored.
//!
//! ```text
//! LISTENER|* NETWORK COUNTER NODE REMAINING_MS KEPT_MS shared|local CAUSE|*
//! ```

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use crate::ban::{Ban, BanKey, Cause};
use crate::network::{display_network, parse_network};

const ABSENT: &str = "*";

/// A ban, or the lifting of one. Its text form is one line of at most 250 bytes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BanRecord {
    pub(crate) ban: Ban,
    pub(crate) version: Version,
    /// How long it must be remembered.
    pub(crate) kept_for: Duration,
}

/// A line that is not a [`BanRecord`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the record of a ban is malformed")]
pub struct MalformedRecord;

/// Of two changes to one key, the one with the higher version wins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Version {
    pub(crate) counter: u64,
    pub(crate) node: u64,
}

impl Version {
    /// The counter follows the time of day in milliseconds, so it also tells when the change was made.
    pub(crate) fn unix_time(self) -> u64 {
        self.counter / 1_000
    }
}

impl BanRecord {
    /// Whether an operator has added or lifted the ban.
    pub fn is_by_operator(&self) -> bool {
        self.ban.cause.is_none()
    }

    /// The ban, which may have been lifted.
    pub fn ban(&self) -> &Ban {
        &self.ban
    }

    /// The record as it was `elapsed` ago, had it existed then.
    #[must_use]
    pub fn before(mut self, elapsed: Duration) -> Self {
        self.kept_for += elapsed;
        // A ban that is lifted has nothing left at any time.
        if !self.ban.remaining.is_zero() {
            self.ban.remaining += elapsed;
        }
        self
    }

    /// The record as it is after `elapsed`; `None` if it need not be remembered that long.
    pub fn after(mut self, elapsed: Duration) -> Option<Self> {
        self.kept_for = self.kept_for.checked_sub(elapsed)?;
        self.ban.remaining = self.ban.remaining.saturating_sub(elapsed);
        Some(self)
    }
}

impl fmt::Display for BanRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Ban { key, remaining, cause, .. } = &self.ban;
        let Version { counter, node } = self.version;
        let listener = key.listener.as_ref().map_or(ABSENT, |name| name.as_str());
        let network = display_network(key.network);
        let remaining_ms = remaining.as_millis();
        let kept_ms = self.kept_for.as_millis();
        let scope = if key.is_shared { "shared" } else { "local" };

        write!(f, "{listener} {network} {counter} {node} {remaining_ms} {kept_ms} {scope} ")?;
        match cause {
            Some(cause) => cause.fmt(f),
            None => f.write_str(ABSENT),
        }
    }
}

impl FromStr for BanRecord {
    type Err = MalformedRecord;

    fn from_str(line: &str) -> Result<Self, MalformedRecord> {
        let fields: Vec<&str> = line.split(' ').collect();
        let [listener, network, counter, node, remaining_ms, kept_ms, scope, cause, ..] =
            fields[..]
        else {
            return Err(MalformedRecord);
        };

        let key = BanKey {
            network: parse_network(network).map_err(|_| MalformedRecord)?,
            listener: optional(listener).map(parse).transpose()?,
            is_shared: scope == "shared",
        };
        let remaining = Duration::from_millis(parse(remaining_ms)?);
        let version = Version { counter: parse(counter)?, node: parse(node)? };
        let cause = optional(cause).map(Cause::from);

        Ok(Self {
            ban: Ban { key, remaining, since: version.unix_time(), cause },
            version,
            kept_for: Duration::from_millis(parse(kept_ms)?),
        })
    }
}

fn optional(field: &str) -> Option<&str> {
    (field != ABSENT).then_some(field)
}

fn parse<T: FromStr>(field: &str) -> Result<T, MalformedRecord> {
    field.parse().map_err(|_| MalformedRecord)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stored_record_ends_when_its_ban_would_have() {
        let record: BanRecord = "* 192.0.2.7 5 9 2000 9000 shared *".parse().unwrap();
        let after = |seconds| Some(record.clone().after(Duration::from_secs(seconds))?.to_string());

        assert_eq!(after(1).unwrap(), "* 192.0.2.7 5 9 1000 8000 shared *");
        assert_eq!(after(3).unwrap(), "* 192.0.2.7 5 9 0 6000 shared *");
        assert_eq!(after(10), None);
    }

    #[test]
    fn records_keep_their_text_and_tolerate_newer_releases() {
        for line in [
            "* 192.0.2.7 5 9 0 60000 shared *",
            "web 2001:db8::/64 5 9 1000 2000 local rate-limited",
            "web 192.0.2.0/24 5 9 1000 1000 shared a-future-reason",
        ] {
            let record: BanRecord = line.parse().unwrap();
            assert_eq!(record.to_string(), line);
            assert_eq!(format!("{line} more").parse(), Ok(record));
        }

        for line in ["", "* ::1 5 9 0 1 shared", "* a 5 9 0 1 shared *", "* ::1 5 9 -1 1 shared *"]
        {
            assert_eq!(line.parse::<BanRecord>(), Err(MalformedRecord), "{line}");
        }
    }
}
