//! The stored state of a name: one file per CA, `CA/NAME.json`.
//!
//! A CA's folder is named after its directory URL. Renaming an issuer therefore orders nothing, and
//! a staging certificate is never taken for a real one.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use evenkeel_config::{CertificateName, IssuerChoice};
use evenkeel_tls::{Certificate, sha256};
use serde::{Deserialize, Serialize};

use super::files::{self, StorageError, blocking};
use crate::clock::unix_time;
use crate::schedule::{Failure, Lifetime, MINUTE, Renewal, ValidationBudget};

/// Leaves room for suffixes within the 255 bytes of a file name.
const MAX_STEM_BYTES: usize = 200;
/// Enough for one order, after a revocation.
const REPLACEMENT_TIME: i64 = 10 * MINUTE;

/// One name at one CA.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Record {
    #[serde(skip)]
    pub(crate) folder: String,
    /// The certificate has not been written yet.
    #[serde(skip)]
    pub(crate) is_unsaved: bool,
    // Must be present, so that a damaged key is not taken for a missing certificate.
    #[serde(deserialize_with = "Option::deserialize")]
    pub(crate) issued: Option<Issued>,
    pub(crate) order: Option<PendingOrder>,
    pub(crate) failure: Option<Failure>,
    /// The challenge that has worked last.
    pub(crate) challenge: Option<String>,
    #[serde(default)]
    pub(crate) validations: ValidationBudget,
    /// How many validations with dns-01 have failed since the last certificate.
    #[serde(default)]
    pub(crate) dns_failures: u32,
}

/// A certificate with its renewal time.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Issued {
    #[serde(with = "pem")]
    pub(crate) certificate: Arc<Certificate>,
    /// The URL of the account that has ordered it.
    pub(crate) account: Option<String>,
    /// The node that has ordered it, if that had peers.
    #[serde(default)]
    pub(crate) owner: Option<String>,
    pub(crate) obtained_at: i64,
    pub(crate) renew_at: i64,
    /// The CA's renewal window, from which `renew_at` was drawn.
    pub(crate) window: Option<Range<i64>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) revoked_at: Option<i64>,
}

/// Orders the states of a name's certificate. A revoked one is newer than the same one before.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Revision {
    pub(crate) obtained_at: i64,
    pub(crate) is_revoked: bool,
}

/// Stored before the CA issues anything, so that a later process can fetch the certificate.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct PendingOrder {
    pub(crate) url: String,
    /// The certificate's private key, in PEM format.
    pub(crate) key: String,
    pub(crate) challenge: String,
    pub(crate) created_at: i64,
}

/// An account at one CA: `CA/_account.json`.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct StoredAccount {
    pub(crate) url: String,
    /// PKCS#8, in Base64.
    pub(crate) key: String,
    pub(crate) email: Option<String>,
    /// A digest of the `eab` with which it was registered.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) binding: Option<String>,
}

/// The records of one name at all CAs, including those that are no longer configured.
pub(crate) struct Records {
    pub(crate) name: CertificateName,
    pub(crate) root: Arc<Path>,
    pub(crate) all: Vec<Record>,
}

impl Record {
    /// Its certificate, unless that has expired.
    pub(crate) fn valid(&self, now: i64) -> Option<&Issued> {
        self.issued.as_ref().filter(|issued| now < issued.certificate.not_after())
    }

    /// When `count` more validations may fail.
    pub(crate) fn validations_at(&self, count: i64, now: i64) -> i64 {
        self.validations.available_at(count, self.lifetime(), now)
    }

    pub(crate) fn count_failed_validation(&mut self, now: i64) {
        self.validations.take(self.lifetime(), now);
    }

    pub(crate) fn merge_validations(&mut self, other: &Self) {
        self.validations = self.validations.merged(other.validations, unix_time());
    }

    fn lifetime(&self) -> Option<Lifetime> {
        self.issued.as_ref().map(|issued| issued.renewal().lifetime)
    }

    /// The state of its certificate, and when an attempt has last failed.
    fn progress(&self) -> (Option<Revision>, Option<i64>) {
        (self.issued.as_ref().map(Issued::revision), self.failure.as_ref().map(|one| one.failed_at))
    }

    pub(crate) fn order_time(&self) -> Option<i64> {
        self.order.as_ref().map(|order| order.created_at)
    }
}

/// Takes a copy from another node or task, if it is newer. Returns whether it was.
pub(crate) fn merge_replica(all: &mut Vec<Record>, replica: &Record) -> bool {
    let Some(own) = all.iter_mut().find(|own| own.folder == replica.folder) else {
        all.push(Record { is_unsaved: replica.issued.is_some(), ..replica.clone() });
        return true;
    };

    own.merge_validations(replica);
    let is_newer = (replica.progress(), replica.order_time()) > (own.progress(), own.order_time());
    if is_newer {
        let is_unsaved = own.is_unsaved || replica.progress().0 > own.progress().0;
        *own = Record { is_unsaved, validations: own.validations, ..replica.clone() };
    }
    is_newer
}

pub(crate) fn account_path(root: &Path, folder: &str) -> PathBuf {
    root.join(folder).join("_account.json")
}

impl Issued {
    pub(crate) fn new(certificate: Certificate, account: Option<String>, now: i64) -> Self {
        let renew_at = Lifetime { obtained_at: now, not_after: certificate.not_after() }.renew_at();
        Self {
            certificate: Arc::new(certificate),
            account,
            owner: None,
            obtained_at: now,
            renew_at,
            window: None,
            revoked_at: None,
        }
    }

    pub(crate) fn revision(&self) -> Revision {
        Revision { obtained_at: self.obtained_at, is_revoked: self.revoked_at.is_some() }
    }

