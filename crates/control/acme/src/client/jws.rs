//! Requests that carry their public key instead of an account's URL (RFC 8555 §6.2).
//!
//! `instant-acme` can add a contact or an external account binding only to a key that it has just
//! generated, and drops that key if the request fails. It cannot sign with a certificate's key.

use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use data_encoding::BASE64URL_NOPAD;
use evenkeel_config::ExternalAccount;
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Request};
use instant_acme::{BodyWrapper, Error, Problem};
use serde_json::{Value, json};

use super::transport::Transport;
use crate::error::OrderError;
use crate::schedule::FailureKind;

const COORDINATE_BYTES: usize = 32;

/// A request to one resource of a CA's directory.
pub(super) struct KeyRequest<'r> {
    transport: &'r Transport,
    key: EcdsaKeyPair,
    url: String,
    nonce_url: String,
}

impl<'r> KeyRequest<'r> {
    /// Fetches the directory. `key` is a P-256 key in PKCS#8.
    pub(super) async fn new(
        transport: &'r Transport,
        resource: &str,
        key: &[u8],
    ) -> Result<Self, OrderError> {
        let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, key)
            .map_err(unusable_key)?;

        let directory = transport.directory().await?;
        let url = |name: &str| {
            let missing =
                || OrderError::new(FailureKind::Rejected, format!("the CA does not offer {name}"));
            directory[name].as_str().map(str::to_owned).ok_or_else(missing)
        };
        Ok(Self { transport, key, url: url(resource)?, nonce_url: url("newNonce")? })
    }

    /// The value of `externalAccountBinding` (RFC 8555 §7.3.4).
    pub(super) fn binding(&self, eab: &ExternalAccount) -> Result<Value, OrderError> {
        let secret =
            hmac::Key::new(hmac::HMAC_SHA256, &eab.key.decode_base64().unwrap_or_default());
        let header = json!({ "alg": "HS256", "kid": eab.id, "url": self.url });
        signed(&header, &self.public_key(), |input| Ok(hmac::sign(&secret, input)))
    }

    /// Returns the headers of a successful response.
    pub(super) async fn send(&self, payload: &Value) -> Result<HeaderMap, OrderError> {
        let nonce = self.nonce().await?;
        let header =
            json!({ "alg": "ES256", "jwk": self.public_key(), "nonce": nonce, "url": self.url });
        let body = signed(&header, payload, |input| {
            self.key.sign(&SystemRandom::new(), input).map_err(unusable_key)
        })?;

        let request = Request::post(&self.url).header(CONTENT_TYPE, "application/jose+json");
        let request = request.body(body.to_string().into_bytes().into()).map_err(Error::from)?;
        let (head, body) = self.transport.send(request).await?.into_parts();
        if head.status.is_success() {
            return Ok(head.headers);
        }

        let problem: Problem = serde_json::from_slice(&body).map_err(Error::from)?;
        Err(OrderError::from(&problem))
    }

    async fn nonce(&self) -> Result<String, OrderError> {
        let request = Request::head(&self.nonce_url).body(BodyWrapper::default());
        let response = self.transport.send(request.map_err(Error::from)?).await?;

        let nonce = response.headers().get("replay-nonce").and_then(|value| value.to_str().ok());
        Ok(nonce.ok_or(Error::Str("no nonce"))?.to_owned())
    }

    fn public_key(&self) -> Value {
        // The first byte marks the point as uncompressed.
        let (x, y) = self.key.public_key().as_ref()[1..].split_at(COORDINATE_BYTES);
        json!({ "crv": "P-256", "kty": "EC", "x": BASE64URL_NOPAD.encode(x), "y": BASE64URL_NOPAD.encode(y) })
    }
}

/// The flattened JSON serialization (RFC 7515 §7.2.2).
fn signed<S: AsRef<[u8]>>(
    header: &Value,
    payload: &Value,
    sign: impl FnOnce(&[u8]) -> Result<S, OrderError>,
) -> Result<Value, OrderError> {
    let protected = BASE64URL_NOPAD.encode(header.to_string().as_bytes());
    let payload = BASE64URL_NOPAD.encode(payload.to_string().as_bytes());

    let signature = sign(format!("{protected}.{payload}").as_bytes())?;
    let signature = BASE64URL_NOPAD.encode(signature.as_ref());
    Ok(json!({ "protected": protected, "payload": payload, "signature": signature }))
}

fn unusable_key(error: impl std::fmt::Display) -> OrderError {
    OrderError::new(FailureKind::Rejected, format!("the key cannot sign: {error}"))
}
