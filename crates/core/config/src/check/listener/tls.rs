//! `[listener.NAME.tls]`.

use std::collections::BTreeSet;
use std::sync::Arc;

use evenkeel_tls::{Certificate, CertificateResolver};
use evenkeel_types::ListenerName;

use crate::certificate_expiry::{SECONDS_PER_DAY, expiry};
use crate::certificates::{
    AuthorityMessage, KEPT_LAST_VALID_HINT, LoadedCertificate, authority, last_authority,
    last_valid, load_certificates, with_last_valid,
};
use crate::checked::{
    CertificateEntry, CertificateFiles, CertificateLocation, Cipher, ClientCaEntry,
    ClientCertificates, ClientPolicy, Listener, Protocol, Tls, TlsFiles, TlsVersion,
};
use crate::keys::{self, CERTIFICATE, LISTENER, TLS};
use crate::read::{Item, NamedTable, Reader};
use crate::tree::Data;

type TlsReader<'a> = Reader<'a, keys::Tls>;

/// The advice for a part of a PEM file that is unused or unusual.
const PEM_NOTE_HINT: &str = "the file is used, but check whether this is intended";

/// The values that name the file with a certificate, and the file with its key.
struct FileItems<'a> {
    cert: Item<'a>,
    key: Item<'a>,
}

/// Reads the table, and the files that it names into the context.
pub(crate) fn read(
    listener: &NamedTable<'_, keys::Listener>,
    protocol: Option<Protocol>,
) -> Option<Arc<Tls>> {
    let reader = listener.reader.table_or_defaults(LISTENER.tls);
    let source = reader.cx.source;
    let problems = reader.cx.count();
    let list = reader.required(TLS.certificates);
    let entries = list.as_ref().map(Item::entries).unwrap_or_default();
    let mut locations = Vec::new();
    let mut files = Vec::new();
    for item in &entries {
        let Some((place, items)) = location(item, &reader.title_of(TLS.certificates.name())) else {
            continue;
        };
        let last = last_valid(&place, source);
        let found = load_certificates(&place, &last, source);
        found.iter().for_each(|found| report(&items, &place, found, &last));
        files.extend(with_last_valid(found.into_iter().map(|found| found.file).collect(), &last));
        locations.push(place);
    }
    let certificates: Vec<_> = files.iter().filter_map(|file| file.certificate.as_ref()).collect();
    if let Some(list) = list.filter(|_| certificates.is_empty() && reader.cx.count() == problems) {
        match files.iter().find_map(|file| file.error.clone()) {
            Some(error) => list.problem(error, Some("there is no other certificate".into())),
            None => list.problem("there is no certificate", Some("add at least one file".into())),
        }
    }
    let min_version = reader.word(TLS.min_version).unwrap_or(TlsVersion::V12);
    let alpn = alpn(&reader, protocol);
    let ciphers = ciphers(&reader, min_version, &certificates);
    let timeout = reader.duration(TLS.timeout);
    let max_handshakes = reader.number(TLS.max_handshakes);
    let (clients, client_ca) = clients(&reader).unzip();
    let name = ListenerName::new(listener.name).ok().filter(|_| reader.cx.count() == problems)?;
    let tls =
        Arc::new(Tls { alpn, locations, min_version, ciphers, timeout, max_handshakes, clients });
    let files =
        TlsFiles { listener: name, settings: Arc::clone(&tls), certificates: files, client_ca };
    reader.cx.tls_files.borrow_mut().push(Arc::new(files));
    Some(tls)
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
        } else if is_folder || matches!(location, CertificateLocation::Files(_)) {
            item.problem(error, advice.clone());
        } else {
            item.cx.hint(&item.position, error, "it is ignored until it is fixed");
        }
    }
    if let Some(certificate) = &file.certificate {
        hint(item, &file.name, certificate);
        hint_notes(&items.key, found.key.as_ref().unwrap_or(&file.name), certificate.key_notes());
    }
}

fn alpn(reader: &Reader<'_, keys::Tls>, protocol: Option<Protocol>) -> Vec<String> {
    if !reader.has(TLS.alpn) {
        return protocol.map_or(&[][..], Protocol::alpn).iter().map(ToString::to_string).collect();
    }
    let mut names = Vec::new();
    for item in reader.entries(TLS.alpn) {
        let Some(name) = item.text() else { continue };
        if protocol == Some(Protocol::Http) && !matches!(name, "h2" | "http/1.1") {
            let advice = "write \"h2\", \"http/1.1\" or both";
            item.problem(
                format!("{name:?} is not supported by an HTTP listener"),
                Some(advice.into()),
            );
        } else if !(1..=255).contains(&name.len()) {
            item.problem("the name of a protocol has 1 to 255 bytes", None);
        }
        names.push(name.to_owned());
    }
    names
}

