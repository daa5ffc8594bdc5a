//! `[listener.NAME.tls]`, and the content of the files that it names.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_route::HostPattern;
use evenkeel_tls::{Certificate, CertificateResolver, ClientCa};
use evenkeel_types::{BindAddr, ListenerName};

use super::certificate_files::{CertificateEntry, CertificateKeys, CertificateLocation};
use super::{LISTENER, ListenerKeys};
use crate::certificates::LoadedTlsFiles;
use crate::certificates::{AuthorityMessage, ProcessStart, authority, last_authority};
use crate::{AutomaticTls, CertificateName, Listener, Protocol};
use evenkeel_schema::impl_keyword;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::expiry::SECONDS_PER_DAY;
use evenkeel_schema::values::pem_hints::PEM_NOTE_HINT;
use evenkeel_schema::values::tls_client::KEPT_LAST_VALID_HINT;

type TlsReader<'a> = Reader<'a, TlsKeys>;

section! {
    /// Terminates TLS. Enabled by this table. Changed files are reloaded automatically, even
    /// without `watch`. If a file is broken, its last valid content stays in use, also after a
    /// reload, and `evenkeel status certificates` reports it. At a start, a broken certificate
    /// affects only its own sites, and `/ready` fails while no certificate works.
    TLS: TlsKeys = "listener.NAME.tls", alone certificates;
    pub struct Tls, read(reader, protocol: Option<Protocol>, content: &mut FileContent);

    /// Certificates with their keys, in PEM format. A client gets one for the host that it requests
    /// (SNI), of a type that it supports. The first one is also used if a client requests no host,
    /// or an unknown one. If there is an OCSP response next to a certificate, such as `a.ocsp` for
    /// `a.pem`, it is stapled while it is valid. Required without `automatic`, `[docker]` or
    /// `[kubernetes]`.
    pub certificates as locations: Vec<CertificateLocation> = one_or_list(
        &ValueKind::CustomSyntaxOr { what: "a file with a certificate and its key", table: CertificateKeys::SECTION },
        MAX_CERTIFICATES).privileged(),
        read locations(reader, &mut content.certificates),
        print |tls, out| {
            let locations = tls.locations.iter().map(CertificateLocation::to_value);
            out.push(TLS.certificates, Value::List(locations.collect()), tls.locations.is_empty());
        };
    /// Obtains certificates from a CA; `true` does so for the hosts of the routes.
    /// Why this default: It contacts a CA, and publishes the names in Certificate Transparency logs.
    pub automatic: Option<AutomaticTls> = switch(false);
    /// Adds a listener `NAME-redirect` on these addresses, which redirects HTTP requests to this
    /// one's port with status 308. Only with `protocol = "http"`.
    redirect_from: Vec<BindAddr> = one_or_list(&ValueKind::CustomSyntax { what: "an address such as \":80\"" }, MAX_BINDS);
    /// End the handshake if the client requests no host (SNI), or one that no certificate is for
    /// (`unknown-server-name`).
    /// Why this default: Clients that connect by address, such as many monitors, request no host.
    pub reject_unknown_names: bool = flag(false);
    /// Hosts that do not share connections: a request gets 421 (`misdirected`) if its host and the
    /// server name of the handshake belong to different entries. A name belongs to the most specific
    /// one of `example.com`, `*.example.com` and `*`. Only with `protocol = "http"`.
    pub separate_hosts: Vec<String> = one_or_list(&ValueKind::Text { what: "a host such as \"*.example.com\"", max: 255 }, MAX_CERTIFICATES);
    /// The default of `alpn`, which depends on the listener's protocol.
    pub default_alpn: &'static [&'static str] => protocol.map_or(&[], Protocol::alpn);
    /// The protocols to offer by ALPN, most preferred first. With `protocol = "http"`: `h2`
    /// (HTTP/2) and `http/1.1`, which clients without ALPN get in any case; without this key, both.
    /// With `protocol = "tcp"`: whatever the targets support.
    /// Why this default: Browsers and gRPC clients prefer HTTP/2, and other clients get HTTP/1.1.
    pub alpn: Vec<String> = one_or_list(&ValueKind::CustomSyntax { what: "a name such as \"h2\"" }, MAX_ALPN),
        read alpn(reader, protocol),
        print |tls, out| out.push(TLS.alpn, Value::texts(&tls.alpn), tls.alpn == tls.default_alpn);
    /// The oldest TLS version to accept. Versions before 1.2 are insecure and not supported.
    /// Why this default: Older versions are deprecated (RFC 8996), and requiring 1.3 would reject
    /// clients from before 2018.
    pub min_version: TlsVersion = word().or_text("1.2");
    /// The allowed cipher suites, by their IANA names; the client chooses. Without this key, all
    /// secure ones.
    pub ciphers: Vec<Cipher> = list(&ValueKind::Keyword { words: keywords::<Cipher>, later: &[] }, Cipher::ALL.len());
    let () = check_ciphers(reader, &ciphers, min_version, &content.certificates);
    /// The longest time from accepting a connection to the end of the handshake (`tls-timeout`).
    /// Why this default: It is enough for two round trips on a bad network, and equals the timeout
    /// for a request head.
    pub timeout: Duration = wait(seconds(10));
    /// The most concurrent handshakes per worker. Beyond that, each new one replaces the one that
    /// has waited longest for its client (`handshake-flood`).
    /// Why this default: Each takes about 10 KiB. At 200 ms per handshake, this allows 5,000 per
    /// second, more than a worker can compute.
    pub max_handshakes: u32 = count(1, MAX_HANDSHAKES).or(1_024);
    /// Requires a client certificate that is in this file, or signed by an authority in it. HTTP
    /// targets get the client's identity in `X-Forwarded-Client-Cert`:
    /// `Hash=…;Subject="CN=anna,O=Example";DNS=…;URI=…`. If a client sends this header itself, it
    /// is removed. Certificates must be X.509 version 3. `openssl x509 -req` before OpenSSL 3.2
    /// makes version 1, unless it gets an extension, for example with `-extfile` and a file that
    /// contains `extendedKeyUsage=clientAuth`. The access log shows which clients were rejected,
    /// and why.
    client_ca: Option<String> = text("a file name", MAX_PATH_BYTES).privileged(),
        print |tls, out| tls.clients.iter().for_each(|clients| clients.print(out));
    /// `required`, the default with `client_ca`: clients without a certificate are rejected.
    /// `optional`: they are accepted. Invalid certificates are rejected in either case.
    client_certificate: Option<ClientPolicy> = word();
    /// Certificate revocation lists, in PEM or DER format. There must be one from every authority
    /// in a client's certificate chain, including its issuers in `client_ca`. Of several lists from
    /// one authority, the newest counts.
    client_crl: Vec<String> = one_or_list(&ValueKind::Text { what: "a file name", max: MAX_PATH_BYTES }, MAX_ENTRIES).privileged();
    /// Also send the whole client certificate to HTTP targets, as `Client-Cert` (RFC 9440).
    /// Why this default: The certificate adds a kilobyte or more to every request, and most targets
    /// need only the client's identity.
    forward_client_cert: bool = flag(false);

    /// The settings for client certificates, if they are requested.
    pub clients: Option<ClientCertificates> => clients(reader, &mut content.client_ca);
}

