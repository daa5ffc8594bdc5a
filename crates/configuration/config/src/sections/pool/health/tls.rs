//! The TLS settings of a check in a pool that speaks no TLS itself.

use evenkeel_tls::is_server_name;
use evenkeel_tls::{ClientTlsConfig, TlsClient};

use super::checks::{CheckKind, HealthTls};
use super::settings::{HEALTH, HealthKeys};
use crate::sections::pool::tls_files::certificate;
use evenkeel_schema::diagnostics::problem::Position;
use evenkeel_schema::prelude::*;
use evenkeel_schema::values::tls_client::authorities;

/// The checks that can have their own TLS settings.
pub(crate) const TLS_CHECKS: &[CheckKind] = &[
    CheckKind::Tcp,
    CheckKind::Tls,
    CheckKind::Http,
    CheckKind::Grpc,
    CheckKind::Redis,
    CheckKind::Smtp,
    CheckKind::Postgres,
    CheckKind::Mysql,
];
/// Those that begin with the handshake; the last two negotiate TLS within their protocols.
pub(super) const HANDSHAKE_CHECKS: &[CheckKind] = TLS_CHECKS.split_at(TLS_CHECKS.len() - 2).0;
/// The keys that enable TLS for any check.
pub(super) const TLS_KEYS: [Key<HealthKeys, ()>; 4] = [
    HEALTH.ca.untyped(),
    HEALTH.certificate.untyped(),
    HEALTH.key.untyped(),
    HEALTH.verify.untyped(),
];

/// `None` if the check uses no TLS or that of the pool, or if a problem was reported. `position`:
/// where the check is configured.
pub(crate) fn own_tls(
    reader: &Reader<'_, HealthKeys>,
    kind: CheckKind,
    pool_uses_tls: bool,
    position: &Position,
) -> Option<Box<HealthTls>> {
    if !TLS_CHECKS.contains(&kind) {
        return None;
    }
    // There, `host` is a part of the request, with or without TLS.
    let is_request = matches!(kind, CheckKind::Http | CheckKind::Grpc);
    let keys = (!is_request).then_some(HEALTH.host.untyped()).into_iter().chain(TLS_KEYS);
    let written: Vec<_> = keys.filter(|key| reader.has(*key)).collect();
    let is_on = reader.get(HEALTH.tls);
    if !is_on && kind == CheckKind::Tls {
        let advice = "remove `tls = false`, or write check = \"tcp\"";
        reader.conflict(HEALTH.tls, "`check = \"tls\"` needs TLS", advice);
    } else if !is_on {
        for key in written {
            let message = format!("`{}` has no effect with `tls = false`", key.name());
            reader.conflict(key, message, "remove one of them");
        }
        return None;
    }
    if pool_uses_tls {
        for key in written {
            let message = format!("`{}` is only for pools without TLS", key.name());
            let advice = "remove it; the pool's `tls` settings apply to probes, too";
            reader.conflict(key, message, advice);
        }
        return None;
    }
    let negotiates = !HANDSHAKE_CHECKS.contains(&kind);
    if written.is_empty() && !reader.has(HEALTH.tls) && !negotiates && kind != CheckKind::Tls {
        return None;
    }
    // Like `psql` and `mysql`, by default accept the self-signed certificates of these servers.
    let verifies = match negotiates {
        true => reader.has(HEALTH.ca) || reader.has(HEALTH.host),
        false => reader.get(HEALTH.verify),
    };
    if !verifies && reader.has(HEALTH.ca) {
        reader.conflict(
            HEALTH.ca,
            "`ca` has no effect with `verify = false`",
            "remove one of them",
        );
    }
    let host =
        reader.plain(HEALTH.host).map(|host| if is_request { without_port(host) } else { host });
    read(reader, host, verifies, position).map(Box::new)
}

fn without_port(authority: &str) -> &str {
    let (host, end) = authority.strip_prefix('[').map_or((authority, ':'), |rest| (rest, ']'));
    host.split(end).next().unwrap_or(host)
}

fn read(
    reader: &Reader<'_, HealthKeys>,
    host: Option<&str>,
    verifies: bool,
    position: &Position,
) -> Option<HealthTls> {
    if let Some(host) = host.filter(|host| !is_server_name(host)) {
        let message = format!("{host:?} is neither a host name nor an address");
        let advice = "write one such as \"app.example.com\", without a port";
        reader.conflict(HEALTH.host, message, advice);
    }
    let (files, own) = certificate(reader, HEALTH.certificate, HEALTH.key).unzip();
    let settings = ClientTlsConfig {
        authorities: if verifies { Some(authorities(reader, HEALTH.ca, position)?) } else { None },
        certificate: own.flatten(),
        allow_tls12: true,
        protocols: Vec::new(),
    };
    Some(HealthTls {
        host: host.map(str::to_owned),
        ca: reader.entries(HEALTH.ca).iter().filter_map(Item::text).map(str::to_owned).collect(),
        certificate: files,
        client: TlsClient::new(settings).ok()?,
    })
}
