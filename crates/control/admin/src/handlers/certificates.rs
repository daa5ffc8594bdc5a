//! Renews, revokes and exports automatic certificates.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use evenkeel_admin_api::{Certificate, ExportedCertificate, RevocationReason, Revoked};
use evenkeel_config::CertificateName;
use evenkeel_state::{AutomaticEntry, CertificateAction, CertificateCommandError, unix_time};
use evenkeel_types::Reason;
use serde::Deserialize;
use tokio::time::{Instant, timeout_at};

use crate::app::{ApiResult, AppState, PeerInfo, SharedState};
use crate::control::ApiRejection;
use crate::extract::{EmptyBody, EmptyQuery, PathParams, QueryParams, bad_input};
use crate::views::certificates::automatic;

/// Less than the command line waits for a response.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(100);

#[derive(Deserialize)]
#[cfg_attr(test, derive(utoipa::IntoParams))]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, into_params(parameter_in = Query))]
pub(crate) struct RevokeQuery {
    /// What the CA publishes; `unspecified` by default.
    #[cfg_attr(test, param(inline))]
    reason: Option<RevocationReason>,
}

/// Orders a new certificate with a new key, and waits up to 100 s for it.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/certificates/{certificate}/renew", operation_id = "renew_certificate", tag = "certificates",
    params(("certificate" = String, Path, description = "A host, a wildcard or an address.")),
    responses(
        (status = 200, body = Certificate),
        (status = 404, body = evenkeel_admin_api::ErrorBody),
        (status = 502, description = "There is no new certificate yet; attempts continue.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn renew(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(name): PathParams<String>,
    _: EmptyQuery,
    _: EmptyBody,
) -> ApiResult<Json<Certificate>> {
    let name = parse_name(&name)?;

    let Outcome { is_replaced, certificate } =
        execute(app, peer, &name, CertificateAction::Renew).await?;
    if is_replaced {
        return Ok(Json(certificate));
    }

    let progress = match certificate.automatic.and_then(|renewal| renewal.next_attempt_in_s) {
        None => return Err(rejection(&name, &CertificateCommandError::Unused)),
        Some(0) => "the order continues".to_owned(),
        Some(seconds) => format!("the next attempt is in {seconds} s"),
    };
    let cause = certificate.fault.map(|fault| format!(": {fault}")).unwrap_or_default();
    let message = format!("{name} has no new certificate yet{cause}; {progress}");
    Err(ApiRejection::new(Reason::CertificateOrderFailed, message))
}

/// Revokes a certificate, and waits up to 100 s for its replacement.
///
/// Needs the token, root or the user of the process.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/certificates/{certificate}/revoke", operation_id = "revoke_certificate", tag = "certificates",
    params(("certificate" = String, Path, description = "A host, a wildcard or an address."), RevokeQuery),
    responses(
        (status = 200, body = Revoked),
        (status = 404, body = evenkeel_admin_api::ErrorBody),
        (status = 409, description = "The name has no valid certificate.", body = evenkeel_admin_api::ErrorBody),
        (status = 502, description = "The CA has not confirmed the revocation.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn revoke(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(name): PathParams<String>,
    QueryParams(query): QueryParams<RevokeQuery>,
    _: EmptyBody,
) -> ApiResult<Json<Revoked>> {
    let name = parse_name(&name)?;
    let action =
        CertificateAction::Revoke(query.reason.unwrap_or(RevocationReason::Unspecified).code());

    let outcome = execute(app, peer, &name, action).await?;
    Ok(Json(Revoked { replaced: outcome.is_replaced, certificate: outcome.certificate }))
}

/// The certificate of a name, or of its wildcard, with the private key.
///
/// Needs the token, root or the user of the process.
#[cfg_attr(test, utoipa::path(post, path = "/api/v1/certificates/{certificate}/export", operation_id = "export_certificate", tag = "certificates",
    params(("certificate" = String, Path, description = "A host, a wildcard or an address.")),
    responses(
        (status = 200, body = ExportedCertificate),
        (status = 404, body = evenkeel_admin_api::ErrorBody),
        (status = 409, description = "The name has no valid certificate.", body = evenkeel_admin_api::ErrorBody),
    )))]
