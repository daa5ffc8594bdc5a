//! Reads the files that `[listener.NAME.tls]` names, both when a configuration is loaded and when
//! they change.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use evenkeel_tls::{Certificate, CertificateLoadError, ClientCa, ClientCaError, PemFile, PemKind};

use crate::{
    CertificateEntry, CertificateFiles, CertificateLocation, ClientCaEntry, ClientCertificates,
    ClientPolicy, TlsFiles,
};
use evenkeel_schema::source::Source;
use evenkeel_schema::values::tls_client::KEPT_LAST_VALID_HINT;
use evenkeel_schema::values::unsafe_chars::find_unsafe_char;

/// The CA certificate, which Kubernetes stores beside the certificates that it signed.
const CA_FILE_NAME: &str = "ca.crt";

/// The content of the files of the TLS listeners that have been read so far.
#[derive(Default)]
pub(crate) struct LoadedTlsFiles(pub(crate) std::cell::RefCell<Vec<Arc<TlsFiles>>>);

/// Attached to the [`Source`] of a process that starts. A listener's certificate that cannot be used
/// is then a hint, since no running configuration would go on serving the other sites.
#[derive(Debug)]
pub struct ProcessStart;

/// The result of reading one certificate, with advice if it is broken.
pub(crate) struct LoadedCertificate {
    pub(crate) file: CertificateEntry,
    pub(crate) advice: Option<String>,
    /// The file with the key, if that is another one.
    pub(crate) key: Option<String>,
    /// The error is in the file with the key.
    pub(crate) is_key_broken: bool,
    /// It has no key, and holds only what accompanies a server's certificate.
    is_auxiliary: bool,
}

impl LoadedCertificate {
    fn broken(name: &str, error: String, advice: Option<String>) -> Self {
        let file =
            CertificateEntry { name: name.to_owned(), certificate: None, error: Some(error) };
        Self { file, advice, key: None, is_key_broken: false, is_auxiliary: false }
    }
}

/// All certificates at this location, including broken ones. An expired certificate counts as
/// broken if it would replace a valid one in `last`.
pub(crate) fn load_certificates(
    location: &CertificateLocation,
    last: &[CertificateEntry],
    source: &dyn Source,
) -> Vec<LoadedCertificate> {
    let now = source.now();
    let has_expired = |file: &CertificateEntry| Some(file.certificate.as_ref()?.not_after() < now?);
    let mut all = read_all(location, source);
    if let CertificateLocation::Directory(_) = location {
        let was_used =
            |name: &str| last.iter().any(|known| known.name == name && known.certificate.is_some());
        all.retain(|found| !found.is_auxiliary || was_used(&found.file.name));
    }
    for found in all.iter_mut().filter(|found| has_expired(&found.file) == Some(true)) {
        let name = &found.file.name;
        if last.iter().any(|known| known.name == *name && has_expired(known) == Some(false)) {
            *found = LoadedCertificate::broken(
                name,
                format!("{name}: its new certificate has expired"),
                None,
            );
        }
    }
    all
}

fn read_all(location: &CertificateLocation, source: &dyn Source) -> Vec<LoadedCertificate> {
    match location {
        CertificateLocation::Files(CertificateFiles { cert, key }) => {
            vec![read(cert, key.as_deref(), source)]
        }
        CertificateLocation::Directory(folder) => match source.certificate_folder(folder) {
            Ok(names) => {
                let pairs = pair_with_keys(&names).into_iter();
                let within = |name: &str| format!("{}/{name}", folder.trim_end_matches('/'));
                pairs
                    .map(|(cert, key)| read(&within(cert), key.map(within).as_deref(), source))
                    .collect()
            }
            Err(cause) => {
                vec![LoadedCertificate::broken(
                    folder,
                    format!("{folder} cannot be read: {cause}"),
                    None,
                )]
            }
        },
    }
}