/// `client_ca` and the keys that belong to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCertificates {
    /// The file with the trusted authorities.
    pub ca: String,
    /// The files with revocation lists.
    pub crl: Vec<String>,
    /// Whether a certificate is required.
    pub policy: ClientPolicy,
    /// Forward the whole certificate to targets.
    pub is_forwarded: bool,
}

keyword_enum! {
    /// Whether a client needs a certificate. If it presents one, that is always verified.
    pub enum ClientPolicy {
        /// Reject clients without one.
        Required = "required",
        /// Admit clients without one, as anonymous.
        Optional = "optional",
    }
}

keyword_enum! {
    /// A version of TLS.
    pub enum TlsVersion {
        /// TLS 1.2 (RFC 5246), only with safe cipher suites.
        V12 = "1.2",
        /// TLS 1.3 (RFC 8446).
        V13 = "1.3",
    }
}

macro_rules! ciphers {
    ($($cipher:ident $name:literal $code:literal $version:ident,)+) => {
        /// A cipher suite, by its name in the IANA registry.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub enum Cipher {
            $(#[doc = $name] $cipher,)+
        }

        impl Cipher {
            /// All safe ones, strongest first.
            pub const ALL: &'static [Self] = &[$(Self::$cipher,)+];

            /// Its name.
            pub const fn as_str(self) -> &'static str {
                match self { $(Self::$cipher => $name,)+ }
            }

            /// Its number in the protocol.
            pub const fn code(self) -> u16 {
                match self { $(Self::$cipher => $code,)+ }
            }

            /// The TLS version that it belongs to.
            pub const fn version(self) -> TlsVersion {
                match self { $(Self::$cipher => TlsVersion::$version,)+ }
            }
        }
    };
}

