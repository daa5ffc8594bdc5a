//! Chooses an automatic certificate, or the response to a challenge, for a handshake.

use std::net::IpAddr;
use std::sync::Arc;

use evenkeel_config::{CertificateName, Tls};
use evenkeel_net::quic::CertificateOverride;
use evenkeel_net::{ACME_TLS_PROTOCOL, CertificateChoice, Stream, rt};
use evenkeel_state::{AdmittedConnection, AutomaticMatch, ListenerView, Worker, unix_time};
use evenkeel_tls::{ClientHelloPeek, peek_hello};
use evenkeel_types::Reason;

const MISSING: CertificateChoice = CertificateChoice::Reject(Reason::CertificateMissing);
const UNKNOWN: CertificateChoice = CertificateChoice::Reject(Reason::UnknownServerName);

/// `None` leaves the choice to the listener's certificate files.
pub(super) async fn choose(
    tls: &Tls,
    admitted: &AdmittedConnection,
    hello: &[u8],
    stream: &Stream,
) -> Option<CertificateChoice> {
    let challenges = &admitted.worker.automatic_certificates.challenges;
    if tls.automatic.is_none() && challenges.is_empty() {
        return None;
    }
    let ClientHelloPeek::Tls { mut host, protocols } = peek_hello(hello) else { return None };
    host.iter_mut().for_each(|host| host.make_ascii_lowercase());
    if protocols == [ACME_TLS_PROTOCOL] {
        let is_unknown = host.is_some() && tls.automatic.is_some();
        return challenge(&admitted.worker, hello).or(is_unknown.then_some(UNKNOWN));
    }
    tls.automatic.as_ref()?;
    let has_sni = host.is_some();
    let host =
        host.or_else(|| local_ip(admitted, stream).map(|ip| ip.to_string())).unwrap_or_default();
    // Ends before the handshake's own timeout, so that the client gets an alert and the log a reason.
    let found = rt::timeout(tls.timeout / 10 * 9, find(tls, admitted, &host, has_sni)).await;
    found.unwrap_or(Some(MISSING))
}

/// The response to a pending TLS-ALPN-01 challenge, if the hello asks for one.
pub(super) fn challenge(worker: &Worker, hello: &[u8]) -> Option<CertificateChoice> {
    let ClientHelloPeek::Tls { host, protocols } = peek_hello(hello) else { return None };
    if protocols != [ACME_TLS_PROTOCOL] {
        return None;
    }

    let challenges = &worker.automatic_certificates.challenges;
    challenges.tls(&host?.to_ascii_lowercase()).map(CertificateChoice::Challenge)
}

async fn find(
    tls: &Tls,
    admitted: &AdmittedConnection,
    host: &str,
    has_sni: bool,
) -> Option<CertificateChoice> {
    let shared = &admitted.worker.automatic_certificates;
    let listener = &admitted.view.config.name;
    let files = &admitted.view.certificates.as_ref()?.resolver;
    let now = unix_time();
    if files.covers_at(host, now) {
        return None;
    }
    let mut entry = shared.find(listener, host, now);
    if entry.is_none() {
        // A reload or an agent may just have added the name.
        shared.wait_for_generation(admitted.worker.generation()).await;
        entry = shared.find(listener, host, now);
    }
    if entry.is_none()
        && let Some(on_demand) = &tls.automatic.as_ref()?.on_demand
        && let Some(name) = CertificateName::new(host).filter(|name| on_demand.allows(name))
    {
        if on_demand.ask.is_some()
            && !shared.request(listener.clone(), name, admitted.live.client.ip()).await
        {
            admitted.worker.report_limit(evenkeel_state::Limit::OnDemandQuestions);
        }
        let Some(allowed) = shared.find(listener, host, now) else { return Some(UNKNOWN) };
        entry = Some(allowed);
    }
    if let Some(entry) = entry {
        return Some(wait_for_certificate(entry).await);
    }
    // Behind a NAT, the certified address is not the local one.
    let default = shared.default_name(listener).filter(|name| !files.covers_at(name.as_str(), now));
    let is_for_address = !has_sni && default.as_ref().is_some_and(|name| name.ip().is_some());
    if !is_for_address && (tls.reject_unknown_names || !files.all().is_empty()) {
        return None;
    }
    match default.and_then(|name| shared.find(listener, name.as_str(), now)) {
        Some(entry) => Some(wait_for_certificate(entry).await),
        None => files.all().is_empty().then_some(UNKNOWN),
    }
}

/// The choice for QUIC, whose handshake cannot wait or add a name. Its clients have used TCP
/// before, which does both.
pub(super) fn without_waiting(worker: &Worker, view: &ListenerView) -> CertificateOverride {
    let shared = Arc::clone(&worker.automatic_certificates);
    let listener = Arc::clone(&view.config);
    let files = view.certificates.as_ref().map(|certificates| Arc::clone(&certificates.resolver));
    Arc::new(move |host| {
        let tls = listener.tls.as_ref().filter(|tls| tls.automatic.is_some())?;
        let now = unix_time();
        let host = host.unwrap_or_default().to_ascii_lowercase();
        let files = files.as_ref().filter(|files| !files.covers_at(&host, now))?;
        let entry = shared.find(&listener.name, &host, now).or_else(|| {
            let default = shared.default_name(&listener.name)?;
            if files.covers_at(default.as_str(), now) {
                return None;
            }
            let is_for_address = host.is_empty() && default.ip().is_some();
            let is_used = is_for_address || !tls.reject_unknown_names && files.all().is_empty();
            shared.find(&listener.name, default.as_str(), now).filter(|_| is_used)
        })?;
        entry.certificate(now)
    })
}

async fn wait_for_certificate(entry: AutomaticMatch) -> CertificateChoice {
    entry.wait(unix_time).await.map_or(MISSING, CertificateChoice::Certificate)
}

/// The address that the client has connected to.
fn local_ip(admitted: &AdmittedConnection, stream: &Stream) -> Option<IpAddr> {
    let reported = admitted.live.proxy_header_info.as_ref().and_then(|header| header.to);
    reported.or_else(|| stream.local_addr()).map(|address| address.ip().to_canonical())
}