/// The certificates among a folder's files, each with its key if that is in a separate file:
/// `a.pem` with `a.key` or `a-key.pem`, and `fullchain.pem` with `privkey.pem`, also in a
/// subfolder, as ACME clients write them.
fn pair_with_keys(names: &[String]) -> Vec<(&str, Option<&str>)> {
    let known: HashSet<&str> = names.iter().map(String::as_str).collect();
    let named = |name: &str| known.get(name).copied();
    let is_certbot_folder = known.contains("fullchain.pem") && known.contains("privkey.pem");
    let pair = |name: &str| match name.split_once('/') {
        Some((folder, "fullchain.pem")) => Some(named(&format!("{folder}/privkey.pem"))),
        Some(_) => None,
        None => {
            let stem = name.strip_suffix(".pem").or_else(|| name.strip_suffix(".crt"))?;
            let key = named(&format!("{stem}.key"))
                .or_else(|| named(&format!("{name}.key")))
                .or_else(|| named(&format!("{stem}-key.pem")))
                .or_else(|| named(&format!("{stem}.key.pem")))
                .or_else(|| named("privkey.pem").filter(|_| name == "fullchain.pem"));
            // lego and certbot store parts of the chain a second time.
            let is_copy = stem.ends_with(".issuer")
                || is_certbot_folder && matches!(name, "cert.pem" | "chain.pem");
            (name != CA_FILE_NAME && (key.is_some() || !is_copy)).then_some(key)
        }
    };
    let plain = names.iter().map(String::as_str).filter(|name| find_unsafe_char(name).is_none());
    let mut pairs: Vec<_> = plain.filter_map(|name| Some((name, pair(name)?))).collect();
    let keys: HashSet<&str> = pairs.iter().filter_map(|(_, key)| *key).collect();
    pairs.retain(|(name, _)| !keys.contains(name));
    pairs
}

fn read_file(path: &str, source: &dyn Source) -> Result<Vec<u8>, String> {
    match source.certificate_file(path) {
        Ok(Some(bytes)) => Ok(bytes),
        Ok(None) => Err(format!("{path} cannot be read: no such file")),
        Err(cause) => Err(format!("{path} cannot be read: {cause}")),
    }
}

fn read(cert: &str, key: Option<&str>, source: &dyn Source) -> LoadedCertificate {
    let broken = |error, advice| LoadedCertificate::broken(cert, error, advice);
    let chain = match read_file(cert, source) {
        Ok(chain) => chain,
        Err(error) => return broken(error, None),
    };
    let own_key = match key.map(|key| read_file(key, source)).transpose() {
        Ok(own_key) => own_key,
        Err(error) => return LoadedCertificate { is_key_broken: true, ..broken(error, None) },
    };
    let own_key = own_key.as_ref().unwrap_or(&chain);
    let mut certificate = match Certificate::read(&chain, own_key) {
        Ok(certificate) => certificate,
        Err(error) => {
            let is_key_broken = key.is_some() && error.is_about_key();
            let path = key.filter(|_| is_key_broken).unwrap_or(cert);
            let advice = (error == CertificateLoadError::NoKey && key.is_none()).then(|| {
                format!("write {{ cert = {path:?}, key = \"…\" }} if the key is in its own file")
            });
            let advice = advice.or_else(|| swapped_advice(&chain, own_key));
            let is_auxiliary =
                key.is_none() && PemFile::parse(&chain).is_ok_and(|file| file.is_auxiliary());
            let broken = broken(format!("{path}: {error}"), advice);
            return LoadedCertificate { is_key_broken, is_auxiliary, ..broken };
        }
    };
    let error = staple(cert, &mut certificate, source).err();
    let advice =
        error.as_ref().map(|_| "it is ignored; the certificate is used without it".to_owned());
    LoadedCertificate {
        file: CertificateEntry { name: cert.to_owned(), certificate: Some(certificate), error },
        advice,
        key: key.map(str::to_owned),
        is_key_broken: false,
        is_auxiliary: false,
    }
}

/// Advice for files that failed to load, if they work the other way round.
pub(crate) fn swapped_advice(chain: &[u8], key: &[u8]) -> Option<String> {
    let is_swapped = chain != key && Certificate::read_any(key, chain).is_ok();
    is_swapped.then(|| "the files of the certificate and the key are swapped".to_owned())
}

