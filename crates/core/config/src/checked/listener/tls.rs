//! A listener's TLS settings, and the content of the files that they name.

use std::sync::Arc;
use std::time::Duration;

use evenkeel_tls::{Certificate, ClientCa};
use evenkeel_types::ListenerName;

/// `[listener.NAME.tls]`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Tls {
    /// The offered protocols by their ALPN names, best first.
    pub alpn: Vec<String>,
    /// Where the certificates are, as configured.
    pub locations: Vec<CertificateLocation>,
    /// The oldest TLS version allowed.
    pub min_version: TlsVersion,
    /// The allowed cipher suites; empty: all that are safe.
    pub ciphers: Vec<Cipher>,
    /// How long a handshake may take, from accept on.
    pub timeout: Duration,
    /// The most concurrent handshakes per worker.
    pub max_handshakes: u32,
    /// The settings for client certificates, if they are requested.
    pub clients: Option<ClientCertificates>,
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

/// The content of `client_ca` and `client_crl`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientCaEntry {
    /// The verifier made from these files, or from their last good content if one is broken.
    pub authority: ClientCa,
    /// What is currently wrong with them, in one sentence that names the file.
    pub error: Option<String>,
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

/// Whether a client needs a certificate. If it presents one, that is always verified.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientPolicy {
    /// Reject clients without one.
    Required,
    /// Admit clients without one, as anonymous.
    Optional,
}

/// A version of TLS.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TlsVersion {
    /// TLS 1.2 (RFC 5246), only with safe cipher suites.
    V12,
    /// TLS 1.3 (RFC 8446).
    V13,
}

impl ClientPolicy {
    /// The name used in configurations.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Required => "required",
            Self::Optional => "optional",
        }
    }
}

impl TlsVersion {
    /// The name used in configurations.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::V12 => "1.2",
            Self::V13 => "1.3",
        }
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