    /// When a missing replacement becomes an alert.
    pub(crate) fn overdue_at(&self) -> i64 {
        let usual = self.renewal().overdue_at();
        self.revoked_at.map_or(usual, |at| usual.min(at.saturating_add(REPLACEMENT_TIME)))
    }

    pub(crate) fn renewal(&self) -> Renewal {
        let not_after = self.certificate.not_after();
        let lifetime = Lifetime { obtained_at: self.obtained_at.min(not_after).max(0), not_after };
        Renewal { renew_at: self.renew_at.min(lifetime.latest_renewal()), lifetime }
    }
}

impl Records {
    /// Reads what these folders have. A file that cannot be read is reported by the next attempt.
    pub(crate) fn load(root: Arc<Path>, folders: &[String], name: CertificateName) -> Self {
        let read = |folder: &String| {
            let record = files::read(&path(&root, folder, &name)).ok()??;
            Some(Record { folder: folder.clone(), ..record })
        };
        let mut all: Vec<Record> = folders.iter().filter_map(read).collect();
        all.shrink_to_fit();
        Self { name, root, all }
    }

    /// Shortens the back-off of failures before `time`, when the cause may have been repaired. A
    /// minute remains, so that a crash loop does not exhaust the CA's limits.
    pub(crate) fn shorten_backoff(&mut self, time: i64) {
        let failures = self.all.iter_mut().filter_map(|record| record.failure.as_mut());
        for failure in failures.filter(|failure| failure.failed_at <= time) {
            failure.retry_at = failure.retry_at.min(failure.failed_at.saturating_add(MINUTE));
        }
    }

    pub(crate) fn get(&self, folder: &str) -> Option<&Record> {
        self.all.iter().find(|record| record.folder == folder)
    }

    pub(crate) fn issued(&self) -> impl Iterator<Item = &Issued> {
        self.all.iter().filter_map(|record| record.issued.as_ref())
    }

    pub(crate) fn entry(&mut self, folder: &str) -> &mut Record {
        let index =
            self.all.iter().position(|record| record.folder == folder).unwrap_or_else(|| {
                self.all.push(Record { folder: folder.to_owned(), ..Record::default() });
                self.all.len() - 1
            });
        &mut self.all[index]
    }

    /// Excludes other processes. A wildcard shares the lock of its base, as it shares its TXT record.
    pub(crate) async fn lock(&self) -> Result<std::fs::File, StorageError> {
        files::lock(&self.root, file_stem(self.name.base())).await
    }

    /// Takes what another process has stored in the meantime.
    pub(crate) async fn merge(&mut self) {
        let root = Arc::clone(&self.root);
        let name = self.name.clone();
        let stored =
            blocking(move || Self::load(Arc::clone(&root), &files::list(&root), name)).await;
        for stored in stored.all {
            let own = self.entry(&stored.folder);
            own.merge_validations(&stored);
            if stored.progress() > own.progress() {
                *own = Record { validations: own.validations, ..stored };
            } else if stored.progress() == own.progress() && stored.order_time() > own.order_time()
            {
                own.order = stored.order;
            }
        }
    }

    pub(crate) async fn save(&mut self, folder: &str) -> Result<(), StorageError> {
        let path = path(&self.root, folder, &self.name);
        let record = self.entry(folder).clone();
        blocking(move || files::write(&path, &record)).await?;
        self.entry(folder).is_unsaved = false;
        Ok(())
    }
}

/// The folder of a CA.
pub(crate) fn folder_of(issuer: &IssuerChoice) -> String {
    let IssuerChoice::Acme(issuer) = issuer else { return issuer.name().to_owned() };
    let url = &issuer.directory;
    let place = url.url.split_once("://").map_or(&*url.url, |(_, rest)| rest);
    file_stem(&place.replace(|one: char| !one.is_ascii_alphanumeric() && one != '.', "-"))
}

pub(crate) fn path(root: &Path, folder: &str, name: &CertificateName) -> PathBuf {
    root.join(folder).join(file_stem(name.as_str()) + ".json")
}

/// The hosts and wildcards that have a file.
pub(crate) fn stored_names(root: &Path) -> Vec<CertificateName> {
    let all = files::list(root).into_iter().flat_map(|folder| files::list(&root.join(folder)));
    all.filter_map(|file| CertificateName::new(&file.strip_suffix(".json")?.replace("_.", "*.")))
        .collect()
}

/// No host name has an underscore, so these cannot collide.
pub(crate) fn file_stem(name: &str) -> String {
    if name.len() > MAX_STEM_BYTES {
        format!("_{}", sha256(name.as_bytes()))
    } else {
        name.replace(['*', ':'], "_")
    }
}

/// A chain and its key, with a checksum, since PEM with a changed letter may still be well-formed.
pub(crate) mod pem {
    use serde::de::Error as _;
    use serde::{Deserializer, Serializer};

    use super::{Arc, Certificate, Deserialize, Serialize, sha256};

    #[derive(Serialize, Deserialize)]
    struct Checked {
        pem: String,
        sha256: String,
    }

    pub(crate) fn serialize<S: Serializer>(
        certificate: &Certificate,
        out: S,
    ) -> Result<S::Ok, S::Error> {
        let pem = certificate.reveal_pem();
        Checked { sha256: sha256(pem.as_bytes()), pem }.serialize(out)
    }

    pub(crate) fn deserialize<'d, D: Deserializer<'d>>(
        input: D,
    ) -> Result<Arc<Certificate>, D::Error> {
        let stored = Checked::deserialize(input)?;
        if sha256(stored.pem.as_bytes()) != stored.sha256 {
            return Err(D::Error::custom("wrong checksum"));
        }
        Certificate::read(&stored.pem, &stored.pem).map(Arc::new).map_err(D::Error::custom)
    }
}