ciphers! {
    Aes256 "TLS_AES_256_GCM_SHA384" 0x1302 V13,
    Aes128 "TLS_AES_128_GCM_SHA256" 0x1301 V13,
    ChaCha20 "TLS_CHACHA20_POLY1305_SHA256" 0x1303 V13,
    EcdsaAes256 "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384" 0xc02c V12,
    EcdsaAes128 "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256" 0xc02b V12,
    EcdsaChaCha20 "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256" 0xcca9 V12,
    RsaAes256 "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384" 0xc030 V12,
    RsaAes128 "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256" 0xc02f V12,
    RsaChaCha20 "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256" 0xcca8 V12,
}

impl_keyword!(Cipher = Cipher::ALL);

/// The content of the files that a listener's TLS settings name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    /// The listener.
    pub listener: ListenerName,
    /// Its settings.
    pub settings: Arc<Tls>,
    /// The files found at its locations.
    pub certificates: Vec<CertificateEntry>,
    /// What verifies clients; set if the settings request client certificates.
    pub client_ca: Option<ClientCaEntry>,
}

/// The content of `client_ca` and `client_crl`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCaEntry {
    /// The verifier made from these files, or from their last good content if one is broken.
    pub authority: ClientCa,
    /// What is currently wrong with them, in one sentence that names the file.
    pub error: Option<String>,
}

/// What is read from files while the table is read.
#[derive(Default)]
pub(crate) struct FileContent {
    certificates: Vec<CertificateEntry>,
    client_ca: Option<ClientCaEntry>,
}

impl Tls {
    /// Whether `host` belongs to another entry of `separate_hosts` than `server_name`.
    pub fn separates(&self, server_name: &str, host: &str) -> bool {
        let entry = |name: &str| {
            let specificity = |entry: &String| match entry.strip_prefix('*') {
                Some(suffix) => {
                    let end = name.get(name.len().checked_sub(suffix.len())?..)?;
                    end.eq_ignore_ascii_case(suffix).then_some(suffix.len())
                }
                None => entry.eq_ignore_ascii_case(name).then_some(usize::MAX),
            };
            let entries = self.separate_hosts.iter().enumerate();
            let best = entries.filter_map(|(at, entry)| Some((specificity(entry)?, at))).max();
            best.map(|(_, at)| at)
        };
        entry(host).is_some_and(|own| Some(own) != entry(server_name))
    }
}

impl ClientCertificates {
    fn print(&self, out: &mut TableEntries) {
        out.put(TLS.client_ca, &Some(self.ca.clone()));
        let policy = Value::Text(self.policy.as_str().to_owned());
        out.push(TLS.client_certificate, policy, self.policy == ClientPolicy::Required);
        out.put(TLS.client_crl, &self.crl);
        out.put(TLS.forward_client_cert, &self.is_forwarded);
    }
}

/// Reads the table, and the files that it names into the context.
pub(crate) fn read(
    listener: &NamedTable<'_, ListenerKeys>,
    protocol: Option<Protocol>,
) -> Option<Arc<Tls>> {
    let reader = listener.reader.table_or_defaults(LISTENER.tls);
    let problems = reader.cx.count();
    let mut content = FileContent::default();
    let tls = Tls::read(&reader, protocol, &mut content).filter(|_| reader.cx.count() == problems);
    let tls = Arc::new(tls?);
    let files = TlsFiles {
        listener: ListenerName::new(listener.name).ok()?,
        settings: Arc::clone(&tls),
        certificates: content.certificates,
        client_ca: content.client_ca,
    };
    reader.cx.shared::<LoadedTlsFiles>().0.borrow_mut().push(Arc::new(files));
    Some(tls)
}

