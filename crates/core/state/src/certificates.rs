//! The certificate store: what each TLS listener presents to clients, and verifies them with.
//!
//! A configuration names files, and brings their content as it was when they were read. From then
//! on, the content lives here, beside the certificates that sources contribute. Replacing a
//! certificate changes only its listener's entry, and no configuration.

pub(crate) mod automatic;
pub(crate) mod challenges;
pub(crate) mod commands;
pub(crate) mod contributed;

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_config::{CertificateEntry, Config, Listener, TlsFiles};
use evenkeel_tls::CertificateResolver;

/// The certificates of all TLS listeners, in the order of the configuration. A clone shares them.
#[derive(Debug, Clone, Default)]
pub struct CertificateStore {
    listeners: Vec<Arc<ListenerCertificates>>,
}

/// Everything that a listener's handshakes need. It is replaced as a whole, so a worker detects a
/// change by its address.
#[derive(Debug)]
pub struct ListenerCertificates {
    /// The listener's TLS settings, and the content of the files that they name.
    pub files: Arc<TlsFiles>,
    /// The certificates that sources have contributed, each named `SOURCE:NAME`.
    pub contributed: Vec<CertificateEntry>,
    /// Chooses among the usable certificates, by host name.
    pub resolver: Arc<CertificateResolver>,
}

/// A listener's files as they were in the store, and as they were read again from disk.
#[derive(Debug)]
pub struct CertificateRenewal {
    /// The content that was in use when reading began.
    pub old: Arc<TlsFiles>,
    /// The current content.
    pub new: Arc<TlsFiles>,
}

impl CertificateStore {
    /// The entry of each TLS listener.
    pub fn listeners(&self) -> &[Arc<ListenerCertificates>] {
        &self.listeners
    }

    /// The content of the files of each TLS listener.
    pub fn files(&self) -> Vec<Arc<TlsFiles>> {
        self.listeners.iter().map(|listener| Arc::clone(&listener.files)).collect()
    }

    /// All certificates, including broken ones; once for each listener that has them.
    pub fn entries(&self) -> impl Iterator<Item = &CertificateEntry> {
        self.listeners.iter().flat_map(|listener| listener.entries())
    }

    /// Whether both have the very same entries.
    pub fn is_same(&self, other: &Self) -> bool {
        self.listeners.iter().map(Arc::as_ptr).eq(other.listeners.iter().map(Arc::as_ptr))
    }

    /// A copy of `config` with the content that is in use.
    pub(crate) fn with_files(&self, config: &Config) -> Config {
        Config { tls_files: self.files(), ..config.clone() }
    }

    /// Follows a new configuration, or new contributions. `loaded` is what was read from files; a
    /// listener that is missing there keeps its content. `now` is in seconds since 1970. Returns
    /// whether anything has changed.
    pub(crate) fn apply(
        &mut self,
        listeners: &[Arc<Listener>],
        loaded: Vec<Arc<TlsFiles>>,
        mut contributed: contributed::ByListener,
        now: i64,
    ) -> bool {
        let in_use = self.files();
        let by_listener = |files: Arc<TlsFiles>| (files.listener.clone(), files);
        let mut loaded: HashMap<_, _> = loaded.into_iter().map(by_listener).collect();
        let known: HashMap<_, _> =
            self.listeners.iter().map(|known| (&known.files.listener, known)).collect();
        let next = listeners.iter().filter_map(|listener| {
            let known = known.get(&listener.name).copied();
            let files = loaded.remove(&listener.name).map(|files| files.or_last_valid(&in_use));
            let files = files.or_else(|| Some(Arc::clone(&known?.files)))?;
            let contributed = contributed.remove(&listener.name).unwrap_or_default();
            (listener.tls.as_ref() == Some(&files.settings))
                .then(|| ListenerCertificates::updated(known, files, contributed, now))
        });
        let next = next.collect();
        self.replace(next)
    }

    /// Takes files that were read again, and prefers the certificates that are valid `now`. A
    /// listener whose files a reload has replaced in the meantime keeps those. Returns whether
    /// anything has changed.
    pub(crate) fn renew(&mut self, renewals: &[CertificateRenewal], now: i64) -> bool {
        let next = self.listeners.iter().map(|known| {
            let renewal = renewals.iter().find(|one| Arc::ptr_eq(&one.old, &known.files));
            let files = Arc::clone(renewal.map_or(&known.files, |renewal| &renewal.new));
            ListenerCertificates::updated(Some(known), files, known.contributed.clone(), now)
        });
        let next = next.collect();
        self.replace(next)
    }

    fn replace(&mut self, listeners: Vec<Arc<ListenerCertificates>>) -> bool {
        let before = std::mem::replace(self, Self { listeners });
        !self.is_same(&before)
    }
}

impl ListenerCertificates {
    /// Its certificates, including broken ones.
    pub fn entries(&self) -> impl Iterator<Item = &CertificateEntry> {
        self.files.certificates.iter().chain(&self.contributed)
    }

    /// `known` itself if clients would notice no difference, so that nothing derived from it has to
    /// be made again.
    fn updated(
        known: Option<&Arc<Self>>,
        mut files: Arc<TlsFiles>,
        contributed: Vec<CertificateEntry>,
        now: i64,
    ) -> Arc<Self> {
        if let Some(known) = known.filter(|known| known.files == files) {
            if known.contributed == contributed && !known.resolver.is_outdated(now) {
                return Arc::clone(known);
            }
            files = Arc::clone(&known.files);
        }
        // The files come first, so that the default certificate is one of theirs.
        let all = files.certificates.iter().chain(&contributed);
        let usable = all.filter_map(|entry| entry.certificate.clone());
        let resolver = Arc::new(CertificateResolver::new(usable.collect(), Some(now)));
        Arc::new(Self { files, contributed, resolver })
    }

    /// The names of the contributed certificates that have replaced one in `before`.
    pub(crate) fn renewed_since<'s>(&'s self, before: &Self) -> Vec<&'s str> {
        let was: HashMap<_, _> =
            before.contributed.iter().map(|entry| (&entry.name, &entry.certificate)).collect();
        let is_renewed = |entry: &&CertificateEntry| {
            was.get(&entry.name).is_some_and(|was| **was != entry.certificate)
        };
        self.contributed.iter().filter(is_renewed).map(|entry| entry.name.as_str()).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests;