pub(crate) async fn export(
    State(app): SharedState,
    Extension(peer): Extension<PeerInfo>,
    PathParams(name): PathParams<String>,
    _: EmptyQuery,
    _: EmptyBody,
) -> ApiResult<Json<ExportedCertificate>> {
    let name = parse_name(&name)?;

    let admitted = peer.caller.check_key_access(&*app.control).await;
    let result = admitted.and_then(|()| exported(&app, &name));
    app.record(&peer, "export-certificate", name.as_str(), result).map(Json)
}

struct Outcome {
    is_replaced: bool,
    certificate: Certificate,
}

/// Gives a command, and waits for the order that it causes.
async fn execute(
    app: Arc<AppState>,
    peer: PeerInfo,
    name: &CertificateName,
    action: CertificateAction,
) -> ApiResult<Outcome> {
    let deadline = Instant::now() + COMMAND_TIMEOUT;
    let mut entry = find(&app, name)?;
    let old = entry.status.borrow().certificate.clone();

    // In its own task, so that it is audited even if the caller disconnects.
    let submitted = tokio::spawn(submit(app, peer, name.clone(), action, deadline)).await;
    submitted
        .map_err(|_| ApiRejection::new(Reason::Internal, "an internal error; see the log"))??;

    let _ = timeout_at(deadline, entry.wait_for_order(old.as_ref())).await;
    let is_replaced = entry.status.borrow().certificate != old;
    Ok(Outcome { is_replaced, certificate: automatic(name, &entry, unix_time()) })
}

async fn submit(
    app: Arc<AppState>,
    peer: PeerInfo,
    name: CertificateName,
    action: CertificateAction,
    deadline: Instant,
) -> ApiResult<()> {
    let (what, if_late) = match action {
        CertificateAction::Renew => ("renew-certificate", Reason::CertificateOrderFailed),
        CertificateAction::Revoke(_) => ("revoke-certificate", Reason::RevocationFailed),
    };

    let result = async {
        if matches!(action, CertificateAction::Revoke(_)) {
            peer.caller.check_key_access(&*app.control).await?;
        }

        let command = app.registry.automatic_certificates().command(&name, action);
        let Ok(result) = timeout_at(deadline, command).await else {
            let message =
                format!("{name}: the CA, or an order in progress, takes too long; try again");
            return Err(ApiRejection::new(if_late, message));
        };
        result.map_err(|error| rejection(&name, &error))
    };
    app.record(&peer, what, name.as_str(), result.await)
}

fn exported(app: &AppState, name: &CertificateName) -> ApiResult<ExportedCertificate> {
    if let Some(usable) = app.registry.automatic_certificates().usable(name, unix_time()) {
        return Ok(ExportedCertificate { chain: usable.chain_pem(), key: usable.reveal_key_pem() });
    }

    if managed_wildcard(app, name).is_none() {
        find(app, name)?;
    }
    Err(rejection(name, &CertificateCommandError::Missing))
}

fn parse_name(text: &str) -> ApiResult<CertificateName> {
    CertificateName::new(text).ok_or_else(|| {
        bad_input(format!("{text:?} is not a host, a wildcard or an address")).at("certificate")
    })
}

/// A host does not stand for its wildcard, which other hosts use too.
fn find(app: &AppState, name: &CertificateName) -> ApiResult<AutomaticEntry> {
    app.registry.automatic_certificates().entry(name).ok_or_else(|| {
        let advice = match managed_wildcard(app, name) {
            Some(wildcard) => format!("it uses that of {wildcard}"),
            None => "see `evenkeel status certificates`".to_owned(),
        };
        ApiRejection::not_found(format!("{name} has no automatic certificate; {advice}"))
            .at("certificate")
    })
}

fn managed_wildcard(app: &AppState, name: &CertificateName) -> Option<CertificateName> {
    let wildcard = CertificateName::new(&CertificateName::wildcard_of(name.as_str())?)?;
    app.registry.automatic_certificates().entry(&wildcard).map(|_| wildcard)
}

fn rejection(name: &CertificateName, error: &CertificateCommandError) -> ApiRejection {
    use CertificateCommandError as Error;
    let reason = match error {
        Error::Stopped => Reason::Draining,
        Error::Busy => Reason::Overloaded,
        Error::Missing => Reason::CertificateMissing,
        Error::Unused | Error::Local | Error::FormerIssuer => Reason::BadInput,
        Error::Revocation(_) => Reason::RevocationFailed,
    };
    ApiRejection::new(reason, format!("{name}: {error}"))
}