/// Hints at hosts of routes for which clients would get a certificate with another name.
pub(crate) fn hint_uncovered(reader: &Reader<'_, ListenerKeys>, listener: &Listener) {
    let loaded = reader.cx.shared::<LoadedTlsFiles>();
    let all_files = loaded.0.borrow();
    let Some(files) = all_files.last().filter(|files| files.listener == listener.name) else {
        return;
    };
    let usable = files.certificates.iter().filter_map(|file| file.certificate.clone());
    let resolver = CertificateResolver::new(usable.collect(), None);
    let hosts = listener.routes().iter().filter_map(|route| route.when.host.as_ref());
    let hosts = hosts.flat_map(HostPattern::entries).filter_map(HostPattern::exact);
    let automatic = listener.automatic_tls();
    let fixed: BTreeSet<_> = automatic.iter().flat_map(|own| own.fixed_names(listener)).collect();
    let is_automatic = |name: CertificateName| {
        fixed.contains(&name)
            || CertificateName::wildcard_of(name.as_str()).is_some_and(|all| fixed.contains(&*all))
            || automatic.and_then(|own| own.on_demand.as_ref()).is_some_and(|own| own.allows(&name))
    };
    let hosts = hosts.filter(|host| {
        automatic.is_none() || !CertificateName::new(host).is_some_and(is_automatic)
    });
    let uncovered: BTreeSet<_> =
        hosts.filter(|host| !resolver.covers(host.trim_matches(['[', ']']))).collect();
    let Some(first) = uncovered.first() else { return };
    let message = match uncovered.len() - 1 {
        0 => format!("there is a route for {first}, but no certificate"),
        more => format!("there are routes for {first} and {more} more, but no certificates"),
    };
    let advice = format!(
        "add what is missing to `certificates`, or to `tls.automatic.names`, as in \
         tls.automatic.names = {first:?}; clients reject a certificate for another host"
    );
    reader.cx.hint(&reader.key_position(LISTENER.tls), message, advice);
}

fn locations(
    reader: &TlsReader<'_>,
    files: &mut Vec<CertificateEntry>,
) -> Vec<CertificateLocation> {
    let problems = reader.cx.count();
    let is_automatic =
        reader.item(TLS.automatic).is_some_and(|item| item.value.as_bool() != Some(false));
    let list = if is_automatic || reader.cx.has_sources.get() {
        reader.item(TLS.certificates)
    } else {
        reader.required(TLS.certificates)
    };
    let Some(list) = list else { return Vec::new() };
    let title = reader.title_of(TLS.certificates.name());
    let read = |item: &Item<'_>| CertificateLocation::read(item, &title, files);
    let locations = list.entries().iter().filter_map(read).collect();
    if !is_automatic
        && files.iter().all(|file| file.certificate.is_none())
        && reader.cx.count() == problems
    {
        let source = reader.cx.source();
        match files.iter().find_map(|file| file.error.clone()) {
            // A process may start without them, and an edit of a route then leaves them as they are.
            Some(_)
                if source.attachment::<ProcessStart>().is_some() || source.keeps_certificates() => {
            }
            Some(error) => list.problem(error, Some("there is no other certificate".into())),
            None => list.problem("there is no certificate", Some("add at least one file".into())),
        }
    }
    locations
}

fn alpn(reader: &TlsReader<'_>, protocol: Option<Protocol>) -> Vec<String> {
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

fn check_ciphers(
    reader: &TlsReader<'_>,
    ciphers: &[Cipher],
    min_version: TlsVersion,
    files: &[CertificateEntry],
) {
    let certificates: Vec<_> = files.iter().filter_map(|file| file.certificate.as_ref()).collect();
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
            "RSA keys need a suite with _RSA_, and other keys need a suite with _ECDSA_",
        );
    }
}

fn clients(
    reader: &TlsReader<'_>,
    content: &mut Option<ClientCaEntry>,
) -> Option<ClientCertificates> {
    let lists = reader.entries(TLS.client_crl);
    let crl: Vec<String> = lists.iter().filter_map(Item::text).map(str::to_owned).collect();
    let policy = reader.get(TLS.client_certificate);
    let is_forwarded = reader.get(TLS.forward_client_cert);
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
    let ca = reader.get(TLS.client_ca)?;
    let policy = policy.unwrap_or(ClientPolicy::Required);
    let item_of = |list: Option<usize>| list.and_then(|index| lists.get(index)).unwrap_or(&item);
    let (authority, error) = match authority(&ca, &crl, policy, reader.cx.source()) {
        Ok((authority, notes)) => {
            for note in notes {
                reader.cx.hint(&item_of(note.crl).position, note.text, PEM_NOTE_HINT);
            }
            (authority, None)
        }
        Err(AuthorityMessage { crl: list, text: error }) => {
            let item = item_of(list);
            let Some(last) = last_authority(&ca, &crl, policy, reader.cx.source()) else {
                item.problem(error, None);
                return None;
            };
            reader.cx.hint(&item.position, error.clone(), KEPT_LAST_VALID_HINT);
            (last, Some(error))
        }
    };
    let now = reader.cx.source().now();
    for warning in now.into_iter().flat_map(|now| authority.warnings(now)) {
        reader.cx.hint(
            &item.position,
            warning,
            "if that is not intended, update `client_ca` or `client_crl`",
        );
    }
    if let Some(now) = now
        && let Some(end) = authority.next_crl_update(now)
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
    *content = Some(ClientCaEntry { authority, error });
    Some(ClientCertificates { ca, crl, policy, is_forwarded })
}