/// Attaches the OCSP response stored beside a certificate: `a.ocsp` for `a.pem`.
fn staple(cert: &str, certificate: &mut Certificate, source: &dyn Source) -> Result<(), String> {
    let path = staple_path(cert);
    let response = source
        .certificate_file(&path)
        .map_err(|cause| format!("{path} cannot be read: {cause}"))?;
    let Some(response) = response else { return Ok(()) };
    certificate.staple(&response, source.now()).map_err(|error| format!("{path}: {error}"))
}

fn staple_path(cert: &str) -> String {
    let stem = cert.rsplit_once('.').map_or(cert, |(stem, _)| stem);
    format!("{stem}.ocsp")
}

/// A message about the CA file or a revocation list.
pub(crate) struct AuthorityMessage {
    /// The index of the list that it is about; `None` for the CA file.
    pub(crate) crl: Option<usize>,
    /// One sentence that names the file.
    pub(crate) text: String,
}

/// Reads the CA file and the revocation lists. Also returns notes about their unused parts.
pub(crate) fn authority(
    ca: &str,
    crl: &[String],
    policy: ClientPolicy,
    source: &dyn Source,
) -> Result<(ClientCa, Vec<AuthorityMessage>), AuthorityMessage> {
    let path = |list: Option<usize>| list.map_or(ca, |index| crl[index].as_str());
    let read =
        |list| read_file(path(list), source).map_err(|text| AuthorityMessage { crl: list, text });
    let about = |list, what: String| AuthorityMessage {
        crl: list,
        text: format!("{}: {what}", path(list)),
    };
    let authorities = read(None)?;
    let lists: Vec<Vec<u8>> =
        (0..crl.len()).map(|index| read(Some(index))).collect::<Result<_, _>>()?;
    let is_required = policy == ClientPolicy::Required;
    let authority = ClientCa::read(&authorities, &lists, is_required).map_err(|error| {
        let list = if let ClientCaError::Crl(index, _) = error { Some(index) } else { None };
        about(list, error.to_string())
    })?;
    let files = lists.iter().enumerate().map(|(index, list)| (Some(index), list));
    let mut notes = Vec::new();
    for (list, bytes) in files.chain([(None, &authorities)]) {
        // One file may be given for both keys, and may be the one with the authority's own key.
        let mut used = vec![PemKind::PrivateKey];
        used.extend((path(list) == ca).then_some(PemKind::Certificate));
        used.extend(crl.iter().any(|name| name == path(list)).then_some(PemKind::Crl));
        let unused = PemFile::parse(bytes).map(|file| file.unused(&used)).unwrap_or_default();
        notes.extend(unused.into_iter().map(|note| about(list, note)));
    }
    Ok((authority, notes))
}

impl TlsFiles {
    /// The files' current content. Broken files keep their last good content, and are reported as
    /// broken.
    #[must_use]
    pub fn renewed(&self, source: &dyn Source) -> Self {
        let locations = || self.settings.locations.iter();
        let found = locations()
            .flat_map(|location| load_certificates(location, &self.certificates, source));
        let mut files: Vec<CertificateEntry> = found.map(|found| found.file).collect();
        if files.is_empty() && self.settings.automatic.is_none() {
            // Every handshake would fail, so the folders count as broken.
            files.extend(locations().filter_map(|location| {
                let CertificateLocation::Directory(folder) = location else { return None };
                let error = format!("{folder} has no certificates any more");
                Some(LoadedCertificate::broken(folder, error, None).file)
            }));
        }
        let client_ca = self.clients().map(|(clients, last)| {
            match authority(&clients.ca, &clients.crl, clients.policy, source) {
                Ok((authority, _)) => ClientCaEntry { authority, error: None },
                Err(error) => ClientCaEntry { error: Some(error.text), ..last.clone() },
            }
        });
        Self {
            listener: self.listener.clone(),
            settings: Arc::clone(&self.settings),
            certificates: with_last_valid(files, &self.certificates),
            client_ca,
        }
    }

    /// The same, with the content that is `in_use` for files that are broken.
    #[must_use]
    pub fn or_last_valid(mut self: Arc<Self>, in_use: &[Arc<Self>]) -> Arc<Self> {
        if self.certificates.iter().any(|file| file.certificate.is_none()) {
            let last: Vec<_> = in_use.iter().flat_map(|tls| &tls.certificates).cloned().collect();
            let files = &mut Arc::make_mut(&mut self).certificates;
            *files = with_last_valid(std::mem::take(files), &last);
        }
        self
    }

