//! `[pool.NAME.tls]`.

use evenkeel_tls::is_server_name;
use evenkeel_tls::{Certificate, ClientTlsConfig, TlsClient, TlsConnector};
use evenkeel_types::TargetAddr;

use super::protocol::PoolProtocol;
use super::tls_files::certificate;
use crate::{CertificateFiles, TlsVersion};
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::tls_client::alpn_name;
use evenkeel_schema::values::tls_client::{authorities, default_server_name};

section! {
    /// Uses TLS for connections to targets, including probes. Enabled by this table, or by `tls =
    /// true` in the pool. The files are read at every reload; if one is broken then, its last valid
    /// content stays in use. It is off by default because most targets are in the same network and
    /// do not use TLS.
    POOL_TLS: PoolTlsKeys = "pool.NAME.tls", alone ca;
    pub struct PoolTls, read(reader, position: &Position, protocol: PoolProtocol);

    /// Verify the certificates of targets. Without verification, an attacker between us and a
    /// target can read and change everything.
    /// Why this default: Unverified TLS does not stop an active attacker. In nginx,
    /// `proxy_ssl_verify` is off by default.
    pub verify: bool = flag(true);
    /// Files with the certificates of trusted authorities, or of the targets themselves, in PEM
    /// format. Without this key, the authorities that the system trusts.
    pub ca: Vec<String> = one_or_list(&ValueKind::CustomSyntax { what: "a file with certificates" }, MAX_ENTRIES).privileged();
    /// The host name to request (SNI) and to expect in the certificate. Without this key, each
    /// target's own name or address; `localhost` for a unix socket.
    pub server_name: Option<String> = text("a host name", 255),
        read server_name_of(reader);
    /// HTTP: request and expect the name in each request's `Host`, after any rewrite. A connection
    /// then serves only that name. Probes, TCP listeners and requests without a host name use
    /// `server_name`.
    /// Why this default: Most targets have one certificate, and all hosts can share connections.
    pub server_name_from_host: bool = flag(false);
    /// A file with the certificate for targets that request one (mutual TLS), in PEM format.
    certificate: CustomSyntax = form("a file with a certificate").privileged(),
        print |tls, out| out.maybe_text(POOL_TLS.certificate, tls.certificate.as_ref().map(|files| &files.cert));
    /// The file with its private key, if it is not in the same file.
    key: CustomSyntax = form("a file with a private key").privileged(),
        print |tls, out| out.maybe_text(POOL_TLS.key, tls.certificate.as_ref().and_then(|files| files.key.as_ref()));
    /// The oldest TLS version to use.
    /// Why this default: Older versions are deprecated (RFC 8996), and not every server supports
    /// 1.3.
    pub min_version: TlsVersion = word().or_text("1.2");
    /// The protocols to offer by ALPN, most preferred first. Without this key, the pool's
    /// `protocol` decides; with `http1`, ALPN is not used, as most servers expect.
    pub alpn: Vec<String> = one_or_list(&ValueKind::CustomSyntax { what: "a protocol such as \"http/1.1\"" }, MAX_ENTRIES),
        read reader.get_with(POOL_TLS.alpn, alpn_name);

    let () = if !verify && !ca.is_empty() {
        reader.conflict(POOL_TLS.ca, "`ca` has no effect with `verify = false`", "remove one of them");
    };
    let trusted = verify.then(|| authorities(reader, POOL_TLS.ca, position));
    let (files, own) = certificate(reader, POOL_TLS.certificate, POOL_TLS.key).unzip();
    /// The files of our client certificate.
    pub certificate: Option<CertificateFiles> => files;
    /// The TLS client made from these settings.
    pub client: TlsClient => TlsClient::new(ClientTlsConfig {
        // Unreadable CA files were reported. Never continue as if verification were off.
        authorities: trusted.map_or(Some(None), |known| known.map(Some))?,
        certificate: own.flatten(),
        allow_tls12: min_version == TlsVersion::V12,
        protocols: offered(reader, &alpn, protocol),
    }).ok()?;
}

impl PoolTls {
    /// The client certificate for targets that request one, with its file.
    pub fn own_certificate(&self) -> Option<(&str, &Certificate)> {
        let files = self.certificate.as_ref()?;
        let own = self.client.settings().certificate.as_ref()?;
        Some((files.cert.as_str(), own))
    }

    /// The TLS parameters for the target at this address.
    pub fn tls_connector(&self, address: &TargetAddr) -> TlsConnector {
        self.client.connector(self.server_name.as_deref().unwrap_or(&default_server_name(address)))
    }
}

/// The ALPN names to offer to targets.
fn offered(
    reader: &Reader<'_, PoolTlsKeys>,
    alpn: &[String],
    protocol: PoolProtocol,
) -> Vec<String> {
    let implied = protocol.offered();
    if alpn.is_empty() {
        return implied.iter().map(|&name| name.to_owned()).collect();
    }
    if !implied.is_empty() && alpn != implied {
        let message = format!("`alpn` does not fit `protocol = \"{}\"`", protocol.as_str());
        reader.conflict(
            POOL_TLS.alpn,
            message,
            "leave `alpn` out: `protocol` decides what is offered",
        );
    }
    alpn.to_vec()
}

fn server_name_of(reader: &Reader<'_, PoolTlsKeys>) -> Option<String> {
    let name = reader.plain(POOL_TLS.server_name)?;
    if !is_server_name(name) {
        let message = format!("{name:?} is neither a host name nor an address");
        reader.conflict(
            POOL_TLS.server_name,
            message,
            "write one such as \"app.example.com\", without a port",
        );
    }
    Some(name.to_owned())
}
