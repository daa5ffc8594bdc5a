//! The entries of a listener's `tls.certificates`.

use evenkeel_tls::Certificate;

use crate::certificates::{
    LoadedCertificate, ProcessStart, kept_files, last_valid, load_certificates, with_last_valid,
};
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::pem_hints::{hint, hint_notes};
use evenkeel_schema::values::tls_client::KEPT_LAST_VALID_HINT;

table! {
    /// A certificate and its key in two files, `{ cert = "a.pem", key = "a.key" }`, or all
    /// certificates in a directory, `{ directory = "certs" }`.
    CERTIFICATE: CertificateKeys = "listener.NAME.tls.certificates";

    /// The server's certificate and its intermediate certificates, in any order.
    cert: String = text("a file name", MAX_PATH_BYTES).privileged();
    /// The private key, without a passphrase.
    key: String = text("a file name", MAX_PATH_BYTES).privileged();
    /// Uses every `NAME.pem` and `NAME.crt` in it, with the key in the same file or in `NAME.key`,
    /// `NAME.pem.key`, `NAME.crt.key`, `NAME-key.pem` or `NAME.key.pem`. Also uses `fullchain.pem`
    /// with `privkey.pem`, there and in subfolders, as ACME clients store them. Files with only the
    /// certificates of authorities, such as `NAME.issuer.crt`, are ignored. Broken ones are skipped
    /// and reported.
    directory: String = text("a folder", MAX_PATH_BYTES).privileged();
}

/// Where certificates are stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CertificateLocation {
    /// One certificate.
    Files(CertificateFiles),
    /// All certificates in this folder.
    Directory(String),
}

/// The files of one certificate.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateFiles {
    /// The certificate chain, and also the key if that has no file of its own.
    pub cert: String,
    /// The private key.
    pub key: Option<String>,
}

/// A certificate under a name, whose content may be replaced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateEntry {
    /// The path of its file, relative to the configuration's folder.
    pub name: String,
    /// The certificate in use. If the content is broken, this is the last good one; `None` if there
    /// never was any.
    pub certificate: Option<Certificate>,
    /// What is currently wrong with it, in one sentence that names it.
    pub error: Option<String>,
}

/// The values that name the file with a certificate, and the file with its key.
struct FileItems<'a> {
    cert: Item<'a>,
    key: Item<'a>,
}

impl CertificateLocation {
    /// Reads an entry, and adds the files at its location to `files`. `title` names its table.
    pub(super) fn read(
        item: &Item<'_>,
        title: &str,
        files: &mut Vec<CertificateEntry>,
    ) -> Option<Self> {
        let (location, items) = location(item, title)?;
        if let Some(kept) = kept_files(&location, item.cx.source()) {
            files.extend(kept);
            return Some(location);
        }
        let last = last_valid(&location, item.cx.source());
        let found = load_certificates(&location, &last, item.cx.source());
        found.iter().for_each(|found| report(&items, &location, found, &last));
        files.extend(with_last_valid(found.into_iter().map(|found| found.file).collect(), &last));
        Some(location)
    }

    pub(super) fn to_value(&self) -> Value {
        match self {
            Self::Files(CertificateFiles { cert, key: None }) => Value::Text(cert.clone()),
            Self::Files(CertificateFiles { cert, key: Some(key) }) => Value::inline(|table| {
                table.put(CERTIFICATE.cert, cert);
                table.put(CERTIFICATE.key, key);
            }),
            Self::Directory(folder) => {
                Value::inline(|table| table.put(CERTIFICATE.directory, folder))
            }
        }
    }
}

fn location<'a>(item: &Item<'a>, title: &str) -> Option<(CertificateLocation, FileItems<'a>)> {
    let whole = FileItems { cert: item.clone(), key: item.clone() };
    if item.value.as_table().is_none() {
        let files = CertificateFiles { cert: item.text()?.to_owned(), key: None };
        return Some((CertificateLocation::Files(files), whole));
    }
    let reader: Reader<'_, CertificateKeys> = item.table(title.to_owned())?;
    if !reader.has(CERTIFICATE.directory) {
        let named =
            |key| reader.required(key).and_then(|item| Some((item.text()?.to_owned(), item)));
        let ((cert, cert_item), (key, key_item)) =
            named(CERTIFICATE.cert).zip(named(CERTIFICATE.key))?;
        let files = CertificateFiles { cert, key: Some(key) };
        return Some((
            CertificateLocation::Files(files),
            FileItems { cert: cert_item, key: key_item },
        ));
    }
    for key in [CERTIFICATE.cert, CERTIFICATE.key].into_iter().filter(|key| reader.has(*key)) {
        let message = format!("`{}` and `directory` cannot be used together", key.name());
        reader.conflict(key, message, "write a separate entry for each");
    }
    Some((CertificateLocation::Directory(reader.plain(CERTIFICATE.directory)?.to_owned()), whole))
}

/// Reports what is wrong with a certificate file. If its last valid content is in use, that must
/// not prevent a reload, which may be urgent for other reasons.
fn report(
    items: &FileItems<'_>,
    location: &CertificateLocation,
    found: &LoadedCertificate,
    last: &[CertificateEntry],
) {
    let LoadedCertificate { file, advice, .. } = found;
    let item = if found.is_key_broken { &items.key } else { &items.cert };
    if let Some(error) = file.error.clone() {
        let is_folder =
            matches!(location, CertificateLocation::Directory(folder) if file.name == *folder);
        let is_kept = last.iter().any(|known| is_folder || known.name == file.name);
        if file.certificate.is_some() {
            item.cx.hint(&item.position, error, advice.clone().unwrap_or_default());
        } else if is_kept {
            item.cx.hint(&item.position, error, KEPT_LAST_VALID_HINT);
        } else if !is_folder && matches!(location, CertificateLocation::Directory(_)) {
            item.cx.hint(&item.position, error, "it is ignored until it is fixed");
        } else if item.cx.source().attachment::<ProcessStart>().is_some() {
            let effect = "its sites have no certificate until it is fixed";
            item.cx.hint(&item.position, error, advice.as_deref().unwrap_or(effect));
        } else {
            item.problem(error, advice.clone());
        }
    }
    if let Some(certificate) = &file.certificate {
        hint(item, &file.name, certificate);
        hint_notes(&items.key, found.key.as_ref().unwrap_or(&file.name), certificate.key_notes());
    }
}