    /// The broken files and folders whose sites have no certificate. A broken file in a folder counts
    /// only if that folder has no usable certificate, since it may belong to no site.
    pub fn missing(&self) -> impl Iterator<Item = &CertificateEntry> {
        let locations = self.settings.locations.iter();
        let unusable = locations.filter(|location| valid_files(self, location).next().is_none());
        unusable.flat_map(|location| files_at(self, location))
    }

    /// The settings for client certificates and the content of their files, if any are requested.
    pub fn clients(&self) -> Option<(&ClientCertificates, &ClientCaEntry)> {
        self.settings.clients.as_ref().zip(self.client_ca.as_ref())
    }
}

/// Fills in the last valid content, if any, for the broken files in `now`.
pub(crate) fn with_last_valid(
    now: Vec<CertificateEntry>,
    last: &[CertificateEntry],
) -> Vec<CertificateEntry> {
    let mut files: Vec<CertificateEntry> = Vec::with_capacity(now.len());
    for mut file in now {
        if file.certificate.is_none() && file.error.is_some() {
            let known = last.iter().filter(|known| known.certificate.is_some());
            file.certificate = known
                .clone()
                .find(|known| known.name == file.name)
                .and_then(|known| known.certificate.clone());
            // A folder that cannot be read keeps all its certificates, unless it has them already.
            let within = format!("{}/", file.name.trim_end_matches('/'));
            let is_within = |known: &CertificateEntry| known.name.starts_with(&within);
            if !files.last().is_some_and(|before| is_within(before) && before.error == file.error) {
                let of_folder = known.filter(|known| is_within(known)).cloned();
                files.extend(
                    of_folder.map(|known| CertificateEntry { error: file.error.clone(), ..known }),
                );
            }
        }
        files.push(file);
    }
    files
}

/// The files at this location for which the running configuration has valid content.
pub(crate) fn last_valid(
    location: &CertificateLocation,
    source: &dyn Source,
) -> Vec<CertificateEntry> {
    if let Some(inherited) = source.attachment::<crate::InheritedFiles>() {
        return inherited.certificates(location, source.now());
    }
    let Some(running) = source.attachment::<crate::Config>() else { return Vec::new() };
    // Only an identical entry counts: an error in a new entry is still rejected.
    let known = running.tls_files.iter().find(|tls| tls.settings.locations.contains(location));
    known.into_iter().flat_map(|tls| valid_files(tls, location)).cloned().collect()
}

/// The files at this location that have valid content.
pub(crate) fn valid_files<'t>(
    tls: &'t TlsFiles,
    location: &'t CertificateLocation,
) -> impl Iterator<Item = &'t CertificateEntry> {
    files_at(tls, location).filter(|file| file.certificate.is_some())
}

/// The entries in use for this location, if they need not be read again.
pub(crate) fn kept_files(
    location: &CertificateLocation,
    source: &dyn Source,
) -> Option<Vec<CertificateEntry>> {
    let running = source.attachment::<crate::Config>().filter(|_| source.keeps_certificates())?;
    let known = running.tls_files.iter().find(|tls| tls.settings.locations.contains(location))?;
    // A file may also be in a folder that the listener names.
    let mut seen = HashSet::new();
    Some(files_at(known, location).filter(|file| seen.insert(&file.name)).cloned().collect())
}

fn files_at<'t>(
    tls: &'t TlsFiles,
    location: &'t CertificateLocation,
) -> impl Iterator<Item = &'t CertificateEntry> {
    tls.certificates.iter().filter(move |file| match location {
        CertificateLocation::Files(files) => file.name == files.cert,
        CertificateLocation::Directory(folder) => {
            let within = file.name.strip_prefix(folder.trim_end_matches('/'));
            within.is_some_and(|name| name.is_empty() || name.starts_with('/'))
        }
    })
}

