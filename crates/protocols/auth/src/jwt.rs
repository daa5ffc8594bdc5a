//! JSON Web Tokens (RFC 7519): verification of signature and validity, and access to claims.
//!
//! The usual mistakes are impossible by design: a key knows with which algorithms it may be used,
//! so that a token's header cannot turn a public key into a secret; and the algorithm `none` does
//! not exist here.

mod algorithm;
mod claims;
mod jwk;
mod keys;
mod signature;
mod strict_json;
mod token_cache;

use std::sync::Arc;
use std::time::Duration;

use evenkeel_types::Reason;

pub use algorithm::{Algorithm, UnknownAlgorithm};
pub use claims::Claims;
pub use keys::{KeySetError, VerifyingKeys};
use strict_json::{JsonObject, decode};
pub use token_cache::{TokenCache, TokenCacheKey};

/// The maximum token length. Real tokens have one or two KiB.
pub const MAX_TOKEN_BYTES: usize = 16 << 10;

/// Which tokens are accepted.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Verifier {
    /// The verification keys.
    pub keys: Arc<VerifyingKeys>,
    /// The validation rules.
    pub rules: ValidationRules,
}

/// The rules that a correctly signed token must meet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ValidationRules {
    /// The algorithms that may be used. Empty: all that fit the keys.
    pub algorithms: Vec<Algorithm>,
    /// `iss` must be one of these. Empty: any.
    pub issuers: Vec<String>,
    /// `aud` must have one of these. Empty: any.
    pub audiences: Vec<String>,
    /// By how much the issuer's clock may differ from ours.
    pub leeway: Duration,
    /// Accept tokens without `exp`, which are valid for ever.
    pub allow_missing_exp: bool,
}

/// Whether the header of a token names an HMAC. Nothing is verified.
pub(crate) fn names_hmac(token: &str) -> bool {
    let encoded = token.split('.').next().unwrap_or_default();
    let Ok(header) = JsonObject::decode(encoded) else { return false };
    matches!(header.text("alg"), Ok(Some("HS256" | "HS384" | "HS512")))
}

impl Verifier {
    /// Verifies a token; `now` is the time since the Unix epoch.
    ///
    /// # Errors
    /// * `TokenMalformed`: it is no signed token, or is too long.
    /// * `TokenUntrusted`: none of the keys has signed it, or its algorithm is not allowed.
    /// * `TokenKeyUnknown`: its `kid` names none of the keys. There may be a newer key set.
    /// * `TokenExpired`, `TokenEarly`: it is not valid any more, or not yet.
    /// * `TokenMisdirected`: it comes from another issuer, or is for another audience.
    pub fn verify(&self, token: &str, now: Duration) -> Result<Claims, Reason> {
        self.rules.verify(&self.keys, token, now)
    }
}

impl ValidationRules {
    /// Like [`Verifier::verify`], with keys that are stored elsewhere.
    ///
    /// # Errors
    /// The same.
    pub fn verify(
        &self,
        keys: &VerifyingKeys,
        token: &str,
        now: Duration,
    ) -> Result<Claims, Reason> {
        if token.len() > MAX_TOKEN_BYTES {
            return Err(Reason::TokenMalformed);
        }
        self.verify_any_length(keys, token, now)
    }

    /// For a token that no client can choose, and whose length the caller has bounded.
    pub(crate) fn verify_any_length(
        &self,
        keys: &VerifyingKeys,
        token: &str,
        now: Duration,
    ) -> Result<Claims, Reason> {
        let mut parts = token.split('.');
        let (Some(header), Some(payload), Some(signature), None) =
            (parts.next(), parts.next(), parts.next(), parts.next())
        else {
            return Err(Reason::TokenMalformed);
        };
        let signed = &token[..header.len() + 1 + payload.len()];
        let header = JsonObject::decode(header)?;
        if header.has("crit") {
            // We support no critical extensions, so the token must be rejected (RFC 7515 §4.1.11).
            return Err(Reason::TokenMalformed);
        }
        let algorithm = header.text("alg")?.ok_or(Reason::TokenMalformed)?;
        let algorithm: Algorithm = algorithm.parse().map_err(|_| Reason::TokenUntrusted)?;
        if !self.allow(algorithm) {
            return Err(Reason::TokenUntrusted);
        }
        keys.verify(algorithm, header.text("kid")?, signed.as_bytes(), &decode(signature)?)?;
        let claims = Claims::new(JsonObject::decode(payload)?)?;
        self.check_claims(&claims, now)?;
        Ok(claims)
    }

    fn allow(&self, algorithm: Algorithm) -> bool {
        self.algorithms.is_empty() || self.algorithms.contains(&algorithm)
    }

    fn check_claims(&self, claims: &Claims, now: Duration) -> Result<(), Reason> {
        match claims.expires() {
            Some(end) if end.saturating_add(self.leeway) <= now => {
                return Err(Reason::TokenExpired);
            }
            None if !self.allow_missing_exp => return Err(Reason::TokenExpired),
            _ => {}
        }
        if claims.not_before().is_some_and(|begin| begin > now.saturating_add(self.leeway)) {
            return Err(Reason::TokenEarly);
        }
        let is_one_of = |path, wanted: &[String]| {
            wanted.is_empty()
                || claims.values(path).iter().any(|value| wanted.iter().any(|one| one == value))
        };
        if is_one_of("iss", &self.issuers) && is_one_of("aud", &self.audiences) {
            Ok(())
        } else {
            Err(Reason::TokenMisdirected)
        }
    }
}
