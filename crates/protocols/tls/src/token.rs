//! Opaque tokens that only we can create.

use data_encoding::BASE64URL_NOPAD;
use rustls::crypto::aws_lc_rs::cipher_suite::TLS13_AES_128_GCM_SHA256;
use rustls::crypto::tls13::OkmBlock;

/// A token as text, which is valid in cookies and URLs.
pub type SignedToken = [u8; 32];

/// The key of an HMAC with SHA-256.
#[derive(Clone, PartialEq, Eq)]
pub struct TokenKey([u8; 32]);

impl std::fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("TokenKey(…)")
    }
}

impl TokenKey {
    /// The key that belongs to a secret of any length.
    pub fn of(secret: &[u8]) -> Self {
        Self(hmac(b"evenkeel token key", secret))
    }

    /// The key itself as text, for the process that replaces this one. It can be parsed again.
    pub fn reveal(&self) -> String {
        BASE64URL_NOPAD.encode(&self.0)
    }

    /// Derives a separate key for each context, which reveals nothing about this one.
    pub(crate) fn derive(&self, context: &[u8]) -> [u8; 32] {
        hmac(&self.0, &[b"derive\n", context].concat())
    }

    /// The token for `name`, which is valid only in this scope: a pseudonym of 8 bytes, and 16
    /// bytes that prove that we made it.
    pub fn token(&self, scope: &str, name: &str) -> SignedToken {
        let pseudonym = hmac(&self.0, format!("name\n{scope}\n{name}").as_bytes());
        let signed = [b"sign\n", scope.as_bytes(), b"\n", &pseudonym[..8]].concat();
        let mut bytes = [0; 24];
        bytes[..8].copy_from_slice(&pseudonym[..8]);
        bytes[8..].copy_from_slice(&hmac(&self.0, &signed)[..16]);
        let mut token = [0; 32];
        BASE64URL_NOPAD.encode_mut(&bytes, &mut token);
        token
    }
}

/// The text is not a printed [`TokenKey`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not a valid key")]
pub struct InvalidTokenKey;

impl std::str::FromStr for TokenKey {
    type Err = InvalidTokenKey;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).unwrap_or_default();
        bytes.try_into().map(Self).map_err(|_| InvalidTokenKey)
    }
}

/// HMAC-SHA-256 (RFC 2104). The key has at most 64 bytes.
pub(crate) fn hmac(key: &[u8], message: &[u8]) -> [u8; 32] {
    let mut out = [0; 32];
    // rustls offers it as a part of this cipher suite.
    if let Some(suite) = TLS13_AES_128_GCM_SHA256.tls13() {
        out.copy_from_slice(suite.hkdf_provider.hmac_sign(&OkmBlock::new(key), message).as_ref());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use data_encoding::HEXLOWER;

    #[test]
    fn the_second_example_of_rfc_4231() {
        let mac = hmac(b"Jefe", b"what do ya want for nothing?");
        assert_eq!(
            HEXLOWER.encode(&mac),
            "5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843"
        );
    }

    #[test]
    fn tokens_are_deterministic_and_depend_on_every_input() {
        let token = |secret: &[u8], scope, name| TokenKey::of(secret).token(scope, name);
        let one = token(b"secret", "app", "10.0.0.1:80");
        assert_eq!(one, token(b"secret", "app", "10.0.0.1:80"));
        assert!(one.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte)));
        for other in [
            token(b"secreu", "app", "10.0.0.1:80"),
            token(b"secret", "api", "10.0.0.1:80"),
            token(b"secret", "app", "10.0.0.1:81"),
            token(&[b's'; 1000], "app", "10.0.0.1:80"),
        ] {
            assert!(one[..10] != other[..10] && one[12..] != other[12..]);
        }
        assert_eq!(format!("{:?}", TokenKey::of(b"secret")), "TokenKey(…)");
    }
}