/// The verifier that the running configuration made from the same files.
pub(crate) fn last_authority(
    ca: &str,
    crl: &[String],
    policy: ClientPolicy,
    source: &dyn Source,
) -> Option<ClientCa> {
    if let Some(inherited) = source.attachment::<crate::InheritedFiles>() {
        return inherited.client_ca(ca, crl, policy);
    }
    let mut known =
        source.attachment::<crate::Config>()?.tls_files.iter().filter_map(|tls| tls.clients());
    let same =
        known.find(|(known, _)| known.ca == ca && known.crl == crl && known.policy == policy);
    same.map(|(_, content)| content.authority.clone())
}

/// What is wrong with the certificate files of a configuration that has loaded with these hints.
pub fn certificate_errors(config: &crate::Config, hints: &crate::Hints) -> Vec<String> {
    // A certificate works without its OCSP response.
    let is_about_staple = |file: &CertificateEntry, error: &str| {
        file.certificate.is_some() && error.starts_with(&staple_path(&file.name))
    };
    let files = config.tls_files.iter().flat_map(|tls| &tls.certificates);
    let of_listeners =
        files.filter_map(|file| file.error.as_ref().filter(|error| !is_about_staple(file, error)));

    // These include authorities, and the client certificates of pools.
    let kept =
        hints.list.iter().filter(|hint| hint.advice.as_deref() == Some(KEPT_LAST_VALID_HINT));

    let all: BTreeSet<_> = of_listeners.chain(kept.map(|hint| &hint.message)).collect();
    all.into_iter().take(MAX_REPORTED_CHANGES).cloned().collect()
}

/// A certificate file that was renewed, or is broken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateChange {
    /// Its name, as configured.
    pub file: String,
    /// What is wrong with it, in one sentence that names it. Its last good content stays in use.
    pub error: Option<String>,
}

/// The maximum number of changes reported at once. More usually means that a folder was moved.
const MAX_REPORTED_CHANGES: usize = 100;

/// Which certificate files, and files with authorities for client certificates, were renewed or are
/// broken. If the configuration now names other files, that change is reported separately, and only
/// broken files are listed here.
pub fn certificate_changes(
    before: &[Arc<TlsFiles>],
    after: &[Arc<TlsFiles>],
) -> Vec<CertificateChange> {
    let is_known = |tls: &&Arc<TlsFiles>| before.iter().any(|known| Arc::ptr_eq(known, tls));
    let new: Vec<_> = after.iter().filter(|tls| !is_known(tls)).collect();
    if new.is_empty() {
        return Vec::new();
    }
    let mut known: HashMap<&str, FileState<'_>> =
        before.iter().flat_map(|tls| contents(tls)).collect();
    let mut changes = Vec::new();
    for tls in new {
        let client_settings = |tls: &TlsFiles| {
            tls.clients().map(|(clients, _)| (clients.crl.clone(), clients.policy))
        };
        let is_as_written = before.iter().any(|known| {
            known.settings.locations == tls.settings.locations
                && client_settings(known) == client_settings(tls)
        });
        for (name, content) in contents(tls) {
            // Several listeners may use the same file.
            let was = known.insert(name, content);
            let is_reported = match content.error {
                Some(_) => was.is_some_and(|was| was.error == content.error),
                None => was == Some(content) || !is_as_written,
            };
            if !is_reported && changes.len() < MAX_REPORTED_CHANGES {
                changes.push(CertificateChange {
                    file: name.to_owned(),
                    error: content.error.map(str::to_owned),
                });
            }
        }
    }
    changes
}

/// A file's content in use, and what is wrong with the file.
#[derive(Debug, Clone, Copy, PartialEq)]
struct FileState<'c> {
    certificate: Option<&'c Certificate>,
    authority: Option<&'c ClientCa>,
    error: Option<&'c str>,
}

