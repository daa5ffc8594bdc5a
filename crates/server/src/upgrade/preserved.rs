//! What a reload keeps, and the new process of an upgrade needs before it loads its configuration
//! or queries any source. It has private keys, so it travels only over the upgrade channel.
//!
//! It is a list of records, each a list of fields of which the first is its kind. Each list item is
//! preceded by its length. The result is split into as many messages as it needs. Unknown kinds and
//! extra fields are skipped.

use std::num::NonZeroU16;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};
use std::{fmt, io};

use evenkeel_config::{Config, FileMode, InheritedFile, InheritedFiles, Privileges, WorkerCount};
use evenkeel_net::FdChannel;
use evenkeel_types::Capability;

use crate::config::revisions::{Revision, ScriptFiles};

/// Followed by the next part of the encoded state. An empty part ends it.
const PART: &[u8] = b"preserved\n";
/// A message has at most 64 KiB.
const MAX_PART_BYTES: usize = 60 << 10;

#[derive(Default)]
pub(crate) struct PreservedState {
    /// The value of `workers.count`.
    pub(crate) workers: Option<WorkerCount>,
    /// The value of `admin.mode`.
    pub(crate) admin_mode: Option<FileMode>,
    pub(crate) privileges: Option<Privileges>,
    pub(crate) files: InheritedFiles,
    /// The running configuration.
    pub(crate) config_text: Option<String>,
    /// The newest first.
    pub(crate) revisions: Vec<Revision>,
    /// After a rollback: the configuration of the file, and then the running one. Otherwise it is empty.
    pub(crate) rollback: Vec<Revision>,
    /// Only in a process that starts: the configuration of the file, if that stays withdrawn.
    pub(crate) withdrawn: Option<Arc<Config>>,
    /// See [`evenkeel_state::Registry::export_lookups`].
    pub(crate) lookups: Vec<String>,
    pub(crate) rate_limit_seed: Option<u64>,
    /// The parts received so far.
    pub(crate) received: Vec<u8>,
}

impl fmt::Debug for PreservedState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("PreservedState(secret)")
    }
}

impl PreservedState {
    /// Sends all of it.
    pub(crate) fn send(&self, to: &FdChannel) -> io::Result<()> {
        let encoded = self.encode();
        let mut parts = encoded.chunks(MAX_PART_BYTES).chain([&[][..]]);
        parts.try_for_each(|part| to.send([PART, part].concat(), &[]))
    }

    /// Handles a message, and returns whether it was a part of this state.
    pub(crate) fn receive(&mut self, message: &[u8]) -> bool {
        let Some(part) = message.strip_prefix(PART) else { return false };
        self.received.extend_from_slice(part);
        if part.is_empty() {
            for record in items(&std::mem::take(&mut self.received)) {
                self.decode(&items(record).collect::<Vec<_>>());
            }
        }
        true
    }

    fn encode(&self) -> Vec<u8> {
        let mut encoded = Vec::new();
        let mut add_bytes = |fields: &[&[u8]]| {
            let mut record = Vec::new();
            fields.iter().for_each(|field| push_item(&mut record, field));
            push_item(&mut encoded, &record);
        };
        for (entry, files) in &self.files.0 {
            for InheritedFile { name, pem, ocsp } in files {
                add_bytes(&[b"file", entry.as_bytes(), name.as_bytes(), pem, ocsp]);
            }
        }
        let mut add = |fields: &[&str]| {
            add_bytes(&fields.iter().map(|field| field.as_bytes()).collect::<Vec<_>>());
        };
        match self.workers {
            Some(WorkerCount::Fixed(count)) => add(&["workers", &count.to_string()]),
            Some(WorkerCount::Auto) => add(&["workers", "auto"]),
            None => {}
        }
        self.admin_mode.iter().for_each(|mode| add(&["admin-mode", &mode.to_string()]));
        if let Some(Privileges { user, group, chroot, keep, seccomp }) = &self.privileges {
            let keep: Vec<&str> = keep.iter().map(|capability| capability.as_str()).collect();
            add(&[
                "privileges",
                user.as_deref().unwrap_or_default(),
                group.as_deref().unwrap_or_default(),
                chroot.as_deref().and_then(|path| path.to_str()).unwrap_or_default(),
                &keep.join(" "),
                &seccomp.to_string(),
            ]);
        }
        self.config_text.iter().for_each(|text| add(&["config", text]));
        for (kind, revisions) in [("revision", &self.revisions), ("rollback", &self.rollback)] {
            let of_script = format!("{kind}-script");
            for Revision { text, scripts, until, changes } in revisions {
                let until_ms = until.duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
                add(&[kind, &text.to_toml(), &until_ms.to_string(), &changes.join("\n")]);
                scripts.iter().for_each(|(path, code)| add(&[&of_script, path, code]));
            }
        }
        self.lookups.iter().for_each(|record| add(&["lookup", record]));
        self.rate_limit_seed.iter().for_each(|seed| add(&["rate-limit-seed", &seed.to_string()]));
        encoded
    }

