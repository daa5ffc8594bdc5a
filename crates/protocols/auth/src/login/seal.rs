//! Encrypts and authenticates what a browser holds for us.
//!
//! A sealed value is `VERSION ‖ nonce ‖ ciphertext ‖ tag` in base64url, and its plaintext is JSON.
//! Anyone can make us seal a value by asking for a page, so the cipher is AES-GCM-SIV, which survives a
//! repeated nonce.

use std::fmt;
use std::sync::Arc;

use aws_lc_rs::aead::{AES_256_GCM_SIV, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hmac;
use data_encoding::BASE64URL_NOPAD;
use serde::Serialize;
use serde::de::DeserializeOwned;

const VERSION: u8 = 1;

/// The first key seals, and all of them open.
#[derive(Clone)]
pub struct SealingKeys {
    keys: Arc<[LessSafeKey]>,
    fingerprints: Vec<[u8; 32]>,
}

/// Where a sealed value is valid. It cannot be opened anywhere else.
#[derive(Debug, Clone, Copy)]
pub struct Binding<'b> {
    /// The name of the login.
    pub login: &'b str,
    /// Without a port, since browsers send cookies to all ports of a host.
    pub host: &'b str,
    /// The browser uses TLS.
    pub is_secure: bool,
}

/// Random bytes, from which one step of a login derives all that must be unpredictable.
#[derive(Clone, Copy)]
pub struct Seed(pub [u8; 32]);

impl Seed {
    /// From the system's generator; `None` if that fails.
    pub fn generate() -> Option<Self> {
        let mut bytes = [0; 32];
        aws_lc_rs::rand::fill(&mut bytes).ok().map(|()| Self(bytes))
    }

    /// 43 characters of base64url, which reveal nothing about those for another purpose.
    pub fn text(self, purpose: &str) -> String {
        BASE64URL_NOPAD.encode(&derive(&self.0, &[purpose]))
    }
}

impl SealingKeys {
    /// Keys for one client of one provider, so that no session outlasts a change of either. `None`
    /// without a secret.
    pub fn new(secrets: &[String], issuer: &str, client_id: &str) -> Option<Self> {
        let mut keys = Vec::new();
        let mut fingerprints = Vec::new();
        for secret in secrets {
            let key = derive(secret.as_bytes(), &["evenkeel login", issuer, client_id]);
            keys.push(LessSafeKey::new(UnboundKey::new(&AES_256_GCM_SIV, &key).ok()?));
            fingerprints.push(derive(&key, &["fingerprint"]));
        }
        (!keys.is_empty()).then(|| Self { keys: keys.into(), fingerprints })
    }

    /// Keys for a login with passwords. `None` without a secret.
    pub fn for_users(secrets: &[String]) -> Option<Self> {
        Self::new(secrets, "users", "")
    }

    /// One value for each key, from which the key cannot be recovered.
    pub fn fingerprints(&self) -> &[[u8; 32]] {
        &self.fingerprints
    }

    pub(super) fn seal(
        &self,
        purpose: &str,
        binding: Binding<'_>,
        value: &impl Serialize,
        seed: Seed,
    ) -> Option<String> {
        let nonce: [u8; NONCE_LEN] = *derive(&seed.0, &["seal"]).first_chunk()?;
        let mut bytes = serde_json::to_vec(value).ok()?;

        let context = Aad::from(binding.context(purpose));
        let key = self.keys.first()?;
        key.seal_in_place_append_tag(Nonce::assume_unique_for_key(nonce), context, &mut bytes)
            .ok()?;

        Some(BASE64URL_NOPAD.encode(&[&[VERSION][..], &nonce, &bytes].concat()))
    }

    pub(super) fn open<T: DeserializeOwned>(
        &self,
        purpose: &str,
        binding: Binding<'_>,
        text: &str,
    ) -> Option<T> {
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).ok()?;
        let (nonce, sealed) = bytes.strip_prefix(&[VERSION])?.split_first_chunk::<NONCE_LEN>()?;
        let context = binding.context(purpose);

        self.keys.iter().find_map(|key| {
            let mut buffer = sealed.to_vec();
            let nonce = Nonce::assume_unique_for_key(*nonce);
            let json = key.open_in_place(nonce, Aad::from(&context), &mut buffer).ok()?;
            serde_json::from_slice(json).ok()
        })
    }
}

impl Binding<'_> {
    /// None of the parts can have a space.
    fn context(self, purpose: &str) -> String {
        let Self { login, host, is_secure } = self;
        format!("{VERSION} {purpose} {login} {is_secure} {}", host.to_ascii_lowercase())
    }
}

impl PartialEq for SealingKeys {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprints == other.fingerprints
    }
}

impl Eq for SealingKeys {}

impl fmt::Debug for SealingKeys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SealingKeys(…)")
    }
}

/// HMAC-SHA-256 of the parts, each after its length.
pub(super) fn derive(key: &[u8], parts: &[&str]) -> [u8; 32] {
    let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, key));
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part.as_bytes());
    }

    let mut out = [0; 32];
    out.copy_from_slice(context.sign().as_ref());
    out
}