fn location<'a>(item: &Item<'a>, title: &str) -> Option<(CertificateLocation, FileItems<'a>)> {
    let whole = FileItems { cert: item.clone(), key: item.clone() };
    let Data::Table(_) = item.value else {
        let files = CertificateFiles { cert: item.text()?.to_owned(), key: None };
        return Some((CertificateLocation::Files(files), whole));
    };
    let reader: Reader<'_, keys::Certificate> = item.table(title.to_owned())?;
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

fn ciphers(
    reader: &TlsReader<'_>,
    min_version: TlsVersion,
    certificates: &[&Certificate],
) -> Vec<Cipher> {
    let ciphers: Vec<Cipher> = reader.entries(TLS.ciphers).iter().filter_map(Item::word).collect();
    let is_usable =
        |cipher: &Cipher| min_version == TlsVersion::V12 || cipher.version() == TlsVersion::V13;
    if !ciphers.is_empty() && !ciphers.iter().any(is_usable) {
        let message = "none of `ciphers` is for TLS 1.3, but `min_version` allows no other version";
        reader.conflict(
            TLS.ciphers,
            message,
            "add \"TLS_AES_128_GCM_SHA256\", or lower `min_version`",
        );
    }
    // Only the suites of TLS 1.2 depend on the type of key.
    let fits = |cipher: &Cipher, certificate: &Certificate| {
        cipher.version() == TlsVersion::V13
            || cipher.as_str().contains("_RSA_") == (certificate.kind() == "rsa")
    };
    let is_shown =
        |certificate: &&Certificate| ciphers.iter().any(|cipher| fits(cipher, certificate));
    if ciphers.iter().any(is_usable)
        && !certificates.is_empty()
        && !certificates.iter().any(is_shown)
    {
        let message = "none of `ciphers` works with the key of any certificate";
        reader.conflict(
            TLS.ciphers,
            message,
            "RSA keys need a suite with _RSA_, and others one with _ECDSA_",
        );
    }
    ciphers
}

/// Hints at hosts of routes for which clients would get a certificate with another name.
pub(crate) fn hint_uncovered(reader: &Reader<'_, keys::Listener>, listener: &Listener) {
    let all_files = reader.cx.tls_files.borrow();
    let Some(files) = all_files.last().filter(|files| files.listener == listener.name) else {
        return;
    };
    let usable = files.certificates.iter().filter_map(|file| file.certificate.clone());
    let resolver = CertificateResolver::new(usable.collect(), None);
    let hosts = listener.routes().iter().filter_map(|route| route.when.host.as_ref()?.exact());
    let uncovered: BTreeSet<_> =
        hosts.filter(|host| !resolver.covers(host.trim_matches(['[', ']']))).collect();
    let Some(first) = uncovered.first() else { return };
    let message = match uncovered.len() - 1 {
        0 => format!("there is a route for {first}, but no certificate"),
        more => format!("there are routes for {first} and {more} more, but no certificates"),
    };
    let advice =
        "add what is missing to `certificates`; clients reject a certificate for another host";
    reader.cx.hint(&reader.key_position(LISTENER.tls), message, advice);
}

fn clients(reader: &TlsReader<'_>) -> Option<(ClientCertificates, ClientCaEntry)> {
    let lists = reader.entries(TLS.client_crl);
    let crl: Vec<String> = lists.iter().filter_map(Item::text).map(str::to_owned).collect();
    let policy = reader.word(TLS.client_certificate);
    let is_forwarded = reader.flag(TLS.forward_client_cert);
    let Some(item) = reader.item(TLS.client_ca) else {
        let needs = [
            (TLS.client_crl.untyped(), !lists.is_empty()),
            (TLS.client_certificate.untyped(), policy.is_some()),
            (TLS.forward_client_cert.untyped(), is_forwarded),
        ];
        for (key, _) in needs.into_iter().filter(|(_, is_meant)| *is_meant) {
            let message = format!("`{}` has no effect without `client_ca`", key.name());
            reader.conflict(
                key,
                message,
                "set `client_ca` to a file with the authorities that sign client certificates",
            );
        }
        return None;
    };
    let ca = reader.plain(TLS.client_ca)?.to_owned();
    let policy = policy.unwrap_or(ClientPolicy::Required);
    let item_of = |list: Option<usize>| list.and_then(|index| lists.get(index)).unwrap_or(&item);
    let (authority, error) = match authority(&ca, &crl, policy, reader.cx.source) {
        Ok((authority, notes)) => {
            for note in notes {
                reader.cx.hint(&item_of(note.crl).position, note.text, PEM_NOTE_HINT);
            }
            (authority, None)
        }
        Err(AuthorityMessage { crl: list, text: error }) => {
            let item = item_of(list);
            let Some(last) = last_authority(&ca, &crl, policy, reader.cx.source) else {
                item.problem(error, None);
                return None;
            };
            reader.cx.hint(&item.position, error.clone(), KEPT_LAST_VALID_HINT);
            (last, Some(error))
        }
    };
    if let (Some(now), Some(end)) = (reader.cx.source.now(), authority.next_crl_update())
        && end < now
    {
        let message = format!(
            "a revocation list has been out of date for {} days",
            (now - end) / SECONDS_PER_DAY
        );
        reader.cx.hint(
            &reader.key_position(TLS.client_crl),
            message,
            "it is still used; replace it",
        );
    }
    Some((ClientCertificates { ca, crl, policy, is_forwarded }, ClientCaEntry { authority, error }))
}

/// Adds a hint for each note about a PEM file.
pub(crate) fn hint_notes(item: &Item<'_>, path: &str, notes: &[String]) {
    for note in notes {
        item.cx.hint(&item.position, format!("{path}: {note}"), PEM_NOTE_HINT);
    }
}

/// Adds hints about the file of a certificate in use, and if the certificate is not valid yet,
/// expires soon, or has expired.
pub(crate) fn hint(item: &Item<'_>, path: &str, certificate: &Certificate) {
    hint_notes(item, path, certificate.notes());
    let Some(now) = item.cx.source.now() else { return };
    let begins_in = certificate.not_before() - now;
    let message = if begins_in > 0 {
        let names = certificate.names().join(", ");
        Some(format!(
            "{path}: the certificate for {names} becomes valid in {} days",
            begins_in / SECONDS_PER_DAY
        ))
    } else {
        expiry(path, certificate, now).map(|reported| reported.what)
    };
    if let Some(message) = message {
        item.cx.hint(&item.position, message, "replace it");
    }
}
