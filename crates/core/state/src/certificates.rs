//! The certificate store: what each TLS listener presents to clients, and verifies them with.
//!
//! A configuration names files, and brings their content as it was when they were read. From then
//! on, the content lives here. Replacing a certificate changes only its listener's entry, and no
//! configuration.

use std::collections::HashMap;
use std::sync::Arc;

use evenkeel_config::{CertificateEntry, Config, Listener, TlsFiles};
use evenkeel_tls::CertificateResolver;
use evenkeel_types::ListenerName;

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

    /// A copy of `config` with the content that is in use.
    pub(crate) fn with_files(&self, config: &Config) -> Config {
        Config { tls_files: self.files(), ..config.clone() }
    }

    /// Follows a new configuration. `loaded` is what was read with it; a listener that is missing
    /// there keeps its content. `now` is in seconds since 1970.
    pub(crate) fn apply(
        &mut self,
        listeners: &[Arc<Listener>],
        loaded: Vec<Arc<TlsFiles>>,
        now: i64,
    ) {
        let in_use = self.files();
        let by_listener = |files: Arc<TlsFiles>| (files.listener.clone(), files);
        let mut loaded: HashMap<_, _> = loaded.into_iter().map(by_listener).collect();
        let mut known: HashMap<ListenerName, _> =
            self.listeners.drain(..).map(|known| (known.files.listener.clone(), known)).collect();
        for listener in listeners {
            let known = known.remove(&listener.name);
            let files = loaded.remove(&listener.name).map(|files| files.or_last_valid(&in_use));
            let files = files.or_else(|| Some(Arc::clone(&known.as_ref()?.files)));
            if let Some(files) =
                files.filter(|files| listener.tls.as_ref() == Some(&files.settings))
            {
                self.listeners.push(ListenerCertificates::updated(known, files, now));
            }
        }
    }

    /// Takes files that were read again, and prefers the certificates that are valid `now`. A
    /// listener whose files a reload has replaced in the meantime keeps those. Returns whether
    /// anything has changed.
    pub(crate) fn renew(&mut self, renewals: &[CertificateRenewal], now: i64) -> bool {
        let mut has_changed = false;
        for known in &mut self.listeners {
            let renewal = renewals.iter().find(|one| Arc::ptr_eq(&one.old, &known.files));
            let files = Arc::clone(renewal.map_or(&known.files, |renewal| &renewal.new));
            let next = ListenerCertificates::updated(Some(Arc::clone(known)), files, now);
            has_changed |= !Arc::ptr_eq(known, &next);
            *known = next;
        }
        has_changed
    }
}

impl ListenerCertificates {
    /// Its certificates, including broken ones.
    pub fn entries(&self) -> impl Iterator<Item = &CertificateEntry> {
        self.files.certificates.iter()
    }

    /// `known` itself if clients would notice no difference, so that nothing derived from it has to
    /// be made again.
    fn updated(known: Option<Arc<Self>>, files: Arc<TlsFiles>, now: i64) -> Arc<Self> {
        let files = match known {
            Some(known) if known.files != files => files,
            Some(known) if known.resolver.is_outdated(now) => Arc::clone(&known.files),
            Some(known) => return known,
            None => files,
        };
        let usable = files.certificates.iter().filter_map(|entry| entry.certificate.clone());
        let resolver = Arc::new(CertificateResolver::new(usable.collect(), Some(now)));
        Arc::new(Self { files, resolver })
    }
}

#[cfg(test)]
pub(crate) mod tests;