    /// Returns `None` for a record that cannot be used.
    fn decode(&mut self, fields: &[&[u8]]) -> Option<()> {
        match *fields {
            [b"file", entry, name, pem, ocsp, ..] => {
                let file =
                    InheritedFile { name: parsed(name)?, pem: pem.into(), ocsp: ocsp.into() };
                self.files.0.entry(parsed(entry)?).or_default().push(file);
            }
            [b"workers", count, ..] => {
                let count = parsed::<NonZeroU16>(count);
                self.workers = Some(count.map_or(WorkerCount::Auto, WorkerCount::Fixed));
            }
            [b"admin-mode", mode, ..] => self.admin_mode = parsed(mode),
            [b"privileges", user, group, chroot, keep, seccomp, ..] => {
                let optional = |field| parsed::<String>(field).filter(|text| !text.is_empty());
                let capability =
                    |name: &str| Capability::ALL.iter().copied().find(|one| one.as_str() == name);
                self.privileges = Some(Privileges {
                    user: optional(user),
                    group: optional(group),
                    chroot: optional(chroot).map(Into::into),
                    keep: parsed::<String>(keep)?.split(' ').filter_map(capability).collect(),
                    seccomp: parsed(seccomp)?,
                });
            }
            [b"config", text, ..] => self.config_text = parsed(text),
            [kind @ (b"revision" | b"rollback"), text, until_ms, changes, ..] => {
                self.revisions_of(kind).push(Revision {
                    text: str::from_utf8(text).ok()?.into(),
                    scripts: ScriptFiles::new(),
                    until: UNIX_EPOCH.checked_add(Duration::from_millis(parsed(until_ms)?))?,
                    changes: parsed::<String>(changes)?.lines().map(str::to_owned).collect(),
                });
            }
            [kind @ (b"revision-script" | b"rollback-script"), path, code, ..] => {
                self.revisions_of(kind).last_mut()?.scripts.insert(parsed(path)?, parsed(code)?);
            }
            [b"lookup", record, ..] => self.lookups.push(parsed(record)?),
            [b"rate-limit-seed", seed, ..] => self.rate_limit_seed = parsed(seed),
            _ => return None,
        }
        Some(())
    }

    fn revisions_of(&mut self, kind: &[u8]) -> &mut Vec<Revision> {
        if kind.starts_with(b"rollback") { &mut self.rollback } else { &mut self.revisions }
    }
}

fn push_item(list: &mut Vec<u8>, item: &[u8]) {
    list.extend((item.len() as u64).to_be_bytes());
    list.extend_from_slice(item);
}

/// The items of a list, up to the first incomplete one.
fn items(mut list: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (length, rest) = list.split_first_chunk::<8>()?;
        let (item, rest) = rest.split_at_checked(u64::from_be_bytes(*length).try_into().ok()?)?;
        list = rest;
        Some(item)
    })
}

fn parsed<T: FromStr>(field: &[u8]) -> Option<T> {
    str::from_utf8(field).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample() -> PreservedState {
        let file = InheritedFile { name: "a.pem".into(), pem: vec![7; 100_000], ocsp: vec![0xff] };
        PreservedState {
            workers: Some(WorkerCount::Auto),
            admin_mode: Some(FileMode::PRIVATE),
            privileges: Some(Privileges {
                user: Some("lb".into()),
                group: None,
                chroot: Some("/jail".into()),
                keep: vec![Capability::NetRaw, Capability::NetAdmin],
                seccomp: true,
            }),
            files: InheritedFiles([("entry".to_owned(), vec![file])].into()),
            config_text: Some("watch = true\n".into()),
            revisions: vec![Revision {
                text: "watch = false\n".into(),
                scripts: [("a.lua".into(), "return".into())].into(),
                until: UNIX_EPOCH + Duration::from_secs(9),
                changes: vec!["one".into(), "two".into()],
            }],
            lookups: vec!["addresses\na.test\n::1".into()],
            rate_limit_seed: Some(u64::MAX),
            ..PreservedState::default()
        }
    }

    #[test]
    fn a_state_larger_than_a_message_arrives_whole() {
        let (ours, theirs) = FdChannel::pair().unwrap();
        let sending = std::thread::spawn(move || sample().send(&ours).unwrap());
        let mut state = PreservedState::default();
        while let Some((message, _)) = theirs.receive().unwrap() {
            assert!(state.receive(&message));
        }
        sending.join().unwrap();
        assert_eq!(state.privileges, sample().privileges);
        assert!(state.encode() == sample().encode());
    }

    #[test]
    fn unknown_and_incomplete_records_are_skipped() {
        let mut list = Vec::new();
        let records: [&[&str]; 3] = [&["later"], &["file", "cut"], &["config", "text", "more"]];
        for fields in records {
            let mut record = Vec::new();
            fields.iter().for_each(|field| push_item(&mut record, field.as_bytes()));
            push_item(&mut list, &record);
        }
        list.extend([0xff; 9]);
        let mut state = PreservedState::default();
        assert!(state.receive(&[PART, &list].concat()) && state.receive(PART));
        assert!(!state.receive(b"end"));
        assert_eq!((state.config_text.as_deref(), state.files.0.len()), (Some("text"), 0));
    }
}