fn contents(tls: &TlsFiles) -> impl Iterator<Item = (&str, FileState<'_>)> {
    let certificates = tls.certificates.iter().map(|file| {
        let certificate = file.certificate.as_ref();
        let error = file.error.as_deref();
        (file.name.as_str(), FileState { certificate, authority: None, error })
    });
    let authorities = tls.clients().map(|(clients, content)| {
        let authority = Some(&content.authority);
        let error = content.error.as_deref();
        (clients.ca.as_str(), FileState { certificate: None, authority, error })
    });
    certificates.chain(authorities)
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::collections::BTreeMap;

    use super::*;
    use crate::{Config, diff, effective_config, load, load_with_hints};

    const A: &str = concat!(
        include_str!("../tests/golden/tls/a.pem"),
        include_str!("../tests/golden/tls/a.key")
    );
    const B: &str = include_str!("../tests/golden/tls/b.pem");
    const CA_FILE_NAME: &str = include_str!("../tests/golden/tls/ca.pem");

    /// An in-memory file system, and the running configuration. A folder exists as long as it
    /// contains a file.
    #[derive(Default)]
    struct FakeDisk(
        RefCell<BTreeMap<&'static str, &'static str>>,
        Option<Config>,
        Option<ProcessStart>,
    );

    impl FakeDisk {
        fn write(&self, name: &'static str, text: &'static str) {
            self.0.borrow_mut().insert(name, text);
        }
    }

    impl Source for FakeDisk {
        fn include(&self, _: &str) -> Result<crate::Files<'_>, String> {
            Err("none".into())
        }
        fn env(&self, _: &str) -> Option<String> {
            None
        }
        fn secret_file(&self, path: &str) -> Result<String, String> {
            self.0.borrow().get(path).map(ToString::to_string).ok_or("none".into())
        }
        fn authorities(&self, path: Option<&str>) -> Result<String, String> {
            self.secret_file(path.unwrap_or_default())
        }
        fn attachments(&self) -> Vec<&dyn std::any::Any> {
            let running = self.1.iter().map(|running| running as _);
            running.chain(self.2.iter().map(|start| start as _)).collect()
        }
        fn last_authorities(&self, paths: &[&str]) -> Option<Arc<evenkeel_tls::TrustStore>> {
            crate::last_authorities(self, paths)
        }
        fn certificate_file(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
            Ok(self.0.borrow().get(path).map(|text| text.as_bytes().to_vec()))
        }
        fn certificate_folder(&self, path: &str) -> Result<Vec<String>, String> {
            let files = self.0.borrow();
            let folder = path.trim_end_matches('/');
            let within =
                files.keys().filter_map(|name| name.strip_prefix(folder)?.strip_prefix('/'));
            let names: Vec<String> = within.map(str::to_owned).collect();
            if names.is_empty() { Err("no such folder".into()) } else { Ok(names) }
        }
    }

    const CONFIG: &str = "[listener.web]\nbind = ':443'\nprotocol = 'http'\npool = 'app'\n[listener.web.tls]\n\
        certificates = ['own.pem', { directory = 'sites/' }]\nclient_ca = 'ca.pem'\n[pool.app]\ntargets = []\n";

    fn disk() -> FakeDisk {
        let disk = FakeDisk::default();
        disk.write("own.pem", A);
        disk.write("ca.pem", CA_FILE_NAME);
        disk.write("sites/b.pem", B);
        disk
    }

    fn renewed(config: &Config, disk: &FakeDisk) -> Config {
        let tls_files = config.tls_files.iter().map(|files| Arc::new(files.renewed(disk)));
        Config { tls_files: tls_files.collect(), ..config.clone() }
    }

    /// How many certificates are in use, and what would be reported.
    fn count_and_changes(
        before: &Config,
        after: &Config,
    ) -> (usize, Vec<(String, Option<String>)>) {
        let changes = certificate_changes(&before.tls_files, &after.tls_files)
            .into_iter()
            .map(|changes| (changes.file, changes.error));
        let files = after.tls_files[0].certificates.iter();
        (files.filter(|file| file.certificate.is_some()).count(), changes.collect())
    }

    #[test]
    fn a_broken_file_keeps_its_content_and_is_reported_once() {
        let disk = disk();
        let first = load(CONFIG, "x", &disk).unwrap();
        let same = renewed(&first, &disk);
        assert_eq!(same, first);
        assert_eq!(count_and_changes(&first, &same), (2, vec![]));

        disk.write("own.pem", "nonsense");
        disk.write("ca.pem", "");
        let broken = renewed(&first, &disk);
        let error = |name: &str| {
            (
                name.to_owned(),
                Some(format!("{name}: it contains no certificate (no `BEGIN CERTIFICATE` line)")),
            )
        };
        assert_eq!(
            count_and_changes(&first, &broken),
            (2, vec![error("own.pem"), error("ca.pem")])
        );
        assert_eq!(count_and_changes(&broken, &renewed(&broken, &disk)), (2, vec![]));

        // The folder is missing for a moment.
        disk.0.borrow_mut().remove("sites/b.pem");
        let without = renewed(&broken, &disk);
        let gone = ("sites/".to_owned(), Some("sites/ cannot be read: no such folder".to_owned()));
        let (count, news) = count_and_changes(&broken, &without);
        assert_eq!((count, news.last()), (2, Some(&gone)));

        disk.write("own.pem", A);
        disk.write("ca.pem", CA_FILE_NAME);
        disk.write("sites/c.pem", A);
        let mended = renewed(&without, &disk);
        let files = ["own.pem", "sites/c.pem", "ca.pem"].map(|name| (name.to_owned(), None));
        assert_eq!(count_and_changes(&without, &mended), (2, files.to_vec()));
        let changes: Vec<String> = diff(&first, &mended).iter().map(ToString::to_string).collect();
        assert_eq!(
            changes,
            [
                "listener web: tls.certificates sites/c.pem found",
                "listener web: tls.certificates sites/b.pem gone",
            ]
        );
    }

    #[test]
    fn a_start_goes_on_without_the_broken_certificates() {
        let missing = |config: &Config| {
            Vec::from_iter(config.tls_files[0].missing().map(|file| file.name.clone()))
        };
        let mut disk = disk();
        disk.2 = Some(ProcessStart);

        disk.write("own.pem", "nonsense");
        disk.write("sites/unused.pem", "nonsense");
        assert_eq!(missing(&load(CONFIG, "x", &disk).unwrap()), ["own.pem"]);

        disk.0.borrow_mut().retain(|name, _| !name.starts_with("sites/"));
        let started = load(CONFIG, "x", &disk).unwrap();
        assert_eq!(missing(&started), ["own.pem", "sites/"]);

        disk.write("own.pem", A);
        assert_eq!(missing(&renewed(&started, &disk)), ["sites/"]);

        // A reload rejects the folder, which has no last valid content.
        (disk.1, disk.2) = (Some(started), None);
        assert_eq!(load(CONFIG, "x", &disk).unwrap_err().list.len(), 1);
    }

    #[test]
    fn a_reload_keeps_the_last_valid_content_of_every_broken_file() {
        let mut disk = disk();
        disk.write("pool.pem", B);
        let secured = "tls = { ca = 'ca.pem', certificate = 'pool.pem' }\nhealth = true\n";
        let text = format!("{CONFIG}{secured}");
        let first = load(&text, "x", &disk).unwrap();
        for file in ["own.pem", "ca.pem", "pool.pem", "sites/b.pem"] {
            disk.write(file, "nonsense");
        }
        assert_eq!(load(&text, "x", &disk).unwrap_err().list.len(), 4, "a check rejects them");

        disk.1 = Some(first.clone());
        let (next, hints) = load_with_hints(&text, "x", &disk).unwrap();
        let kept = effective_config(&first, &next);
        assert_eq!(count_and_changes(&first, &kept).0, 2);
        assert_eq!(kept.pools, first.pools);
        let reported = hints.render(false);
        assert_eq!(
            reported.matches("help: its last valid content stays in use").count(),
            5,
            "{reported}"
        );
        assert!(kept.tls_files[0].certificates.iter().all(|file| file.error.is_some()));

        // The folder is gone altogether.
        disk.0.borrow_mut().remove("sites/b.pem");
        let kept = effective_config(&first, &load(&text, "x", &disk).unwrap());
        assert_eq!(count_and_changes(&first, &kept).0, 2);

        // An entry that the running configuration does not have is a mistake in the new one.
        let other = text.replace("'own.pem'", "{ cert = 'own.pem', key = 'own.kye' }");
        assert!(load(&other, "x", &disk).is_err());
    }
}
