//! Revokes a certificate (RFC 8555 §7.6).
//!
//! Let's Encrypt takes any request that is signed with the certificate's key as proof that the key
//! is compromised. So the account signs for other reasons, unless it is closed or not the owner.

use data_encoding::BASE64URL_NOPAD;
use evenkeel_tls::Certificate;
use instant_acme::{RevocationReason, RevocationRequest};
use rcgen::KeyPair;
use serde_json::json;

use super::account::IssuerClient;
use super::jws::KeyRequest;
use super::transport::Transport;
use crate::error::{Cause, OrderError};
use crate::retry::retry;

/// `code` is the reason. Succeeds too if the certificate was revoked before.
pub(crate) async fn revoke(
    issuer: &IssuerClient,
    transport: &Transport,
    certificate: &Certificate,
    code: u8,
) -> Result<(), OrderError> {
    let by_key = || retry(|| with_key(transport, certificate, code));
    let result = if code == RevocationReason::KeyCompromise as u8 {
        by_key().await
    } else {
        match with_account(issuer, transport, certificate, code).await {
            Err(OrderError { cause: Cause::Unauthorized | Cause::UnknownAccount, .. }) => {
                by_key().await
            }
            result => result,
        }
    };

    match result {
        Err(error) if error.cause == Cause::AlreadyRevoked => Ok(()),
        result => result,
    }
}

async fn with_account(
    issuer: &IssuerClient,
    transport: &Transport,
    certificate: &Certificate,
    code: u8,
) -> Result<(), OrderError> {
    let reasons = [RevocationReason::Superseded, RevocationReason::CessationOfOperation];
    let request = RevocationRequest {
        certificate: &certificate.certified_key().cert[0],
        reason: reasons.into_iter().find(|reason| reason.clone() as u8 == code),
    };

    let account = issuer.account(transport).await?;
    retry(|| async { Ok(account.revoke(&request).await?) }).await
}

async fn with_key(
    transport: &Transport,
    certificate: &Certificate,
    code: u8,
) -> Result<(), OrderError> {
    let key = KeyPair::from_pem(&certificate.reveal_key_pem())?;
    let request = KeyRequest::new(transport, "revokeCert", key.serialized_der()).await?;

    let leaf = BASE64URL_NOPAD.encode(&certificate.certified_key().cert[0]);
    request.send(&json!({ "certificate": leaf, "reason": code })).await.map(drop)
}
