//! TLS in the API: certificates by file, and handshakes by listener.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use evenkeel_admin_api::{self as api, ProblemKind};
use evenkeel_config::{CertificateName, Cipher, Route, Tls, expiry};
use evenkeel_state::{
    AutomaticEntry, AutomaticStatus, HandshakeCounters, ListenerView, Registry, Snapshot,
    unix_time, uptime,
};
use evenkeel_tls::Certificate;
use evenkeel_types::Reason;

use crate::stats::tls_rates::TlsRates;
use crate::time_format::rfc3339;

const DAY: i64 = 24 * 60 * 60;

/// The reasons for failed TLS handshakes.
const HANDSHAKE_FAILURES: [Reason; 9] = [
    Reason::CertificateMissing,
    Reason::PlainHttpOnTls,
    Reason::TlsFailed,
    Reason::UnknownServerName,
    Reason::TlsTimeout,
    Reason::CertificateRejected,
    Reason::ClientCertificateMissing,
    Reason::ClientCertificateRefused,
    Reason::HandshakeFlood,
];

/// Every file once, with the listeners and pools that use it. Broken ones come first, then those
/// that expire soonest.
pub(crate) fn list(snapshot: &Snapshot) -> Vec<api::Certificate> {
    let now = unix_time();
    let mut by_file: BTreeMap<&str, api::Certificate> = BTreeMap::new();
    for listener in snapshot.certificates.listeners() {
        let name = &listener.files.listener;
        for file in listener.entries() {
            let shown = by_file.entry(&file.name).or_insert_with(|| {
                certificate(&file.name, file.certificate.as_ref(), file.error.clone(), now)
            });
            shown.listeners.push(name.to_string());
        }
        if let Some((clients, content)) = listener.files.clients()
            && content.error.is_some()
        {
            let shown = by_file
                .entry(&clients.ca)
                .or_insert_with(|| certificate(&clients.ca, None, None, now));
            shown.fault.clone_from(&content.error);
            shown.listeners.push(name.to_string());
        }
    }
    for pool in &snapshot.config.pools {
        for (files, own) in pool.own_certificates() {
            let file = files.cert.as_str();
            let describe = || certificate(file, Some(&own.current()), None, now);
            let shown = by_file.entry(file).or_insert_with(describe);
            shown.pools.push(pool.name.to_string());
            shown.pools.dedup();
        }
    }
    let mut all: Vec<_> = by_file.into_values().collect();
    all.sort_by_key(|one| (one.fault.is_none(), one.days_left));
    all
}

/// Returns true if only listeners have the certificate, and all their routes are for other hosts.
pub(crate) fn is_unused(certificate: &api::Certificate, snapshot: &Snapshot) -> bool {
    let covers = |host: &str| {
        let wildcard = host.split_once('.').map(|(_, parent)| format!("*.{parent}"));
        let host = host.trim_matches(['[', ']']);
        certificate.names.iter().any(|name| name == host || Some(name) == wildcard.as_ref())
    };
    let is_for_other_hosts = |route: &Arc<Route>| {
        let hosts = route.when.host.as_ref();
        hosts.is_some_and(|hosts| {
            hosts.entries().iter().all(|it| it.exact().is_some_and(|it| !covers(it)))
        })
    };
    let serves_other_hosts = |name: &String| {
        let Some(view) = snapshot.listeners.get(name.as_str()) else { return false };
        let routes = view.config.routes();
        view.default.is_none() && !routes.is_empty() && routes.iter().all(is_for_other_hosts)
    };

    // A listener presents its only certificate for every host.
    let has_alternative = |listener: &String| {
        let mut all = snapshot.certificates.listeners().iter();
        all.any(|own| own.files.listener.as_str() == listener && own.entries().count() > 1)
    };
    certificate.pools.is_empty()
        && !certificate.listeners.is_empty()
        && certificate
            .listeners
            .iter()
            .all(|name| serves_other_hosts(name) && has_alternative(name))
}

fn certificate(
    file: &str,
    known: Option<&Certificate>,
    error: Option<String>,
    now: i64,
) -> api::Certificate {
    api::Certificate {
        file: file.to_owned(),
        names: known.map(|known| known.names().to_vec()).unwrap_or_default(),
        issuer: known.map(|known| known.issuer().to_owned()).unwrap_or_default(),
        kind: known.map(|known| known.kind().to_owned()).unwrap_or_default(),
        begins: known.map(|known| time(known.not_before())),
        ends: known.map(|known| time(known.chain_not_after())),
        days_left: known.map(|known| (known.chain_not_after() - now).div_euclid(DAY)),
        expiring: known.is_some_and(|known| expiry(file, known, now).is_some()),
        stapled: known.iter().any(|known| known.is_stapled(now)),
        listeners: Vec::new(),
        pools: Vec::new(),
        fault: error,
        automatic: None,
    }
}

/// The files and the automatic certificates, in the same order.
pub(crate) fn list_all(registry: &Registry) -> Vec<api::Certificate> {
    let now = unix_time();
    let mut all = list(&registry.snapshot());
    for (name, entry) in registry.automatic_certificates().list() {
        all.push(automatic(&name, &entry, now));
    }
    all.sort_by_key(|one| (one.fault.is_none(), one.days_left));
    all
}

pub(crate) fn automatic(
    name: &CertificateName,
    entry: &AutomaticEntry,
    now: i64,
) -> api::Certificate {
    let status = entry.status.borrow().clone();
    let state = match renewal_problem(&status, now) {
        Some(ProblemKind::CertificateMissing) => "missing",
        Some(ProblemKind::RenewalOverdue) => "overdue",
        Some(_) => "failing",
        None if status.is_ordering => "ordering",
        None if status.next_attempt.is_none() => "unused",
        None => "valid",
    };
    let renewal = api::CertificateRenewal {
        issuer: status.issuer,
        owner: status.owner,
        state: state.to_owned(),
        on_demand: status.is_on_demand,
        next_attempt: status.next_attempt.map(time),
        next_attempt_in_s: status.next_attempt.map(|at| u64::try_from(at - now).unwrap_or(0)),
        failures: status.failures,
    };
    api::Certificate {
        names: vec![name.to_string()],
        listeners: entry.listeners.iter().map(ToString::to_string).collect(),
        automatic: Some(renewal),
        expiring: false,
        ..certificate(
            &format!("automatic:{name}"),
            status.certificate.as_deref(),
            status.error,
            now,
        )
    }
}

/// What is wrong with an automatic certificate, if anything.
pub(crate) fn renewal_problem(status: &AutomaticStatus, now: i64) -> Option<ProblemKind> {
    if status.error.is_some() && status.valid(now).is_none() {
        Some(ProblemKind::CertificateMissing)
    } else if status.is_overdue(now) {
        Some(ProblemKind::RenewalOverdue)
    } else {
        status.error.as_ref().map(|_| ProblemKind::RenewalFailing)
    }
}

fn time(seconds: i64) -> String {
    rfc3339(UNIX_EPOCH + Duration::from_secs(u64::try_from(seconds).unwrap_or(0)))
}

/// How often each cipher suite was negotiated; those that never were are left out.
pub(crate) fn ciphers(view: &ListenerView) -> impl Iterator<Item = (&'static str, u64)> {
    let count = |index: usize| {
        view.live.worker_counters().map(|cell| cell.handshakes.ciphers[index].read()).sum()
    };
    let all =
        Cipher::ALL.iter().enumerate().map(move |(index, cipher)| (cipher.as_str(), count(index)));
    all.filter(|(_, count)| *count > 0)
}

/// A listener's TLS settings and counters. `ends` counts its connections by close reason.
pub(crate) fn listener(
    tls: &Tls,
    view: &ListenerView,
    ends: &[(Reason, u64)],
    rates: &TlsRates,
) -> api::ListenerTls {
    let cells = || view.live.worker_counters().map(|cell| &cell.handshakes);
    let done = |version: usize, resumed: usize| {
        cells().map(|cell: &HandshakeCounters| cell.completed[version][resumed].read()).sum::<u64>()
    };
    let versions = [("1.2", done(0, 0) + done(0, 1)), ("1.3", done(1, 0) + done(1, 1))];
    let failures = ends.iter().filter(|(reason, _)| HANDSHAKE_FAILURES.contains(reason));
    let recent = rates.of(view, uptime());
    api::ListenerTls {
        min_version: tls.min_version.as_str().to_owned(),
        certificates: view.certificates.as_ref().map_or(0, |known| known.resolver.all().len()),
        client_certificate: tls.clients.as_ref().map(|clients| clients.policy.as_str().to_owned()),
        handshakes: versions
            .into_iter()
            .map(|(version, count)| (version.to_owned(), count))
            .collect(),
        ciphers: ciphers(view).map(|(name, count)| (name.to_owned(), count)).collect(),
        handshakes_per_s: recent.handshakes_per_s,
        work_percent: recent.work_percent,
        resumed: done(0, 1) + done(1, 1),
        worked_ms: cells().map(|cell| cell.cpu_us.read()).sum::<u64>() / 1000,
        failures: failures.map(|(reason, count)| (reason.as_str().to_owned(), *count)).collect(),
    }
}
